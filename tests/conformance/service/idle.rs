//! A pipeline without input leaves its batches out, and wakes for whatever needs one.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use millpond::collections::List;
use millpond::console::Request;
use millpond::event::Watermarks;
use millpond::listen::StreamingListener;
use millpond::prelude::*;
use millpond::source::{Pusher, channel};

use super::real_time::{App, INTERVAL_MS, Numbers, start};
use super::{calls, runtime, verdict};
use crate::support::{LIMIT, until};
use millpond::extend::GraphPacing;

type Pipeline = for<'g> fn(DStream<'g, u64>) -> DStream<'g, u64>;

fn pushed(app: &App, pipeline: impl for<'g> FnOnce(DStream<'g, u64>) -> DStream<'g, u64>) -> (Running, Pusher<u64>) {
    let (pusher, source) = channel();
    (app.start(|graph| app.sink(pipeline(graph.source("in", source)))), pusher)
}

/// Pushes a record into a sleeping pipeline, and returns how many ms later the batches of its results are.
fn delays(count: usize, pipeline: Pipeline) -> Vec<u64> {
    let app = App::new();
    let (running, pusher) = pushed(&app, |numbers| pipeline(numbers.clone()).union(numbers));
    app.await_sleep();
    pusher.push_blocking(7).unwrap();
    let output = app.output::<u64>(count + 1);
    app.await_sleep();
    running.stop().unwrap();
    // The replay has to arrive at the same output.
    let (running, _pusher) = pushed(&app, |numbers| pipeline(numbers.clone()).union(numbers));
    running.await_ready(LIMIT).and_then(|()| running.stop_gracefully()).unwrap();
    assert_eq!(app.output(0), output);
    output[1..].iter().map(|(ms, _)| ms - output[0].0).collect()
}

/// A heartbeat would find the input too, so its batch must be an earlier one.
#[track_caller]
fn assert_wakes(app: &App, running: &Running, count: usize, input: impl FnOnce()) {
    app.await_sleep();
    let now_ms = running.clock().now_ms();
    input();
    let batch_ms = app.output::<u64>(count)[count - 1].0;
    assert!((now_ms - 10 * INTERVAL_MS..now_ms + 25_000).contains(&batch_ms), "{batch_ms} for input at {now_ms}");
}

#[test]
fn a_push_a_record_of_a_log_and_a_file_each_wake_it() {
    let (app, log, (pusher, source)) = (App::new(), Numbers::default(), channel::<u64>());
    std::fs::create_dir(app.path("in")).unwrap();
    std::fs::write(app.path("aside"), "abc\n").unwrap();
    let running = app.start(|graph| {
        let files = graph.source("files", FileSource::directory(app.path("in"))).map(|line| line.len() as u64);
        app.sink(files.union(graph.source("pushes", source)).union(graph.source("log", log.source())));
    });
    assert_wakes(&app, &running, 1, || pusher.push_blocking(7).unwrap());
    assert_wakes(&app, &running, 2, || _ = log.add(1));
    assert_wakes(&app, &running, 3, || std::fs::rename(app.path("aside"), app.path("in/a")).unwrap());
    running.stop_gracefully().unwrap();
}

#[test]
fn the_outcome_of_a_call_wakes_it() {
    static ANSWERS: AtomicBool = AtomicBool::new(false);
    let app = App::new();
    let (running, pusher) = pushed(&app, |numbers| {
        let call = |_| async {
            while !ANSWERS.load(SeqCst) {
                tokio::time::sleep(milliseconds(5)).await;
            }
            Ok::<u64, &str>(1)
        };
        numbers.map(|key| (key, ())).call_after_commit("call", calls(), call).map(|(_, answer)| answer.unwrap())
    });
    pusher.push_blocking(7).unwrap();
    assert_wakes(&app, &running, 1, || ANSWERS.store(true, SeqCst));
    running.stop_gracefully().unwrap();
}

#[test]
fn a_timer_fires_in_its_batch_and_so_does_the_one_that_it_sets() {
    let delays = delays(3, |numbers| {
        let ring = |time: BatchTime, _: &u64, _, rings: &mut State<'_, u64>| {
            let before = rings.get().copied().unwrap_or(0);
            rings.update(before + 1);
            if before < 2 {
                rings.set_timer(time.as_ms() + 395);
            }
            Some(before)
        };
        numbers.map(|key| (key, ())).map_with_state("rings", ring).timers()
    });
    assert_eq!(delays, [0, 400, 800]);
}

