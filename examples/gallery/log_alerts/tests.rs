//! Tests the life of an incident, and dead letters.

use millpond_gallery::log_alerts::pipeline;
use serde_json::{Value, json};

use crate::{NOTHING, process_and_crash, start};

fn lines(requests: u64, errors: u64, second: u64) -> Vec<Value> {
    let line = |n| json!({ "service": "login", "status": if n < errors { 500 } else { 404 }, "at_ms": second * 1000 });
    (0..requests).map(line).collect()
}

#[test]
fn an_incident_fires_once_and_resolves_once() {
    let mut pond = start(pipeline);
    let alert = |status, percent| ("login", json!({ "status": status, "since_ms": 30_000, "error_percent": percent }));
    // The first window has too few requests, the second too few errors.
    let windows = [lines(9, 9, 15), lines(20, 3, 25), lines(20, 4, 35), lines(20, 1, 45)];
    process_and_crash(&mut pond, "logs", windows.concat());
    assert_eq!(pond.output("alerts"), [alert("firing", 20)]);
    process_and_crash(&mut pond, "logs", [lines(20, 20, 55), lines(20, 0, 65)].concat());
    assert_eq!(pond.new_output("alerts"), NOTHING);
    process_and_crash(&mut pond, "logs", [lines(20, 0, 75), lines(20, 0, 85)].concat());
    assert_eq!(pond.new_output("alerts"), [alert("resolved", 0)]);
}

#[test]
fn a_malformed_line_becomes_one_dead_letter() {
    let mut pond = start(pipeline);
    pond.feed("logs", ["Segmentation fault"]);
    process_and_crash(&mut pond, "logs", lines(1, 0, 15));
    assert_eq!(pond.output_bytes("dead-letters"), [(None, Some(b"Segmentation fault".to_vec()))]);
}
