//! Generates a reading every five seconds for each of 100 freezers, with rare spikes and outages of 40 seconds.
//! Every seventh freezer slowly gets warmer and colder.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn reading(tick: Tick) -> Option<Value> {
    let sensor = tick.number % 100;
    let is_offline = sensor % 50 == tick.second() / 40 % 50;
    let spike = if tick.random("spike", 80) == 0 { 90 } else { 0 };
    let drift = if sensor.is_multiple_of(7) { ((tick.second() / 8 + sensor) % 60).abs_diff(30) } else { 0 };
    let celsius = ((sensor + tick.random("noise", 8) + spike + drift) as f64 - 260.0) / 10.0;
    let surge = if tick.random("surge", 100) == 0 { 130 } else { 0 };
    let watts = 120 - sensor / 2 + sensor % 3 * 15 + tick.random("load", 12) + surge;
    let sensor = format!("freezer-{sensor}");
    (!is_offline).then(|| json!({ "sensor": sensor, "celsius": celsius, "watts": watts, "at_ms": tick.at_ms }))
}
