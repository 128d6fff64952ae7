//! `Trees` against `predict` of the objects that `reference/saved.py` saves.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use millpond::Result;
use millpond_ml::{Deploy, Deployable, Input, Trees};
use serde::Deserialize;
use serde_json::Value;

use crate::data;

const LIBRARIES: [&str; 2] = ["LightGBM", "XGBoost"];

#[derive(Deserialize)]
struct Saved {
    file: String,
    names: Vec<String>,
    rows: Vec<Vec<Value>>,
    scores: Vec<Vec<f64>>,
}

static SAVED: LazyLock<BTreeMap<String, Saved>> = LazyLock::new(|| {
    serde_json::from_str(&data::python("import saved; saved.show(saved.of_pinned_versions())")).unwrap()
});

fn recorded(version: &str) -> BTreeMap<String, Saved> {
    serde_json::from_value(data::expected(&format!("xgboost-{version}"))).unwrap()
}

fn input(value: &Value) -> Input<'_> {
    match (value.as_str(), value.as_i64()) {
        (Some(text), _) => text.into(),
        (_, Some(integer)) => (integer as i32).into(),
        _ => value.as_f64().unwrap_or(f64::NAN).into(),
    }
}

impl Saved {
    fn bytes(&self) -> Vec<u8> {
        self.file.chars().map(|byte| byte as u8).collect()
    }

    /// Describes the first row with other scores. Names are given in reverse order.
    fn difference(&self) -> Result<Option<String>> {
        let trees = Trees::parse(&self.bytes())?;
        for (values, expected) in self.rows.iter().zip(&self.scores) {
            let row: Vec<f64> = match trees.feature_names() {
                [] => values.iter().map(|value| value.as_f64().unwrap_or(f64::NAN)).collect(),
                _ => trees.row(self.names.iter().map(String::as_str).zip(values.iter().map(input)).rev())?,
            };
            let found = trees.scores(&row);
            let are_close = found.iter().zip(expected).all(|(a, b)| (a - b).abs() <= 1e-6 + 1e-5 * b.abs());
            if found.len() != expected.len() || !are_close || trees.score(&row) != found[0] {
                return Ok(Some(format!("{values:?}: {found:?}, expected {expected:?}")));
            }
        }
        Ok(None)
    }
}

#[track_caller]
fn assert_agree(all: &BTreeMap<String, Saved>, is_chosen: impl Fn(&str) -> bool) {
    let results = Vec::from_iter(all.iter().filter(|(name, _)| is_chosen(name)).map(|(name, saved)| {
        saved.difference().unwrap_or_else(|error| Some(error.to_string())).map(|what| format!("{name}: {what}"))
    }));
    let differences = Vec::from_iter(results.iter().flatten());
    assert!(!results.is_empty() && differences.is_empty(), "{differences:#?}");
}

fn file(library: &str, name: &str) -> Vec<u8> {
    SAVED[&format!("{library} {name}")].bytes()
}

fn replace(initial: &[u8], new: &[u8]) -> Result<()> {
    Deploy::<Trees>::new("model", initial).unwrap().test_records(new).map(drop)
}

#[test]
fn early_stopping_counts_for_an_estimator_and_not_for_a_booster() {
    assert_ne!(SAVED["early stopping"].scores, SAVED["early stopping, Booster"].scores);
    assert_agree(&SAVED, |name| name.starts_with("early stopping"));
}

#[test]
fn quantiles_of_xgboost_3_2_may_cross() {
    assert_agree(&SAVED, |name| name == "quantiles");
}

#[test]
fn the_zeros_of_sparse_training_data_are_missing_values() {
    assert_agree(&SAVED, |name| name == "sparse");
}

#[test]
fn binary_files_and_dart_are_read() {
    assert_agree(&SAVED, |name| matches!(name, "ubj" | "model" | "dart" | "dart, classes"));
}

