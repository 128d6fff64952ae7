//! Flags suspicious card payments by comparing each one with the card's history: with three rules, and with a model.

mod input;
pub mod model;

use millpond::event::Watermarks;
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::runner::Io;

/// Number of payments within `BURST_MS` that counts as a burst.
const BURST_PAYMENTS: usize = 5;
const BURST_MS: u64 = 60_000;
/// Minimum time between payments in two countries.
const TRAVEL_MS: u64 = 30 * 60_000;
/// An amount is unusual above this multiple of the card's average, once the card has `KNOWN_PAYMENTS`.
const UNUSUAL_FACTOR: u64 = 10;
const KNOWN_PAYMENTS: u64 = 3;
const FORGET_AFTER_MS: u64 = 30 * 24 * 60 * 60_000;

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    id: u64,
    card: String,
    cents: u32,
    country: String,
    at_ms: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct History {
    payments: u64,
    total_cents: u64,
    country: String,
    /// Times of the last `BURST_PAYMENTS` payments, oldest first.
    recent_ms: Vec<u64>,
}

#[derive(Clone, Serialize)]
struct Checked {
    payment: u64,
    reasons: Vec<&'static str>,
    /// The input of the model, in the order of `train.py`.
    #[serde(skip)]
    features: [f64; 4],
}

/// Reads `payments`. Writes `flags` from the rules, `risks` from the model, and `unchecked` for payments that arrive too late.
pub fn pipeline(graph: &Graph, io: &Io) {
    let (payments, late) = graph
        .source("payments", io.source::<Payment>("payments", input::payment))
        .event_time(
            "payment-time",
            |payment| payment.at_ms,
            Watermarks::bounded_out_of_orderness(seconds(2)).stand_still(),
        )
        // A terminal that retries must not look like a burst.
        .drop_duplicates_within("retries", |payment| payment.id, minutes(5))
        .split_late::<(u64, Payment)>();
    let checked = payments
        .key_by(|payment| payment.card.clone())
        .map_with_state("cards", |_, card, payment, history| Some((card.clone(), check(payment, history)?)))
        .hidden() // `millpond state` must not print card numbers.
        .into_stream();
    checked.clone().filter(|(_, checked)| !checked.reasons.is_empty()).sink("flags", io.sink("flags"));
    model::score(checked, io);
    late.map(|late| late.record).sink("unchecked", io.sink("unchecked"));
}

/// Receives a card's payments in time order, and `None` when its timer fires.
fn check(payment: Option<Payment>, state: &mut State<History>) -> Option<Checked> {
    let Some(payment) = payment else {
        state.remove();
        return None;
    };
    let mut history = state.get().cloned().unwrap_or_default();
    let features = model::features(&payment, &history);
    let mut reasons = Vec::new();
    if let Some(&previous_ms) = history.recent_ms.last() {
        state.cancel_timer(previous_ms + FORGET_AFTER_MS);
        if payment.country != history.country && payment.at_ms - previous_ms < TRAVEL_MS {
            reasons.push("impossible travel");
        }
    }
    let cents = u64::from(payment.cents);
    if history.payments >= KNOWN_PAYMENTS && cents > UNUSUAL_FACTOR * history.total_cents / history.payments {
        reasons.push("unusual amount");
    }
    if history.recent_ms.len() == BURST_PAYMENTS {
        history.recent_ms.remove(0);
    }
    history.recent_ms.push(payment.at_ms);
    if history.recent_ms.len() == BURST_PAYMENTS && payment.at_ms - history.recent_ms[0] < BURST_MS {
        reasons.push("burst");
    }
    history.payments += 1;
    history.total_cents += cents;
    history.country = payment.country;
    state.update(history);
    state.set_timer(payment.at_ms + FORGET_AFTER_MS);
    Some(Checked { payment: payment.id, reasons, features })
}
