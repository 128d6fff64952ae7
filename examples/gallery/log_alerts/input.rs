//! Generates the access logs of four services, which fail in turn for 20 seconds. A few lines are malformed.

use serde_json::{Value, json};

use crate::runner::Tick;

const SERVICES: [&str; 4] = ["checkout", "search", "login", "images"];

pub(super) fn line(tick: Tick) -> Option<Value> {
    if tick.random("malformed", 400) == 0 {
        return Some(json!({ "message": "worker restarted" }));
    }
    let service = tick.pick("service", &SERVICES);
    let is_failing = service == SERVICES[(tick.second() / 20) as usize % SERVICES.len()];
    let error_percent = if is_failing { 45 } else { 1 };
    let status = if tick.random("error", 100) < error_percent { 503 } else { 200 };
    Some(json!({ "service": service, "status": status, "at_ms": tick.at_ms - tick.random("delay", 1000) }))
}
