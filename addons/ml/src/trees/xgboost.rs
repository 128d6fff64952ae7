//! Reads XGBoost's JSON format, in which a tree has one array per property of its nodes.

use std::collections::BTreeMap;

use serde_json::Value;

use super::columns::Categories;
use super::tree::{Node, Test, Tree};
use super::{Library, Transform, Trees};

pub(super) fn parse(text: &str) -> Result<Trees, String> {
    read(&serde_json::from_str(&strict(text)).map_err(|error| error.to_string())?)
}

pub(super) fn read(file: &Value) -> Result<Trees, String> {
    let learner = file.get("learner").ok_or("the file has no `learner`. Use save_model, not dump_model")?;
    let (booster, parameters) = (&learner["gradient_booster"], &learner["learner_model_param"]);
    let (model, version) = (
        &booster.get("gbtree").unwrap_or(booster)["model"],
        [0, 1].map(|at| number(&file["version"][at]).unwrap_or(0)),
    );
    if booster["name"] != "gbtree" && booster["name"] != "dart" {
        return Err("boosters other than `gbtree` and `dart` are not supported".into());
    }
    let weights = booster.get("weight_drop").unwrap_or(&model["weight_drop"]);
    let feature_count = number(&parameters["num_feature"]).ok_or("`num_feature` is missing")?;
    let outputs = ["num_class", "num_target"].iter().filter_map(|key| number(&parameters[key])).fold(1, usize::max);
    let mut trees = Vec::new();
    for (at, stored) in list(&model["trees"]).iter().enumerate() {
        let output = number(&model["tree_info"][at]).filter(|output| *output < outputs);
        let tree = tree(stored, feature_count, single(&weights[at]).unwrap_or(1.0))
            .map_err(|why| format!("tree {at}: {why}"))?;
        trees.push((tree, output.ok_or_else(|| format!("tree {at} belongs to no output"))?));
    }
    if trees.len() < outputs {
        return Err(format!("there are {} trees for {outputs} outputs", trees.len()));
    }
    let transform = transform(learner["objective"]["name"].as_str().unwrap_or_default(), version)?;
    let base = base(&parameters["base_score"], transform, outputs).ok_or("`base_score` is invalid")?;
    let feature_names = list(&learner["feature_names"]).iter().filter_map(Value::as_str).map(String::from).collect();
    // The classes for scikit-learn stop at the best iteration, and a plain `Booster` does not.
    let best = learner["attributes"]
        .get("scikit_learn")
        .and(number(&learner["attributes"]["best_iteration"]))
        .map(|best| best.saturating_add(1));
    let per_iteration = outputs.saturating_mul(number(&model["gbtree_model_param"]["num_parallel_tree"]).unwrap_or(1));
    let used =
        best.map(|rounds| number(&model["iteration_indptr"][rounds]).unwrap_or(rounds.saturating_mul(per_iteration)));
    let categorical = list(&learner["feature_types"]).iter().zip(0..).filter(|(kind, _)| *kind == "c");
    Ok(Trees {
        library: Library::XgBoost,
        used: used.unwrap_or(usize::MAX).min(trees.len()),
        trees,
        base,
        divisor: 1.0,
        transform,
        feature_count,
        feature_names,
        categories: categorical
            .map(|(_, at): (_, usize)| (at, Categories::new(categories(&model["cats"]["enc"][at], version))))
            .collect(),
        frame_categories: Vec::new(),
    })
}

/// Returns the values of a feature in the order of their codes. One that the file has lost is null.
fn categories(stored: &Value, version: [usize; 2]) -> Vec<Value> {
    let Some(offsets) = stored.get("offsets") else { return list(&stored["values"]).to_vec() };
    let bytes = Vec::from_iter(
        list(stored.get("utf8_bytes").unwrap_or(&stored["values"])).iter().map(|byte| byte.as_i64().unwrap_or(0) as u8),
    );
    let offsets = Vec::from_iter(list(offsets).iter().filter_map(number));
    let ranges = offsets.windows(2).take(if offsets.is_sorted() { usize::MAX } else { 0 }).map(|ends| ends[0]..ends[1]);
    let by_bytes: Option<Vec<Value>> =
        ranges.clone().map(|range| Some(str::from_utf8(bytes.get(range)?).ok()?.into())).collect();
    // Older versions count characters, and keep only as many bytes.
    let characters = Vec::from_iter(bytes.utf8_chunks().take(1).flat_map(|chunk| chunk.valid().chars()));
    by_bytes
        .filter(|_| version >= [3, 4])
        .unwrap_or_else(|| ranges.map(|range| characters.get(range).map(String::from_iter).into()).collect())
}

