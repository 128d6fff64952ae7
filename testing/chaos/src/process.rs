//! Processes under test: starting, stopping, killing and waiting, always with a time limit.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};

use super::{Finding, Launch, Result};

/// Default time limit for all waits. Test machines are busy.
pub const LIMIT: Duration = Duration::from_secs(120);

/// Polling interval.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// A process under test, running or dead. Dropping it kills the process.
///
/// ```no_run
/// use std::path::Path;
/// use std::process::Command;
/// use std::time::Duration;
///
/// use millpond_chaos::{Ended, LIMIT, Process};
///
/// let service = Command::new("target/debug/visits");
/// let mut process = Process::start(&service, "", Path::new("/tmp/chaos/visits.stderr"))?;
/// process.wait_ready(LIMIT)?;
/// println!("process {} was live after {:?}", process.id(), process.ready_after());
///
/// // Frozen for so long that its connections time out.
/// process.freeze()?;
/// std::thread::sleep(Duration::from_secs(60));
/// process.thaw()?;
/// let ended = process.ends_within(Duration::from_secs(5))?;
/// assert_eq!(ended, None, "{}", process.said());
///
/// process.terminate()?;
/// assert_eq!(process.wait(LIMIT)?, Ended::Well);
/// # Ok::<(), millpond_chaos::Finding>(())
/// ```
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
    started: Instant,
    ready_after: Option<Duration>,
}

impl Process {
    /// Starts a process with armed failpoints, or `""` for none (see [`millpond::failpoints`]). Its stderr is written
    /// to a new file.
    ///
    /// # Errors
    /// If the program cannot be started or the file cannot be created.
    pub fn start(launch: impl Into<Launch>, failpoints: &str, log: &Path) -> Result<Process> {
        let launch = launch.into().env(millpond::failpoints::VARIABLE, failpoints);
        let child = launch.spawn(log).map_err(|finding| finding.at(format!("starting {launch:?}")))?;
        Ok(Process { child, log: log.to_owned(), started: Instant::now(), ready_after: None })
    }

