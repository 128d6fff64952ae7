//! The wall clock is set while a service runs, or between two starts.

use std::sync::atomic::{AtomicBool, Ordering};

use millpond::event::Watermarks;
use millpond_connector::clock::Clock;

use super::*;
use crate::support::{Wall, until};

const HOUR_MS: u64 = 3_600_000;

fn start<'b>(bench: &'b Bench, wall: &Arc<Wall>, pipeline: fn(Pairs<'_>) -> DStream<'_, u64>) -> Life<'b> {
    start_with(bench, bench.builder().clock(wall.clone()), pipeline)
}

fn start_with(bench: &Bench, builder: Builder, pipeline: fn(Pairs<'_>) -> DStream<'_, u64>) -> Life<'_> {
    let (pusher, source) = channel();
    let context = builder.partitions(1).state_backend(StateBackend::Memory).open(|graph| {
        pipeline(graph.source("in", source)).sink("out", bench.collection.sink());
        Ok(())
    });
    Life { bench, running: context.unwrap().start().unwrap(), pusher }
}

#[test]
fn windows_close_after_a_step_forward() {
    let (bench, wall) = (Bench::new(), Arc::default());
    let life = start(&bench, &wall, |pairs| {
        let events = pairs.event_time("time", |pair| pair.1, Watermarks::ascending());
        events.tumbling(seconds(1)).reduce("least", u64::min).into_stream().map(|((key, _), _)| key)
    });
    wall.ahead_ms.store(HOUR_MS, Ordering::Relaxed);
    life.running.await_committed(BatchTime::from_ms(wall.wall_ms()), LIMIT).unwrap();
    until("a window", || {
        life.pusher.push_blocking((7, wall.wall_ms())).unwrap();
        output::<u64>(&bench.collection, "out").contains(&7)
    });
}

fn reminders(pairs: Pairs<'_>) -> DStream<'_, u64> {
    let remind = |_, key: &u64, at_ms: Option<u64>, state: &mut State<'_, u8>| {
        state.update(0);
        at_ms.into_iter().for_each(|at_ms| state.set_timer(at_ms));
        at_ms.is_none().then_some(*key)
    };
    pairs.map_with_state("reminders", remind).timers()
}

/// Returns a directory that has had one start with a clock that was an hour ahead.
fn once_ahead() -> (Bench, Arc<Wall>) {
    let (bench, wall) = (Bench::new(), Arc::<Wall>::default());
    wall.ahead_ms.store(HOUR_MS, Ordering::Relaxed);
    start(&bench, &wall, reminders).running.await_committed(BatchTime::from_ms(wall.wall_ms()), LIMIT).unwrap();
    wall.ahead_ms.store(0, Ordering::Relaxed);
    (bench, wall)
}

#[test]
fn a_timer_between_the_clock_and_the_batches_waits_for_the_clock() {
    let (bench, wall) = once_ahead();
    let start = || start(&bench, &wall, reminders);
    let (life, soon_ms, fired) = (start(), wall.wall_ms() + 4000, || output::<u64>(&bench.collection, "out"));
    [(1, soon_ms + HOUR_MS / 2), (2, soon_ms)].into_iter().for_each(|pair| life.pusher.push_blocking(pair).unwrap());
    until("the first timer", || !fired().is_empty());
    assert!(wall.wall_ms() >= soon_ms);
    assert_has(&verdict(&life.running), &["ahead of the clock"]);
    drop(life);
    let replayed = start();
    runtime().block_on(replayed.running.processed(LIMIT)).unwrap();
    assert_eq!(fired(), [2]);
    wall.ahead_ms.store(2 * HOUR_MS, Ordering::Relaxed);
    until("the second timer", || fired() == [2, 1]);
}

#[test]
fn while_batch_time_is_ahead_a_backlog_stays_in_the_batches_of_its_arrival() {
    static IS_SLOW: AtomicBool = AtomicBool::new(false);
    let (bench, wall) = (Bench::new(), Arc::<Wall>::default());
    let start = || {
        start_with(&bench, bench.builder().clock(wall.clone()).batch_interval(milliseconds(50)), |pairs| {
            let watch = |_, key: &u64, beat: Option<u64>, state: &mut State<'_, u64>| {
                beat.into_iter().for_each(|beat| state.update(beat));
                beat.or(Some(1000 + key))
            };
            let waits = pairs.map(|pair| {
                until("the end of the delay", || !IS_SLOW.load(Ordering::Relaxed));
                pair
            });
            waits.map_with_state("alive", watch).timeout(seconds(5))
        })
    };
    wall.ahead_ms.store(HOUR_MS, Ordering::Relaxed);
    start().running.await_committed(BatchTime::from_ms(wall.wall_ms()), LIMIT).unwrap();
    wall.ahead_ms.store(0, Ordering::Relaxed);
    let life = start();
    for beat in 0..110 {
        IS_SLOW.store(beat < 109, Ordering::Relaxed);
        life.pusher.push_blocking((1, beat)).unwrap();
        std::thread::sleep(milliseconds(100));
    }
    until("the batches", || life.running.progress().missed_batches < 5 && life.running.progress().records == 110);
    life.pusher.push_blocking((1, 110)).unwrap();
    until("the last beat", || output::<u64>(&bench.collection, "out").contains(&110));
    assert_eq!(output::<u64>(&bench.collection, "out")[..111], Vec::from_iter(0..111));
}
