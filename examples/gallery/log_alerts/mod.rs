//! Watches the error rate of services in their access logs. Sends one alert per incident, and one when it ends.

mod input;

use millpond::event::Watermarks;
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::runner::Io;

/// Windows with fewer requests neither start nor end an incident.
const MIN_REQUESTS: u64 = 10;
/// The gap between the two thresholds keeps an alert from flapping.
const FIRE_AT_PERCENT: u64 = 20;
const RESOLVE_BELOW_PERCENT: u64 = 5;

#[derive(Clone, Deserialize)]
struct Line {
    service: String,
    status: u16,
    at_ms: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Counts {
    requests: u64,
    errors: u64,
}

#[derive(Serialize)]
struct Alert {
    status: &'static str,
    /// Start of the incident's first window. Identifies the incident in both alerts.
    since_ms: u64,
    error_percent: u64,
}

/// Reads `logs`. Writes `alerts`, and `dead-letters` for lines that it cannot decode.
pub fn pipeline(graph: &Graph, io: &Io) {
    let (lines, malformed) = graph.source("logs", io.source::<Line>("logs", input::line)).split_malformed();
    lines
        .event_time("log-time", |line| line.at_ms, Watermarks::bounded_out_of_orderness(seconds(2)).stand_still())
        .map(|line| (line.service, Counts { requests: 1, errors: u64::from(line.status >= 500) }))
        .tumbling(seconds(10))
        .reduce("error-rates", |a, b| Counts { requests: a.requests + b.requests, errors: a.errors + b.errors })
        .filter(|(_, counts)| counts.requests >= MIN_REQUESTS)
        .map(|((service, window), counts)| (service, (window.start_ms, 100 * counts.errors / counts.requests)))
        .map_with_state("incidents", |_, service, rate, incident| Some((service.clone(), track(rate?, incident)?)))
        .sink("alerts", io.sink("alerts"));
    malformed.sink_raw("dead-letters", io.raw_sink("dead-letters"));
}

/// Opens or closes an incident. Its state is the time at which it began; a healthy service has no state.
fn track((start_ms, error_percent): (u64, u64), incident: &mut State<u64>) -> Option<Alert> {
    match incident.get().copied() {
        None if error_percent >= FIRE_AT_PERCENT => {
            incident.update(start_ms);
            Some(Alert { status: "firing", since_ms: start_ms, error_percent })
        }
        Some(since_ms) if error_percent < RESOLVE_BELOW_PERCENT => {
            incident.remove();
            Some(Alert { status: "resolved", since_ms, error_percent })
        }
        _ => None,
    }
}
