//! Tests outliers, the two models, and the timer for silent sensors.

use millpond_gallery::sensor_anomalies::{PAGE, pipeline};
use serde_json::{Value, json};

use crate::{NOTHING, page_data, process_and_crash, start};

fn reading(sensor: &str, celsius: f32, second: u64) -> Value {
    json!({ "sensor": sensor, "celsius": celsius, "watts": 100, "at_ms": second * 1000 })
}

#[test]
fn the_same_spikes_are_outliers_only_for_the_steady_sensor() {
    let mut pond = start(pipeline);
    let normal = |n| [reading("steady", 20.0, n), reading("noisy", if n % 2 == 0 { 25.0 } else { 15.0 }, n)];
    process_and_crash(&mut pond, "readings", (1..=10).flat_map(normal));
    let spikes = [11, 12].into_iter().flat_map(|n| [reading("steady", 28.0, n), reading("noisy", 28.0, n)]);
    process_and_crash(&mut pond, "readings", spikes.chain(normal(20)));
    let outlier = |expected, at_ms| json!({ "kind": "outlier", "celsius": 28.0, "expected": expected, "at_ms": at_ms });
    assert_eq!(pond.output("anomalies"), [("steady", outlier(20.0, 11_000)), ("steady", outlier(20.1, 12_000))]);
}

#[test]
fn a_sensor_is_reported_once_30_seconds_after_its_last_reading() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "readings", [reading("a", 20.0, 1), reading("a", 20.0, 10), reading("b", 20.0, 41)]);
    assert_eq!(pond.output("anomalies"), NOTHING);
    process_and_crash(&mut pond, "readings", [reading("b", 20.0, 42)]);
    assert_eq!(pond.output("anomalies"), [("a", json!({ "kind": "silent", "since_ms": 10_000 }))]);
    process_and_crash(&mut pond, "readings", [reading("b", 20.0, 70), reading("b", 20.0, 90)]);
    assert_eq!(pond.new_output("anomalies"), NOTHING);
}

#[test]
fn a_surge_of_power_at_a_normal_temperature_is_unusual() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "readings", (1..=55).map(|n| reading("a", -20.0, n)));
    process_and_crash(&mut pond, "readings", [json!({ "sensor": "a", "celsius": -20, "watts": 290, "at_ms": 56_000 })]);
    let expected = [("a", json!({ "kind": "unusual", "celsius": -20.0, "watts": 290, "at_ms": 56_000 }))];
    assert_eq!(pond.output("anomalies"), expected);
    let data = page_data(&mut pond, PAGE);
    assert_eq!((data["readings"].as_array().unwrap().len(), &data["anomalies"]), (56, &json!(expected)));
}

#[test]
fn slow_warming_is_drift_and_no_outlier() {
    let mut pond = start(pipeline);
    let warming = |n| reading("a", -20.0 + n as f32 / 16.0, n);
    process_and_crash(&mut pond, "readings", (0..25).map(warming));
    process_and_crash(&mut pond, "readings", (25..50).map(warming));
    assert_eq!(pond.output("anomalies"), [("a", json!({ "kind": "drift", "direction": "up", "at_ms": 41_000 }))]);
}
