//! Generates payments of 3,000 cards, slightly out of order. Every ten seconds, a stolen card pays five times.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn payment(tick: Tick) -> Option<Value> {
    let is_stolen = tick.number % 200 < 5;
    let card = if is_stolen { tick.number / 200 % 3000 } else { tick.random("card", 3000) };
    let is_large = tick.random("large", 200) == 0;
    let was_offline = tick.random("offline", 500) == 0;
    Some(json!({
        "id": tick.number,
        "card": format!("card-{card}"),
        "cents": if is_large { 250_000 } else { 1000 + tick.random("cents", 6000) },
        "country": if is_stolen { "AU" } else { "DE" },
        "at_ms": tick.at_ms - if was_offline { 60_000 } else { tick.random("delay", 1000) },
    }))
}
