//! Directories of a release that stored everything in bincode. `fixtures/values/write.rs` shows what they contain.

use millpond::source::channel;
use millpond::{BatchTime, Result};
use tempfile::TempDir;

use super::assert_says;
use super::ledger::{Account, Ledger, Pipeline, account, accounts, prices, shown};
use crate::old_directories::{fixture, program::committed};
use crate::support::LIMIT;

fn unpacked(fixture: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixture::unpack(fixture, directory.path());
    directory
}

/// Finishes the planned batches, runs one more, and stops as by a crash. Returns the new lines.
fn resume(directory: &TempDir, now_ms: u64, words: &str, pipeline: Pipeline<'_>) -> Result<Vec<String>> {
    let before = committed(directory.path());
    let ledger = Ledger::start(directory.path(), now_ms, pipeline)?;
    ledger.running.await_checkpoint(BatchTime::from_ms(now_ms), LIMIT)?;
    ledger.run(words)?;
    ledger.running.stop()?;
    let batches = committed(directory.path()).into_iter().filter(|(batch, _)| !before.contains_key(batch));
    Ok(batches.flat_map(|(_, lines)| lines).collect())
}

fn with_cents(name: &str, cents: u64) -> Account {
    let mut account = account(name);
    account.cents = cents;
    account
}

fn lines(accounts: &[(&str, u64)]) -> Vec<String> {
    accounts.iter().map(|(name, cents)| format!("{:?}", with_cents(name, *cents))).collect()
}

fn unchanged() -> Pipeline<'static> {
    Box::new(|_, words| shown(accounts(words)))
}

#[test]
fn a_rare_decimal_that_stopped_every_start_is_read_again() {
    let directory = unpacked(include_str!("../fixtures/values/refund.txt"));
    assert_eq!(resume(&directory, 2000, "", unchanged()).unwrap(), lines(&[("a", 501), ("refund", 501)]));
    assert_eq!(resume(&directory, 3000, "b refund", unchanged()).unwrap(), lines(&[("b", 501), ("refund", 502)]));
}

#[test]
fn unreadable_states_are_replaced_or_removed_and_the_others_stay() {
    let directory = unpacked(include_str!("../fixtures/values/unreadable.txt"));
    let error = resume(&directory, 2000, "", unchanged()).unwrap_err();
    assert_says(&format!("{error:#}"), &["`accounts`", "key", "on_unreadable"]);

    let rescue = |name: &String, bytes: &[u8]| {
        assert!(bytes.starts_with(&[251, 244, 1]), "the bincode of 500 cents: {bytes:?}");
        (name == "details").then(|| with_cents(name, 700))
    };
    let rescued = resume(&directory, 2000, "", Box::new(|_, words| shown(accounts(words).on_unreadable(rescue))));
    assert_eq!(rescued.unwrap(), lines(&[("skipped", 500), ("a", 501), ("refund", 501), ("details", 701)]));
    let later = resume(&directory, 3000, "skipped b details", unchanged());
    assert_eq!(later.unwrap(), lines(&[("skipped", 501), ("b", 501), ("details", 702)]));
}

#[test]
fn acknowledged_pushes_that_nothing_can_read_are_skipped_on_request() {
    let directory = unpacked(include_str!("../fixtures/values/pushed.txt"));
    let run = |skips: bool| {
        let (_pusher, source) = channel::<Account>();
        let source = if skips { source.skip_malformed() } else { source };
        let show = |account| format!("{account:?}");
        resume(&directory, 1000, "", Box::new(|graph, words| graph.source("pushed", source).map(show).union(words)))
    };
    assert_says(&format!("{:#}", run(false).unwrap_err()), &["pushed", "skip_malformed"]);
    assert_eq!(run(true).unwrap(), lines(&[("usual", 500), ("refund", 500)]));
}

#[test]
fn stored_decimal_keys_stay_apart_while_a_new_operator_merges_them() {
    let directory = unpacked(include_str!("../fixtures/values/prices.txt"));
    for round in 1..=3 {
        let both: Pipeline<'_> = Box::new(|_, words| prices("old", words.clone()).union(prices("new", words)));
        let counts = [("new 10", 2 * round), ("old 10.0", 2 + round), ("old 10", 1 + round)];
        let expected = counts.map(|(key, count)| format!("{key}: {count}"));
        assert_eq!(resume(&directory, 1000 * round, "10 10.0", both).unwrap(), expected);
    }
}
