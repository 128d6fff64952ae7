//! Tests how rings form and dissolve.

use millpond_gallery::fraud_rings::{PAGE, pipeline};
use serde_json::{Value, json};

use crate::{NOTHING, page_data, process_and_crash, start};

fn order(account: &str, device: &str, card: &str) -> Value {
    json!({ "account": account, "device": device, "card": card })
}

#[test]
fn a_card_joins_two_households_until_their_orders_are_a_minute_old() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "orders", [order("ann", "1", ""), order("bob", "1", "2")]);
    process_and_crash(&mut pond, "orders", [order("cy", "2", ""), order("di", "2", "")]);
    assert_eq!(pond.tick().output("rings"), NOTHING);
    pond.feed("orders", [millpond_testkit::json(order("di", "3", "2"))]).tick().crash().tick();
    assert_eq!(pond.new_output("rings"), [("ann", json!({ "accounts": ["ann", "bob", "cy", "di"] }))]);
    assert_eq!(page_data(&mut pond, PAGE)[0][0]["links"].as_array().unwrap().len(), 7);
    for _ in 0..60 {
        pond.tick();
    }
    pond.output("rings");
    assert_eq!(pond.tick().tick().new_output("rings"), NOTHING);
    assert_eq!(page_data(&mut pond, PAGE), json!([[]]));
}
