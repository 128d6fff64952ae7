//! Requests and their answers. The tests of the Python package kill a process between them.

use std::collections::BTreeSet;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{Asker, channel, requests};
use millpond::{ErrorKind, Result};
use millpond_testkit::{TestPond, json};

use super::real_time::{App, start};
use super::{assert_has, calls, runtime};
use crate::support::{LIMIT, until};

pub(super) type Asked<'g> = DStream<'g, (String, u64)>;

pub(super) fn serve(
    app: &App,
    pipeline: impl for<'g> FnOnce(Asked<'g>) -> Asked<'g>,
) -> Result<(Running, Asker<u64, u64>)> {
    let (asker, source) = requests(minutes(60));
    Ok((start(app.builder(), |graph| pipeline(graph.source("in", source)).answer("in", &asker))?, asker))
}

/// Answers with the sum of all requests so far, and panics at 0.
pub(super) fn totals(asked: Asked<'_>) -> Asked<'_> {
    asked.map(|request| (0_u8, request)).map_with_state("total", |_, _, request, total: &mut State<'_, u64>| {
        let (id, amount) = request?;
        assert!(amount > 0, "nothing to add");
        total.update(total.get().unwrap_or(&0) + amount);
        Some((id, *total.get()?))
    })
}

pub(super) fn ask(asker: &Asker<u64, u64>, id: &str, amount: u64) -> Result<u64, ErrorKind> {
    asker.ask(id, amount, LIMIT).wait().map_err(|error| error.kind())
}

#[test]
fn an_id_has_one_answer_in_all_threads_and_lives() {
    let (app, mut answers) = (App::new(), BTreeSet::new());
    for (count, stop) in [10, 20, 30].into_iter().zip([Running::stop, Running::stop_gracefully, Running::stop]) {
        let (running, asker) = serve(&app, totals).unwrap();
        let client = || Vec::from_iter((1..=count).map(|id| (id, ask(&asker, &format!("{id}"), 1).unwrap())));
        std::thread::scope(|scope| {
            answers.extend([(); 8].map(|()| scope.spawn(client)).into_iter().flat_map(|one| one.join().unwrap()));
        });
        assert_eq!(runtime().block_on(asker.ask("1", 1, LIMIT)).unwrap(), 1);
        assert_eq!(ask(&asker, "1", 99), Err(ErrorKind::Configuration));
        stop(&running).unwrap();
        assert_eq!(ask(&asker, "1", 1), Err(ErrorKind::Stopped));
    }
    assert_eq!(answers, (1..=30).zip(1..).collect());
}

#[test]
fn a_timeout_holds_while_the_driver_does_nothing() {
    let (app, (asker, source)) = (App::new(), requests(minutes(60)));
    let unstarted = app.builder().open(|graph| {
        totals(graph.source("in", source)).answer("in", &asker);
        Ok(())
    });
    let patient = asker.ask("a", 1, minutes(60));
    assert_eq!(asker.ask("b", 0, milliseconds(20)).wait().unwrap_err().kind(), ErrorKind::Retry);
    drop((patient, unstarted.unwrap()));
}

#[test]
fn after_its_retention_an_id_is_a_new_request() {
    let (app, (asker, source)) = (App::new(), requests(milliseconds(200)));
    let running = app.start(|graph| totals(graph.source("in", source)).answer("in", &asker));
    until("a third answer", || ask(&asker, "a", 1).unwrap() == 3);
    assert!(ask(&asker, "", 1).is_err() && ask(&asker, &"x".repeat(256), 1).is_err());
    running.stop().unwrap();
}

#[test]
fn a_request_that_is_filtered_out_or_skipped_gets_an_error_each_time() {
    let app = App::new();
    for _ in 0..2 {
        let served = serve(&app, |asked| {
            app.sink(asked.graph().dead_letters(10));
            totals(asked.filter(|(_, amount)| *amount < 100))
        });
        let (running, asker) = served.unwrap();
        for (id, amount) in [("large", 100), ("poison", 0), ("large", 100), ("poison", 0)] {
            assert_eq!(ask(&asker, id, amount), Err(ErrorKind::Program), "{id} {amount}");
        }
        assert_eq!(ask(&asker, "good", 5), Ok(5));
        assert_eq!(app.output::<serde_json::Value>(1).len(), 1);
        running.stop().unwrap();
    }
}

