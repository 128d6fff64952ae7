//! Generates two visitors per second. Each clicks up to ten times; some fill a cart, and some of those pay.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn click(tick: Tick) -> Option<Value> {
    let step = tick.number % 10;
    // The steps of one visitor are eight seconds apart.
    let visitor = Tick { number: (tick.number / 10).checked_sub(step * 16)?, ..tick };
    let cents = 499 + 500 * visitor.random("price", 20);
    let action = match step {
        _ if step > visitor.random("last step", 11) => return None,
        7 => json!({ "add_to_cart": { "cents": cents } }),
        9 => json!({ "pay": { "cents": cents } }),
        _ => json!("view"),
    };
    let at_ms = tick.at_ms - tick.random("delay", 5000);
    Some(json!({ "visitor": format!("visitor-{}", visitor.number), "action": action, "at_ms": at_ms }))
}
