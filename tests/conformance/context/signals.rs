//! Signals to a process that runs a context in the foreground. Uses separate processes, because signal handlers are
//! global.

use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use millpond::source::Queue;
use millpond::{BatchTime, StreamingContext};

use crate::support::*;

const CHILD: &str = "MILLPOND_SIGNALS";

/// This test program, started again as another process.
struct Service {
    child: Child,
    output: ChildStdout,
}

impl Service {
    fn start(test: &str) -> Self {
        let mut child = Command::new(std::env::current_exe().expect("this program"))
            .args(["--exact", test, "--nocapture"])
            .env(CHILD, "1")
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("a process");
        let output = child.stdout.take().expect("its output");
        Service { child, output }
    }

    /// Waits until the process prints this word.
    fn says(&mut self, word: &str) {
        let mut said = Vec::new();
        let mut byte = [0];
        while !said.ends_with(word.as_bytes()) {
            let read = self.output.read_exact(&mut byte);
            read.unwrap_or_else(|_| panic!("it ended: {}", String::from_utf8_lossy(&said)));
            said.push(byte[0]);
        }
    }

    fn send(&self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.child.id().to_string()]).status().expect("kill");
        assert!(sent.success());
    }

    /// Returns the signal that ended the process.
    fn ended_by(&mut self) -> Option<i32> {
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait().expect("its status") {
                return status.signal();
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        self.child.kill().expect("killed");
        panic!("the signal was ignored");
    }
}

#[test]
fn after_run_until_signal_has_returned_a_signal_ends_the_process() {
    if std::env::var_os(CHILD).is_some() {
        let bench = Bench::new();
        let context = bench.builder().open(|graph| {
            graph.source("in", source(&Queue::<u8>::new())).for_each_rdd(|_, _| Err("no, thank you".into()));
            Ok(())
        });
        bench.clock.advance(Duration::from_secs(5));
        context.and_then(StreamingContext::run_until_signal).expect_err("its function fails");
        println!("returned");
        // Like a service that waits before it tries again.
        std::thread::park();
        unreachable!("a signal ends the process");
    }
    let mut service = Service::start("context::signals::after_run_until_signal_has_returned_a_signal_ends_the_process");
    service.says("returned");
    service.send("-TERM");
    assert_eq!(service.ended_by(), Some(15));
}

#[test]
fn each_context_of_a_process_is_stopped_by_a_signal_and_the_next_signal_ends_the_process() {
    if std::env::var_os(CHILD).is_some() {
        let bench = Bench::new();
        for _ in 0..2 {
            let context = bench.builder().open(|graph| {
                graph.source("in", source(&Queue::<u8>::new())).sink("out", bench.collection.sink());
                Ok(())
            });
            bench.clock.advance(Duration::from_secs(1));
            let outcome = context.and_then(|context| context.run_until_signal_with(|_| println!("ready")));
            outcome.expect("it is stopped gracefully");
            println!("returned");
        }
        std::thread::park();
        unreachable!("a signal ends the process");
    }
    let test =
        "context::signals::each_context_of_a_process_is_stopped_by_a_signal_and_the_next_signal_ends_the_process";
    let mut service = Service::start(test);
    for signal in ["-TERM", "-INT"] {
        service.says("ready");
        service.send(signal);
        service.says("returned");
    }
    service.send("-INT");
    assert_eq!(service.ended_by(), Some(2));
}

#[test]
fn the_longest_duration_means_no_limit() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1]]);
    let context = bench.builder().graceful_stop_timeout(Duration::MAX).open(|graph| {
        graph.source("in", source(&queue)).sink("out", bench.collection.sink());
        Ok(())
    });
    let running = context.and_then(StreamingContext::start).expect("it starts");
    bench.clock.advance(Duration::from_secs(1));
    running.await_committed(BatchTime::from_ms(1000), Duration::MAX).expect("it commits");
    running.stop_gracefully().expect("it stops");
}
