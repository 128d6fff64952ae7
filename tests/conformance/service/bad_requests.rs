//! What it costs to find the requests that fail, in computations of their batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond::prelude::*;
use millpond::source::requests;
use millpond_testkit::{TestPond, json};

/// An account and an amount.
type Payment = (u64, i64);
type Payments<'g> = DStream<'g, (String, Payment)>;

/// Fails for the amount 13 before the state, and for an overdraft in it.
fn balances(payments: Payments<'_>) -> DStream<'_, (String, i64)> {
    let by_account = payments.map(|(id, (account, cents))| {
        assert!(cents != 13, "unlucky");
        (account, (id, cents))
    });
    by_account.try_map_with_state("balances", |_, _, payment, balance: &mut State<'_, i64>| {
        let (id, cents) = payment.ok_or("no payment")?;
        let new = Some(balance.get().unwrap_or(&0) + cents).filter(|new| *new >= 0).ok_or("overdrawn")?;
        balance.update(new);
        Ok(Some((id, new)))
    })
}

/// Runs one batch. Returns the numbers of the requests that have failed, and how often the first request was read.
fn run(payments: &[Payment], pipeline: fn(Payments<'_>) -> DStream<'_, (String, i64)>) -> (Vec<usize>, u64) {
    let reads = Arc::new(AtomicU64::new(0));
    let counted = reads.clone();
    let mut pond = TestPond::new(move |graph| {
        let ((asker, source), counted) = (requests::<Payment, i64>(minutes(60)), counted.clone());
        let payments = graph.source("in", source).map(move |payment| {
            counted.fetch_add((payment.0 == "0").into(), Ordering::Relaxed);
            payment
        });
        pipeline(payments).answer("in", &asker);
        Ok(())
    });
    pond.feed("in", payments.iter().enumerate().map(|(id, payment)| json((id.to_string(), payment)))).tick();
    let errors = pond.output("in.errors").values;
    assert_eq!(pond.output("in.answers").values.len() + errors.len(), payments.len());
    assert_eq!(pond.progress().unwrap().recoveries, 0);
    let number = |error: &serde_json::Value| error[0].as_str().unwrap().parse().unwrap();
    (errors.iter().map(number).collect(), reads.load(Ordering::Relaxed))
}

/// Payments of 64 accounts, with some of them replaced.
fn with(changed: &[(usize, Payment)]) -> Vec<Payment> {
    let mut payments = Vec::from_iter((0..64).map(|account| (account, 5)));
    changed.iter().for_each(|(number, payment)| payments[*number] = *payment);
    payments
}

#[test]
fn a_request_that_fails_costs_two_more_computations() {
    assert_eq!(run(&with(&[]), balances), (vec![], 1));
    for cents in [13, -1] {
        assert_eq!(run(&with(&[(40, (40, cents))]), balances), (vec![40], 3));
    }
}

#[test]
fn each_further_one_costs_a_few_more() {
    assert_eq!(run(&with(&[(7, (7, -1)), (40, (40, -1))]), balances), (vec![7, 40], 7));
    assert_eq!(run(&with(&[(7, (7, -1)), (40, (40, 13)), (63, (63, -1))]), balances), (vec![7, 40, 63], 9));
}

#[test]
fn of_the_requests_with_one_key_only_those_fail_that_would_fail_one_at_a_time() {
    let changed = [(10, (1, -4)), (20, (1, -4)), (30, (1, -1)), (40, (1, 9))];
    assert_eq!(run(&with(&changed), balances), (vec![20], 5));
    assert_eq!(run(&[(1, 5), (1, -6), (1, -5), (1, -1), (1, 2)], balances).0, [1, 3]);
}

#[test]
fn a_request_passes_that_has_failed_only_because_of_another_one_that_fails() {
    // The first fails in a later operator, so it must not use up the balance.
    let with_limit: fn(Payments<'_>) -> DStream<'_, (String, i64)> = |payments| {
        let answers = balances(payments.clone());
        answers.clone().discard();
        payments.map(|(_, (_, cents))| assert!(cents != -3, "too late")).discard();
        answers
    };
    assert_eq!(run(&[(1, 5), (1, -3), (1, -4)], with_limit).0, [1]);
}

#[test]
fn a_failure_behind_a_second_state_is_found_by_bisection() {
    let checked: fn(Payments<'_>) -> DStream<'_, (String, i64)> = |payments| {
        balances(payments).map_with_state("checks", |_, id, balance, _: &mut State<'_, ()>| {
            assert!(balance? < 100, "too rich");
            Some((id.clone(), balance?))
        })
    };
    assert_eq!(run(&with(&[(7, (7, -1)), (40, (40, 100))]), checked).0, [7, 40]);
}
