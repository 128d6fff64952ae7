//! What a service can count on when requests fail, ids return, types change, and other sources are busy.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond::prelude::*;
use millpond::source::{Asker, requests};
use millpond::{Builder, ErrorKind, Feed, Result};
use millpond_testkit::TestPond;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::answers::{ask, serve, totals};
use super::real_time::{App, Numbers, start};
use super::{Server, assert_has, calls, runtime};
use crate::support::{LIMIT, until};

/// Sends all requests before it awaits any, so that they share batches.
fn ask_all(asker: &Asker<u64, u64>, amounts: &[u64]) -> Vec<Result<u64>> {
    let asked = amounts.iter().enumerate().map(|(id, amount)| asker.ask(&id.to_string(), *amount, LIMIT));
    runtime().block_on(futures_util::future::join_all(asked))
}

#[test]
fn requests_that_fail_before_in_or_after_their_state_change_nothing_and_cost_no_recovery() {
    let (app, bank, feed) = (App::new(), Server::default(), Feed::new(1000));
    let amounts = Vec::from_iter((0..200).map(|number| [0, 13, 14].get(number % 17).copied().unwrap_or(1)));
    let good = amounts.iter().filter(|amount| **amount == 1).count() as u64;
    for _ in 0..2 {
        let (bank, of_pipeline) = (bank.clone(), bank.clone());
        let served = serve(&app, |asked| {
            let checked = asked.map(|request| {
                assert!(request.1 != 13, "too early");
                request
            });
            app.sink(checked.clone());
            checked.clone().publish(&feed);
            checked.clone().call_after_commit("charge", calls(), move |call| of_pipeline.ask(call.key)).discard();
            let answers = totals(checked.clone()).served();
            answers.clone().discard();
            checked.map(|(_, amount)| assert!(amount != 14, "too late")).discard();
            answers
        });
        let (running, asker) = served.unwrap();
        let mut total = 0;
        for (amount, answer) in amounts.iter().zip(ask_all(&asker, &amounts)) {
            match [(0, "nothing to add"), (13, "too early"), (14, "too late")].iter().find(|(bad, _)| bad == amount) {
                Some((_, why)) => assert_has(&answer.unwrap_err().to_string(), &["has changed nothing", why]),
                None => {
                    total += 1;
                    assert_eq!(answer.unwrap(), total);
                }
            }
        }
        assert_eq!(running.state::<u8, u64>("total").unwrap().get(&0).unwrap(), Some(good));
        assert_eq!(app.output::<(String, u64)>(0).len() as u64, good);
        until("the calls", || HashSet::<String>::from_iter(bank.0.lock().unwrap().0.clone()).len() as u64 == good);
        assert_eq!(running.progress().recoveries, 0);
        running.stop().unwrap();
    }
}

#[test]
fn a_request_fails_alone_in_a_batch_that_is_too_large_to_undo() {
    let app = App::new();
    let served = serve(&app, |asked| {
        app.sink(asked.clone().map(|_| "x".repeat(2 << 20)));
        totals(asked)
    });
    let (running, asker) = served.unwrap();
    let answers = ask_all(&asker, &[1, 0, 2]).into_iter().map(|answer| answer.map_err(|error| error.kind()));
    assert_eq!(Vec::from_iter(answers), [Ok(1), Err(ErrorKind::Program), Ok(3)]);
    assert_eq!(app.output::<String>(0).len(), 2);
    running.stop().unwrap();
}

#[test]
fn a_repetition_may_have_its_maps_and_sets_in_another_order() {
    type Basket = (HashMap<String, u64>, HashSet<u64>);
    let (app, (asker, source)) = (App::new(), requests::<Basket, usize>(minutes(60)));
    let running =
        app.start(|graph| graph.source("in", source).map_values(|basket| basket.0.len()).answer("in", &asker));
    let basket = |items: u64| ((0..items).map(|item| (item.to_string(), item)).collect(), (0..items).collect());
    let answers =
        [30, 30, 30, 31].map(|items| asker.ask("a", basket(items), LIMIT).wait().map_err(|error| error.kind()));
    assert_eq!(answers, [Ok(30), Ok(30), Ok(30), Err(ErrorKind::Configuration)]);
    running.stop().unwrap();
}

type Migrated<A> = fn(Asker<u64, A>) -> Asker<u64, A>;

/// Runs a version of a service whose answers are made of the total.
fn version<A: Clone + Serialize + DeserializeOwned + Send + Sync + 'static>(
    builder: Builder,
    (reply, migrated): (fn(u64) -> A, Migrated<A>),
    ids: [&str; 2],
) -> Result<[Option<A>; 2]> {
    let (asker, source) = requests(minutes(60));
    let asker = migrated(asker);
    let running = start(builder, |graph| totals(graph.source("in", source)).map_values(reply).answer("in", &asker))?;
    let answers = ids.map(|id| asker.ask(id, 5, LIMIT).wait().ok());
    running.stop().map(|()| answers)
}

