//! Reads LightGBM's text format: a header and a section per tree, both with lines of `key=value value …`.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::columns::Categories;
use super::tree::{Node, Test, Tree};
use super::{Library, Transform, Trees};

/// Bits of a node's `decision_type`.
const CATEGORICAL: u8 = 1;
const MISSING_GOES_LEFT: u8 = 2;
const ZERO_IS_MISSING: u8 = 4;
const NAN_IS_MISSING: u8 = 8;

struct Section<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Section<'a> {
    fn new(text: &'a str) -> Self {
        Section(text.lines().map(|line| line.split_once('=').unwrap_or((line, ""))).collect())
    }

    fn words(&self, key: &str) -> Vec<&'a str> {
        self.0.get(key).map(|words| words.split_ascii_whitespace().collect()).unwrap_or_default()
    }

    fn list<T: FromStr>(&self, key: &str) -> Result<Vec<T>, String> {
        self.words(key).iter().map(|word| word.parse().map_err(|_| format!("`{key}` contains `{word:.40}`"))).collect()
    }

    fn exactly<T: FromStr>(&self, key: &str, count: usize) -> Result<Vec<T>, String> {
        let list = self.list(key)?;
        if list.len() == count {
            Ok(list)
        } else {
            Err(format!("`{key}` has {} values instead of {count}", list.len()))
        }
    }

    fn number(&self, key: &str) -> Result<usize, String> {
        Ok(self.exactly::<u32>(key, 1)?[0] as usize)
    }
}

pub(super) fn parse(text: &str) -> Result<Trees, String> {
    let (text, rest) = text.split_once("\nend of trees").ok_or("the file is truncated")?;
    let mut sections = text.split("\nTree=").map(Section::new);
    let header = sections.next().ok_or("the file is empty")?;
    let outputs = header.number("num_tree_per_iteration")?.max(1);
    let feature_count = header.number("max_feature_idx")? + 1;
    let mut trees = Vec::new();
    for (number, section) in sections.enumerate() {
        trees.push((tree(&section, feature_count).map_err(|why| format!("tree {number}: {why}"))?, number % outputs));
    }
    if trees.is_empty() || !trees.len().is_multiple_of(outputs) {
        return Err(format!("there are {} trees for {outputs} outputs", trees.len()));
    }
    let mut feature_names: Vec<String> = header.list("feature_names")?;
    if feature_names.iter().enumerate().all(|(number, name)| *name == format!("Column_{number}")) {
        feature_names.clear();
    }
    let divisor = if header.0.contains_key("average_output") { (trees.len() / outputs) as f64 } else { 1.0 };
    let transform = transform(&header.words("objective"))?;
    let line = |start: &str| rest.lines().find_map(|line| line.strip_prefix(start));
    let listed = line("pandas_categorical:")
        .map(|json| serde_json::from_str::<Option<Vec<Vec<_>>>>(&super::xgboost::strict(json)))
        .transpose();
    let mut frame_categories = listed.map_err(|_| "the file is truncated")?.flatten().unwrap_or_default();
    // The header has the range of a number in brackets, and `none` for any feature that never varies.
    let varying = header
        .words("feature_infos")
        .into_iter()
        .zip(0..)
        .filter(|(info, _)| !info.starts_with(['[', 'n']))
        .map(|(_, at)| at);
    let declared =
        line("[categorical_feature: ").unwrap_or_default().split([',', ']']).filter_map(|at| at.parse().ok());
    let mut categories = BTreeMap::from_iter(varying.chain(declared).map(|at: usize| (at, Categories::default())));
    if categories.len() == frame_categories.len() {
        categories
            .values_mut()
            .zip(frame_categories.drain(..))
            .for_each(|(known, values)| *known = Categories::new(values));
    }
    Ok(Trees {
        library: Library::LightGbm,
        used: trees.len(),
        trees,
        base: vec![0.0; outputs],
        divisor,
        transform,
        feature_count,
        feature_names,
        categories,
        frame_categories,
    })
}

fn transform(objective: &[&str]) -> Result<Transform, String> {
    let slope = objective.iter().find_map(|word| word.strip_prefix("sigmoid:")?.parse().ok()).unwrap_or(1.0);
    Ok(match objective.first().copied().unwrap_or("custom") {
        _ if objective.contains(&"sqrt") => Transform::SignedSquare,
        "regression" | "regression_l1" | "huber" | "fair" | "quantile" | "mape" => Transform::Identity,
        "lambdarank" | "rank_xendcg" | "custom" => Transform::Identity,
        "binary" | "multiclassova" | "cross_entropy" => Transform::Sigmoid { slope },
        "poisson" | "gamma" | "tweedie" => Transform::Exp,
        "multiclass" => Transform::Softmax,
        other => return Err(format!("the objective `{other}` is not supported")),
    })
}

fn tree(section: &Section<'_>, feature_count: usize) -> Result<Tree, String> {
    if section.words("is_linear") == ["1"] {
        return Err("`linear_tree` is not supported".into());
    }
    let values: Vec<f64> = section.exactly("leaf_value", section.number("num_leaves")?)?;
    let splits = values.len().saturating_sub(1);
    let features: Vec<u32> = section.exactly("split_feature", splits)?;
    let thresholds: Vec<f64> = section.exactly("threshold", splits)?;
    let types: Vec<u8> = section.exactly("decision_type", splits)?;
    let children: [Vec<i32>; 2] = [section.exactly("left_child", splits)?, section.exactly("right_child", splits)?];
    let mut sets = category_sets(section)?;
    // A negative child is the complement of a leaf's number. Here, the leaves follow the splits.
    let node = |child: i32| if child < 0 { (splits as u32).saturating_add(!child as u32) } else { child as u32 };
    let mut nodes = Vec::new();
    for (at, (bits, threshold)) in types.into_iter().zip(thresholds).enumerate() {
        let (yes, no) = (node(children[0][at]), node(children[1][at]));
        let default = if bits & MISSING_GOES_LEFT != 0 { yes } else { no };
        let (test, missing) = if bits & CATEGORICAL != 0 {
            let set = sets.remove(&(threshold as usize)).ok_or_else(|| format!("node {at} has no categories"))?;
            (Test::OneOf(set), no)
        } else if bits & ZERO_IS_MISSING != 0 {
            (Test::NonZeroAtMost(threshold), default)
        } else if bits & NAN_IS_MISSING != 0 {
            (Test::AtMost(threshold), default)
        } else {
            // A feature that was never missing in training reads NaN as zero.
            (Test::AtMost(threshold), if 0.0 <= threshold { yes } else { no })
        };
        nodes.push(Node::Split { feature: features[at], test, yes, no, missing });
    }
    nodes.extend((0..).zip(values).map(|(number, value)| Node::Leaf { number, value }));
    Tree::new(nodes, feature_count)
}

/// Returns the sets of categories by their number. The file has them as bits in words of 32.
fn category_sets(section: &Section<'_>) -> Result<BTreeMap<usize, Box<[u32]>>, String> {
    let (bounds, words): (Vec<usize>, Vec<u32>) = (section.list("cat_boundaries")?, section.list("cat_threshold")?);
    let set = |(number, bounds): (usize, &[usize])| {
        let words = words.get(bounds[0]..bounds[1]).ok_or("`cat_boundaries` do not fit `cat_threshold`")?;
        let categories = (0..words.len() * 32).filter(|category| (words[category / 32] >> (category % 32)) & 1 == 1);
        Ok((number, categories.map(|category| category as u32).collect()))
    };
    bounds.windows(2).enumerate().map(set).collect()
}
