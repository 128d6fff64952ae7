//! The parts of a program that are the same under the release that wrote `fixtures/values`, and under this version.

use std::path::Path;
use std::sync::Arc;

use millpond::prelude::*;
use millpond::source::{Pusher, channel};
use millpond::{Result, StateBackend};
use millpond_testkit::ManualClock;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

/// The release could read it only without a refund, without details, and with a note.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) cents: u64,
    refund: Option<Decimal>,
    details: Option<serde_json::Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

/// Returns an account that is rare in the way that its name says, or a usual one.
pub(crate) fn account(name: &str) -> Account {
    Account {
        cents: 500,
        refund: (name == "refund").then(|| Decimal::new(150, 2)),
        details: (name == "details").then(|| serde_json::json!({ "channel": "web" })),
        note: (name != "skipped").then(|| "new".to_owned()),
    }
}

/// Opens an account for each new name, and adds a cent to the others.
pub(crate) fn accounts(names: DStream<'_, String>) -> DStream<'_, (String, Account)> {
    names.map(|name| (name, ())).update_active_by_key_with("accounts", |_, name, _, old: Option<Account>| {
        Some(old.map_or_else(|| account(name), |old| Account { cents: old.cents + 1, ..old }))
    })
}

pub(crate) fn shown(accounts: DStream<'_, (String, Account)>) -> DStream<'_, String> {
    accounts.map(|(_, account)| format!("{account:?}"))
}

#[derive(Clone, Serialize, Deserialize)]
struct Price(#[serde(with = "rust_decimal::serde::str")] Decimal);

/// Counts how often each price has come.
pub(crate) fn prices<'g>(name: &'static str, texts: DStream<'g, String>) -> DStream<'g, String> {
    let ones = texts.map(|text| (Price(text.parse().expect("a decimal")), 1_u64));
    ones.fold_state(name, 0, |a, b| a + b).map(move |(price, count)| format!("{name} {}: {count}", price.0))
}

pub(crate) type Pipeline<'p> = Box<dyn for<'g> FnOnce(&Graph<'g>, DStream<'g, String>) -> DStream<'g, String> + 'p>;

/// A pipeline from pushed words to lines in files, on a manual clock.
pub(crate) struct Ledger {
    pub(crate) running: Running,
    clock: Arc<ManualClock>,
    words: Pusher<String>,
}

impl Ledger {
    pub(crate) fn start(directory: &Path, now_ms: u64, pipeline: Pipeline<'_>) -> Result<Self> {
        let (clock, (words, source)) = (Arc::new(ManualClock::at_ms(now_ms)), channel());
        let builder = StreamingContext::builder("ledger").directory(directory.join("pond")).clock(clock.clone());
        let builder = builder.state_backend(StateBackend::Memory).checkpoint_interval(seconds(1));
        let context = builder.log_segment_bytes(1 << 20).partitions(2).threads(1).task_attempts(1).open(|graph| {
            pipeline(graph, graph.source("words", source)).sink("out", FileSink::text(directory.join("out")));
            Ok(())
        })?;
        Ok(Ledger { running: context.start()?, clock, words })
    }

    /// Runs a batch, and waits for its checkpoint.
    pub(crate) fn run(&self, words: &str) -> Result<()> {
        let next = BatchTime::from_ms(self.running.progress().planned.as_ms() + 1000);
        words.split_whitespace().try_for_each(|word| self.words.push_blocking(word.to_owned()))?;
        self.clock.advance(seconds(1));
        self.running.await_checkpoint(next, minutes(1))
    }
}
