//! Scores payments with the trees from `train.py`, and deploys new ones.

use std::path::Path;
use std::sync::LazyLock;

use millpond::prelude::*;
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Trees};
use serde_json::json;

use super::{BURST_MS, Checked, History, Payment};
use crate::runner::{Io, Page, keep_newest, newest};

/// Payments with a higher score are written to `risks`.
const THRESHOLD: f64 = 0.5;

/// Replaces the model of the running pipeline.
pub static DEPLOY: LazyLock<Deploy<Trees>> =
    LazyLock::new(|| Deploy::new("fraud-model", include_str!("model.txt")).expect("train.py has written it"));

/// Draws the newest scores.
pub const PAGE: Page = Page {
    title: "Fraud scores",
    script: include_str!("page.js"),
    data: |running| Ok(json!({ "threshold": THRESHOLD, "scores": newest(running, "newest-scores")? })),
};

/// Describes a payment by the card's history before it. NaN is a missing value: a new card has no history.
pub(super) fn features(payment: &Payment, history: &History) -> [f64; 4] {
    let Some(previous_ms) = history.recent_ms.last() else { return [f64::NAN, f64::NAN, f64::NAN, 0.0] };
    [
        f64::from(payment.cents) * history.payments as f64 / history.total_cents as f64,
        (payment.at_ms - previous_ms) as f64 / 1000.0,
        f64::from(payment.country != history.country),
        history.recent_ms.iter().filter(|at_ms| payment.at_ms - **at_ms < BURST_MS).count() as f64,
    ]
}

pub(super) fn score(payments: DStream<'_, (String, Checked)>, io: &Io) {
    let model = DEPLOY.model(&payments.graph()).expect("the gallery runs in no cluster");
    let scores = payments.with_model(&model, |trees, (card, Checked { payment, features, .. })| {
        (card, json!({ "payment": payment, "score": trees.score(&features), "model": trees.version() }))
    });
    keep_newest(scores.clone().map(|(_, scored)| scored), "newest-scores", 1000);
    scores.filter(|(_, scored)| scored["score"].as_f64() > Some(THRESHOLD)).sink("risks", io.sink("risks"));
}

/// Deploys a file whenever it has changed. One that is half written is refused, and read again when it changes.
pub fn watch(path: &Path) -> ! {
    let mut tried = None;
    loop {
        if let Some(file) = std::fs::read(path).ok().filter(|file| Some(file) != tried.as_ref()) {
            match DEPLOY.replace(tried.insert(file)) {
                Ok(version) => eprintln!("deployed model {version}"),
                Err(error) => eprintln!("{}: {error}", path.display()),
            }
        }
        std::thread::sleep(seconds(1));
    }
}
