//! Reading the state of a running context.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use millpond::inspect::SavedEntry;
use millpond::sink::FileSink;
use millpond::state::LiveState;
use millpond::{DStream, ErrorKind, Running, State, inspect, milliseconds, seconds};
use millpond_connector::clock::Clock;
use millpond_testkit::ManualClock;

use crate::support::*;

type Words<'g> = DStream<'g, (String, i64)>;

/// Starts a pipeline with words as its input, each as a pair of its letters and its number.
fn start(bench: &Bench, batches: &str, pipeline: impl for<'g> Fn(Words<'g>) -> Words<'g>) -> Running {
    let queue = queue_of(keyed(batches));
    bench.start(|graph| {
        pipeline(graph.source("in", source(&queue))).sink("out", bench.collection.sink());
        Ok(())
    })
}

fn sums(words: Words<'_>) -> Words<'_> {
    words.fold_state("sums", 0, |sum, more| sum + more)
}

fn served_if(is_served: bool, words: Words<'_>) -> Words<'_> {
    if is_served { words.served() } else { words }
}

fn read(state: &LiveState<String, i64>, keys: &str) -> Vec<Option<i64>> {
    state.get_many(keys.split(' ')).expect("there is an answer").into_inner()
}

/// Polls a future until it is ready.
fn ready<F: Future>(future: F) -> F::Output {
    let (mut future, mut context) = (std::pin::pin!(future), Context::from_waker(Waker::noop()));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
    }
}

#[test]
fn answers_are_of_the_newest_committed_batch() {
    for is_served in [false, true] {
        let bench = Bench::new();
        let running = start(&bench, "a1 b2 | a3 | ·", |words| served_if(is_served, sums(words)));
        let state = running.state::<String, i64>("sums").unwrap();
        assert_eq!(state.get("a").unwrap(), None, "nothing has come yet");
        bench.tick(&running);
        // A served state may be shown a moment after the commit.
        let first = loop {
            let found = state.get_many(["b", "a", "c", "a"]).unwrap();
            if found.batch() == running.progress().committed {
                break found;
            }
        };
        assert_eq!((first.batch().as_ms(), &first[..]), (1000, &[Some(2), Some(1), None, Some(1)][..]));
        bench.tick(&running);
        while state.get("a").unwrap() != Some(4) {
            assert!(is_served, "the answer is behind the newest committed batch");
        }
        assert_eq!(read(&state, "a b"), [Some(4), Some(2)]);
        assert!(state.get_many(Vec::<&str>::new()).unwrap().is_empty());
        running.stop_gracefully().unwrap();
        if !is_served {
            assert_eq!(state.get("a").unwrap_err().kind(), ErrorKind::Stopped);
        }
    }
}

/// The running batch has changed the state, but readers do not see its output yet.
#[test]
fn an_answer_waits_until_the_running_batch_has_committed() {
    let bench = Bench::new();
    let (may_end, has_begun) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (wait, begun) = (may_end.clone(), has_begun.clone());
    let running = start(&bench, "a1 | a2", move |words| {
        let (wait, begun) = (wait.clone(), begun.clone());
        sums(words).map(move |(word, sum)| {
            begun.store(true, Ordering::SeqCst);
            while sum == 3 && !wait.load(Ordering::SeqCst) {
                std::thread::yield_now();
            }
            (word, sum)
        })
    });
    let state = running.state::<String, i64>("sums").unwrap();
    bench.tick(&running);
    has_begun.store(false, Ordering::SeqCst);
    bench.clock.advance(seconds(1));
    while !has_begun.load(Ordering::SeqCst) {
        std::thread::yield_now();
    }
    let late = state.clone().timeout(milliseconds(50)).get("a").unwrap_err();
    assert_eq!(late.kind(), ErrorKind::Retry);
    assert!(late.to_string().contains("`sums` could not be read within 50ms"), "{late}");
    // A future learns of its timeout from the context, which has then dropped the question before it too.
    assert_eq!(ready(state.clone().timeout(milliseconds(50)).get_async("a")).unwrap_err().kind(), ErrorKind::Retry);
    let waiting: Vec<_> = (0..10_000).map(|_| state.get_async("a")).collect();
    let one_more = state.get("a").unwrap_err();
    assert_eq!(one_more.kind(), ErrorKind::Retry);
    assert!(one_more.to_string().contains("10000 questions about the state are waiting"), "{one_more}");
    may_end.store(true, Ordering::SeqCst);
    for asked in waiting {
        assert_eq!(ready(asked).unwrap(), Some(3));
    }
    let answer = state.get_many(["a"]).unwrap();
    assert_eq!((answer.batch().as_ms(), answer[0]), (2000, Some(3)));
    running.stop().unwrap();
}

#[test]
fn wrong_names_and_types_are_refused_with_the_right_ones() {
    let bench = Bench::new();
    let running = start(&bench, "·", |words| sums(words).as_events().window("recent", seconds(2), seconds(1)));
    let error = running.state::<String, i64>("sum").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains("no operator `sum`") && error.to_string().contains("`sums`"), "{error}");
    for error in [running.state::<String, u64>("sums").unwrap_err(), running.state::<u8, i64>("sums").unwrap_err()] {
        assert!(error.to_string().contains("String, i64)"), "{error}");
    }
    assert!(running.state::<String, i64>("recent").is_err(), "a window of records has no value for each key");
    running.stop().unwrap();
}