#[test]
fn a_key_times_out_in_its_batch() {
    let delays = delays(1, |numbers| {
        let watch = |_, key: &u64, value: Option<()>, state: &mut State<'_, ()>| {
            value.inspect(|()| state.update(())).is_none().then_some(*key)
        };
        numbers.map(|key| (key, ())).map_with_state("seen", watch).timeout(milliseconds(500))
    });
    assert_eq!(delays, [510]);
}

#[test]
fn a_collection_expires_during_the_sleep() {
    let app = App::new();
    let (running, pusher) = pushed(&app, |numbers| {
        let add = |time: BatchTime, _: &u64, value, list: &mut List<u64>| {
            list.push_until(value, time.as_ms() + 500);
            [list.len() as u64]
        };
        numbers.map(|key| (key, key)).map_with_collection("lists", add)
    });
    pusher.push_blocking(7).unwrap();
    let pushed_ms = app.output::<u64>(1)[0].0;
    until("the expiry", || app.out.lock().batches.iter().any(|ms| (pushed_ms + 500..pushed_ms + 25_000).contains(ms)));
    assert_wakes(&app, &running, 2, || pusher.push_blocking(7).unwrap());
    assert_eq!(app.output::<u64>(2)[1].1, 1);
    running.stop().unwrap();
}

#[test]
fn a_window_slides_until_it_is_empty() {
    let app = App::new();
    let (running, pusher) = pushed(&app, |numbers| numbers.window("recent", milliseconds(600), milliseconds(200)));
    assert_wakes(&app, &running, 3, || pusher.push_blocking(7).unwrap());
    app.await_sleep();
    let output = app.output::<u64>(3);
    assert_eq!(output, [0, 200, 400].map(|ms| (output[0].0 + ms, 7)));
    running.stop().unwrap();
}

#[test]
fn a_window_with_an_inverse_repeats_its_keys_in_each_slide_after_its_panes_have_left() {
    let (app, slide) = (App::new(), milliseconds(200));
    let (running, pusher) = pushed(&app, |numbers| {
        numbers
            .map(|number| (0, number))
            .reduce_by_key_and_window_incremental("sums", |a, b| a + b, |a, b| a - b, slide, slide)
            .map(|(_, sum)| sum)
    });
    pusher.push_blocking(7).unwrap();
    let output = app.output::<u64>(5);
    assert_eq!(output[1..5], [200, 400, 600, 800].map(|ms| (output[0].0 + ms, 0)));
    running.stop().unwrap();
}

#[test]
fn the_batches_of_a_silence_are_not_computed_afterwards() {
    let pipelines: [Pipeline; 2] = [
        |numbers| numbers.window("recent", minutes(60), minutes(60)),
        |numbers| {
            let keep = |_, _: &u64, value: Option<u64>, state: &mut State<'_, ()>| value.inspect(|_| state.update(()));
            numbers.map(|key| (key, key)).map_with_state("seen", keep).timeout(minutes(60))
        },
    ];
    for pipeline in pipelines {
        let (app, times) = (App::new(), std::sync::Arc::<std::sync::Mutex<Vec<u64>>>::default());
        let (running, pusher) = pushed(&app, |numbers| {
            let (graph, times) = (numbers.graph(), times.clone());
            let note = move |numbers, time: BatchTime| {
                times.lock().unwrap().push(time.as_ms());
                Ok(numbers)
            };
            pipeline(numbers.clone()).sink("results", millpond::sink::FileSink::json(app.path("results")));
            graph.for_records_only(|| numbers.try_map_batch(note))
        });
        (1..=2).for_each(|count| assert_wakes(&app, &running, count, || pusher.push_blocking(7).unwrap()));
        running.stop().unwrap();
        let longest_ms = times.lock().unwrap().windows(2).map(|pair| pair[1] - pair[0]).max();
        assert!(longest_ms > Some(2 * INTERVAL_MS), "{times:?}");
    }
}

#[test]
fn a_file_sink_rolls_before_the_heartbeat() {
    let app = App::new();
    let (running, pusher) = pushed(&app, |numbers| {
        numbers.clone().sink("files", FileSink::json(app.path("out")).roll_interval(seconds(1)));
        numbers
    });
    assert_wakes(&app, &running, 1, || pusher.push_blocking(7).unwrap());
    let names = || app.path("out").read_dir().unwrap().map(|entry| entry.unwrap().file_name());
    until("the roll", || names().any(|name| !name.to_string_lossy().starts_with(['_', '.'])));
    app.await_sleep();
    let pushed_ms = app.output::<u64>(1)[0].0;
    assert!(app.out.lock().batches.iter().all(|ms| *ms < pushed_ms + 25_000));
    running.stop().unwrap();
}

