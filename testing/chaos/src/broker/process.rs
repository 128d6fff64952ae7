//! Processes of brokers: a watcher ends the broker when its owner dies, and signals stop, pause and kill it. Also runs
//! short commands with a time limit.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The shell starts a watcher in the background and then becomes the broker, with the same process id. The watcher
/// reads a pipe whose other end only the owner holds. If it reads a word, the owner has cleaned up. If the pipe ends
/// without one, the owner has died for any reason, and the watcher kills the broker and deletes its data.
///
/// `PR_SET_PDEATHSIG` would not work: it fires when the starting *thread* ends, and each test is such a thread.
const WATCHED: &str = r#"
exec 3<&0
{
    if ! read -r word; then
        kill -KILL $$
        # The dying broker may still be making files.
        for try in 1 2 3 4 5 6 7 8 9; do rm -rf -- "$0" && break; sleep 0.2; done
    fi
} <&3 >/dev/null 2>&1 &
exec 3<&- </dev/null
exec "$@"
"#;

/// A running broker with its watcher.
#[derive(Debug)]
pub(crate) struct Watched {
    child: Child,
    watcher: Option<ChildStdin>,
}

impl Watched {
    /// Starts `command` with its output appended to the file `log`. If the owner dies, the command is killed and
    /// `directory` deleted.
    pub(crate) fn start(command: &Command, directory: &Path, log: &Path) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        let mut shell = Command::new("/bin/sh");
        shell.arg("-c").arg(WATCHED).arg(directory).arg(command.get_program()).args(command.get_args());
        shell.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
        // Ctrl-C in the terminal only reaches the owner. The watcher then ends the broker.
        shell.process_group(0);
        let mut child = shell.spawn()?;
        let watcher = child.stdin.take();
        Ok(Watched { child, watcher })
    }

    /// Returns how the process ended; `None` if it is still running.
    pub(crate) fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        // After a process has been waited for, its id may be reused.
        if let Some(status) = self.ended()? {
            return Err(io::Error::other(format!("the process has ended ({status})")));
        }
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Sends SIGTERM. Returns whether the process ended in time.
    pub(crate) fn terminate(&mut self, limit: Duration) -> io::Result<bool> {
        self.signal(Signal::TERM)?;
        wait_until(limit, || Ok(self.ended()?.is_some()))
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // Errors mean that the process or the watcher has already ended, which is the goal.
        let _ = self.child.kill();
        if let Some(mut watcher) = self.watcher.take() {
            let _ = watcher.write_all(b"released\n");
        }
        let _ = self.child.wait();
    }
}

/// Polls `condition` until it holds or the time limit is reached. Returns whether it holds.
pub(crate) fn wait_until<E>(limit: Duration, mut condition: impl FnMut() -> Result<bool, E>) -> Result<bool, E> {
    let deadline = Instant::now() + limit;
    loop {
        if condition()? {
            return Ok(true);
        }
        if Instant::now() >= deadline {
            return Ok(false);
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// The output and exit status of a short command.
pub(crate) struct Finished {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    stderr: String,
}

impl Finished {
    /// Returns the last lines of the output, for an error message.
    pub(crate) fn tail(&self) -> String {
        last_lines(&format!("{}{}", self.stdout, self.stderr), 30)
    }
}

/// Runs a command to its end. At the time limit, kills it and returns an error of kind `TimedOut`.
pub(crate) fn run_bounded(mut command: Command, limit: Duration) -> io::Result<Finished> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let stdout = read_beside(child.stdout.take());
    let stderr = read_beside(child.stderr.take());
    if !wait_until(limit, || child.try_wait().map(|status| status.is_some()))? {
        child.kill()?;
        child.wait()?;
        return Err(io::Error::new(io::ErrorKind::TimedOut, format!("killed after {limit:?}")));
    }
    let status = child.wait()?;
    let text =
        |reader: thread::JoinHandle<Vec<u8>>| String::from_utf8_lossy(&reader.join().unwrap_or_default()).into_owned();
    Ok(Finished { status, stdout: text(stdout), stderr: text(stderr) })
}

fn read_beside(stream: Option<impl Read + Send + 'static>) -> thread::JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut stream) = stream {
            // Output read before an error is still useful.
            let _ = stream.read_to_end(&mut bytes);
        }
        bytes
    })
}

/// Returns the last lines of a broker's log, for an error message.
pub(crate) fn log_tail(log: &str) -> String {
    last_lines(log, 40)
}

fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}
