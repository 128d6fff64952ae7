//! The error type of this crate. The kind tells the caller how to react, the message what happened.

use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Error type of functions passed by the caller, see [`Log::open`](crate::Log::open).
pub type BoxError = Box<dyn StdError + Send + Sync>;

/// Result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// How the caller should react to an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The call or the options are invalid and can never succeed. Correct them.
    InvalidInput,
    /// The disk is full. Nothing was written, and the log stays usable. Free some space and retry.
    StorageFull,
    /// A queue stayed full, or a wait exceeded its time limit. Retry later.
    Busy,
    /// Another process, or another context of this process, uses the directory. Stop it first.
    InUse,
    /// The log does not know whether its last write is on disk, and accepts no more. Restart the process: opening the
    /// log again resolves it.
    Poisoned,
    /// Durable data is corrupt or missing. Restore the directory, or open the log with
    /// [`OnCorruption::KeepBefore`](crate::OnCorruption::KeepBefore).
    Corrupt,
    /// A newer version wrote the files. Use that version.
    NewerFormat,
    /// The requested frame was released, see [`Log::release`](crate::Log::release).
    Released,
    /// The log is closed.
    Closed,
    /// A function passed by the caller failed. Its error is the source.
    Visitor,
    /// An operation of the operating system failed, for example because of missing permissions, a missing directory or
    /// a failing disk. The message contains the path, the source the reason. Nothing was appended, and the log stays
    /// usable.
    Io,
}

/// An error with a [kind](ErrorKind), a message and an optional source.
///
/// It can be cloned, because one failed write fails every append that waited for it.
#[derive(Debug, Clone)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), source: None }
    }

    pub(crate) fn with_source(mut self, source: impl Into<BoxError>) -> Self {
        self.source = Some(Arc::from(source.into()));
        self
    }

    /// Error of a failed file operation.
    pub(crate) fn io(action: &str, path: &Path, error: io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::StorageFull,
            _ => ErrorKind::Io,
        };
        Self::new(kind, format!("cannot {action} {}", path.display())).with_source(error)
    }

    /// Error of a failed write or sync, after which the content on disk is unknown.
    pub(crate) fn in_doubt(action: &str, path: &Path, error: io::Error) -> Self {
        Self { kind: ErrorKind::Poisoned, ..Self::io(action, path, error) }
    }

    /// Returns how to react to the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl fmt::Display for Error {
    /// Prints the message and the source, separated by a colon.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)?;
        match &self.source {
            Some(source) => write!(formatter, ": {source}"),
            None => Ok(()),
        }
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        // `Display` already includes the source, so continue with the source's own source.
        self.source.as_ref().and_then(|source| source.source())
    }
}

impl From<Error> for millpond_connector::Error {
    fn from(error: Error) -> Self {
        use millpond_connector::ErrorKind as Kind;
        let kind = match error.kind() {
            ErrorKind::InvalidInput | ErrorKind::InUse | ErrorKind::NewerFormat => Kind::Configuration,
            ErrorKind::Poisoned => Kind::Restart,
            ErrorKind::Corrupt | ErrorKind::Released => Kind::Restore,
            ErrorKind::Closed => Kind::Stopped,
            // The log recovers once the cause is gone, for example a full or busy disk.
            _ => Kind::Retry,
        };
        millpond_connector::Error::new(kind, error.to_string())
    }
}
