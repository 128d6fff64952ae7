//! `Network` against the scikit-learn pipelines that `pipelines.py` exports.

use std::cell::RefCell;
use std::rc::Rc;

use millpond::Result;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Deployable, Deployment, Input};
use millpond_onnx::Network;
use millpond_testkit::TestPond;

use crate::file;

fn network(name: &str) -> Result<Network> {
    Network::parse(&file(&format!("{name}.onnx")))
}

/// Reads `NAME=VALUE,...`.
fn row(cells: &str) -> Vec<(&str, Input<'_>)> {
    let pairs = cells.split(',').map(|cell| cell.split_once('=').unwrap());
    pairs.map(|(name, value)| (name, value.parse::<f64>().map_or(Input::from(value), Input::from))).collect()
}

/// Describes the first row for which scikit-learn predicts something else.
fn difference(name: &str) -> Result<Option<String>> {
    let table = String::from_utf8(file(&format!("{name}.txt"))).unwrap();
    let lines: Vec<Vec<&str>> = table.lines().map(|line| line.split(';').collect()).collect();
    let predictions = network(name)?.predict_named(&Vec::from_iter(lines.iter().map(|line| row(line[0]))))?;
    assert_eq!(predictions.len(), 442);
    Ok(lines.iter().zip(predictions).find_map(|(line, found)| {
        let values: Vec<f64> = line[1].split(',').map(|value| value.parse().unwrap()).collect();
        let are_close = found.values.iter().zip(&values).all(|(a, b)| (a - b).abs() <= 1e-4 * (1.0 + b.abs()));
        let label = Some(line[2]).filter(|label| !label.is_empty());
        let agrees = found.values.len() == values.len() && are_close && found.label.as_deref() == label;
        (!agrees).then(|| format!("{:?} and {:?} for {line:?}", found.values, found.label))
    }))
}

#[track_caller]
fn assert_agree(names: &[&str]) {
    let differences = Vec::from_iter(names.iter().filter_map(|name| {
        difference(name).unwrap_or_else(|error| Some(error.to_string())).map(|what| format!("{name}: {what}"))
    }));
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn classifiers_have_the_values_and_labels_of_the_reference() {
    assert_agree(&["zipmap", "no_zipmap", "twelve_classes", "text_labels", "forest", "svc", "imputed"]);
}

#[test]
fn doubles_and_integers_have_the_results_of_the_reference() {
    assert_agree(&["doubles", "large_doubles", "integers"]);
}

#[test]
fn encoders_and_data_frames_have_the_results_of_the_reference() {
    assert_agree(&["strict", "lenient", "frame", "swapped", "texts", "texts_and_doubles", "spaces"]);
}

#[test]
fn several_inputs_are_filled_by_position_or_by_name() {
    assert_eq!(network("two_inputs").unwrap().predict(&[[1.0, 2.0], [3.0, 4.0]]).unwrap(), [[3.0], [7.0]]);
    let frame = network("frame").unwrap();
    let named = frame.predict_named(&[row("bp=90,id=seven,sex=2,bmi=30")]).unwrap();
    assert_eq!(frame.predict(&[[2.0, 30.0, 90.0]]).unwrap()[0][1], named[0].values[1] as f32);
    assert!(frame.predict_named(&[row("sex=2")][..0]).unwrap().is_empty());
}

#[test]
fn a_row_that_does_not_fit_is_refused_with_the_name_of_the_input() {
    for (name, rows, input) in [
        ("frame", "sex=2,bp=90", "bmi"),
        ("frame", "sex=2,bmi=30,bmi=31,bp=90", "bmi"),
        ("frame", "sex=2,bmi=high,bp=90", "bmi"),
        ("frame", "sex=1.5,bmi=30,bp=90", "sex"),
        ("integers", "X=nan,X=30,X=90", "X"),
        ("texts", "sex=2,bmi=30,bp=90", "sex"),
        // Together, these have the values of two rows.
        ("zipmap", "X=1,X=2 X=1,X=2,X=3,X=4", "X"),
    ] {
        let result = network(name).unwrap().predict_named(&Vec::from_iter(rows.split(' ').map(row)));
        let error = result.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(input), "{name}, {rows}: {error}");
    }
}

#[test]
fn a_replacement_must_keep_the_meaning_of_rows_and_results() {
    let mut wrong = Vec::new();
    for (initial, new, fits) in [
        ("zipmap", "no_zipmap", true),
        ("zipmap", "forest", true),
        ("lenient", "strict", true),
        ("strict", "lenient", true),
        ("frame", "swapped", false),
        ("frame", "texts", false),
        ("zipmap", "twelve_classes", false),
        ("strict", "twelve_classes", false),
    ] {
        let result = network(new).unwrap().check_replaces(&network(initial).unwrap());
        if result.is_ok() != fits {
            wrong.push(format!("{initial} by {new}: {result:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_network_that_fails_on_an_unknown_category_is_rolled_back() {
    let lenient = || Deploy::<Network>::new("network", file("lenient.onnx")).unwrap();
    let (deploy, queue) = (Rc::new(RefCell::new(lenient())), Queue::new());
    [1.0, 7.0, 2.0].into_iter().for_each(|category| queue.push(vec![[category, 30.0, 90.0_f64]]));
    let in_graph = deploy.clone();
    let mut pond = TestPond::new(move |graph| {
        let model = in_graph.borrow().model(graph)?;
        let rows = graph.source("rows", QueueSource::one_at_a_time(&queue).replayable());
        let versions = rows.with_model_in_chunks(&model, |network, rows| {
            Ok(vec![network.version().to_owned(); network.predict(&rows)?.len()])
        });
        versions.sink("out", FileSink::json("unused"));
        Ok(())
    });
    let version = |pond: &TestPond| {
        let deployed = pond.running().unwrap().state::<(), Deployment>("network").unwrap().get(&()).unwrap().unwrap();
        deployed.version().unwrap().to_owned()
    };
    let strict = version(pond.feed("network.files", lenient().test_records(file("strict.onnx")).unwrap()).tick());
    let error = pond.try_tick().unwrap_err().to_string();
    *deploy.borrow_mut() = lenient().instead_of(strict.as_str());
    let good = version(pond.crash().tick());
    assert_eq!(pond.output("out"), [&strict, &good, &good]);
    assert!(error.contains("instead_of") && error.contains(&strict), "{error}");
}
