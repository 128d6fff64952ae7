//! Compares the detectors of anomalies and drift with River's. `reference/detectors.py` is the other side.

use millpond_ml::Detector;
use millpond_ml::anomaly::{HalfSpaceTrees, Loda};
use millpond_ml::drift::{Adwin, Drift, PageHinkley};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::data;

/// Returns the records, with each feature scaled to [0, 1], and whether each is an anomaly.
pub(crate) fn shuttle() -> (Vec<[f64; 9]>, Vec<bool>) {
    let rows = &data::rows("river/datasets/shuttle.csv.gz")[1..];
    let mut records: Vec<[f64; 9]> =
        rows.iter().map(|row| std::array::from_fn(|at| row[at].parse().unwrap())).collect();
    for at in 0..9 {
        let (low, high) = records.iter().fold((f64::MAX, f64::MIN), |(low, high), x| (x[at].min(low), x[at].max(high)));
        records.iter_mut().for_each(|x| x[at] = (x[at] - low) / (high - low));
    }
    (records, rows.iter().map(|row| row[9] == "1").collect())
}

pub(crate) fn trees() -> HalfSpaceTrees {
    HalfSpaceTrees::new(vec![0.0..=1.0; 9])
}

fn scores<D: Detector<Input = [f64], Output = f64>>(detector: D, records: &[[f64; 9]]) -> Vec<f64> {
    let mut state = D::State::default();
    records.iter().map(|record| detector.update(&mut state, record).unwrap()).collect()
}

#[test]
fn anomaly_scores_equal_rivers_with_its_trees_and_projections() {
    #[derive(Deserialize)]
    struct River {
        splits: Vec<(usize, String)>,
        weights: Vec<Vec<(usize, String)>>,
        trees: Vec<String>,
        loda: Vec<String>,
    }
    let printed = data::python("import detectors; detectors.print_scores()");
    let (river, (records, _)): (River, _) = (serde_json::from_str(&printed).unwrap(), shuttle());
    let parsed = |pairs: Vec<(usize, String)>| pairs.iter().map(|(at, text)| (*at, text.parse().unwrap())).collect();
    let loda = Loda::new(9).weights(river.weights.into_iter().map(parsed).collect());
    for (name, ours, theirs) in [
        ("trees", scores(trees().trees(20).splits(parsed(river.splits)), &records[..5000]), river.trees),
        ("LODA", scores(loda, &records[..2000]), river.loda),
    ] {
        assert_eq!(ours.len(), theirs.len());
        for (number, (ours, theirs)) in ours.iter().zip(theirs).enumerate() {
            assert!((ours - theirs.parse::<f64>().unwrap()).abs() < 1e-12, "{name}, {number}: {ours}, not {theirs}");
        }
    }
}

/// Returns the probability that an anomaly has a higher score than a normal record. Ties count half.
pub(crate) fn auc(scores: &[f64], labels: &[bool]) -> f64 {
    let with = |label| Vec::from_iter(scores.iter().zip(labels).filter(|pair| *pair.1 == label).map(|pair| *pair.0));
    let (anomalies, mut normal) = (with(true), with(false));
    normal.sort_unstable_by(f64::total_cmp);
    let halves = anomalies.iter().map(|a| normal.partition_point(|n| n < a) + normal.partition_point(|n| n <= a));
    halves.sum::<usize>() as f64 / (2 * anomalies.len() * normal.len()) as f64
}

#[test]
fn own_seeds_find_the_anomalies_of_the_shuttle_as_well_as_river() {
    let ((records, labels), expected) = (shuttle(), data::expected("detectors"));
    let mean = |scores: &dyn Fn(u64) -> Vec<f64>| (0..10).map(|seed| auc(&scores(seed), &labels)).sum::<f64>() / 10.0;
    for (name, ours) in [
        ("trees_auc", mean(&|seed| scores(trees().seed(seed), &records))),
        ("loda_auc", mean(&|seed| scores(Loda::new(9).projections(20).seed(seed), &records[..10_000]))),
    ] {
        println!("{name}: {ours}, River {}", expected[name]);
        assert!(ours >= 0.99 * expected[name].as_f64().unwrap());
    }
}

fn alarms<D: Detector<Input = f64, Output = Option<Drift>>>(detector: D, values: &[f64]) -> Value {
    let mut state = D::State::default();
    json!(Vec::from_iter((0..values.len()).filter(|at| detector.update(&mut state, &values[*at]).unwrap().is_some())))
}

#[test]
fn the_same_records_raise_drift_alarms_as_in_river() {
    for series in data::expected("detectors")["series"].as_array().unwrap() {
        let (rows, column) = (data::rows(series["path"].as_str().unwrap()), series["column"].as_u64().unwrap());
        let values: Vec<f64> = rows[1..].iter().map(|row| row[column as usize].parse().unwrap()).collect();
        let tuned = PageHinkley::new().min_records(10).delta(0.1).threshold(5.0).alpha(0.99).only(Drift::Down);
        assert_eq!(alarms(PageHinkley::new(), &values), series["page_hinkley"]);
        assert_eq!(alarms(tuned, &values), series["page_hinkley_tuned"]);
        assert_eq!(alarms(Adwin::new(), &values), series["adwin"]);
        assert_eq!(alarms(Adwin::new().delta(0.05).clock(1), &values), series["adwin_tuned"]);
    }
}
