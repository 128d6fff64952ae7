//! A process that ends while a context is running, because a test panics or forgets `stop()`, or a service returns from
//! `main`.

use std::path::PathBuf;
use std::process::Command;

use millpond::StreamingContext;
use millpond::listen::{ReceiverInfo, StreamingListener};
use millpond::source::{Queue, QueueSource};
use millpond_testkit::Collection;

/// Passes the directory to the process that the test starts.
const DIRECTORY: &str = "MILLPOND_PROCESS_END";

/// Creates a file when the source is stopped.
struct Note(PathBuf);

impl StreamingListener for Note {
    fn on_receiver_stopped(&mut self, _: &ReceiverInfo) {
        std::fs::write(&self.0, "stopped").expect("written");
    }
}

/// Creates a context that leaves a file in the test's directory when it is stopped.
fn context() -> StreamingContext {
    let directory = PathBuf::from(std::env::var_os(DIRECTORY).expect("a directory"));
    let builder =
        StreamingContext::builder("ends").directory(directory.join("pond")).listener(Note(directory.join("note")));
    let context = builder.open(|graph| {
        let numbers = QueueSource::one_at_a_time(&Queue::<u64>::new()).replayable();
        graph.source("numbers", numbers).sink("out", Collection::new().sink());
        Ok(())
    });
    context.expect("opened")
}

#[test]
#[ignore = "the test below runs it in a process of its own"]
fn ends_under_a_running_context() {
    context().start().expect("started");
}

#[test]
#[ignore = "the test below runs it in a process of its own"]
fn ends_under_a_context_that_waits_for_signals() {
    let (sender, ready) = std::sync::mpsc::channel();
    std::thread::spawn(|| context().run_until_signal_with(move |_| sender.send(()).expect("the test waits")));
    ready.recv().expect("it is ready");
}

#[test]
fn a_context_that_runs_when_its_process_ends_is_stopped_first() {
    for test in ["ends_under_a_running_context", "ends_under_a_context_that_waits_for_signals"] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let arguments = ["--exact", &format!("context::process_end::{test}"), "--ignored"];
        let program = std::env::current_exe().expect("this program");
        let output = Command::new(program).args(arguments).env(DIRECTORY, directory.path()).output().expect("it ran");
        assert!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
        assert!(directory.path().join("note").exists(), "{test}: the context was not stopped");
    }
}
