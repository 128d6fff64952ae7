//! Learns each sensor's normal temperature, and reports outliers and sensors that go silent.

mod input;

use millpond::event::Watermarks;
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::runner::Io;

/// Number of readings before a sensor can have outliers.
const WARM_UP: u64 = 10;
/// Weight of a new reading in the moving mean and variance.
const WEIGHT: f64 = 0.1;
/// An outlier is more than this many standard deviations from the mean.
const DEVIATIONS: f64 = 4.0;
/// Smaller differences are normal even for a very steady sensor.
const TOLERANCE_CELSIUS: f64 = 1.0;
const SILENT_AFTER_MS: u64 = 30_000;

#[derive(Deserialize)]
struct Reading {
    sensor: String,
    celsius: f32,
    at_ms: u64,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Baseline {
    readings: u64,
    mean: f64,
    variance: f64,
    last_ms: u64,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Anomaly {
    Outlier { celsius: f32, expected: f64, at_ms: u64 },
    Silent { since_ms: u64 },
}

/// Reads `readings`. Writes `anomalies`.
pub fn pipeline(graph: &Graph, io: &Io) {
    graph
        .source("readings", io.source::<Reading>("readings", input::reading))
        .event_time("reading-time", |reading| reading.at_ms, Watermarks::bounded_out_of_orderness(seconds(2)))
        .map(|reading| (reading.sensor, reading.celsius))
        .map_with_state("baselines", |at_ms, sensor, celsius, baseline| {
            let anomaly = match celsius {
                Some(celsius) => on_reading(celsius, at_ms, baseline),
                None => on_silence(baseline),
            };
            Some((sensor.clone(), anomaly?))
        })
        .sink("anomalies", io.sink("anomalies"));
}

fn on_reading(celsius: f32, at_ms: u64, state: &mut State<Baseline>) -> Option<Anomaly> {
    let old = state.get().copied().unwrap_or(Baseline { mean: celsius.into(), ..Baseline::default() });
    let difference = f64::from(celsius) - old.mean;
    let limit = (DEVIATIONS * old.variance.sqrt()).max(TOLERANCE_CELSIUS);
    let is_outlier = old.readings >= WARM_UP && difference.abs() > limit;
    // One spike must not hide the next, but a lasting change should become the new normal.
    let step = if is_outlier { limit.copysign(difference) } else { difference };
    state.update(Baseline {
        readings: old.readings + 1,
        mean: old.mean + WEIGHT * step,
        variance: (1.0 - WEIGHT) * (old.variance + WEIGHT * step * step),
        last_ms: at_ms,
    });
    state.cancel_timer(old.last_ms + SILENT_AFTER_MS);
    state.set_timer(at_ms + SILENT_AFTER_MS);
    is_outlier.then(|| Anomaly::Outlier { celsius, expected: (old.mean * 10.0).round() / 10.0, at_ms })
}

/// Removes the baseline, so retired sensors leave no state. A sensor that returns warms up again.
fn on_silence(state: &mut State<Baseline>) -> Option<Anomaly> {
    let since_ms = state.get()?.last_ms;
    state.remove();
    Some(Anomaly::Silent { since_ms })
}