/// State with a timeout, and both kinds of keyed windows.
fn kinds(words: Words<'_>, is_served: bool) -> Words<'_> {
    let last = words.map_with_state("last", |_, word: &String, number, state: &mut State<'_, i64>| {
        if !state.is_timing_out() {
            state.update(number.unwrap_or(0) + state.get().copied().unwrap_or(0));
        }
        state.get().map(|sum| (word.clone(), *sum))
    });
    let last = served_if(is_served, last.timeout(seconds(1)));
    let (sum, back) = (|one, other| one + other, |all, gone| all - gone);
    let (keep, long, short) = (|_: &String, sum: &i64| *sum > 0, seconds(2), seconds(1));
    let trend = last.reduce_by_key_and_window_incremental_filtered("trend", sum, back, keep, long, short);
    let trend = served_if(is_served, trend);
    served_if(is_served, trend.as_events().reduce_by_key_and_window("highest", Ord::max, long, short))
}

#[test]
fn state_with_a_timeout_and_windows_have_the_values_that_they_put_out() {
    for is_served in [false, true] {
        let bench = Bench::new();
        let running = start(&bench, "a1 b2 | a3 | ·", move |words| kinds(words, is_served));
        let state = |name: &str| running.state::<String, i64>(name).unwrap();
        let (last, trend, highest) = (state("last"), state("trend"), state("highest"));
        // Served operators show a batch one after the other.
        let is_at = |second: u64| {
            for state in [&last, &trend, &highest] {
                while is_served && state.get_many(["a"]).unwrap().batch().as_ms() < second * 1000 {}
            }
        };
        bench.tick(&running);
        is_at(1);
        assert_eq!([read(&last, "a b"), read(&trend, "a b"), read(&highest, "a b")], [[Some(1), Some(2)]; 3]);
        bench.tick(&running);
        is_at(2);
        assert_eq!([read(&last, "a b"), read(&trend, "a b")], [[Some(4), Some(2)], [Some(5), Some(2)]]);
        assert_eq!(read(&highest, "a b"), [Some(5), Some(2)]);
        bench.tick(&running);
        is_at(3);
        assert_eq!(read(&last, "a b"), [Some(4), None], "b has timed out");
        // The call for the timeout puts b out again.
        assert_eq!([read(&trend, "a b"), read(&highest, "a b")], [[Some(4), Some(2)], [Some(5), Some(2)]]);
        running.stop().unwrap();
    }
}

