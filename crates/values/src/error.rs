//! The error type of all Millpond crates. Its kind tells the caller what to do; its message names what failed.

use std::error::Error as StdError;
use std::fmt;

/// The boxed cause of an error.
pub type BoxError = Box<dyn StdError + Send + Sync + 'static>;

/// The result type of all fallible functions in Millpond.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Tells the caller how to handle an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The same call may succeed later, for example because a broker is unavailable, a disk is full or a limit is
    /// reached. If a decoder or a function of the pipeline returns it, its batch is computed again after a pause.
    Retry,
    /// A setting, a name or the structure of the pipeline is invalid, or stored data needs a newer program. The message
    /// says which.
    Configuration,
    /// The process cannot continue. Restart it; it recovers from its directory.
    Restart,
    /// Directory and sink do not match, or stored data is corrupt. An operator must intervene.
    Restore,
    /// A function or type in the user's program failed. Fix the program.
    Program,
    /// The context has stopped.
    Stopped,
    /// Another process has taken over. This one must not continue.
    TakenOver,
}

/// The error type of Millpond.
///
/// `Display` prints the whole message including its causes.
///
/// ```
/// use millpond_connector::{Error, ErrorKind};
/// let error = Error::new(ErrorKind::Configuration, "batch interval is 0 ms");
/// assert_eq!(error.kind(), ErrorKind::Configuration);
/// ```
pub struct Error {
    inner: Box<Inner>,
}

struct Inner {
    kind: ErrorKind,
    message: String,
    source: Option<BoxError>,
    is_later: bool,
    is_of_record: bool,
    is_limited: bool,
}

