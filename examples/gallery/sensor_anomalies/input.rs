//! Generates a reading every five seconds for each of 100 freezers, with rare spikes and outages of 40 seconds.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn reading(tick: Tick) -> Option<Value> {
    let sensor = tick.number % 100;
    let is_offline = sensor % 50 == tick.second() / 40 % 50;
    let spike = if tick.random("spike", 80) == 0 { 90 } else { 0 };
    let celsius = ((sensor + tick.random("noise", 8) + spike) as f64 - 260.0) / 10.0;
    (!is_offline).then(|| json!({ "sensor": format!("freezer-{sensor}"), "celsius": celsius, "at_ms": tick.at_ms }))
}
