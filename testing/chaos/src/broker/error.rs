//! The error type of this crate. The kind tells the caller how to react, the message what happened.

use std::error::Error as StdError;
use std::fmt;

/// Result type of the fallible functions of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// How to react to an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A required program is missing on this machine. The message says how to install it.
    Install,
    /// A setting, a name or an argument is invalid. The message says which one.
    Configuration,
    /// A time limit was reached, or a broker was unavailable. A retry may succeed.
    Retry,
    /// The broker or the file system returned an error, or the broker exited. The message contains the last output.
    Failed,
}

/// Error type of this crate.
///
/// `Display` prints the message and its cause.
///
/// ```no_run
/// use millpond_chaos::broker::{ErrorKind, fetch_kafka};
///
/// match fetch_kafka() {
///     Ok(path) => println!("Kafka is in {}", path.display()),
///     Err(error) if error.kind() == ErrorKind::Install => println!("skipping the tests with Kafka: {error}"),
///     Err(error) => return Err(error),
/// }
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<Box<dyn StdError + Send + Sync>>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Error { kind, message: message.into(), source: None }
    }

    pub(crate) fn because(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Returns how to react to the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.source {
            Some(source) => write!(f, ": {source}"),
            None => Ok(()),
        }
    }
}

// Used by `unwrap` in tests, so prints a readable message instead of the fields.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind)
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.source.as_deref().map(|source| source as &(dyn StdError + 'static))
    }
}
