//! Tests that features see only the past, and that each impression gets one label.

use millpond_gallery::model_features::pipeline;
use serde_json::{Value, json};

use crate::{process_and_crash, start};

fn shown(id: u64, item: &str, second: u64) -> Value {
    json!({ "id": id, "user": "ann", "item": item, "at_ms": second * 1000 })
}

fn click(impression: u64, second: u64) -> Value {
    json!({ "impression": impression, "at_ms": second * 1000 })
}

fn row(id: u64, item: &str, (shown, same): (u64, u64), since_ms: Option<u64>, clicked: bool) -> Value {
    let features = json!({ "item": item, "shown_5m": shown, "same_item_5m": same, "since_previous_ms": since_ms });
    json!([id, { "features": features, "clicked": clicked }])
}

#[test]
fn features_cover_the_five_minutes_before_an_impression_in_any_order_of_arrival() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "item-clicks", [click(9, 400)]);
    process_and_crash(&mut pond, "impressions", [shown(2, "tent", 11)]);
    process_and_crash(&mut pond, "impressions", [shown(1, "tent", 10), shown(3, "lamp", 310), shown(4, "lamp", 400)]);
    let expected = [
        row(1, "tent", (0, 0), None, false),
        row(2, "tent", (1, 1), Some(1000), false),
        row(3, "lamp", (1, 0), Some(299_000), false),
    ];
    assert_eq!(pond.output("training-rows"), expected);
}

#[test]
fn a_double_click_counts_once_and_a_click_after_30_seconds_does_not_count() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "impressions", [shown(1, "tent", 10), shown(2, "lamp", 20), shown(3, "lamp", 100)]);
    process_and_crash(&mut pond, "item-clicks", [click(1, 15)]);
    process_and_crash(&mut pond, "item-clicks", [click(1, 16), click(2, 51), click(9, 100)]);
    let expected = [row(1, "tent", (0, 0), None, true), row(2, "lamp", (1, 0), Some(10_000), false)];
    assert_eq!(pond.output("training-rows"), expected);
}
