//! Generates posts in two languages. Every 30 seconds, another hashtag becomes popular.

use serde_json::{Value, json};

use crate::runner::Tick;

const TAGS: [&str; 9] = ["Rust", "eclipse", "WorldCup", "coffee", "jazz", "Mars", "chess", "snow", "cats"];

pub(super) fn post(tick: Tick) -> Option<Value> {
    let popular = TAGS[(tick.second() / 30) as usize % TAGS.len()];
    let tag = if tick.random("popular", 3) == 0 { popular } else { tick.pick("tag", &TAGS) };
    let (language, words) = tick.pick("language", &[("en", "Look at this"), ("es", "Mira esto")]);
    let at_ms = tick.at_ms - tick.random("delay", 1000);
    let author = format!("user-{}", tick.random("author", 900));
    Some(json!({ "author": author, "language": language, "text": format!("{words}: #{tag}!"), "at_ms": at_ms }))
}