#[test]
fn no_answer_is_given_while_a_sink_is_down_and_a_stop_ends_the_wait() {
    let app = App::new();
    let served = serve(&app, |asked| {
        app.sink(asked.clone());
        totals(asked)
    });
    let (running, asker) = served.unwrap();
    assert_eq!(ask(&asker, "a", 1), Ok(1));
    app.out.lock().is_down = true;
    let times_out = |id| asker.ask(id, 2, milliseconds(300)).wait().unwrap_err().kind() == ErrorKind::Retry;
    assert!(times_out("b"));
    app.out.lock().is_down = false;
    assert_eq!((ask(&asker, "b", 2), app.output::<(String, u64)>(0).len()), (Ok(3), 2));
    app.out.lock().is_down = true;
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| ask(&asker, "c", 2));
        assert!(times_out("c"));
        let _ = running.stop();
        assert_eq!(waiting.join().unwrap(), Err(ErrorKind::Stopped));
    });
}

#[test]
fn a_failure_of_another_record_ends_the_wait_and_the_corrected_program_answers() {
    let app = App::new();
    let life = |more: u64| {
        let (pusher, events) = channel::<u64>();
        let served = serve(&app, |asked| {
            let events = asked.graph().source("events", events).map(move |amount| amount + more);
            app.sink(events.map(|amount| assert!(amount > 0, "no event")));
            totals(asked)
        });
        (served.unwrap(), pusher)
    };
    let ((running, asker), pusher) = life(0);
    pusher.push_blocking(0).unwrap();
    assert_has(&asker.ask("a", 5, LIMIT).wait().unwrap_err().to_string(), &["has stopped", "no event"]);
    assert_has(&running.await_termination_for(LIMIT).unwrap_err().to_string(), &["no event", "skip"]);
    let ((running, asker), _) = life(1);
    assert_eq!(ask(&asker, "a", 5), Ok(5));
    running.stop().unwrap();
}

#[test]
fn an_answer_can_come_from_a_look_up_and_a_table() {
    let app = App::new();
    for price in [10, 20] {
        let (prices, rows) = channel::<(u64, Option<u64>)>();
        let served = serve(&app, |asked| {
            let table = asked.graph().source("rows", rows).to_table("prices");
            let found = asked.map_async("next", calls(), |request| request.1, async |item| Ok::<_, &str>(item + 1));
            found.map(|((id, _), item)| (item.unwrap(), id)).join_table(&table).map(|(_, answer)| answer)
        });
        let (running, asker) = served.unwrap();
        prices.push_blocking((2, Some(price))).unwrap();
        runtime().block_on(running.processed(LIMIT)).unwrap();
        assert_eq!([ask(&asker, "a", 1), ask(&asker, &price.to_string(), 1)], [Ok(10), Ok(price)]);
        assert_eq!(ask(&asker, "unknown", 5), Err(ErrorKind::Program));
        running.stop().unwrap();
    }
}

#[test]
fn after_a_kill_a_program_that_would_answer_differently_keeps_the_given_answer() {
    for has_sink in [false, true] {
        let app = App::new();
        let life = |factor: u64| {
            let (running, asker) = serve(&app, |asked| {
                if has_sink {
                    app.sink(asked.clone());
                }
                asked.map_values(move |amount| amount * factor)
            })?;
            let answer = asker.ask("a", 5, LIMIT).wait();
            running.stop().and(answer)
        };
        assert_eq!(life(1).unwrap(), 5);
        assert_eq!(life(2).unwrap(), 5);
    }
}

