//! `map_async`, `map_recorded` and `call_after_commit` in one process.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use millpond::calls::{Call, CallFailed};
use millpond::event::Watermarks;
use rust_decimal::Decimal;

use super::*;
use crate::support::until;

#[test]
fn a_replay_uses_the_answers_of_its_commit_and_asks_nobody_also_under_a_new_name() {
    let (bench, server) = (Bench::new(), Server::default());
    let pipeline =
        |pairs: Pairs<'_>, name| sums(server.look_up(pairs, name, calls())).sink("out", bench.collection.sink());
    Life::start(&bench, &|pairs| pipeline(pairs, "old")).batch(&[(1, 7), (1, 8), (1, 7)]).batch(&[(1, 7)]);
    let life = Life::with(&bench, |builder| builder.renamed("old", "new"), &|pairs| pipeline(pairs, "new"));
    bench.collection.fail_next_commit("out");
    assert_eq!(life.batch(&[(1, 9)]).running.progress().recoveries, 1);
    assert_eq!(server.requests(), ["7", "8", "7", "9"]);
    assert_eq!(output::<Pair>(&bench.collection, "out"), [(1, 4), (1, 7), (1, 11)]);
}

#[test]
fn large_answers_with_maps_and_decimals_come_back_for_a_cloned_stream_and_for_event_time() {
    static ASKED: AtomicU64 = AtomicU64::new(0);
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        let rates = |_| {
            let rate = Decimal::new(150 + ASKED.fetch_add(1, SeqCst) as i64, 2);
            (HashMap::<_, _>::from_iter((0..5).map(|currency| (currency, rate))), "x".repeat(300_000))
        };
        let answered = pairs.map_recorded("rates", |pair| pair.0, rates);
        answered.clone().sink("whole", bench.collection.sink());
        let events = answered.event_time("time", |(pair, _)| pair.1, Watermarks::bounded_out_of_orderness(seconds(1)));
        events.into_stream().map(|(_, (rates, _))| rates[&3]).sink("out", bench.collection.sink());
    };
    Life::start(&bench, &pipeline).batch(&[(1, 1), (2, 2)]);
    Life::start(&bench, &pipeline).batch(&[(1, 3)]);
    assert_eq!(output::<String>(&bench.collection, "out"), ["1.50", "1.51", "1.52"]);
}

#[test]
fn calls_overlap_up_to_their_limit_and_records_keep_their_order() {
    static COUNTS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];
    let slow = |value: u64| async move {
        let [now, most] = &COUNTS;
        most.fetch_max(now.fetch_add(1, SeqCst) + 1, SeqCst);
        while most.load(SeqCst) < 4 {
            tokio::task::yield_now().await;
        }
        tokio::time::sleep(milliseconds(12 - value)).await;
        now.fetch_sub(1, SeqCst);
        Ok::<_, &str>(value)
    };
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        let answered = pairs.map_async("slow", calls().in_flight(4), |pair| pair.1, slow);
        answered.map(|(pair, answer)| (pair.0, answer.unwrap())).sink("out", bench.collection.sink());
    };
    let pairs = Vec::from_iter((0..12).zip(0..));
    Life::start(&bench, &pipeline).batch(&pairs);
    assert_eq!((output(&bench.collection, "out"), COUNTS[1].load(SeqCst)), (pairs, 4));
}

#[test]
fn an_outage_makes_the_pipeline_wait_and_the_console_says_for_what_and_a_stop_cancels_the_calls() {
    let (bench, server) = (Bench::new(), Server::default());
    let pipeline = |pairs: Pairs<'_>| server.look_up(pairs, "risk", calls()).sink("out", bench.collection.sink());
    let waits = |life: &Life<'_>| {
        let request = millpond::console::Request {
            method: "GET".into(),
            target: "/status".into(),
            headers: vec![("host".into(), "localhost".into())],
            body: Vec::new(),
        };
        String::from_utf8_lossy(&life.running.console().respond(&request).body)
            .contains("the service that `risk` calls")
    };
    server.set_down(true);
    let life = Life::start(&bench, &pipeline);
    let batch = life.begin(&[(1, 7)]);
    until("a second attempt", || server.requests().len() > 1 && waits(&life));
    life.running.stop().unwrap();
    let life = Life::start(&bench, &pipeline);
    until("the outage", || waits(&life));
    server.set_down(false);
    life.running.await_committed(batch, LIMIT).unwrap();
    until("its end", || !waits(&life));
    assert_eq!((output::<Pair>(&bench.collection, "out").len(), life.running.progress().recoveries), (1, 0));
}

