//! Writes fixtures: runs the program in a process of its own, kills it, and packs what it left.

use std::env;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;

use millpond::BatchTime;
use millpond::listen::{BatchInfo, StreamingListener};

use super::fixture::pack;
use super::program::{INPUT, LIMIT, Program};

/// Variables for the process that is killed.
const DIRECTORY: &str = "MILLPOND_KILLED_DIRECTORY";
const OPERATOR: &str = "MILLPOND_KILLED_OPERATOR";

/// Returns the fixture of an operator of this version.
pub(crate) fn left_by_killed_process(operator: &str) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new(env::current_exe().expect("this program"))
        .args(["--exact", "old_directories::killed::runs_until_it_is_killed", "--ignored", "--nocapture"])
        .env(DIRECTORY, directory.path())
        .env(OPERATOR, operator)
        .output()
        .expect("it ran");
    assert_eq!(output.status.signal(), Some(9), "{operator}: {}", String::from_utf8_lossy(&output.stderr));
    format!("# What a process with the operator {operator} left after SIGKILL.\n{}", pack(directory.path()))
}

/// Reports each batch whose plan is durable.
struct Planned(mpsc::Sender<BatchTime>);

impl StreamingListener for Planned {
    fn on_batch_submitted(&mut self, batch: &BatchInfo) {
        self.0.send(batch.time).expect("the test waits");
    }
}

/// Batch 3 is in the checkpoint and 4 is committed. The commit of 5 has begun, 6 is planned, and one record is logged
/// for a later batch.
#[test]
#[ignore = "run by `left_by_killed_process`"]
fn runs_until_it_is_killed() {
    let operator = env::var(OPERATOR).expect("an operator");
    let directory = env::var_os(DIRECTORY).expect("a directory");
    let program = Program::start(Path::new(&directory), &operator, &operator, 0).expect("it starts");
    program.run(1, &INPUT[..4]).expect("four batches commit");
    program.running.await_checkpoint(BatchTime::from_ms(3000), LIMIT).expect("a checkpoint");

    let (reached, commit) = mpsc::channel();
    fail::cfg_callback("before-commit", move || {
        reached.send(()).expect("the test waits");
        loop {
            std::thread::park();
        }
    })
    .expect("a failpoint");
    program.push_batch(INPUT[4]).expect("batch 5 is pushed");
    commit.recv_timeout(LIMIT).expect("the commit of batch 5 begins");

    let (planned, plans) = mpsc::channel();
    program.running.add_listener(Planned(planned)).expect("it runs");
    program.push_batch(INPUT[5]).expect("batch 6 is pushed");
    while plans.recv_timeout(LIMIT).expect("batch 6 is planned") < BatchTime::from_ms(6000) {}
    program.push("e9").expect("one more record is logged");
    Command::new("kill").args(["-KILL", &std::process::id().to_string()]).status().expect("killed before it returns");
}