#[test]
fn after_a_kill_a_program_with_a_first_sink_keeps_the_answers_that_were_given() {
    let app = App::new();
    let life = |factor: u64, has_sink: bool, (id, amount): (&str, u64)| {
        let (running, asker) = serve(&app, |asked| {
            if has_sink {
                app.sink(asked.graph().dead_letters(10));
            }
            totals(asked).map_values(move |total| total * factor)
        })?;
        let answer = asker.ask(id, amount, LIMIT).wait();
        running.stop().and(answer)
    };
    assert_eq!(life(1, false, ("a", 5)).unwrap(), 5);
    assert_has(&life(1, false, ("poison", 0)).unwrap_err().to_string(), &["nothing to add"]);
    assert_eq!([("a", 5), ("a", 5), ("b", 1)].map(|request| life(2, true, request).unwrap()), [5, 5, 12]);
}

#[test]
fn answers_that_arise_in_another_batch_are_refused() {
    let pipelines: [for<'g> fn(Asked<'g>) -> Asked<'g>; 4] = [
        |asked| asked.call_after_commit("call", calls(), async |_| Ok::<_, &str>(1)).map(|(call, _)| (call.id, 1)),
        |asked| {
            let windows = asked.event_time("time", |pair| pair.1, Watermarks::ascending()).tumbling(seconds(1));
            windows.reduce("sums", |a, b| a + b).into_stream().map(|((id, _), sum)| (id, sum))
        },
        |asked| asked.window("recent", seconds(2), seconds(1)),
        |asked| asked.window("recent", seconds(2), milliseconds(super::real_time::INTERVAL_MS)),
    ];
    for (number, pipeline) in pipelines.into_iter().enumerate() {
        let error = serve(&App::new(), pipeline).expect_err(&format!("pipeline {number}"));
        assert_has(&error.to_string(), &["in the batch of its request"]);
    }
}

#[test]
fn the_test_kit_shows_the_answers_as_output() {
    let mut pond = TestPond::new(|graph| {
        let (asker, source) = requests(minutes(1));
        totals(graph.source("in", source)).answer("in", &asker);
        Ok(())
    });
    pond.feed("in", [json(("a", 1))]).tick().crash().feed("in", [json(("b", 2))]).tick();
    pond.feed("in", [("a", "1"), ("a", "7"), ("bad", "0"), ("c", "4")]).tick();
    assert_eq!(pond.output("in.answers"), [("a", 1), ("b", 3), ("a", 1), ("c", 7)]);
    let errors = format!("{:?}", pond.output("in.errors"));
    assert_has(&errors, &["belongs to another request", "nothing to add"]);
    pond.advance(minutes(2)).feed("in", [("c", "1")]).tick();
    assert_eq!(pond.output("in.answers"), [("a", 1), ("b", 3), ("a", 1), ("c", 7), ("c", 8)]);
}

#[test]
fn served_state_is_enough_as_output() {
    let app = App::new();
    for sum in [5, 10] {
        let (pusher, source) = channel::<(u64, u64)>();
        let running = app.start(|graph| _ = graph.source("in", source).fold_state("sums", 0, |a, b| a + b).served());
        pusher.push_blocking((1, 5)).unwrap();
        runtime().block_on(running.processed(LIMIT)).unwrap();
        assert_eq!(running.state::<u64, u64>("sums").unwrap().get(&1).unwrap(), Some(sum));
        running.stop().unwrap();
    }
}

#[test]
fn a_request_with_a_stray_answer_is_a_dead_letter_and_the_service_continues() {
    let app = App::new();
    let served = serve(&app, |asked| {
        app.sink(asked.graph().dead_letters(10));
        asked.flat_map(|(id, kind)| match kind {
            0 => vec![(id.clone(), 1), (id, 2)],
            1 => vec![("other".to_owned(), 1)],
            _ => vec![(id, kind)],
        })
    });
    let (running, asker) = served.unwrap();
    let answers = [("twice", 0), ("elsewhere", 1), ("good", 5)].map(|(id, kind)| ask(&asker, id, kind));
    assert_eq!(answers, [Err(ErrorKind::Program), Err(ErrorKind::Program), Ok(5)]);
    assert_eq!(app.output::<serde_json::Value>(2).len(), 2);
    running.stop().unwrap();
}