#[test]
fn scans_read_the_newest_checkpoint() {
    let bench = Bench::new();
    let running = start(&bench, "apple1 apricot2 pear3", sums);
    let state = running.state::<String, i64>("sums").unwrap();
    bench.tick(&running);
    bench.clock.advance(seconds(10));
    running.await_checkpoint(millpond::BatchTime::from_ms(1000), LIMIT).unwrap();
    let all = state.scan().collect().unwrap();
    assert!(all.batch().as_ms() >= 1000);
    let mut all = all.into_inner();
    all.sort();
    assert_eq!(vec![all], keyed("apple1 apricot2 pear3"));
    assert_eq!(state.scan().prefix("ap").collect().unwrap().len(), 2);
    assert_eq!(state.scan().prefix("ap").limit(1).collect().unwrap().len(), 1);
    assert_eq!(state.scan().limit(0).collect().unwrap().len(), 0);
    running.stop().unwrap();
}

/// A recovery drops the state that was read, and the question is asked again.
#[test]
fn a_question_outlives_a_recovery_and_answers_never_go_back() {
    // Without a sink, nothing outside remembers which batches have committed.
    for (is_served, has_sink) in [(false, true), (true, true), (false, false), (true, false)] {
        let bench = Bench::new();
        let queue = queue_of(vec![vec![("a".to_owned(), 1_i64)]; 20]);
        let fails = Arc::new(AtomicBool::new(false));
        let fault = fails.clone();
        let running = bench.start(|graph| {
            let sums = served_if(is_served, sums(graph.source("in", source(&queue))));
            if has_sink {
                sums.clone().sink("out", bench.collection.sink());
            }
            sums.for_each_rdd(move |_, _| match fault.swap(false, Ordering::SeqCst) {
                true => Err("the context has to recover".into()),
                false => Ok(()),
            });
            Ok(())
        });
        let (is_over, readers) = (AtomicBool::new(false), AtomicUsize::new(0));
        std::thread::scope(|threads| {
            for _ in 0..3 {
                threads.spawn(|| {
                    let state = running.state::<String, i64>("sums").unwrap();
                    let (mut last, mut answers, began) = (0, 0, Instant::now());
                    // If the test fails, `is_over` is never set.
                    while !is_over.load(Ordering::SeqCst) && began.elapsed() < LIMIT {
                        let found = state.get_many(["a"]).unwrap();
                        let (batch, committed) = (found.batch().as_ms(), running.progress().committed.as_ms());
                        let is_committed = batch <= committed || !has_sink;
                        assert!(last <= batch && is_committed, "{batch} after {last}, {committed} is committed");
                        // Each batch adds 1.
                        assert_eq!(found[0].unwrap_or(0) as u64, batch / 1000);
                        (last, answers) = (batch, answers + 1);
                        readers.fetch_add(usize::from(answers == 1), Ordering::SeqCst);
                    }
                });
            }
            until("an answer for each reader", || readers.load(Ordering::SeqCst) == 3);
            for batch in 0..20 {
                fails.store(batch % 2 == 1, Ordering::SeqCst);
                bench.tick(&running);
            }
            is_over.store(true, Ordering::SeqCst);
        });
        assert_eq!(running.progress().recoveries, 10);
        running.stop().unwrap();
    }
}

#[test]
fn a_function_of_the_pipeline_cannot_wait_for_its_own_batch() {
    let bench = Bench::new();
    let (handle, errors) = (Arc::new(OnceLock::<Running>::new()), Arc::new(Mutex::new(Vec::new())));
    let (inside, seen) = (handle.clone(), errors.clone());
    let running = start(&bench, "a1 | a1", move |words| {
        let (inside, seen) = (inside.clone(), seen.clone());
        sums(words).map(move |pair| {
            if let Some(running) = inside.get() {
                let asked = running.state::<String, i64>("sums").and_then(|state| state.get("a"));
                seen.lock().unwrap().push(asked.unwrap_err().to_string());
            }
            pair
        })
    });
    bench.tick(&running);
    handle.set(running.clone()).unwrap();
    bench.tick(&running);
    let errors = errors.lock().unwrap();
    assert!(errors.len() == 1 && errors[0].contains("cannot be read by a function of the pipeline"), "{errors:?}");
    running.stop().unwrap();
}

