//! Tests matching, cancellation and the served depth.

use millpond_gallery::order_book::{api, pipeline};
use serde_json::{Value, json};

use crate::{process_and_crash, start};

fn place(id: u64, side: &str, quantity: u32, cents: u32) -> Value {
    let order = json!({ "id": id, "side": side, "cents": cents, "quantity": quantity });
    json!({ "symbol": "ACME", "command": { "place": order } })
}

fn trade(number: u64, (maker, taker): (u64, u64), quantity: u32, cents: u32) -> Value {
    json!(["ACME", { "number": number, "maker": maker, "taker": taker, "cents": cents, "quantity": quantity }])
}

#[test]
fn orders_match_by_price_and_then_by_arrival() {
    let mut pond = start(pipeline);
    let asks = [place(1, "sell", 10, 101), place(2, "sell", 10, 100), place(3, "sell", 10, 100)];
    process_and_crash(&mut pond, "orders", asks);
    process_and_crash(&mut pond, "orders", [place(4, "buy", 15, 101)]);
    assert_eq!(pond.output("trades"), [trade(1, (2, 4), 10, 100), trade(2, (3, 4), 5, 100)]);
    process_and_crash(&mut pond, "orders", [place(5, "buy", 8, 100)]);
    assert_eq!(pond.new_output("trades"), [trade(3, (3, 5), 5, 100)]);
    let depth = api(pond.running().unwrap(), "/api/books/ACME").unwrap();
    assert_eq!(depth, Some(json!({ "bids": [[100, 3]], "asks": [[101, 10]] })));
}

#[test]
fn a_cancelled_order_does_not_trade() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "orders", [place(1, "buy", 5, 100), place(2, "buy", 5, 98), place(3, "buy", 5, 99)]);
    let cancel = json!({ "symbol": "ACME", "command": { "cancel": { "id": 1 } } });
    process_and_crash(&mut pond, "orders", [cancel, place(4, "sell", 5, 98)]);
    assert_eq!(pond.output("trades"), [trade(1, (3, 4), 5, 99)]);
}
