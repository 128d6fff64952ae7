//! Tests the three rules, the model, retries, late payments and expiry.

use millpond_gallery::fraud_flags::{model, pipeline};
use serde_json::{Value, json};

use crate::{DAY_MS, NOTHING, page_data, process_and_crash, start};

fn payment(id: u64, cents: u32, country: &str, at_ms: u64) -> Value {
    json!({ "id": id, "card": "ann", "cents": cents, "country": country, "at_ms": at_ms })
}

/// Returns a payment of another card, which advances the watermark.
fn other(at_ms: u64) -> Value {
    json!({ "id": at_ms, "card": "bob", "cents": 1, "country": "DE", "at_ms": at_ms })
}

#[test]
fn the_fifth_payment_by_time_is_a_burst_and_a_retry_does_not_count() {
    let mut pond = start(pipeline);
    let small = |id| payment(id, 100, "DE", id * 1000);
    process_and_crash(&mut pond, "payments", [small(1), small(2), small(3), small(5)]);
    process_and_crash(&mut pond, "payments", [small(5), small(4), other(10_000)]);
    assert_eq!(pond.output("flags"), [("ann", json!({ "payment": 5, "reasons": ["burst"] }))]);
}

#[test]
fn a_large_payment_abroad_has_two_reasons() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "payments", [1, 2, 3].map(|id| payment(id, 100, "DE", id * 60_000)));
    process_and_crash(&mut pond, "payments", [payment(4, 1001, "AU", 240_000), other(250_000)]);
    let flag = json!({ "payment": 4, "reasons": ["impossible travel", "unusual amount"] });
    assert_eq!(pond.output("flags"), [("ann", flag)]);
}

#[test]
fn a_card_is_forgotten_30_days_after_its_last_payment() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "payments", [1, 2, 3].map(|id| payment(id, 100, "DE", id * DAY_MS)));
    let large = [payment(4, 2000, "DE", 32 * DAY_MS), payment(5, 900_000, "DE", 62 * DAY_MS), other(63 * DAY_MS)];
    process_and_crash(&mut pond, "payments", large);
    assert_eq!(pond.output("flags"), [("ann", json!({ "payment": 4, "reasons": ["unusual amount"] }))]);
}

#[test]
fn a_late_payment_is_reported_as_unchecked() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "payments", [payment(1, 100, "DE", 1000), other(60_000)]);
    process_and_crash(&mut pond, "payments", [payment(2, 100, "AU", 2000)]);
    assert_eq!(pond.output("unchecked"), [(2, payment(2, 100, "AU", 2000))]);
    assert_eq!(pond.output("flags"), NOTHING);
}

#[test]
fn the_model_finds_a_theft_and_its_replacement_survives_a_crash() {
    let mut pond = start(pipeline);
    let payments = [payment(1, 3000, "DE", 1000), payment(2, 3000, "AU", 2000), other(DAY_MS)];
    process_and_crash(&mut pond, "payments", payments);
    let suspects_all = "tree\nnum_tree_per_iteration=1\nmax_feature_idx=3\nobjective=binary\nTree=0\nnum_leaves=1\nleaf_value=1\nend of trees";
    pond.feed("fraud-model.files", model::DEPLOY.test_records(suspects_all).unwrap()).tick().crash();
    process_and_crash(&mut pond, "payments", [other(2 * DAY_MS)]);
    let risks = pond.output_bytes("risks").into_iter();
    let risks: Vec<Value> = risks.map(|(_, risk)| serde_json::from_slice(&risk.unwrap()).unwrap()).collect();
    assert_eq!(risks.iter().map(|risk| risk["payment"].clone()).collect::<Vec<_>>(), [2, DAY_MS]);
    assert_ne!(risks[0]["model"], risks[1]["model"]);
    assert_eq!(page_data(&mut pond, model::PAGE)["scores"][2], risks[1]);
}