#[test]
fn newer_versions_of_xgboost_keep_their_scores() {
    assert_agree(&recorded("3.3"), |name| name != "XGBoost towns");
    assert_agree(&recorded("3.4"), |_| true);
    assert_agree(&recorded("3.5"), |_| true);
    replace(&SAVED["ubj"].bytes(), &recorded("3.5")["ubj"].bytes()).unwrap();
}

#[test]
fn rows_are_given_by_name_and_category() {
    assert_agree(&SAVED, |name| {
        LIBRARIES.iter().any(|library| name.starts_with(library)) && name != "LightGBM ordered"
    });
}

/// The file does not say to which column they belong.
#[test]
fn ordered_categories_of_lightgbm_are_not_guessed() {
    Trees::parse(&file("LightGBM", "ordered")).unwrap();
    SAVED["LightGBM ordered"].difference().unwrap_err();
}

/// Before 3.4, XGBoost counts characters and stores that many bytes.
#[test]
fn categories_that_xgboost_has_cut_off_are_not_guessed() {
    let saved = &recorded("3.3")["XGBoost towns"];
    Trees::parse(&saved.bytes()).unwrap();
    saved.difference().unwrap_err();
}

#[test]
fn a_row_with_a_wrong_name_or_type_is_refused() {
    for library in LIBRARIES {
        let trees = Trees::parse(&file(library, "bands")).unwrap();
        let row = |more: Vec<(&'static str, Input<'static>)>| {
            trees.row([("bmi", Input::from("band 09")), ("age", 20.into()), ("bp", 1.5.into())].into_iter().chain(more))
        };
        assert_eq!(row(vec![("s5", 4.into())]).unwrap(), [1.0, 1.5, 0.0, 4.0]);
        for (result, name) in [
            (row(vec![]), "s5"),
            (row(vec![("s5", "high".into())]), "s5"),
            (row(vec![("s5", 4.into()), ("height", 4.into())]), "height"),
            (row(vec![("s5", f64::NAN.into()), ("s5", 4.into())]), "s5"),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(name), "{library}: {error}");
        }
    }
}

#[test]
fn a_replacement_must_read_a_row_as_the_initial_model_does() {
    let mut wrong = Vec::new();
    for (initial, new, fits) in [
        ("bands", "retrained", true),
        ("bands", "appended", true),
        ("numbers", "numbers", true),
        ("bands", "shifted", false),
        ("bands", "shortened", false),
        ("bands", "older", false),
        ("numbers", "ages", false),
        ("ages", "numbers", false),
        ("ages", "bands", false),
        ("bands", "ages", false),
        ("ages", "ordered", false),
    ] {
        for (from, to) in LIBRARIES.into_iter().flat_map(|from| LIBRARIES.map(|to| (from, to))) {
            let result = replace(&file(from, initial), &file(to, new));
            if result.is_ok() != fits {
                wrong.push(format!("{from} {initial} by {to} {new}: {result:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    replace(&file("LightGBM", "codes"), &file("LightGBM", "ages")).unwrap_err();
}

#[test]
fn a_lightgbm_file_is_refused_until_python_has_appended_its_categories() {
    let (initial, text) = (file("LightGBM", "bands"), &SAVED["LightGBM shifted"].file);
    for end in (text.find("\npandas_categorical").unwrap()..text.len()).step_by(7) {
        assert!(replace(&initial, &text.as_bytes()[..end]).is_err(), "cut at {end}");
    }
}

#[test]
fn a_damaged_binary_file_causes_no_panic() {
    let file = recorded("3.5")["ubj"].bytes();
    for (at, damage) in (0..file.len()).zip([0, 0x7f, 0xff, b'[', b'L'].into_iter().cycle()) {
        assert!(Trees::parse(&file[..at]).is_err(), "cut at {at}");
        let mut damaged = file.clone();
        damaged[at] = damage;
        if let Some(trees) = Trees::parse(&damaged).ok().filter(|trees| trees.feature_count() == 4) {
            assert!(!trees.scores(&[1.0; 4]).is_empty());
        }
    }
    assert!(Trees::parse(&b"{L\0\0\0\0\0\0\0\x01a".repeat(100_000)).is_err());
}