fn transform(objective: &str, version: [usize; 2]) -> Result<Transform, String> {
    Ok(match objective {
        "reg:quantileerror" if version >= [3, 4] => Transform::Sorted,
        "reg:squarederror" | "reg:squaredlogerror" | "reg:pseudohubererror" | "reg:absoluteerror" => {
            Transform::Identity
        }
        "reg:quantileerror" | "binary:logitraw" | "rank:pairwise" | "rank:ndcg" | "rank:map" => Transform::Identity,
        "binary:logistic" | "reg:logistic" => Transform::Sigmoid { slope: 1.0 },
        "count:poisson" | "reg:gamma" | "reg:tweedie" => Transform::Exp,
        "multi:softprob" | "multi:softmax" => Transform::Softmax,
        other => return Err(format!("the objective `{other}` is not supported")),
    })
}

/// Returns where the sums start. The file has scores: one, or since version 3.1 a list with one per output.
fn base(scores: &Value, transform: Transform, outputs: usize) -> Option<Vec<f64>> {
    let log = |x: f32| libm::log(x.into()) as f32;
    let sum = |score: &str| {
        let score: f32 = score.trim().parse().ok()?;
        let sum = match transform {
            Transform::Sigmoid { .. } => -log(1.0 / score.clamp(1e-6, 1.0 - 1e-6) - 1.0),
            Transform::Exp => log(score),
            _ => score,
        };
        sum.is_finite().then_some(f64::from(sum))
    };
    let sums: Vec<f64> = scores.as_str()?.trim_matches(['[', ']']).split(',').map(sum).collect::<Option<_>>()?;
    if sums.len() == 1 { Some(sums.repeat(outputs)) } else { (sums.len() == outputs).then_some(sums) }
}

fn tree(tree: &Value, feature_count: usize, weight: f64) -> Result<Tree, String> {
    if number(&tree["tree_param"]["size_leaf_vector"]) > Some(1) {
        return Err("`multi_output_tree` is not supported".into());
    }
    let mut sets = category_sets(tree).ok_or("its categories are invalid")?;
    let mut node = |at: usize| {
        let index = |key: &str| u32::try_from(number(&tree[key][at])?).ok();
        let condition = single(&tree["split_conditions"][at]);
        if tree["left_children"][at] == -1 {
            return Some(Node::Leaf { number: at as u32, value: condition? * weight });
        }
        let (feature, left, right) = (index("split_indices")?, index("left_children")?, index("right_children")?);
        let missing = if index("default_left")? == 1 { left } else { right };
        Some(match index("split_type") {
            Some(1) => Node::Split { feature, test: Test::OneOf(sets.remove(&at)?), yes: right, no: left, missing },
            // XGBoost tests for "less than".
            _ => Node::Split { feature, test: Test::AtMost(condition?.next_down()), yes: left, no: right, missing },
        })
    };
    let nodes =
        (0..list(&tree["left_children"]).len()).map(|at| node(at).ok_or_else(|| format!("node {at} is invalid")));
    Tree::new(nodes.collect::<Result<_, _>>()?, feature_count)
}

/// Returns the sets of categories by node. The file has them one after the other.
fn category_sets(tree: &Value) -> Option<BTreeMap<usize, Box<[u32]>>> {
    let mut rest = list(&tree["categories"]);
    let set = |(node, size)| {
        let stored = rest.split_off(..number(size)?)?;
        let mut set: Box<[u32]> = stored.iter().map(|code| number(code)?.try_into().ok()).collect::<Option<_>>()?;
        set.sort_unstable();
        Some((number(node)?, set))
    };
    list(&tree["categories_nodes"]).iter().zip(list(&tree["categories_sizes"])).map(set).collect()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Parameters are strings, and old versions have booleans where new ones have 0 and 1.
fn number(value: &Value) -> Option<usize> {
    match value {
        Value::String(text) => text.parse().ok(),
        Value::Bool(flag) => Some(usize::from(*flag)),
        _ => value.as_u64()?.try_into().ok(),
    }
}

/// Returns the `f32` that was written. A cast would round twice, so this restores its at most nine digits (ML9).
fn single(value: &Value) -> Option<f64> {
    format!("{:.8e}", value.as_f64()?).parse::<f32>().ok().map(f64::from)
}

/// Replaces `NaN` and `Infinity` outside of strings. XGBoost writes them, but JSON does not have them.
pub(super) fn strict(text: &str) -> String {
    let (mut strict, mut is_string) = (String::with_capacity(text.len()), false);
    for part in text.split_inclusive('"') {
        strict += &if is_string { part.to_owned() } else { part.replace("NaN", "null").replace("Infinity", "1e39") };
        let backslashes = part.bytes().rev().skip(1).take_while(|byte| *byte == b'\\').count();
        is_string ^= backslashes.is_multiple_of(2);
    }
    strict
}
