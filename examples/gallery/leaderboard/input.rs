//! Generates the scores of 200 players in two games.

use serde_json::{Value, json};

use crate::runner::Tick;

pub(super) fn score(tick: Tick) -> Option<Value> {
    Some(json!({
        "game": tick.pick("game", &["darts", "pinball"]),
        "player": format!("player-{}", tick.random("player", 200)),
        "points": 1 + tick.random("points", 180),
    }))
}