    /// Kills the process with SIGKILL, and waits until it is dead and its locks are released. Does nothing if it is
    /// already dead.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Requests a graceful stop with SIGTERM.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn terminate(&mut self) -> Result<()> {
        self.signal(Signal::TERM)
    }

    /// Freezes the process with SIGSTOP. It keeps its connections and locks.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn freeze(&mut self) -> Result<()> {
        self.signal(Signal::STOP)?;
        self.wait_frozen(LIMIT)
    }

    /// Resumes a frozen process with SIGCONT.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn thaw(&mut self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Limits the address space of the process to its current size plus `more_bytes`.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use millpond_chaos::{Process, Result};
    /// fn short_of_memory(process: &mut Process) -> Result<()> {
    ///     process.limit_address_space(1 << 20)?;
    ///     // The process may die of this, or go on without the memory.
    ///     if process.ends_within(Duration::from_secs(10))?.is_none() {
    ///         process.lift_address_space()?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// If the process has ended.
    pub fn limit_address_space(&mut self, more_bytes: u64) -> Result<()> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id()))?;
        let size =
            status.lines().find_map(|line| line.strip_prefix("VmSize:")?.split_whitespace().next()?.parse().ok());
        let kib: u64 =
            size.ok_or_else(|| Finding::new(format!("cannot read the size of the process: {}", self.said())))?;
        self.set_address_space(Some(kib * 1024 + more_bytes))
    }

    /// Removes the [limit](Process::limit_address_space) on the address space. Does nothing if the process has ended.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn lift_address_space(&mut self) -> Result<()> {
        match self.ends_within(Duration::ZERO)? {
            Some(_) => Ok(()),
            None => self.set_address_space(getrlimit(Resource::As).current),
        }
    }

    /// Only sets the soft limit, so that it can be removed again.
    fn set_address_space(&mut self, bytes: Option<u64>) -> Result<()> {
        let limit = Rlimit { current: bytes, maximum: getrlimit(Resource::As).maximum };
        prlimit(Some(Pid::from_child(&self.child)), Resource::As, limit).map_err(std::io::Error::from)?;
        Ok(())
    }

    fn signal(&mut self, signal: Signal) -> Result<()> {
        // After a process has been waited for, its id may be reused.
        match self.child.try_wait()? {
            Some(status) => Err(Finding::new(format!("the process {}: {}", Ended::of(status), self.said()))),
            None => Ok(kill_process(Pid::from_child(&self.child), signal).map_err(std::io::Error::from)?),
        }
    }

    /// Waits until the process is frozen, by [`freeze`](Process::freeze) or by a failpoint armed with `stop`.
    ///
    /// # Errors
    /// If the process ends, or the time limit is reached.
    pub fn wait_frozen(&mut self, limit: Duration) -> Result<()> {
        let stat = format!("/proc/{}/stat", self.id());
        self.wait_while_alive(limit, "a frozen process", || {
            // The state follows the name, which is in parentheses and may contain any character.
            let text = std::fs::read_to_string(&stat).unwrap_or_default();
            Ok(text.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with('T')))
        })
    }

    /// Waits until the process has ended.
    ///
    /// # Errors
    /// If it is still running at the time limit. The error contains its output.
    pub fn wait(&mut self, limit: Duration) -> Result<Ended> {
        match self.ends_within(limit)? {
            Some(ended) => Ok(ended),
            None => Err(Finding::new(format!("the process did not end within {limit:?}")).at(self.said())),
        }
    }

    /// Returns how the process ended; `None` if it is still running at the time limit.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn ends_within(&mut self, limit: Duration) -> Result<Option<Ended>> {
        let deadline = Instant::now() + limit;
        loop {
            self.note_readiness();
            if let Some(status) = self.child.try_wait()? {
                // The request to stop arrived after the last word. The process no longer handles signals then.
                let had_failed = status.signal() == Some(Signal::TERM.as_raw()) && self.said().contains("\nError: ");
                return Ok(Some(if had_failed { Ended::Failed } else { Ended::of(status) }));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Waits until the process reports that it is live, with a line `ready` on stderr.
    ///
    /// # Errors
    /// If the process ends, or the time limit is reached.
    pub fn wait_ready(&mut self, limit: Duration) -> Result<()> {
        wait_until(limit, "a live process", || {
            self.note_readiness();
            if self.ready_after.is_some() {
                return Ok(Some(()));
            }
            match self.child.try_wait()? {
                Some(status) => Err(Finding::new(format!("the process {}: {}", Ended::of(status), self.said()))),
                None => Ok(None),
            }
        })
        .map_err(|finding| finding.at(self.said()))
    }

    fn note_readiness(&mut self) {
        if self.ready_after.is_none() && self.said().lines().any(|line| line == "ready") {
            self.ready_after = Some(self.started.elapsed());
        }
    }

    /// Returns the time from the start until the process was observed to be live.
    pub fn ready_after(&self) -> Option<Duration> {
        self.ready_after
    }

    /// Waits until `condition` holds.
    ///
    /// # Errors
    /// Errors of the condition, the end of the process, or the time limit.
    pub fn wait_while_alive(
        &mut self,
        limit: Duration,
        what: &str,
        mut condition: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        wait_until(limit, what, || {
            self.note_readiness();
            if condition()? {
                return Ok(Some(()));
            }
            match self.child.try_wait()? {
                Some(status) => Err(Finding::new(format!("the process {}: {}", Ended::of(status), self.said()))),
                None => Ok(None),
            }
        })
        .map_err(|finding| finding.at(self.said()))
    }

    /// Returns what the process has written to stderr.
    pub fn said(&self) -> String {
        said_in(&self.log)
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads a file as text. Invalid UTF-8 is replaced.
pub(super) fn said_in(log: &Path) -> String {
    std::fs::read(log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// By SIGKILL.
    Killed,
    /// Gracefully, with status 0.
    Well,
    /// With an error. Its output contains the error, and its status is 1, unless SIGTERM ended it after it had printed that.
    Failed,
    /// In any other way, such as a panic or an abort.
    Otherwise(ExitStatus),
}

impl Ended {
    fn of(status: ExitStatus) -> Self {
        match (status.signal(), status.code()) {
            (Some(signal), _) if signal == Signal::KILL.as_raw() => Ended::Killed,
            (_, Some(0)) => Ended::Well,
            (_, Some(1)) => Ended::Failed,
            _ => Ended::Otherwise(status),
        }
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ended::Killed => f.write_str("was killed"),
            Ended::Well => f.write_str("exited with status 0"),
            Ended::Failed => f.write_str("exited with an error"),
            Ended::Otherwise(status) => write!(f, "ended abnormally ({status})"),
        }
    }
}

/// Polls `look` until it returns a value.
///
/// ```no_run
/// # use millpond_chaos::{LIMIT, Process, Result, wait_until};
/// /// Returns the port that the program has chosen and printed.
/// fn port(process: &Process) -> Result<u16> {
///     wait_until(LIMIT, "the port", || {
///         let said = process.said();
///         Ok(said.lines().find_map(|line| line.strip_prefix("port ")?.parse().ok()))
///     })
/// }
/// ```
///
/// # Errors
/// Errors of `look`, or the time limit.
pub fn wait_until<T>(limit: Duration, what: &str, mut look: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = look()? {
            return Ok(found);
        }
        if Instant::now() > deadline {
            return Err(Finding::new(format!("waited {limit:?} for {what}")));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}
