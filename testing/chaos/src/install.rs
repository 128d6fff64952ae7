//! Installs servers for tests, once per machine, into directories that are either complete or absent.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};

use crate::broker::process::{Finished, run_bounded};
use crate::broker::{Error, ErrorKind, Result};

// With a fixed version. Otherwise Maven would look up the latest one, which changes monthly.
const COPY_GOAL: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";
const LIMIT: Duration = Duration::from_secs(15 * 60);

/// Java archives on this machine, and the command to run them.
#[derive(Clone, Debug)]
pub(crate) struct Jars {
    home: PathBuf,
}

impl Jars {
    /// Returns the archives that `pom` names, downloading them from Maven Central if they are missing. `what` is their
    /// name in errors.
    pub(crate) fn fetch(home: PathBuf, what: &str, pom: &str) -> Result<Self> {
        once(&home, "libs", |partial| {
            let path = home.join("pom.xml");
            fs::write(&path, pom).map_err(|error| failed("write", &path, error))?;
            let mut maven = Command::new("mvn");
            maven
                .args(["--batch-mode", "--quiet", "--no-transfer-progress", "--file"])
                .arg(&path)
                .args([COPY_GOAL, "-DincludeScope=runtime"])
                .arg(format!("-DoutputDirectory={}", partial.display()));
            finish_within(LIMIT, &format!("Maven (mvn), which fetches {what},"), maven).map(drop)
        })?;
        Ok(Jars { home })
    }

    pub(crate) fn home(&self) -> &Path {
        &self.home
    }

    /// Returns a `java` command with the archives on its class path. The caller adds the main class and its arguments.
    pub(crate) fn java(&self, heap_limit_mib: u32) -> Command {
        // Configuration files are in the directory itself.
        let mut class_path = OsString::from(&self.home);
        class_path.push(":");
        class_path.push(self.home.join("libs/*"));
        let mut java = Command::new("java");
        java.arg(format!("-Xmx{heap_limit_mib}m"))
            // Start quickly, and leave the cores to the program under test: no second compiler, one collector thread,
            // no performance counter files in /tmp.
            .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-XX:-UsePerfData"])
            .arg("-cp")
            .arg(class_path);
        java
    }
}

/// Returns a directory for `PYTHONPATH` with a package from PyPI, whose programs are in `bin`. The first call on a machine
/// downloads it.
///
/// # Errors
/// [`ErrorKind::Install`] if pip is missing, and [`ErrorKind::Failed`] with its message.
pub fn python_package(name: &str, version: &str) -> Result<PathBuf> {
    let home = cache_directory().join(name).join(version);
    once(&home, "python", |partial| {
        let mut pip = Command::new("pip3");
        pip.args(["install", "--quiet", "--disable-pip-version-check", "--root-user-action=ignore", "--target"]);
        pip.arg(partial).arg(format!("{name}=={version}"));
        finish_within(LIMIT, "pip (pip3)", pip).map(drop)
    })?;
    Ok(home.join("python"))
}

/// Makes the directory `name` in `home` if it is missing. `make` fills another one, which is then renamed.
///
/// Several processes can call this at the same time: one installs, and the others wait for it.
pub(crate) fn once(home: &Path, name: &str, make: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let (complete, partial) = (home.join(name), home.join(format!("{name}.partial")));
    if complete.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(home).map_err(|error| failed("create", home, error))?;
    let lock_path = home.join("lock");
    let lock = File::create(&lock_path).map_err(|error| failed("create", &lock_path, error))?;
    let deadline = Instant::now() + LIMIT;
    while flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
        if Instant::now() > deadline {
            let what = format!("another process has been installing for {LIMIT:?}; it holds {}", lock_path.display());
            return Err(Error::new(ErrorKind::Retry, what));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    if complete.is_dir() {
        return Ok(()); // the process that held the lock has made it
    }
    if partial.exists() {
        fs::remove_dir_all(&partial).map_err(|error| failed("remove", &partial, error))?;
    }
    make(&partial)?;
    fs::rename(&partial, &complete).map_err(|error| failed("rename", &partial, error))
}

/// Returns Millpond's directory in the user's cache, which all clones share.
pub(crate) fn cache_directory() -> PathBuf {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    cache.unwrap_or_else(std::env::temp_dir).join("millpond")
}

/// Returns `go build` or `go install` for a server. Inlining and debug information only make its build longer.
pub(crate) fn go(verb: &str) -> Command {
    let mut go = Command::new("go");
    go.env("CGO_ENABLED", "0").env("GOGC", "400");
    go.args([verb, "-trimpath", "-gcflags=all=-l -dwarf=false", "-ldflags=-s -w"]);
    go
}

fn failed(doing: &str, path: &Path, error: std::io::Error) -> Error {
    Error::new(ErrorKind::Failed, format!("cannot {doing} {}", path.display())).because(error)
}

/// Runs a command to its end. `program` is its name for messages.
///
/// # Errors
/// [`ErrorKind::Install`] if it is missing. [`ErrorKind::Failed`] with its output if it fails.
pub(crate) fn finish_within(limit: Duration, program: &str, command: Command) -> Result<Finished> {
    let output = run_bounded(command, limit).map_err(|error| missing_or(error, program))?;
    match output.status.success() {
        true => Ok(output),
        false => {
            Err(Error::new(ErrorKind::Failed, format!("{program} failed ({}):\n{}", output.status, output.tail())))
        }
    }
}

/// Error for a program that cannot be started. If it is missing, explains how to install it.
pub(crate) fn missing_or(error: std::io::Error, program: &str) -> Error {
    match error.kind() {
        std::io::ErrorKind::NotFound => Error::new(
            ErrorKind::Install,
            format!(
                "{program} is not installed, and a test against a real server needs it. In Millpond's repository, run `make \
                 setup`; Kafka needs Maven, and Java 25 or newer"
            ),
        ),
        std::io::ErrorKind::TimedOut => {
            Error::new(ErrorKind::Retry, format!("{program} did not end in time")).because(error)
        }
        _ => Error::new(ErrorKind::Failed, format!("cannot run {program}")).because(error),
    }
}
