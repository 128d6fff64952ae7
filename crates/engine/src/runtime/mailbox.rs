//! The driver's mailbox: the reports of the other threads, and the requests of the users' handles.

use std::sync::Arc;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, unbounded};

use super::pacing::alarm::Alarm;
use super::sinks::barriers::Barrier;
use super::sinks::committer::Outcome;
use super::state::checkpoint_writer::Written;
use super::state::questions::{Question, Reading};
use super::state::workers::Computed;
use crate::storage::checkpoints::Uploaded;
use crate::storage::record::TaskRecord;
use crate::storage::results::Sealed;
use crate::threads::actor::Runtime;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::BlockId;

/// A record of the task's owner.
pub(crate) struct Followed {
    pub(crate) record: TaskRecord,
    /// Of its plan.
    pub(crate) result: Option<Sealed>,
    /// The results of later records are after this position in the follower's log.
    pub(crate) log_end: BlockId,
}

/// Messages to the driver.
pub(crate) enum Message {
    /// The clock was changed, or what this process should do with its task.
    Wake,
    /// The [`Alarm`] has rung.
    Woken,
    /// Someone asks for the state.
    Ask(Box<dyn Question>),
    /// The compute thread has read the state for some questions.
    Read(Reading),
    Await(Barrier),
    /// The calls of an operator have begun or ceased to fail.
    Outage(Arc<str>, bool),
    StopGracefully,
    /// Stop immediately. The next start recovers what is not committed.
    StopNow,
    Computed(u64, Computed),
    Written(u64, Written),
    Outcome(Outcome),
    SourceFailed {
        source: Arc<str>,
        error: Error,
    },
    /// A checkpoint was uploaded; `None` if there was no newer one.
    Uploaded(Result<Option<Uploaded>>),
    /// What no uploaded checkpoint needs was deleted.
    Cleaned(Result<()>),
    /// The owner of the task has committed a record; `None` when the follower first reaches the end of the task log.
    Followed(Result<Option<Box<Followed>>>),
    /// A thread of the engine has panicked, so its work will never finish.
    Died(&'static str),
}

impl Message {
    /// Returns the recovery epoch of a report; `None` for all other messages.
    fn epoch(&self) -> Option<u64> {
        match self {
            Message::Computed(epoch, _) | Message::Written(epoch, _) => Some(*epoch),
            Message::Outcome(outcome) => Some(outcome.incarnation),
            _ => None,
        }
    }
}

/// Sends the reports of a thread to the driver, and notifies it if the thread panics.
pub(crate) struct Reporter {
    thread: &'static str,
    driver: Sender<Message>,
}

impl Reporter {
    pub(crate) fn send(&self, message: Message) {
        // The driver only closes its mailbox when the context stops.
        let _ = self.driver.send(message);
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.send(Message::Died(self.thread));
        }
    }
}

/// The error reported after such a panic.
pub(crate) fn died(thread: &str) -> Error {
    let what = format!(
        "the thread that {thread} has panicked: the machine is out of memory or of threads, or it is a mistake in Millpond. The directory \
         is as after a crash: start again"
    );
    Error::new(ErrorKind::Restart, what)
}

pub(crate) struct Mailbox {
    inbox: Receiver<Message>,
    outbox: Sender<Message>,
    pub(crate) alarm: Arc<Alarm>,
    /// Recovery epoch; reports from earlier epochs are ignored.
    pub(crate) incarnation: u64,
}

impl Mailbox {
    pub(crate) fn new() -> Self {
        let (outbox, inbox) = unbounded();
        Mailbox { alarm: Alarm::new(outbox.clone()), inbox, outbox, incarnation: 0 }
    }

    pub(crate) fn sender(&self) -> Sender<Message> {
        self.outbox.clone()
    }

    /// Returns the sender for a thread. `thread` completes "the thread that ...".
    pub(crate) fn reporter(&self, thread: &'static str) -> Reporter {
        Reporter { thread, driver: self.sender() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.inbox.is_empty()
    }

    /// Waits for the next message. Returns `None` if `due` passes first.
    pub(crate) fn receive(&self, runtime: &Runtime, due: Option<Instant>) -> Option<Message> {
        runtime.next(&self.inbox, due)
    }

    /// Returns whether a message is a report from an earlier recovery epoch.
    pub(crate) fn is_outdated(&self, message: &Message) -> bool {
        message.epoch().is_some_and(|epoch| epoch != self.incarnation)
    }

    pub(crate) fn take_all(&self) -> Vec<Message> {
        self.inbox.try_iter().collect()
    }

    /// Drops all waiting reports. They belong to dropped state and may keep it open.
    pub(crate) fn drop_reports(&self) {
        let others = self.take_all().into_iter().filter(|message| message.epoch().is_none());
        others.for_each(|message| drop(self.outbox.send(message)));
    }

    /// Returns an error that a source reported at the end of a graceful stop.
    pub(crate) fn source_failure(&self) -> Option<Error> {
        self.inbox.try_iter().find_map(|message| match message {
            Message::SourceFailed { source, error } => Some(error.context(format!("source `{source}`"))),
            _ => None,
        })
    }
}
