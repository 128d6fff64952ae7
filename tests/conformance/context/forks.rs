//! A process forked by the application has a copy of the context, but none of its threads.

use std::ffi::c_int;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use millpond::{BatchContext, Result, StreamingContext};

use crate::support::*;

const CHILD: &str = "MILLPOND_FORKS";

// These signatures are defined by POSIX.
unsafe extern "C" {
    fn fork() -> c_int;
    fn waitpid(process: c_int, status: *mut c_int, options: c_int) -> c_int;
    safe fn alarm(seconds: u32) -> u32;
    fn _exit(status: c_int) -> !;
}

fn said<T>(outcome: Result<T>) -> String {
    outcome.map_or_else(|error| error.to_string(), |_| "nothing".into())
}

/// Forks while another thread makes the same calls, and so often holds their locks.
fn fork_during(calls: impl Fn() + Sync) {
    let is_done = AtomicBool::new(false);
    let succeeds = |_| {
        let mut status = -1;
        // SAFETY: the new process only makes the calls under test, and no other code waits for it.
        unsafe {
            let child = fork();
            if child == 0 {
                alarm(LIMIT.as_secs() as u32);
                calls();
                _exit(0);
            }
            waitpid(child, &raw mut status, 0);
        }
        status == 0
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                calls();
            }
        });
        let have_ended = (0..10).all(succeeds);
        is_done.store(true, Ordering::Relaxed);
        assert!(have_ended, "a call hangs in the child");
    });
}

/// Runs in a separate process, which forks another one.
fn fork_under_a_running_context() {
    let bench = Bench::new();
    let open = |name: &str| {
        let builder = StreamingContext::builder("forks").directory(bench.directory.path().join(name));
        builder.clock(bench.clock.clone()).open_with(|graph| {
            let (pusher, source) = millpond::source::channel::<u64>();
            let events = graph.source("events", source);
            events.sink(name, bench.collection.sink());
            Ok(pusher)
        })
    };
    let (context, pusher) = open("out").expect("opened");
    let (not_started, _) = open("other").expect("opened");
    let running = context.start().expect("started");
    let data = BatchContext::builder().threads(2).open().expect("threads");
    let numbers = data.parallelize(vec![1, 2, 3, 4], 2);
    assert_eq!(numbers.count().expect("counted"), 4);
    let words = crate::cluster::tasks::WordCount::new();
    let cluster = words.start("machine");
    fork_during(|| _ = (running.context_state(), running.progress(), running.batches().counts()));
    fork_during(|| _ = running.prometheus());
    fork_during(|| _ = (cluster.status(), cluster.prometheus()));
    // SAFETY: the new process only makes the calls under test, and exits without unwinding.
    let child = unsafe { fork() };
    if child == 0 {
        let mut push = Box::pin(pusher.push(1));
        let pushed = match push.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => Ok(()),
        };
        let calls = [
            ("push", said(pushed)),
            ("push_once", said(pusher.push_once_blocking("p", 1, 1))),
            ("await_ready", said(running.await_ready(Duration::from_secs(1)))),
            ("await_termination", said(running.await_termination())),
            ("stop", said(running.stop())),
            ("stop_gracefully", said(running.stop_gracefully())),
            ("start", said(not_started.start())),
            ("await_tasks", said(cluster.await_tasks(9, LIMIT))),
            ("stop of a cluster", said(cluster.stop())),
            ("count", said(numbers.count())),
        ];
        calls.iter().for_each(|(call, said)| println!("child: {call}: {said}"));
        // SAFETY: this process has nothing to clean up.
        unsafe { _exit(0) }
    }
    // SAFETY: no other code waits for this process, and the status may be null.
    let ended = unsafe { waitpid(child, std::ptr::null_mut(), 0) };
    assert_eq!(ended, child);
    cluster.stop().expect("stopped");
    pusher.push_blocking(7).expect("pushed");
    bench.tick(&running);
    running.stop_gracefully().expect("stopped");
    assert_eq!(bench.outputs::<u64>("out", 1), [[7]]);
    println!("parent: goes on");
}

#[test]
fn calls_in_a_forked_process_are_refused_and_the_context_of_its_parent_goes_on() {
    if std::env::var_os(CHILD).is_some() {
        return fork_under_a_running_context();
    }
    let name = "context::forks::calls_in_a_forked_process_are_refused_and_the_context_of_its_parent_goes_on";
    let program = std::env::current_exe().expect("this program");
    let output = Command::new(program).args(["--exact", name, "--nocapture"]).env(CHILD, "1").output().expect("it ran");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains("parent: goes on"), "{text}{errors}");
    let calls: Vec<&str> = text.lines().filter_map(|line| line.split_once("child: ").map(|(_, call)| call)).collect();
    assert_eq!(calls.len(), 10, "{text}{errors}");
    for call in calls {
        assert!(call.contains("this process was forked"), "{call}");
    }
}
