//! Tasks without input: they commit nothing, so only a lease keeps them from serving the state that a successor has changed.

use std::path::Path;

use millpond::extend::OneTask;
use millpond::prelude::*;
use millpond::source::PartitionedSource;
use millpond::{Builder, ErrorKind, Result, StateBackend};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use tempfile::TempDir;

use super::event_time::{Click, Clicks};
use crate::support::{LIMIT, until};

fn builder(place: &Path) -> Builder {
    let builder = StreamingContext::builder("bank").directory(place).batch_interval(milliseconds(10));
    builder.threads(1).partitions(2).state_backend(StateBackend::Memory)
}

fn balances<'g>(graph: &Graph<'g>, payments: &Clicks) -> DStream<'g, Click> {
    let payments = payments.clone();
    let payments = graph.source("in", PartitionedSource::new("payments", move || Ok(payments.clone())).json());
    payments.shuffle("by-card").fold_state("balances", 0, |sum, cents: u64| sum + cents)
}

/// Returns the number of records in the logs of all tasks.
fn records(storage: &ClusterStorage) -> u64 {
    let mut count = 0;
    for task in 0..storage.count {
        let mut add = |_, _: &[u8]| {
            count += 1;
            Ok(())
        };
        storage.of_task("bank", task).log.read(&mut add).unwrap();
    }
    count
}

/// Waits until no task has committed for 50 intervals.
fn await_silence(storage: &ClusterStorage) {
    until("a silence", || {
        let before = records(storage);
        std::thread::sleep(milliseconds(500));
        records(storage) == before
    });
}

#[test]
fn idle_tasks_commit_nothing_until_a_record_comes_through_their_shuffle() {
    let storage = ClusterStorage { count: 2, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
    let (place, payments) = (TempDir::new().unwrap(), Clicks::of(["only".into()]));
    let input = payments.clone();
    let context = builder(place.path()).cluster(storage.clone()).open(move |graph| {
        balances(graph, &input).discard();
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    running.await_ready(LIMIT).unwrap();
    let (state, cards) = (running.state::<u64, u64>("balances").unwrap(), Vec::from_iter(0..20));
    for round in 1..=2 {
        await_silence(&storage);
        cards.iter().for_each(|card| payments.add("only", (*card, 1)));
        until("the balances", || *state.get_many(&cards).unwrap() == [Some(round); 20]);
    }
    running.stop_gracefully().unwrap();
}

#[test]
fn an_owner_that_was_replaced_serves_no_old_balance() {
    for is_served in [true, false] {
        let storage = ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new());
        // Each has a copy of the input, so the first one sleeps through the second payment, as if it were paused.
        let start = |cents: &[u64]| -> Result<_> {
            let (place, payments) = (TempDir::new().unwrap(), Clicks::of(["only".into()]));
            cents.iter().for_each(|cents| payments.add("only", (7, *cents)));
            let builder = builder(place.path()).checkpoint_interval(minutes(60)).one_task(storage.of_task("bank", 0));
            let context = builder.open(|graph| {
                let balances = balances(graph, &payments);
                if is_served { balances.served() } else { balances }.discard();
                Ok(())
            });
            let running = context?.start()?;
            Ok((running.state::<u64, u64>("balances")?, running, place))
        };
        let (old, first, _place) = start(&[100]).unwrap();
        until("the first payment", || old.get(&7).unwrap() == Some(100));
        await_silence(&storage);
        let before = records(&storage);
        std::thread::sleep(milliseconds(if is_served { 2100 } else { 0 }));
        assert_eq!((old.get(&7).unwrap(), records(&storage)), (Some(100), before), "a renewal writes nothing");

        let (new, second, _place) = start(&[100, 20]).unwrap();
        until("the second payment", || new.get(&7).unwrap() == Some(120));
        let error = old.get(&7).unwrap_err();
        assert!(error.to_string().contains("another process has taken over"), "{error}");
        // On a starved machine, its next heartbeat may have stopped it.
        assert!(matches!(error.kind(), ErrorKind::Retry | ErrorKind::TakenOver), "{error}");
        second.stop().unwrap();
        drop(first.stop());
    }
}
