//! Real servers that connectors are tested against. Each one ends with its owner.
//!
//! [`Server`] is what they have in common: a directory, a process, and requests with `curl`.

mod azure;
mod flume;
mod gcs;
mod hdfs;
mod kinesis;
mod lake;
mod link;
mod mosquitto;
mod postgres;
mod registry;
mod s3;

pub use azure::AzureServer;
pub use flume::FlumeAgent;
pub use gcs::GcsServer;
pub use hdfs::HdfsCluster;
pub use kinesis::KinesisServer;
pub use lake::{IcebergCatalog, TableReaders};
pub use link::Link;
pub use mosquitto::MosquittoBroker;
pub use postgres::PostgresServer;
pub use registry::RegistryServer;
pub use s3::S3Server;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tempfile::TempDir;

use crate::broker::process::{Finished, Watched, log_tail, wait_until};
use crate::broker::{Error, ErrorKind, Result, unique_name};
use crate::install::{cache_directory, finish_within, once};

/// Maximum time until a server answers, and of each command of a test.
const LIMIT: Duration = Duration::from_secs(180);
/// Maximum time to build or download a server.
const INSTALL_LIMIT: Duration = Duration::from_secs(15 * 60);

/// A process with a directory of its own. Both are gone when it is dropped.
#[derive(Debug)]
struct Server {
    name: &'static str,
    process: Mutex<Option<Watched>>,
    place: TempDir,
}

impl Server {
    /// Creates the directory. `name` is for messages.
    fn new(name: &'static str) -> Result<Self> {
        let cannot = |error: io::Error| Error::new(ErrorKind::Failed, "cannot create a directory").because(error);
        let place = tempfile::Builder::new().prefix("server-").tempdir().map_err(cannot)?;
        Ok(Server { name, process: Mutex::default(), place })
    }

    fn path(&self) -> &Path {
        self.place.path()
    }

    fn process(&self) -> MutexGuard<'_, Option<Watched>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path().join("log")).unwrap_or_default()
    }

    /// An error with the last lines of the log.
    fn error(&self, kind: ErrorKind, what: &str) -> Error {
        Error::new(kind, format!("{} {what}:\n{}", self.name, log_tail(&self.log())))
    }

    /// Kills the process with `SIGKILL`. Does nothing if it is not running.
    fn kill(&self) {
        *self.process() = None; // dropping it kills and reaps the process
    }

    /// Starts the process without waiting for it. Kills the last one first.
    fn launch(&self, command: &Command) -> Result<()> {
        self.kill();
        let started = Watched::start(command, self.path(), &self.path().join("log"));
        *self.process() = Some(started.map_err(|error| self.error(ErrorKind::Failed, "cannot start").because(error))?);
        Ok(())
    }

    fn has_ended(&self) -> Result<bool> {
        match &mut *self.process() {
            Some(process) => {
                Ok(process.ended().map_err(|error| Error::new(ErrorKind::Failed, self.name).because(error))?.is_some())
            }
            None => Ok(true),
        }
    }

    /// Starts the process, and blocks until `is_ready` returns true. Kills the last one first.
    fn start(&self, command: &Command, is_ready: impl Fn() -> bool) -> Result<()> {
        self.launch(command)?;
        let ready = wait_until(LIMIT, || match self.has_ended()? {
            true => Err(self.error(ErrorKind::Failed, "has exited")),
            false => Ok(is_ready()),
        })?;
        if ready { Ok(()) } else { Err(self.error(ErrorKind::Retry, "does not answer")) }
    }

    /// Writes a new file for a command to read.
    fn file(&self, content: impl AsRef<[u8]>) -> Result<PathBuf> {
        let file = self.path().join(unique_name("file"));
        let cannot = |error: io::Error| Error::new(ErrorKind::Failed, "cannot write a file").because(error);
        fs::write(&file, content).map_err(cannot)?;
        Ok(file)
    }
}

/// Returns the directory of an npm package, installing it if it is missing.
fn npm_package(name: &str, version: &str) -> Result<PathBuf> {
    let home = cache_directory().join(name).join(version);
    once(&home, "package", |partial| {
        let mut npm = Command::new("npm");
        npm.args(["install", "--no-audit", "--no-fund", "--prefix"]).arg(partial).arg(format!("{name}@{version}"));
        finish_within(INSTALL_LIMIT, "npm", npm).map(drop)
    })?;
    Ok(home.join("package/node_modules").join(name))
}

/// Runs a short command to its end. `program` is its name for messages.
fn finish(program: &str, command: Command) -> Result<Finished> {
    finish_within(LIMIT, program, command)
}

/// Sends a request with `curl`. Returns the status and the answer.
fn curl(arguments: &[&str], url: &str) -> Result<(u16, String)> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--max-time", "30", "--write-out", "\n%{http_code}"]);
    let output = finish("curl", {
        curl.args(arguments).arg(url);
        curl
    })?;
    let (text, status) = output.stdout.rsplit_once('\n').unwrap_or_default();
    let no_status = |error: std::num::ParseIntError| Error::new(ErrorKind::Failed, "no status").because(error);
    Ok((status.parse().map_err(no_status)?, text.to_owned()))
}

/// Returns the answer, or `None` for status 404.
///
/// # Errors
/// [`ErrorKind::Failed`] for any other status than 200 to 299.
fn found(what: &str, (status, text): (u16, String)) -> Result<Option<String>> {
    match status {
        200..=299 => Ok(Some(text)),
        404 => Ok(None),
        _ => Err(Error::new(ErrorKind::Failed, format!("{what}: status {status}: {text}"))),
    }
}

/// Like [`found`], but status 404 is an error too.
fn done(what: &str, answer: (u16, String)) -> Result<String> {
    found(what, answer)?.ok_or_else(|| Error::new(ErrorKind::Failed, format!("{what}: not found")))
}

/// Returns the texts between two marks, such as the names in a listing.
fn between(text: &str, before: &str, after: &str) -> Vec<String> {
    text.split(before).skip(1).filter_map(|rest| rest.split(after).next()).map(str::to_owned).collect()
}
