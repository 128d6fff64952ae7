//! Generates orders of households with two accounts. Every 20 seconds, a gang begins to order with a few devices and cards.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn order(tick: Tick) -> Option<Value> {
    let (account, device, card) = if tick.random("gang", 20) == 0 {
        let gang = tick.second() / 20 + tick.random("which", 4);
        let (first, member) = (1000 + 20 * gang, tick.random("member", 6 + gang % 4 * 3));
        (first + member, first + member % 3, first + tick.random("card", 3))
    } else {
        let account = tick.random("account", 1000);
        (account, account / 2, account)
    };
    Some(json!({ "account": format!("a{account}"), "device": format!("d{device}"), "card": format!("c{card}") }))
}