#[test]
fn answers_of_another_type_are_migrated_or_dropped_and_their_ids_still_count() {
    let app = App::new();
    assert_eq!(
        version(app.builder(), (|total| total < 8, |asker| asker), ["a", "b"]).unwrap(),
        [Some(true), Some(false)]
    );
    let refused = version(app.builder(), (|total| (total < 8, total), |asker| asker), ["a", "c"]).unwrap_err();
    assert_has(&refused.to_string(), &["schema(..) on the asker", r#".removed("in.answers")"#]);

    let migrated = |asker: Asker<u64, (bool, u64)>| asker.schema(2, |is_low: bool| (is_low, 0_u64));
    let answers = version(app.builder(), (|total| (total < 8, total), migrated), ["a", "c"]);
    assert_eq!(answers.unwrap(), [Some((true, 0)), Some((false, 15))]);

    for _ in 0..2 {
        let answers =
            version(app.builder().removed("in.answers"), (|total| total.to_string(), |asker| asker), ["a", "d"]);
        assert_eq!(answers.unwrap(), [None, Some("20".into())]);
    }
}

#[test]
fn each_call_of_removed_drops_the_answers_once_whatever_their_type() {
    let app = App::new();
    let life = |removes: bool, ids| {
        let builder = if removes { app.builder().removed("in.answers") } else { app.builder() };
        version(builder, (|total| total, |asker| asker), ids).unwrap()
    };
    assert_eq!(life(false, ["a", "b"]), [Some(5), Some(10)]);
    for removes in [true, true, false] {
        assert_eq!(life(removes, ["a", "c"]), [None, Some(15)]);
    }
    assert_eq!(life(true, ["c", "d"]), [None, Some(20)]);
}

#[test]
fn the_open_requests_of_calls_are_migrated() {
    let (app, bank) = (App::new(), Server::default());
    bank.0.lock().unwrap().1 = true;
    let ((pusher, source), first) = (millpond::source::channel::<(u8, u64)>(), bank.clone());
    let running = app.start(|graph| {
        graph.source("in", source).call_after_commit("charge", calls(), move |call| first.ask(call.request)).discard();
    });
    pusher.push_blocking((1, 250)).unwrap();
    until("an attempt", || !bank.0.lock().unwrap().0.is_empty());
    running.stop().unwrap();

    let ((_pusher, source), second) = (millpond::source::channel::<(u8, u64)>(), bank.clone());
    let running = app.start(|graph| {
        let in_euros = graph.source("in", source).map_values(|cents| (cents, "EUR".to_owned()));
        let charged = in_euros.call_after_commit("charge", calls(), move |call| second.ask(call.request.1));
        charged.schema(2, |cents: u64| (cents, "DEM".to_owned())).discard();
    });
    until("the migrated call", || bank.0.lock().unwrap().0.contains(&"DEM".to_owned()));
    running.stop().unwrap();
}

#[test]
fn a_request_starts_a_batch_that_is_not_ahead_of_the_clock() {
    let (app, (asker, source)) = (App::new(), requests::<u64, u64>(minutes(60)));
    let builder = app.builder().batch_interval(minutes(600));
    let running = start(builder, |graph| {
        let times = graph
            .source("in", source)
            .map_with_state("times", |time, id, _, _: &mut State<'_, ()>| Some((String::clone(id), time.as_ms())));
        times.answer("in", &asker);
    });
    let running = running.unwrap();
    for id in 0..50 {
        let batch_ms = ask(&asker, &id.to_string(), 1).unwrap();
        let now = std::time::UNIX_EPOCH.elapsed().unwrap();
        assert!(u128::from(batch_ms) <= now.as_millis() + 1, "{batch_ms} at {now:?}");
    }
    running.stop().unwrap();
}

#[test]
fn a_backlog_beside_requests_comes_in_short_batches() {
    let (app, (asker, source), log) = (App::new(), requests::<u64, u64>(minutes(60)), Numbers::default());
    let done = Arc::new(AtomicU64::new(0));
    let (counted, seen) = (done.clone(), done.clone());
    let running = start(app.builder().batch_interval(seconds(1)), |graph| {
        let slow = graph.source("numbers", log.add(2000).source()).map(move |_| {
            std::thread::sleep(milliseconds(1));
            counted.fetch_add(1, Ordering::Relaxed)
        });
        app.sink(slow);
        graph.source("in", source).map_values(move |_| seen.load(Ordering::Relaxed)).answer("in", &asker);
    });
    let (running, mut progress) = (running.unwrap(), vec![0]);
    while progress.last() < Some(&2000) {
        progress.push(ask(&asker, &progress.len().to_string(), 0).unwrap());
    }
    let batches = app.output::<u64>(2000);
    let largest = batches.chunk_by(|one, other| one.0 == other.0).map(<[_]>::len).max();
    assert!(largest < Some(500), "{largest:?}");
    running.stop().unwrap();
}

#[test]
fn the_test_kit_passes_a_month_and_fires_each_timer_in_its_batch() {
    const DAY_MS: u64 = 86_400_000;
    let mut pond = TestPond::new(|graph| {
        let accounts = graph.source("in", FileSource::directory("in")).map(|name| (name, ()));
        let invoices = accounts.map_with_state("periods", |time, _, opened, period: &mut State<'_, ()>| {
            period.update(());
            period.set_timer(time.as_ms() + 10 * DAY_MS);
            opened.is_none().then_some(time.as_ms())
        });
        invoices.timers().sink("out", FileSink::json("out"));
        Ok(())
    });
    pond.feed("in", ["ada"]).advance(Duration::from_millis(31 * DAY_MS));
    assert_eq!(pond.output("out"), [10, 20, 30].map(|days| 1000 + days * DAY_MS));
}