#[test]
fn a_timeout_an_error_and_a_panic_are_answers_if_the_program_gives_calls_up() {
    let bench = Bench::new();
    let call = |value: u64| async move {
        assert!(value != 3, "three");
        if value == 1 { std::future::pending().await } else { Err::<u64, _>("refused") }
    };
    let pipeline = |pairs: Pairs<'_>| {
        for (name, timeout) in [("hangs", milliseconds(5)), ("fails", LIMIT)] {
            let pairs = pairs.clone().filter(move |pair| (pair.1 == 1) == (name == "hangs"));
            let answered =
                pairs.map_async(name, calls().timeout(timeout).retry_for(Duration::ZERO), |pair| pair.1, call);
            answered.map(|(_, answer)| answer.unwrap_err()).sink(&format!("{name}-out"), bench.collection.sink());
        }
    };
    Life::start(&bench, &pipeline).batch(&[(0, 1), (0, 2), (0, 3)]);
    Life::start(&bench, &pipeline).batch(&[]);
    let failures = ["hangs-out", "fails-out"].map(|sink| output::<CallFailed>(&bench.collection, sink)).concat();
    assert_eq!(
        Vec::from_iter(failures.iter().map(|one| &one.error)),
        ["no answer within 5ms", "refused", "panicked: three"]
    );
}

#[test]
fn wrong_limits_and_a_runtime_that_has_shut_down_are_errors_and_no_answers() {
    let (bench, server) = (Bench::new(), Server::default());
    let pipeline = |pairs: Pairs<'_>, calls| server.look_up(pairs, "risk", calls).sink("out", bench.collection.sink());
    assert_has(&error_at_start(&bench, &|pairs| pipeline(pairs, calls().in_flight(0))), &["`risk`: in_flight must be"]);
    let gone = Calls::on(runtime().handle().clone()).retry_for(Duration::ZERO);
    assert_has(
        &Life::start(&bench, &|pairs| pipeline(pairs, gone.clone())).error(&[(1, 7)]),
        &["`risk`", "has shut down"],
    );
    Life::start(&bench, &|pairs| pipeline(pairs, calls())).batch(&[]);
    assert_eq!(output::<Pair>(&bench.collection, "out"), [(1, 1)]);
}

#[test]
fn an_effect_is_sent_only_after_its_commit_and_keeps_its_id_and_its_order_through_crashes() {
    let (bench, server) = (Bench::new(), Server::default());
    let pipeline = |pairs: Pairs<'_>| server.charge(pairs, calls()).sink("out", bench.collection.sink());
    let failing = |pairs: Pairs<'_>| {
        pipeline(pairs.clone());
        pairs.map(|_| -> u8 { panic!("no commit") }).discard();
    };
    Life::start(&bench, &failing).error(&[(1, 5), (1, 5), (1, 6)]);
    assert_eq!(server.requests(), [""; 0]);
    server.set_down(true);
    for _ in 0..2 {
        let (sent, life) = (server.requests().len(), Life::start(&bench, &pipeline));
        life.batch(&[]);
        until("an attempt", || server.requests().len() > sent);
    }
    assert_eq!(BTreeSet::from_iter(server.requests()).len(), 1, "only the first of its key is sent");
    server.set_down(false);
    let life = Life::start(&bench, &pipeline);
    until("the outcomes", || output::<(u64, String)>(&life.batch(&[]).bench.collection, "out").len() == 3);
    drop(life);
    let sent = server.requests().len();
    // A graceful stop waits for the last call.
    Life::start(&bench, &pipeline).batch(&[(2, 7)]).running.stop_gracefully().unwrap();
    let (outcomes, mut requests) = (output::<(u64, String)>(&bench.collection, "out"), server.requests());
    assert_eq!(requests.len(), sent + 1);
    requests.dedup();
    assert_eq!(Vec::from_iter(outcomes.iter().map(|(value, id)| format!("{value} {id}"))), requests);
    assert_eq!(Vec::from_iter(outcomes.iter().map(|(value, _)| *value)), [5, 5, 6, 7]);
    assert_eq!(uuid::Uuid::parse_str(&outcomes[0].1).unwrap().get_version_num(), 4);
}