impl Error {
    /// Creates an error. The message should say what failed and what to do.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Error {
            inner: Box::new(Inner {
                kind,
                message: message.into(),
                source: None,
                is_later: false,
                is_of_record: false,
                is_limited: false,
            }),
        }
    }

    /// Creates the error for data in a format that this program does not know yet. Its kind is
    /// [`Configuration`](ErrorKind::Configuration), because the data needs another program and no repair.
    ///
    /// ```
    /// let error = millpond_connector::Error::newer_format("the cursor", "version 7");
    /// assert!(error.to_string().starts_with("the cursor was written by a newer Millpond"));
    /// ```
    #[cold]
    pub fn newer_format(what: impl fmt::Display, unknown: impl fmt::Display) -> Self {
        Error::configuration(format!(
            "{what} was written by a newer Millpond: this program does not know its {unknown}. Use the newer program"
        ))
    }

    /// Wraps what a function of the user has returned. If the first [`Error`] among its causes is a `Retry`, the function says "later".
    #[cold]
    pub fn of_function(what: impl Into<String>, cause: impl Into<BoxError>) -> Self {
        let cause = cause.into();
        let kind = match cause.downcast_ref::<Error>().map(Error::kind) {
            _ if Error::says_later(&cause) => ErrorKind::Retry,
            // It says nothing about the record, so no dead letter may take that.
            Some(ErrorKind::Configuration) => ErrorKind::Configuration,
            _ => ErrorKind::Program,
        };
        Error::new(kind, what).with_source(cause).or_later()
    }

    /// Returns whether the first [`Error`] among the causes is a `Retry`.
    pub fn says_later(error: &BoxError) -> bool {
        let mut causes = std::iter::successors(Some(&**error as &(dyn StdError + 'static)), |cause| (*cause).source());
        causes.find_map(|cause| cause.downcast_ref::<Error>()).is_some_and(|error| error.kind() == ErrorKind::Retry)
    }

    /// Makes a `Retry` postpone its batch without limit, whatever `recovery_attempts` is.
    pub fn or_later(mut self) -> Self {
        self.inner.is_later = self.kind() == ErrorKind::Retry;
        self
    }

    /// See [`or_later`](Self::or_later).
    pub fn is_later(&self) -> bool {
        self.inner.is_later
    }

    /// Notes that the batch could go on without some record, although a setting can help too.
    pub fn of_record(mut self) -> Self {
        self.inner.is_of_record = true;
        self
    }

    /// See [`of_record`](Self::of_record). It holds for each error of the program too.
    pub fn is_of_record(&self) -> bool {
        self.inner.is_of_record || self.kind() == ErrorKind::Program
    }

    /// Notes whether the program has limited the wait for the part that has failed.
    pub fn limited(mut self, is_limited: bool) -> Self {
        self.inner.is_limited |= is_limited;
        self
    }

    /// See [`limited`](Self::limited).
    pub fn is_limited(&self) -> bool {
        self.inner.is_limited
    }

    /// Adds the underlying cause.
    ///
    /// ```
    /// use millpond_connector::{Error, ErrorKind};
    /// let cause = std::io::Error::other("no route to host");
    /// let error = Error::new(ErrorKind::Retry, "cannot reach the broker").with_source(cause);
    /// assert_eq!(error.to_string(), "cannot reach the broker: no route to host");
    /// ```
    pub fn with_source(mut self, source: impl Into<BoxError>) -> Self {
        self.inner.source = Some(source.into());
        self
    }

    /// Prefixes the message with where the error occurred.
    ///
    /// ```
    /// use millpond_connector::Error;
    /// let error = Error::configuration("the interval is 0 ms").context("source `clicks`");
    /// assert_eq!(error.to_string(), "source `clicks`: the interval is 0 ms");
    /// ```
    pub fn context(mut self, place: impl fmt::Display) -> Self {
        self.inner.message = format!("{place}: {}", self.inner.message);
        self
    }

    /// Returns the kind, which tells the caller what to do.
    pub fn kind(&self) -> ErrorKind {
        self.inner.kind
    }

    /// Returns the message without its causes.
    ///
    /// ```
    /// use millpond_connector::{Error, ErrorKind};
    /// let error = Error::new(ErrorKind::Retry, "no answer").with_source(std::io::Error::other("a cause"));
    /// assert_eq!(error.message(), "no answer");
    /// ```
    pub fn message(&self) -> &str {
        &self.inner.message
    }

    /// Creates an error of kind [`Configuration`](ErrorKind::Configuration).
    pub fn configuration(message: impl Into<String>) -> Self {
        Error::new(ErrorKind::Configuration, message)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.inner.message)?;
        let mut cause = self.source();
        let mut last = self.inner.message.clone();
        while let Some(error) = cause {
            let text = error.to_string();
            // Many errors already include their cause in their message.
            if !last.contains(&text) {
                write!(f, ": {text}")?;
            }
            last = text;
            // An `Error` prints its own causes.
            cause = if error.is::<Error>() { None } else { error.source() };
        }
        Ok(())
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `fn main() -> Result<()>` prints errors with `Debug`, so `Debug` must be readable for operators.
        write!(f, "{} ({:?})", crate::printable::lines(self), self.inner.kind)
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.inner.source.as_ref().map(|source| &**source as &(dyn StdError + 'static))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An error that includes its cause in its message, as many do.
    #[derive(Debug)]
    struct Talkative(std::io::Error);

    impl fmt::Display for Talkative {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "the client failed: {}", self.0)
        }
    }

    impl StdError for Talkative {
        fn source(&self) -> Option<&(dyn StdError + 'static)> {
            Some(&self.0)
        }
    }

    #[test]
    fn each_cause_is_printed_once_also_if_another_prints_it_too() {
        let cause = Talkative(std::io::Error::other("no route"));
        let error = Error::new(ErrorKind::Retry, "cannot send").with_source(cause);
        assert_eq!(error.to_string(), "cannot send: the client failed: no route");
        let outer = Error::new(ErrorKind::Restart, "batch 1").with_source(error);
        assert_eq!(outer.to_string(), "batch 1: cannot send: the client failed: no route");
    }
}