#[test]
fn hidden_state_is_not_shown_by_tools() {
    let bench = Bench::new();
    let running = start(&bench, "a1", |words| sums(words).hidden());
    bench.tick(&running);
    let state = running.state::<String, i64>("sums").unwrap();
    assert_eq!(state.get("a").unwrap(), Some(1), "the program itself may read it");
    running.stop_gracefully().unwrap();
    let saved = inspect::read_state(&bench.directory.path().join("pond")).unwrap();
    assert!(saved.operators()[0].hidden);
    let refused = saved.scan("sums", |_| Ok(true)).unwrap_err();
    assert!(refused.to_string().contains("hides the state of `sums`"), "{refused}");
}

#[test]
fn tools_show_state_with_a_timeout_and_windows_without_what_is_internal() {
    let bench = Bench::new();
    let running = start(&bench, "a1 | a3", |words| kinds(words, false));
    bench.tick(&running);
    bench.tick(&running);
    running.stop_gracefully().unwrap();
    let saved = inspect::read_state(&bench.directory.path().join("pond")).unwrap();
    let names: Vec<&str> = saved.operators().iter().map(|operator| &*operator.name).collect();
    assert_eq!(names, ["highest", "last", "trend"]);
    let entry = |operator: &str| {
        let mut shown = Vec::new();
        let note = |entry: SavedEntry<'_>| {
            shown.push(serde_json::to_string(&entry).unwrap());
            Ok(true)
        };
        saved.scan(operator, note).unwrap();
        shown.join("\n")
    };
    assert_eq!(entry("last"), r#"{"key":"a","value":4,"updated_ms":2000}"#);
    assert_eq!(entry("trend"), r#"{"key":"a","value":5}"#);
    assert_eq!(entry("highest"), r#"{"key":"a","value":{"front":null,"back":5}}"#);
}

#[test]
fn settings_of_readers_belong_directly_behind_their_operator() {
    let bench = Bench::new();
    let queue = queue_of(keyed("·"));
    let opened = bench.builder().open(|graph| {
        sums(graph.source("in", source(&queue)))
            .filter(|_| true)
            .served()
            .hidden()
            .sink("out", bench.collection.sink());
        Ok(())
    });
    let error = opened.unwrap_err().to_string();
    assert!(error.contains("served() on `sums.filter`") && error.contains("hidden() on `sums.filter`"), "{error}");
}

#[test]
fn futures_work_without_a_runtime() {
    for is_served in [false, true] {
        let bench = Bench::new();
        let running = start(&bench, "a1", |words| served_if(is_served, sums(words)));
        bench.tick(&running);
        let state = running.state::<String, i64>("sums").unwrap();
        while state.get("a").unwrap().is_none() {}
        assert_eq!(ready(state.get_async("a")).unwrap(), Some(1));
        running.stop().unwrap();
    }
}

/// A clock that holds up its callers, as a busy machine does.
struct Slow(Arc<ManualClock>);

impl Clock for Slow {
    fn now_ms(&self) -> u64 {
        std::thread::sleep(milliseconds(20));
        self.0.now_ms()
    }

    fn until(&self, time_ms: u64) -> Option<Duration> {
        self.0.until(time_ms)
    }

    fn on_change(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.0.on_change(wake);
    }
}

#[test]
fn a_checkpoint_shows_no_batch_to_readers_before_the_progress_calls_it_committed() {
    millpond_test_support::in_own_process(|| {
        // The checkpoint then waits for the commit, and is written right after it.
        fail::cfg("before-commit", "sleep(300)").unwrap();
        let (bench, queue) = (Bench::new(), queue_of(keyed("a1 | a1 | a1")));
        let builder = bench.builder().clock(Arc::new(Slow(bench.clock.clone()))).checkpoint_interval(seconds(1));
        let context = builder.open(|graph| {
            let out = FileSink::text(bench.directory.path().join("out"));
            sums(graph.source("in", source(&queue))).served().sink("out", out);
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        let state = running.state::<String, i64>("sums").unwrap();
        for batch_ms in [1000, 2000, 3000] {
            bench.clock.advance(seconds(1));
            until("the batch", || state.get_many(["a"]).unwrap().batch().as_ms() == batch_ms);
            assert_eq!(running.progress().committed.as_ms(), batch_ms);
        }
        running.stop().unwrap();
    });
}
