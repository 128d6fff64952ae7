//! Learns what is normal for each sensor, and reports outliers, unusual readings, drift, and sensors that go silent.

mod input;

use std::ops::RangeInclusive;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond_ml::anomaly::HalfSpaceTrees;
use millpond_ml::drift::{CumulativeSums, Drift, PageHinkley};
use millpond_ml::{DetectByKey, Detector};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::runner::{Io, Page, keep_newest, newest};

/// Number of readings before a sensor can have outliers.
const WARM_UP: u64 = 10;
/// Weight of a new reading in the moving mean and variance.
const WEIGHT: f64 = 0.1;
/// An outlier is more than this many standard deviations from the mean.
const DEVIATIONS: f64 = 4.0;
/// Smaller differences are normal even for a very steady sensor.
const TOLERANCE_CELSIUS: f64 = 1.0;
const SILENT_AFTER_MS: u64 = 30_000;
const CELSIUS: RangeInclusive<f64> = -32.0..=0.0;
const WATTS: RangeInclusive<f64> = 0.0..=300.0;
/// A reading with a higher score is unusual.
const UNUSUAL: f64 = 0.6;

/// Draws the newest readings and anomalies.
pub const PAGE: Page = Page { title: "Sensor anomalies", script: include_str!("page.js"), data };

#[derive(Clone, Deserialize)]
struct Reading {
    sensor: String,
    celsius: f32,
    watts: u32,
    at_ms: u64,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Baseline {
    readings: u64,
    mean: f64,
    variance: f64,
    deviations: CumulativeSums,
    last_ms: u64,
}

#[derive(Clone, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Anomaly {
    Outlier { celsius: f32, expected: f64, at_ms: u64 },
    Unusual { celsius: f32, watts: u32, at_ms: u64 },
    Drift { direction: Drift, at_ms: u64 },
    Silent { since_ms: u64 },
}

/// Reads `readings`. Writes `anomalies`.
pub fn pipeline(graph: &Graph, io: &Io) {
    let readings = graph.source("readings", io.source::<Reading>("readings", input::reading));
    let trees = HalfSpaceTrees::new([CELSIUS, WATTS]).height(6).window(50);
    let scored = readings
        .clone()
        .key_by(|reading| reading.sensor.clone())
        .detect_by_key("trees", trees, |reading| [f64::from(reading.celsius), f64::from(reading.watts)])
        .timeout(minutes(24 * 60))
        .results();
    let unusual = scored.clone().filter_map(|(sensor, Reading { celsius, watts, at_ms, .. }, score)| {
        (score > UNUSUAL).then_some((sensor, Anomaly::Unusual { celsius, watts, at_ms }))
    });
    let anomalies = readings
        // The timers must also fire if all sensors fall silent.
        .event_time(
            "reading-time",
            |reading| reading.at_ms,
            Watermarks::bounded_out_of_orderness(seconds(2)).keep_pace(),
        )
        .map(|reading| (reading.sensor, reading.celsius))
        .map_with_state("baselines", |at_ms, sensor, celsius, baseline| {
            let anomaly = match celsius {
                Some(celsius) => on_reading(celsius, at_ms, baseline),
                None => on_silence(baseline),
            };
            Some((sensor.clone(), anomaly?))
        })
        .into_stream()
        .union(unusual);
    let points = scored.map(|(sensor, reading, score)| json!([sensor, reading.celsius, reading.watts, score]));
    keep_newest(points, "recent-readings", 600);
    keep_newest(anomalies.clone().map(|anomaly| json!(anomaly)), "recent-anomalies", 20);
    anomalies.sink("anomalies", io.sink("anomalies"));
}

fn data(running: &Running) -> millpond::Result<Value> {
    let (readings, anomalies) = (newest(running, "recent-readings")?, newest(running, "recent-anomalies")?);
    Ok(json!({ "readings": readings, "anomalies": anomalies, "celsius": CELSIUS, "watts": WATTS, "unusual": UNUSUAL }))
}

fn on_reading(celsius: f32, at_ms: u64, state: &mut State<Baseline>) -> Option<Anomaly> {
    let old = state.get().copied().unwrap_or(Baseline { mean: celsius.into(), ..Baseline::default() });
    let difference = f64::from(celsius) - old.mean;
    let limit = (DEVIATIONS * old.variance.sqrt()).max(TOLERANCE_CELSIUS);
    let is_outlier = old.readings >= WARM_UP && difference.abs() > limit;
    // One spike must not hide the next, but a lasting change should become the new normal.
    let step = if is_outlier { limit.copysign(difference) } else { difference };
    // The moving mean follows a slow change, so that is never an outlier.
    let (test, mut deviations) = (PageHinkley::new().delta(0.3).threshold(15.0), old.deviations);
    let drift = if is_outlier { None } else { test.update(&mut deviations, &celsius.into()).flatten() };
    state.update(Baseline {
        readings: old.readings + 1,
        mean: old.mean + WEIGHT * step,
        variance: (1.0 - WEIGHT) * (old.variance + WEIGHT * step * step),
        deviations,
        last_ms: at_ms,
    });
    state.cancel_timer(old.last_ms + SILENT_AFTER_MS);
    state.set_timer(at_ms + SILENT_AFTER_MS);
    let outlier = is_outlier.then(|| Anomaly::Outlier { celsius, expected: (old.mean * 10.0).round() / 10.0, at_ms });
    outlier.or(drift.map(|direction| Anomaly::Drift { direction, at_ms }))
}

/// Removes the baseline, so retired sensors leave no state. A sensor that returns warms up again.
fn on_silence(state: &mut State<Baseline>) -> Option<Anomaly> {
    let since_ms = state.get()?.last_ms;
    state.remove();
    Some(Anomaly::Silent { since_ms })
}
