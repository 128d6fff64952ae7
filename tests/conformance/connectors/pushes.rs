//! Pushes with unknown outcome (hard case H26): repeated with the same sequence number or id, they count once.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_core::Stream;
use millpond::event::Watermarks;
use millpond::source::{Pusher, channel};
use millpond::{BatchTime, ErrorKind, Running, seconds};

use crate::support::*;

/// Starts a pipeline that counts pushed words.
fn start(bench: &Bench) -> (Running, Pusher<String>) {
    let (pusher, events) = channel::<String>();
    let context = bench.builder().checkpoint_interval(Duration::from_secs(2)).open(|graph| {
        graph
            .source("events", events)
            .map(|word| (word, 1_i64))
            .update_state_by_key("counts", |new, old| Some(old.unwrap_or(0) + new.sum()))
            .sink("out", bench.collection.sink());
        Ok(())
    });
    (context.expect("opened").start().expect("started"), pusher)
}

fn last(bench: &Bench, batches: u64) -> Vec<(String, i64)> {
    sorted(bench.outputs("out", batches)).pop().expect("a batch")
}

fn counted(of: &[(&str, i64)]) -> Vec<(String, i64)> {
    of.iter().map(|(word, count)| ((*word).to_owned(), *count)).collect()
}

#[test]
fn h26_a_push_made_again_counts_once_over_restarts_too() {
    let bench = Bench::new();
    let mut batches = 0;
    for round in 0..6_u64 {
        let (running, pusher) = start(&bench);
        // Repeats the last push of the previous process, whose outcome it cannot know.
        assert_eq!(pusher.last_sequence("till"), round.checked_sub(1));
        for number in [round.saturating_sub(1), round, round] {
            pusher.push_once_blocking("till", number, "coffee".to_owned()).expect("pushed");
        }
        // Each producer has its own sequence numbers.
        pusher.push_once_blocking("other", 7, "tea".to_owned()).expect("pushed");
        // In every second round, the blocks are still waiting for a batch when the context dies.
        if round % 2 == 0 {
            bench.tick(&running);
            batches += 1;
        }
        running.stop().expect("stopped as by a crash");
    }
    let (running, _) = start(&bench);
    bench.tick(&running);
    running.stop().expect("stopped");
    assert_eq!(last(&bench, batches + 1), counted(&[("coffee", 6), ("tea", 1)]));
}

#[test]
fn h26_many_threads_that_push_the_same_numbers_count_once_each() {
    let bench = Bench::new();
    let (running, pusher) = start(&bench);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for number in 0..200 {
                    pusher.push_once_blocking("till", number, "coffee".to_owned()).expect("pushed");
                }
            });
        }
    });
    bench.tick(&running);
    running.stop().expect("stopped");
    assert_eq!(last(&bench, 1), counted(&[("coffee", 200)]));
}

#[test]
fn h26_futures_of_one_producer_and_a_dropped_one_count_once() {
    let bench = Bench::new();
    let (running, pusher) = start(&bench);
    for number in 0..100_u64 {
        let mut push = pin!(pusher.push_once("till", number, "coffee".to_owned()));
        let mut polls = 0;
        while polls < number % 3 && push.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            polls += 1;
        }
        // Cancelled before it returned, so the outcome is unknown. Push again.
        pusher.push_once_blocking("till", number, "coffee".to_owned()).expect("pushed");
    }
    assert_eq!(pusher.last_sequence("till"), Some(99));
    let refused = pusher.push_once_blocking("", 1, "coffee".to_owned()).expect_err("no name");
    assert_eq!(refused.kind(), ErrorKind::Configuration);
    bench.tick(&running);
    running.stop().expect("stopped");
    assert_eq!(last(&bench, 1), counted(&[("coffee", 100)]));
}

#[test]
fn h26_of_handlers_that_share_a_counter_exactly_those_with_ok_count() {
    let bench = Bench::new();
    let (running, pusher) = start(&bench);
    let handler = |first: u64| {
        (first..200).step_by(4).filter(|number| pusher.push_once_blocking("api", *number, "a".into()).is_ok()).count()
    };
    let racing: usize = std::thread::scope(|scope| {
        [1, 2, 3]
            .map(|first| scope.spawn(move || handler(first)))
            .map(|thread| thread.join().expect("no panic"))
            .iter()
            .sum()
    });
    assert_eq!(handler(0), 0, "all its numbers were passed over");
    bench.tick(&running);
    running.stop().expect("stopped");
    assert_eq!(last(&bench, 1), counted(&[("a", racing as i64)]));
}

/// Starts a pipeline that remembers ids for a minute, with the operators that must follow a source directly.
fn start_with_ids(bench: &Bench) -> (Running, Pusher<u64>) {
    let (pusher, numbers) = channel();
    let running = bench.start(|graph| {
        let (numbers, _) = graph.source("in", numbers.id_retention(seconds(60))).split_malformed();
        let events = numbers.event_time("time", |_| 0_u64, Watermarks::ascending().wait_for_idle());
        events.into_stream().sink("out", bench.collection.sink());
        Ok(())
    });
    (running, pusher)
}

