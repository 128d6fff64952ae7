//! What a source reports to the engine between two calls.

use std::sync::Arc;

use crate::error::Error;

/// Sends events to the engine at any time. Can be cloned and used from any thread.
#[derive(Clone)]
pub struct SourceEvents {
    report: Arc<dyn Fn(SourceEvent) + Send + Sync>,
}

/// An event reported by a source.
#[derive(Debug)]
pub enum SourceEvent {
    /// An error from which the source recovers, such as a lost connection. It goes to the log and to listeners.
    Error(Error),
    /// An error from which the source cannot recover. The context stops.
    Fatal(Error),
    /// The source has started to receive, for the first time or again.
    Started,
    /// The source has stopped receiving. It may start again.
    Stopped,
    /// Number of partitions that cannot be read at present.
    Unreadable(u64),
}

impl SourceEvents {
    /// Sends events to a function. For tests of a source.
    ///
    /// ```
    /// use millpond_connector::source::{SourceEvent, SourceEvents};
    /// let (sender, receiver) = std::sync::mpsc::channel();
    /// let events = SourceEvents::new(move |event| drop(sender.send(event)));
    /// events.unreadable(3);
    /// assert!(matches!(receiver.recv(), Ok(SourceEvent::Unreadable(3))));
    /// ```
    pub fn new(report: impl Fn(SourceEvent) + Send + Sync + 'static) -> Self {
        SourceEvents { report: Arc::new(report) }
    }

    /// Reports an error from which the source recovers.
    ///
    /// ```
    /// use millpond_connector::source::SourceEvents;
    /// use millpond_connector::{Error, ErrorKind};
    /// /// Called by the thread that reads from the server.
    /// fn lost_connection(events: &SourceEvents, attempts: u32) {
    ///     let error = Error::new(ErrorKind::Retry, "the server has closed the connection");
    ///     if attempts > 100 {
    ///         return events.fatal(error);
    ///     }
    ///     events.error(error);
    ///     events.stopped();
    ///     // ... connect again ...
    ///     events.started();
    /// }
    /// ```
    pub fn error(&self, error: Error) {
        (self.report)(SourceEvent::Error(error));
    }

    /// Reports that the source receives, for the first time or again. After `start`, the engine reports this itself.
    pub fn started(&self) {
        (self.report)(SourceEvent::Started);
    }

    /// Reports that the source has stopped receiving. After `stop_receiving` and `stop`, the engine reports this
    /// itself.
    pub fn stopped(&self) {
        (self.report)(SourceEvent::Stopped);
    }

    /// Reports how many partitions cannot be read at present. Call it when the number changes; a metric shows it.
    pub fn unreadable(&self, partitions: u64) {
        (self.report)(SourceEvent::Unreadable(partitions));
    }

    /// Reports an error from which the source cannot recover.
    pub fn fatal(&self, error: Error) {
        (self.report)(SourceEvent::Fatal(error));
    }
}
