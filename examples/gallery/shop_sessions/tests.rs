//! Tests when sessions end and merge, and which carts are abandoned.

use millpond_gallery::shop_sessions::pipeline;
use serde_json::{Value, json};

use crate::{NOTHING, process_and_crash, start};

fn click(visitor: &str, action: Value, second: u64) -> Value {
    json!({ "visitor": visitor, "action": action, "at_ms": second * 1000 })
}

fn add(cents: u32) -> Value {
    json!({ "add_to_cart": { "cents": cents } })
}

#[test]
fn a_cart_is_abandoned_after_five_minutes_without_a_click() {
    let mut pond = start(pipeline);
    let view = |visitor, second| click(visitor, json!("view"), second);
    process_and_crash(&mut pond, "clicks", [view("ann", 10), click("ann", add(900), 30), view("bob", 339)]);
    assert_eq!(pond.output("sessions"), NOTHING);
    process_and_crash(&mut pond, "clicks", [view("bob", 341)]);
    let session =
        json!({ "start_ms": 10_000, "duration_ms": 20_000, "views": 1, "paid_cents": 0, "left_in_cart_cents": 900 });
    assert_eq!(pond.output("sessions"), [("ann", &session)]);
    assert_eq!(pond.output("abandoned-carts"), [("ann", &session)]);
}

#[test]
fn a_delayed_click_merges_the_cart_with_its_payment() {
    let mut pond = start(pipeline);
    let pay = json!({ "pay": { "cents": 900 } });
    process_and_crash(&mut pond, "clicks", [click("ann", add(900), 10), click("ann", pay, 312)]);
    process_and_crash(&mut pond, "clicks", [click("ann", json!("view"), 305), click("bob", json!("view"), 700)]);
    let session =
        json!({ "start_ms": 10_000, "duration_ms": 302_000, "views": 1, "paid_cents": 900, "left_in_cart_cents": 0 });
    assert_eq!(pond.output("sessions"), [("ann", session)]);
    assert_eq!(pond.output("abandoned-carts"), NOTHING);
}