#[test]
fn h26_the_first_push_of_an_id_counts_in_its_place_also_over_restarts() {
    let bench = Bench::new();
    for life in 0..3 {
        let (running, pusher) = start_with_ids(&bench);
        let handler =
            || (0..20 * (life + 1)).for_each(|n| pusher.push_with_id(&n.to_string(), n).wait().expect("pushed"));
        std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(handler))));
        pusher.push_with_id_blocking("0", 777).and(pusher.push_blocking(99)).expect("pushed");
        bench.tick(&running);
        if life == 0 { running.stop() } else { running.stop_gracefully() }.expect("stopped");
    }
    let expected = [0..20, 20..40, 40..60].map(|new| new.chain([99]).collect::<Vec<u64>>());
    assert_eq!(bench.outputs::<u64>("out", 3), expected);
}

#[test]
fn an_id_is_deleted_after_its_retention_and_downtime_does_not_let_a_repetition_through() {
    let bench = Bench::new();
    let (running, pusher) = start_with_ids(&bench);
    pusher.push_with_id_blocking("a", 1).and(pusher.push_with_id_blocking("b", 2)).expect("pushed");
    bench.tick(&running);
    pusher.push_with_id_blocking("a", 3).and(running.stop()).expect("pushed");
    bench.clock.advance(seconds(99));
    let (running, pusher) = start_with_ids(&bench);
    running.await_committed(BatchTime::from_ms(100_000), LIMIT).expect("it catches up");
    pusher.push_with_id_blocking("a", 4).and(pusher.push_with_id_blocking("a", 5)).expect("pushed");
    bench.tick(&running);
    let ids = running
        .state::<String, millpond_engine::testing::RememberedId>("in.ids")
        .and_then(|ids| ids.get_many(["a", "b"]));
    let until_ms = Vec::from_iter(ids.expect("read").iter().map(|id| id.as_ref().map(|id| id.until_ms)));
    assert_eq!(until_ms, [Some(161_000), None]);
    running.stop().expect("stopped");
    assert_eq!(bench.outputs::<u64>("out", 101).concat(), [1, 2, 4]);
}

#[test]
fn an_id_that_cannot_be_remembered_is_refused() {
    let benches = [Bench::new(), Bench::new()];
    let ((first, forgetful), (second, pusher)) = (start(&benches[0]), start_with_ids(&benches[1]));
    let error = forgetful.push_with_id_blocking("a", String::new()).expect_err("no retention");
    assert!(error.to_string().contains("Set id_retention"), "{error}");
    let accepted = [0, 255, 256].map(|bytes| pusher.push_with_id_blocking(&"x".repeat(bytes), 1).is_ok());
    assert_eq!(accepted, [false, true, false]);
    first.stop().and(second.stop()).expect("stopped");
}

#[test]
fn m4_pushes_from_before_a_restart_are_in_the_first_missed_batch_and_later_ones_are_not() {
    let bench = Bench::new();
    let (running, pusher) = start(&bench);
    bench.tick(&running);
    pusher.push_blocking("old".into()).and(running.stop()).expect("pushed");
    bench.clock.advance(seconds(4));
    let (running, pusher) = start(&bench);
    pusher.push_blocking("new".into()).expect("pushed");
    running.await_committed(BatchTime::from_ms(5000), LIMIT).and(running.stop()).expect("it catches up");
    assert_eq!(last(&bench, 2), counted(&[("old", 1)]));
}

/// Returns its records, and is pending once after every third one.
struct Numbers {
    next: u32,
    end: u32,
    rested: bool,
}

impl Stream for Numbers {
    type Item = String;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<String>> {
        if self.next.is_multiple_of(3) && !self.rested {
            self.rested = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.rested = false;
        self.next += 1;
        Poll::Ready((self.next <= self.end).then(|| format!("n{}", self.next % 2)))
    }
}

/// Runs a future on this thread.
fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park_timeout(LIMIT),
        }
    }
}

#[test]
fn a_stream_is_pushed_to_its_end_in_order_and_all_of_it_is_durable() {
    let bench = Bench::new();
    let (running, pusher) = start(&bench);
    let pushed = block_on(pusher.push_all(Numbers { next: 0, end: 5000, rested: false })).expect("all pushed");
    assert_eq!(pushed, 5000);
    running.stop().expect("stopped as by a crash");
    let (running, pusher) = start(&bench);
    bench.tick(&running);
    running.stop().expect("stopped");
    assert_eq!(last(&bench, 1), counted(&[("n0", 2500), ("n1", 2500)]));
    let stopped = block_on(pusher.push_all(Numbers { next: 0, end: 5, rested: false })).expect_err("it has stopped");
    assert_eq!(stopped.kind(), ErrorKind::Stopped);
}
