//! Recorded answers, open calls and skipped records.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Waker};

use millpond::calls::Calls;
use millpond::prelude::*;
use millpond::source::channel;
use millpond::{BoxError, StateBackend};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, LIMIT, Scenario, kill_self};

use crate::stored::committed;

/// Each life gets other answers. The first one finds the bank down for all but its first charge.
fn run(directory: &Path, life: u64, values: &[u64], ending: Ending) {
    let time = |batch: u64| BatchTime::from_ms((100 * life + batch) * 1000);
    let (clock, (pusher, source)) = (Arc::new(ManualClock::at_ms(time(0).as_ms())), channel::<u64>());
    let builder = crate::api::builder("answers").directory(directory.join("pond")).clock(clock.clone());
    let builder =
        builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20).checkpoint_interval(seconds(3));
    let calls =
        Calls::with_spawner(|mut call| assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()));
    let (sent, stop_limit) = (directory.to_owned(), if life == 1 { seconds(20) } else { LIMIT });
    let context = builder.graceful_stop_timeout(stop_limit).open(|graph| {
        graph
            .dead_letters(1)
            .sink_value("dead", FileSink::text(directory.join("dead")), |record| record.value.clone().expect("JSON"));
        let values = graph.source("in", source).map_recorded("life", |value| *value, move |_| life);
        let values = values.map_async(
            "ten",
            calls.clone(),
            |value| value.0,
            move |_| async move { Ok::<_, BoxError>(10 * life) },
        );
        let amounts = values.map(|((value, life), ten)| (0_u8, 100 / value * life * ten.expect("an answer")));
        let sums = amounts.try_fold_state("sums", 0, |sum, amount| Ok(sum + amount));
        let numbered = sums.try_map_with_state("numbers", |_, _, sum, number: &mut State<'_, u64>| {
            number.update(number.get().unwrap_or(&0) + 1);
            Ok(number.get().copied().zip(sum))
        });
        let charges = numbered.call_after_commit("charge", calls, move |call| {
            fs::create_dir_all(sent.join("sent"))
                .and_then(|()| fs::write(sent.join("sent").join(call.id), ""))
                .expect("a file");
            std::future::ready(if life == 1 && call.key > 1 { Err("down") } else { Ok(life) })
        });
        charges.sink_value("out", FileSink::text(directory.join("out")), |(call, life)| {
            format!("{} {} {life:?}", call.key, call.request)
        });
        Ok(())
    });
    let running = context.expect("it opens").start().expect("it starts");
    for (batch, value) in (1..).zip(values) {
        pusher.push_blocking(*value).expect("it is logged");
        clock.advance(seconds(1));
        running.await_committed(time(batch), LIMIT).expect("it commits");
    }
    if ending == Ending::Killed {
        running.await_checkpoint(time(3), LIMIT).expect("a checkpoint");
        kill_self()
    }
    running.stop_gracefully().expect("it stops");
}

fn test(ending: Ending) {
    let scenario = Scenario {
        name: "answers",
        covers: &["map_async", "map_recorded", "call_after_commit", "try_fold_state", "try_map_with_state"],
        program: &|child| run(Path::new("."), 1, &[100, 50, 25, 0, 20], child.ending),
        write: &|fixture| {
            fixture.run(fixture.ending, &[]);
            fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
        },
        resume: &|fixture| {
            run(fixture.directory(), 2, &[100], Ending::Stopped);
            let lines = |sink| Vec::from_iter(committed(&fixture.path(sink)).into_iter().map(|(_, line)| line));
            let mut charges = lines("out");
            charges.sort();
            // The first outcome may have missed the last batch of the first life.
            assert!(charges[0].starts_with("1 10 Ok"), "{charges:?}");
            assert_eq!(charges[1..], ["2 30 Ok(2)", "3 70 Ok(2)", "4 120 Ok(2)", "5 160 Ok(2)"]);
            assert_eq!((lines("dead"), fixture.path("sent").read_dir().expect("ids").count()), (vec!["0".into()], 5));
        },
    };
    scenario.test(ending);
}

#[test]
fn answers_and_open_calls_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn answers_and_open_calls_continue_after_a_stop() {
    test(Ending::Stopped);
}
