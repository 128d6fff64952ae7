//! An application's directory, and the successive processes that use it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::process::{LIMIT, said_in};
use super::tally::Tally;
use super::{Ended, Finding, Launch, Process, Result, World};

/// The successive processes of one application.
///
/// ```no_run
/// use std::process::Command;
/// use std::time::Duration;
///
/// use millpond_chaos::broker::KafkaBroker;
/// use millpond_chaos::{LIMIT, Lineage, Result, World};
///
/// fn same_broker_with_another_name(broker: &KafkaBroker, world: &mut dyn World) -> Result<()> {
///     let directory = "/tmp/chaos/visits";
///     let mut service = Command::new("target/debug/visits");
///     service.args(["--directory", directory]).env("VISITS_BROKERS", broker.bootstrap_servers());
///     let mut lineage = Lineage::new(service, "visits", directory).patience(Duration::from_secs(300));
///
///     world.feed()?;
///     let mut process = lineage.start("")?;
///     process.wait_ready(LIMIT)?;
///     process.kill()?;
///     lineage.tally_mut().kill("renamed-broker");
///
///     lineage.launch_mut().set_env("VISITS_BROKERS", broker.other_bootstrap_servers());
///     let mut process = lineage.start("")?;
///     process.wait_ready(LIMIT)?;
///     lineage.note_recovery(&process);
///     process.kill()?;
///
///     lineage.finish(world)?;
///     println!("{} starts, {:?}", lineage.starts(), lineage.tally());
///     println!("{}", lineage.log()); // of the last process
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Lineage {
    launch: Launch,
    name: String,
    directory: PathBuf,
    log: PathBuf,
    starts: u32,
    patience: Duration,
    tally: Tally,
}

impl Lineage {
    /// Creates a lineage without starting a process. `directory` belongs to the application. The stderr of the
    /// processes is written to a file next to it.
    pub fn new(launch: impl Into<Launch>, name: impl Into<String>, directory: impl Into<PathBuf>) -> Self {
        let directory = directory.into();
        let log = directory.with_extension("stderr");
        let (launch, name) = (launch.into(), name.into());
        Lineage { launch, name, directory, log, starts: 0, patience: LIMIT, tally: Tally::default() }
    }

    /// Starts a process with armed failpoints, or `""` for none (see [`millpond::failpoints`]).
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn start(&mut self, failpoints: &str) -> Result<Process> {
        self.starts += 1;
        Process::start(&self.launch, failpoints, &self.log)
    }

    /// Maximum time that [`finish`](Lineage::finish) waits for a live process, and again for its output. Default: 2
    /// minutes.
    ///
    /// Use a shorter time for a program that is broken on purpose, and a longer one if a transaction has to time out
    /// first.
    #[must_use]
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Returns the number of started processes.
    pub fn starts(&self) -> u32 {
        self.starts
    }

    /// Returns the application's name.
    pub fn application(&self) -> &str {
        &self.name
    }

    /// Returns the application's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the command for the next process, for changes.
    pub fn launch_mut(&mut self) -> &mut Launch {
        &mut self.launch
    }

    /// Returns the command for the next process.
    pub fn launch(&self) -> &Launch {
        &self.launch
    }

    /// Returns what the last process has written to stderr.
    pub fn log(&self) -> String {
        said_in(&self.log)
    }

    /// Returns the kills so far, and the duration of recoveries.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Like [`tally`](Lineage::tally), for updates by custom faults.
    pub fn tally_mut(&mut self) -> &mut Tally {
        &mut self.tally
    }

    /// Records how long a process took to become live, if it did.
    pub fn note_recovery(&mut self, process: &Process) {
        if let (Some(after), true) = (process.ready_after(), self.starts > 1) {
            let state_bytes = bytes_in(&self.directory.join("checkpoints"));
            self.tally.recoveries.push((state_bytes, after));
        }
    }

    /// Lets a last process read all input, stops it gracefully, and checks what readers saw. Checks this even if output
    /// is missing, because the missing results show the cause.
    ///
    /// # Errors
    /// A violation.
    pub fn finish(&mut self, world: &mut dyn World) -> Result<()> {
        let mut process = self.start("")?;
        process.wait_ready(self.patience)?;
        self.note_recovery(&process);
        let complete = process.wait_while_alive(self.patience, "all output", || world.is_complete());
        process.terminate()?;
        let ended = process.wait(LIMIT)?;
        if ended != Ended::Well {
            return Err(Finding::new(format!("asked to stop, the process {ended}: {}", process.said())));
        }
        world.look()?;
        let judged = world.judge().and(complete);
        judged.map_err(|finding| finding.at(format!("after {} starts of {}", self.starts(), self.application())))
    }
}

/// Returns the total size of all files in a directory tree, in bytes. Ignores files that are deleted in the meantime.
pub(super) fn bytes_in(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.flatten().map(of).sum()
}
