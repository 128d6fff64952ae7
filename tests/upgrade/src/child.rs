//! The process that is killed or stopped: the test program itself, started again for the current test.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{self, Command};
use std::sync::mpsc;
use std::{env, thread};

use rustix::process::{Signal, getpid, kill_process};

use crate::{Ending, LIMIT};

/// Marks a child. It has the ending and the arguments, one per line.
const CHILD: &str = "MILLPOND_UPGRADE_CHILD";

/// Set for a child whose fixture is in a set with the edition.
pub(crate) const EDITION: &str = "MILLPOND_UPGRADE_EDITION";

/// Exit status of a program that returned. It is not 0, with which a test program exits if it finds no test.
const STOPPED: i32 = 42;

/// What a child process has to do. Its working directory is the fixture.
pub struct Child {
    /// Whether the program must call [`kill_self`] or return.
    pub ending: Ending,
    /// The arguments of [`Fixture::run`](crate::Fixture::run).
    pub arguments: Vec<String>,
}

impl Child {
    pub(crate) fn of_this_process() -> Option<Child> {
        let orders = env::var(CHILD).ok()?;
        let mut lines = orders.split('\n').map(str::to_owned);
        let ending = if lines.next()? == Ending::Killed.to_string() { Ending::Killed } else { Ending::Stopped };
        thread::spawn(|| {
            thread::sleep(3 * LIMIT);
            eprintln!("the program did not end within {:?}", 3 * LIMIT);
            process::exit(1);
        });
        Some(Child { ending, arguments: lines.collect() })
    }
}

pub(crate) fn run(directory: &Path, ending: Ending, arguments: &[&str]) -> String {
    let output = Command::new(env::current_exe().expect("this program"))
        .args(["--exact", thread::current().name().expect("the thread of a test"), "--nocapture"])
        .env(CHILD, [&[ending.to_string().as_str()], arguments].concat().join("\n"))
        .envs(crate::has_edition().then_some((EDITION, "2")))
        .current_dir(directory)
        .output()
        .expect("the child starts");
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    print!("{log}");
    let as_ordered = match ending {
        Ending::Killed => output.status.signal() == Some(Signal::KILL.as_raw()),
        Ending::Stopped => output.status.code() == Some(STOPPED),
    };
    assert!(as_ordered, "the program was to be {ending}, but ended with {}", output.status);
    log
}

pub(crate) fn exit_stopped() -> ! {
    process::exit(STOPPED)
}

/// Ends this process with SIGKILL.
pub fn kill_self() -> ! {
    kill_process(getpid(), Signal::KILL).expect("a process may kill itself");
    park_forever()
}

/// Blocks every thread of this process that reaches a failpoint from now on. The receiver gets a message for each.
pub fn block_at(failpoint: &str) -> mpsc::Receiver<()> {
    let (reached, receiver) = mpsc::channel();
    let block = move || {
        // The caller need not listen.
        let _ = reached.send(());
        park_forever()
    };
    fail::cfg_callback(failpoint, block).expect("a failpoint");
    receiver
}

fn park_forever() -> ! {
    loop {
        thread::park();
    }
}
