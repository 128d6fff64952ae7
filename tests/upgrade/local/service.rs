//! A store with answered requests, and a log with a withdrawn plan beside a file sink that rolls.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::files::LocalFiles;
use millpond::orders::Order;
use millpond::prelude::*;
use millpond::source::{Asker, Pusher, channel, requests};
use millpond::{Builder, StateBackend};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, kill_self};

use crate::stored::committed;

fn builder(directory: &Path) -> Builder {
    let builder = crate::api::builder("service").directory(directory.join("pond")).partitions(2);
    builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20).checkpoint_interval(minutes(60))
}

fn end(running: &Running, ending: Ending) {
    match ending {
        Ending::Killed => kill_self(),
        Ending::Stopped => running.stop_gracefully().expect("it stops"),
    }
}

/// Answers each request with the sum of all so far.
fn start_in_store(directory: &Path) -> (Running, Asker<u64, u64>) {
    let (asker, source) = requests(minutes(100 * 365 * 24 * 60));
    let builder = builder(directory).store(LocalFiles::directory(directory.join("store")).uncached());
    let context = builder.batch_interval(milliseconds(20)).open(|graph| {
        let requests = graph.source("in", source).map(|request| (0_u8, request));
        let totals = requests.map_with_state("total", |_, _, request, total: &mut State<'_, u64>| {
            let (id, amount) = request?;
            total.update(total.get().unwrap_or(&0) + amount);
            Some((id, *total.get()?))
        });
        totals.answer("in", &asker);
        Ok(())
    });
    (context.expect("it opens").start().expect("it starts"), asker)
}

const STORE: Scenario<'_> = Scenario {
    name: "store",
    covers: &["answer"],
    program: &|child: &Child| {
        for (id, amount, ending) in [("a", 1, Ending::Stopped), ("b", 2, child.ending)] {
            let (running, asker) = start_in_store(Path::new("."));
            asker.ask(id, amount, LIMIT).wait().expect("an answer");
            end(&running, ending);
        }
    },
    write: &|fixture: &Fixture| {
        fs::create_dir(fixture.path("store")).expect("a directory");
        fixture.run(fixture.ending, &[]);
        fs::remove_dir_all(fixture.path("pond")).expect("it is only a cache");
    },
    resume: &|fixture: &Fixture| {
        let (running, asker) = start_in_store(fixture.directory());
        assert_eq!(
            [("a", 1), ("b", 2), ("c", 4)].map(|(id, amount)| asker.ask(id, amount, LIMIT).wait().expect("an answer")),
            [1, 3, 7]
        );
        end(&running, Ending::Stopped);
    },
};

fn start_rolling(directory: &Path, clock: Arc<ManualClock>, poison: Option<u64>) -> (Running, Pusher<u64>) {
    let (pusher, source) = channel();
    let context = builder(directory).clock(clock).open(|graph| {
        let checked = graph.source("in", source).map(move |number| {
            assert_ne!(Some(number), poison);
            number
        });
        checked.sink("out", FileSink::text(directory.join("out")).roll_interval(minutes(60)));
        Ok(())
    });
    (context.expect("it opens").start().expect("it starts"), pusher)
}

const WITHDRAWN: Scenario<'_> = Scenario {
    name: "withdrawn",
    covers: &["FileSink"],
    program: &|child: &Child| {
        let clock = Arc::new(ManualClock::at_ms(0));
        let batch = |(running, pusher): &(Running, Pusher<u64>), second| {
            pusher.push_blocking(second).expect("it is logged");
            clock.advance(seconds(1));
            running.await_committed(BatchTime::from_ms(second * 1000), LIMIT)
        };
        let failing = start_rolling(Path::new("."), clock.clone(), Some(2));
        batch(&failing, 1).expect("it commits");
        batch(&failing, 2).expect_err("it fails");
        drop(failing);
        Order::Replan.give(Path::new("pond")).expect("it is given");
        let mended = start_rolling(Path::new("."), clock.clone(), None);
        batch(&mended, 3).expect("it commits");
        end(&mended.0, child.ending);
    },
    write: &|fixture: &Fixture| fixture.run(fixture.ending, &[]),
    resume: &|fixture: &Fixture| {
        let (running, pusher) = start_rolling(fixture.directory(), Arc::new(ManualClock::at_ms(9000)), None);
        pusher.push_blocking(4).expect("it is logged");
        end(&running, Ending::Stopped);
        let records = Vec::from_iter(committed(&fixture.path("out")).into_iter().map(|(_, line)| line));
        assert_eq!(records, ["1", "2", "3", "4"]);
    },
};

#[test]
fn a_store_continues_without_its_directory_after_a_kill() {
    STORE.test(Ending::Killed);
}

#[test]
fn a_store_continues_without_its_directory_after_a_stop() {
    STORE.test(Ending::Stopped);
}

#[test]
fn a_withdrawn_plan_and_a_rolling_file_continue_after_a_kill() {
    WITHDRAWN.test(Ending::Killed);
}
