//! Generates impressions for 1,000 users. About one in eight gets a click, up to ten seconds later.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn impression(tick: Tick) -> Option<Value> {
    Some(json!({
        "id": tick.number,
        "user": format!("user-{}", tick.random("user", 1000)),
        "item": tick.pick("item", &["boots", "kettle", "lamp", "novel", "tent"]),
        "at_ms": tick.at_ms - tick.random("delay", 1000),
    }))
}

pub(super) fn click(tick: Tick) -> Option<Value> {
    let impression = tick.number.checked_sub(tick.random("hesitation", 200))?;
    (tick.random("click", 8) == 0).then(|| json!({ "impression": impression, "at_ms": tick.at_ms }))
}