#[test]
fn whatever_can_see_empty_batches_gets_them() {
    struct Deaf;
    impl StreamingListener for Deaf {}
    let check = |pipeline: Pipeline, watch: fn(&App, &Running)| {
        let app = App::new();
        let (running, _pusher) = pushed(&app, pipeline);
        watch(&app, &running);
        let before = app.out.lock().batches.len();
        until("empty batches", || app.out.lock().batches.len() > before + 20);
        running.stop().unwrap();
    };
    let pipelines: [Pipeline; 6] = [
        |numbers| numbers.count(),
        |numbers| numbers.transform(|rdd, _| rdd),
        |numbers| numbers.try_map_batch(|all, _| Ok(all)),
        |numbers| numbers.map(|key| (key, ())).update_state_by_key("all", |_, _| Some(1)).map(|(key, _)| key),
        |numbers| numbers.global_state("one", "nothing", 0, |_, _, _| Ok(None)).changes(),
        |numbers| {
            numbers.clone().for_each_rdd(|_, _| Ok(()));
            numbers
        },
    ];
    pipelines.into_iter().for_each(|pipeline| check(pipeline, |_, _| ()));
    let watchers: [fn(&App, &Running); 3] = [
        |app, running| {
            app.out.lock().needs_every_batch = true;
            running.progress();
        },
        |app, running| {
            app.await_sleep();
            running.add_listener(Deaf).unwrap();
        },
        |app, running| {
            app.await_sleep();
            running.batches();
        },
    ];
    watchers.into_iter().for_each(|watch| check(|numbers| numbers, watch));
}

#[test]
fn a_sleeping_pipeline_is_healthy_and_can_be_awaited() {
    let (app, (_pusher, source)) = (App::new(), channel::<u64>());
    let builder = app.builder().checkpoint_interval(seconds(1));
    let running = start(builder, |graph| app.sink(graph.source("in", source))).unwrap();
    let soon = || {
        app.await_sleep();
        BatchTime::from_ms(running.clock().now_ms() + 100)
    };
    // The limit is shorter than the time between heartbeats.
    running.await_committed(soon(), seconds(25)).unwrap();
    runtime().block_on(running.committed(soon(), seconds(25))).unwrap();
    running.await_checkpoint(soon(), seconds(25)).unwrap();
    let time = soon();
    until("progress", || running.progress().committed >= time);
    app.await_sleep();
    let is_zero = |line: &str| line.starts_with("millpond_missed_batches") && line.ends_with(" 0");
    until("no missed batches", || running.prometheus().lines().any(is_zero));
    for probe in ["/livez", "/readyz"] {
        assert_eq!(running.console().respond(&Request::get(probe).with_header("Host", "localhost")).status, 200);
    }
    until("the verdict", || verdict(&running).contains("Keeping up: there is no input"));
    running.stop_gracefully().unwrap();
}

#[test]
fn event_time_sleeps_only_if_its_watermark_stands_still() {
    for stands_still in [false, true] {
        let (app, marks) = (App::new(), Watermarks::ascending().idle_after(milliseconds(100)));
        let (running, pusher) = pushed(&app, |times| {
            let marks = if stands_still { marks.stand_still() } else { marks.keep_pace() };
            let windows = times.event_time("time", |ms| *ms, marks).map(|_| (0_u8, 1)).tumbling(milliseconds(500));
            windows.reduce("counts", |a, b| a + b).into_stream().map(|(_, count)| count)
        });
        pusher.push_blocking(7).unwrap();
        if stands_still {
            assert_wakes(&app, &running, 1, || pusher.push_blocking(600).unwrap());
        }
        assert_eq!(app.output::<u64>(1)[0].1, 1);
        running.stop().unwrap();
    }
}

#[test]
fn a_push_just_before_a_stop_is_not_dated_back_to_the_start_of_the_silence() {
    for stop in [Running::stop, Running::stop_gracefully] {
        let app = App::new();
        let life = || {
            let ((pusher, source), builder) = (channel::<u64>(), app.builder().batch_interval(milliseconds(200)));
            (start(builder, |graph| app.sink(graph.source("in", source))).unwrap(), pusher)
        };
        let (running, pusher) = life();
        (0..4).for_each(|_| app.await_sleep());
        let now_ms = running.clock().now_ms();
        pusher.push_blocking(7).and_then(|()| stop(&running)).unwrap();
        let (running, _pusher) = life();
        let batch_ms = app.output::<u64>(1)[0].0;
        assert!(batch_ms + 200 >= now_ms, "{batch_ms} for a push at {now_ms}");
        running.stop().unwrap();
    }
}