#[test]
fn open_effects_hold_the_sources_back_but_not_their_outcomes() {
    let (bench, server) = (Bench::new(), Server::default());
    server.set_down(true);
    let life =
        Life::start(&bench, &|pairs| server.charge(pairs, calls().max_open(2)).sink("out", bench.collection.sink()));
    assert_eq!(life.batch(&[(1, 1), (2, 2)]).batch(&[(3, 3)]).batch(&[]).running.progress().records, 2);
    server.set_down(false);
    until("all outcomes", || output::<(u64, String)>(&life.batch(&[]).bench.collection, "out").len() == 3);
}

#[test]
fn effects_that_always_fail_hold_up_no_other_key_also_after_a_recovery_and_a_kill() {
    // Either many keys fail, or one that has many requests.
    for failing_key in [|round| 100 + round, |_| 100] as [fn(u64) -> u64; 2] {
        let bench = Bench::new();
        let pipeline = |pairs: Pairs<'_>| {
            let charge =
                |call: Call<u64, u64>| std::future::ready(if call.key < 100 { Ok(()) } else { Err("refused") });
            let outcomes = pairs.call_after_commit("charge", calls().max_open(3).in_flight(1), charge);
            outcomes.map(|(call, _)| call.request).sink("out", bench.collection.sink());
        };
        let mut life = Life::start(&bench, &pipeline);
        for round in 0..12 {
            if round == 5 {
                bench.collection.fail_next_commit("out");
            } else if round == 8 {
                drop(life);
                life = Life::start(&bench, &pipeline);
            }
            life.batch(&[(failing_key(round), 0), (1, round)]);
            until("the good call", || output::<u64>(&life.batch(&[]).bench.collection, "out").contains(&round));
        }
        assert_eq!(output::<u64>(&bench.collection, "out"), Vec::from_iter(0..12));
    }
}

#[test]
fn a_key_whose_effect_fails_only_after_its_requests_have_filled_the_limit_holds_up_no_other() {
    static FAILS: AtomicU64 = AtomicU64::new(0);
    let charge = |call: Call<u64, u64>| async move {
        while call.key == 100 && FAILS.load(SeqCst) == 0 {
            tokio::time::sleep(milliseconds(1)).await;
        }
        if call.key == 100 { Err("no answer") } else { Ok(()) }
    };
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        let outcomes = pairs.call_after_commit("charge", calls().max_open(3), charge);
        outcomes.map(|(call, _)| call.request).sink("out", bench.collection.sink());
    };
    let life = Life::start(&bench, &pipeline);
    let charged = |count| until("a charge", || output::<u64>(&life.batch(&[]).bench.collection, "out").len() == count);
    life.batch(&[(100, 0), (100, 0), (100, 0), (100, 0), (100, 0), (1, 1)]);
    charged(1);
    assert_eq!(life.batch(&[(2, 2)]).running.progress().records, 6);
    FAILS.store(1, SeqCst);
    charged(2);
}

#[test]
fn an_accepted_replay_keeps_the_effects_that_were_committed_with_their_ids() {
    let (bench, server) = (Bench::new(), Server::default());
    let pipeline = |pairs: Pairs<'_>| server.charge(pairs, calls()).sink("out", bench.collection.sink());
    server.set_down(true);
    let life = Life::start(&bench, &pipeline);
    life.batch(&[(1, 5), (1, 6)]);
    until("an attempt", || !server.requests().is_empty());
    drop(life);
    server.set_down(false);
    let changed = |pairs: Pairs<'_>| pipeline(pairs.flat_map_values(|value| [9, value]));
    Life::with(&bench, Builder::accept_changed_program, &changed).batch(&[]).running.stop_gracefully().unwrap();
    assert_eq!(Vec::from_iter(BTreeSet::from_iter(server.requests()).iter().map(|request| &request[..1])), ["5", "6"]);
}
