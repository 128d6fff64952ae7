//! Keys, states and pushed records in the second codec, which a later program converts and migrates.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millpond::inspect::inspect;
use millpond::sink::FileSink;
use millpond::source::channel;
use millpond::{BatchTime, StateBackend, seconds};
use millpond_engine::testing::TestHooks;
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, Fixture, LIMIT, Scenario, block_at, kill_self};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::stored::{assert_ended, committed};

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Account {
    Savings { rate: Decimal },
}

type Wallet = HashMap<String, Decimal>;

/// Pays 1.10 in each batch up to 5. The program that continues a fixture has the next version of the state.
fn run(directory: &Path, ending: Ending, is_next_version: bool) {
    let time = |batch: u64| BatchTime::from_ms(batch * 1000);
    let (clock, (pusher, source)) = (Arc::new(ManualClock::at_ms(if is_next_version { 4000 } else { 0 })), channel());
    let context = crate::api::builder("values")
        .directory(directory.join("pond"))
        .state_backend(StateBackend::Memory)
        .clock(clock.clone())
        .log_segment_bytes(1 << 20)
        .checkpoint_interval(seconds(2))
        .graceful_stop_timeout(LIMIT)
        .test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() })
        .open(|graph| {
            let wallets =
                graph.source("in", source).fold_state("wallets", Wallet::new(), |mut wallet, amount: Decimal| {
                    *wallet.entry("EUR".into()).or_default() += amount;
                    wallet
                });
            let wallets = wallets
                .migrate_from(1, |euros: Decimal| Wallet::from([("EUR".into(), euros)]))
                .on_unreadable(|_: &Account, _| None::<Wallet>);
            let wallets = if is_next_version { wallets.schema(3, |wallet: Wallet| wallet) } else { wallets };
            wallets.map(|(_, wallet)| wallet["EUR"]).sink("out", FileSink::text(directory.join("out")));
            Ok(())
        });
    let running = context.expect("it opens").start().expect("it starts");
    let pay = |zeros: u32| {
        let account = Account::Savings { rate: Decimal::new(10_i64.pow(zeros), zeros) };
        pusher.push_blocking((account, Decimal::new(110, 2))).expect("it is logged");
    };
    for batch in (1..=3).filter(|_| !is_next_version) {
        pay(batch as u32);
        clock.advance(seconds(1));
        running.await_committed(time(batch), LIMIT).expect("it commits");
    }
    if !is_next_version || ending == Ending::Stopped {
        pay(0);
    }
    if is_next_version || ending == Ending::Stopped {
        return running.stop_gracefully().expect("it stops");
    }
    running.await_checkpoint(time(2), LIMIT).expect("a checkpoint");
    let commit = block_at("before-commit");
    clock.advance(seconds(1));
    commit.recv_timeout(LIMIT).expect("the commit of batch 4 begins");
    pay(5);
    kill_self()
}

fn resume(fixture: &Fixture) {
    assert_ended(&inspect(&fixture.path("pond")).expect("it can be inspected"), fixture.ending);
    run(fixture.directory(), fixture.ending, true);
    let balances: Vec<String> = committed(&fixture.path("out")).into_iter().map(|(_, line)| line).collect();
    let mut expected = vec!["1.10", "2.20", "3.30", "4.40", "5.50"];
    // The upgrade withdraws the plan of batch 4, so that one batch has the last two payments.
    if fixture.is_upgrade() && fixture.ending == Ending::Killed {
        expected.remove(3);
    }
    assert_eq!(balances, expected);
}

fn test(ending: Ending) {
    let scenario = Scenario {
        name: "values",
        covers: &["migrate_from", "on_unreadable"],
        program: &|child| run(Path::new("."), child.ending, false),
        write: &|fixture| {
            fixture.run(fixture.ending, &[]);
            fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
        },
        resume: &resume,
    };
    scenario.test(ending);
}

#[test]
fn values_with_names_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn values_with_names_continue_after_a_stop() {
    test(Ending::Stopped);
}
