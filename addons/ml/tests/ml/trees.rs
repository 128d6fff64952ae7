//! Boosted trees: against the libraries that trained them, and with malformed files.

use millpond_ml::{Deployable, Trees};
use serde::Deserialize;

use crate::data;

/// Returns a LightGBM model with the score -1 up to 0.1, and `above` otherwise.
pub(crate) fn stump(above: u64) -> String {
    format!(
        "tree\nnum_tree_per_iteration=1\nmax_feature_idx=0\nfeature_names=cents\nobjective=regression\nTree=0\nnum_leaves=2\n\
         split_feature=0\nthreshold=0.1\ndecision_type=2\nleft_child=-1\nright_child=-2\nleaf_value=-1 {above}\nend of trees"
    )
}

/// The same as `stump(1)`.
const XGBOOST: &str = r#"{"learner":{"feature_names":["\"NaN"],"objective":{"name":"reg:squarederror"},
    "learner_model_param":{"base_score":"0E0","num_feature":"1"},"gradient_booster":{"name":"gbtree","model":{"tree_info":[0],
    "trees":[{"left_children":[1,-1,-1],"right_children":[2,-1,-1],"split_indices":[0,0,0],"default_left":[0,0,0],
    "split_conditions":[1E-1,-1E0,1E0],"loss_changes":[NaN,-Infinity,0]}]}}}}"#;

#[derive(Deserialize)]
struct Original {
    name: String,
    file: String,
    rows: Vec<Vec<u64>>,
    leaves: Vec<Vec<u64>>,
    sums: Vec<Vec<u64>>,
    scores: Vec<Vec<u64>>,
}

#[test]
fn ml9_leaves_and_sums_are_those_of_the_references_lightgbm_and_xgboost() {
    let floats = |bits: &[u64]| bits.iter().copied().map(f64::from_bits).collect::<Vec<_>>();
    let originals: Vec<Original> =
        data::python("import trees").lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let (supported, refused) = originals.split_at(34);
    let mut differences = Vec::new();
    for Original { name, file, rows, leaves, sums, scores } in supported {
        let trees = Trees::parse(file.as_bytes()).unwrap_or_else(|error| panic!("{name}: {error}"));
        // XGBoost's sigmoid has the precision of f32.
        let tolerance = if name.starts_with("XGBoost") { 1e-6 } else { 1e-14 };
        differences.extend(rows.iter().enumerate().find_map(|(at, row)| {
            let row = floats(row);
            let found = [trees.leaves(&row).into_iter().map(f64::from).collect(), trees.sums(&row), trees.scores(&row)];
            let expected = [leaves, sums, scores].map(|results| floats(&results[at]));
            let are_close = found[2].iter().zip(&expected[2]).all(|(a, b)| (a - b).abs() <= tolerance * b.abs());
            let agrees = found[..2] == expected[..2] && are_close && trees.score(&row) == found[2][0];
            (!agrees).then(|| format!("{name}, {row:?}: {found:?}, expected {expected:?}"))
        }));
    }
    assert!(differences.is_empty(), "{differences:#?}");
    println!("{} rows", supported.iter().map(|original| original.rows.len()).sum::<usize>());
    let errors = refused.iter().map(|original| Trees::parse(original.file.as_bytes()).unwrap_err().to_string());
    assert_eq!(errors.filter(|error| error.ends_with("not supported")).count(), 3);
}

#[test]
fn ml9_each_library_compares_in_its_own_width() {
    let [lightgbm, xgboost] = [&stump(1), XGBOOST].map(|file| Trees::parse(file.as_bytes()).unwrap());
    let values = [0.099_999_99, 0.099_999_999, 0.1, 0.1_f64.next_up(), f64::NAN];
    assert_eq!(values.map(|x| lightgbm.score(&[x])), [-1.0, -1.0, -1.0, 1.0, -1.0]);
    assert_eq!(values.map(|x| xgboost.score(&[x])), [-1.0, 1.0, 1.0, 1.0, 1.0]);
    assert_eq!(xgboost.feature_names(), ["\"NaN"]);
}

#[test]
fn a_damaged_file_causes_no_panic_and_no_endless_walk() {
    let categorical = stump(1).replace("type=2", "type=1\ncat_boundaries=0 1\ncat_threshold=5");
    for file in [&stump(1), &categorical, XGBOOST] {
        for at in 0..file.len() {
            assert!(Trees::parse(&file.as_bytes()[..at]).is_err(), "cut at {at}");
            for damage in ["", "0", "1", "-", "4294967295", "99999999999999999", "é"] {
                if let Ok(trees) = Trees::parse(format!("{}{damage}{}", &file[..at], &file[at + 1..]).as_bytes()) {
                    // A damaged number of features can be too large for any row.
                    let rows = [f64::NAN, 0.0, f64::INFINITY].map(|value| vec![value; trees.feature_count().min(99)]);
                    let mut fitting = rows.iter().filter(|row| row.len() == trees.feature_count());
                    assert!(fitting.all(|row| trees.score(row).is_finite()));
                }
            }
        }
    }
    let cycle = stump(1).replace("left_child=-1", "left_child=0");
    assert!(Trees::parse(cycle.as_bytes()).unwrap_err().to_string().contains("two parents"));
}
