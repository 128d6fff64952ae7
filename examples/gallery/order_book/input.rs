//! Generates limit orders for three symbols, and cancels each order after 30 seconds.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn message(tick: Tick) -> Option<Value> {
    let symbol = |id: u64| ["ACME", "MILL", "POND"][id as usize % 3];
    let id = tick.number / 2;
    if tick.number % 2 == 1 {
        let id = id.checked_sub(300)?;
        return Some(json!({ "symbol": symbol(id), "command": { "cancel": { "id": id } } }));
    }
    let (side, lowest_cents) = tick.pick("side", &[("buy", 9985), ("sell", 9995)]);
    let (cents, quantity) = (lowest_cents + tick.random("price", 20), 10 + 10 * tick.random("quantity", 10));
    let order = json!({ "id": id, "side": side, "cents": cents, "quantity": quantity });
    Some(json!({ "symbol": symbol(id), "command": { "place": order } }))
}
