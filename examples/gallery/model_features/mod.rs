//! Builds training rows for a click model: what was known when an item was shown, and whether the user clicked.

mod input;

use millpond::event::Watermarks;
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::runner::Io;

/// Features describe this much of a user's past.
const LOOK_BACK_MS: u64 = 5 * 60_000;
/// Later clicks do not count for an impression.
const ATTRIBUTION: Duration = Duration::from_secs(30);

#[derive(Clone, Serialize, Deserialize)]
struct Impression {
    id: u64,
    user: String,
    item: String,
    at_ms: u64,
}

#[derive(Deserialize)]
struct Click {
    impression: u64,
    at_ms: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Features {
    item: String,
    shown_5m: usize,
    same_item_5m: usize,
    since_previous_ms: Option<u64>,
}

#[derive(Serialize)]
struct Row {
    features: Features,
    clicked: bool,
}

/// The times and items of a user's recent impressions, oldest first.
type Recent = Vec<(u64, String)>;

/// Reads `impressions` and `item-clicks`. Writes `training-rows`.
pub fn pipeline(graph: &Graph, io: &Io) {
    let watermarks = Watermarks::bounded_out_of_orderness(seconds(2)).stand_still();
    let features = graph
        .source("impressions", io.source::<Impression>("impressions", input::impression))
        .event_time("shown-time", |impression| impression.at_ms, watermarks)
        .key_by(|impression| impression.user.clone())
        .map_with_state("features", |now_ms, _, impression, recent| compute(now_ms, impression, recent));
    let clicks = graph
        .source("item-clicks", io.source::<Click>("item-clicks", input::click))
        .event_time("click-time", |click| click.at_ms, watermarks)
        // The join returns one row per click, so a double click would add a row.
        .drop_duplicates_within("double-clicks", |click| click.impression, 2 * ATTRIBUTION)
        .map(|click| (click.impression, ()));
    features
        .left_join_between("labels", clicks, Duration::ZERO, ATTRIBUTION)
        .map(|(impression, (features, click))| (impression, Row { features, clicked: click.is_some() }))
        .sink("training-rows", io.sink("training-rows"));
}

/// Receives a user's impressions in time order, so no feature can depend on a later event.
fn compute(now_ms: u64, impression: Option<Impression>, state: &mut State<Recent>) -> Option<(u64, Features)> {
    let Some(Impression { id, item, .. }) = impression else {
        // The timer has fired: even the newest impression is too old.
        state.remove();
        return None;
    };
    let mut recent = state.get().cloned().unwrap_or_default();
    recent.retain(|(at_ms, _)| now_ms - at_ms < LOOK_BACK_MS);
    let previous_ms = recent.last().map(|(at_ms, _)| *at_ms);
    let features = Features {
        item: item.clone(),
        shown_5m: recent.len(),
        same_item_5m: recent.iter().filter(|(_, shown)| *shown == item).count(),
        since_previous_ms: previous_ms.map(|previous_ms| now_ms - previous_ms),
    };
    recent.push((now_ms, item));
    state.update(recent);
    if let Some(previous_ms) = previous_ms {
        state.cancel_timer(previous_ms + LOOK_BACK_MS);
    }
    state.set_timer(now_ms + LOOK_BACK_MS);
    Some((id, features))
}
