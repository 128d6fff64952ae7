//! The driver's handle of a trailing sink: it starts the courier, and ends it.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crossbeam_channel::Receiver;
use millpond_connector::cluster::{Peers, Task};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::ON_THE_BUILDER;
use millpond_connector::sink::{AcceptsChange, GivenUp, Shared, SinkStart};
use millpond_connector::source::server_waits::Background;
use millpond_connector::time::BatchTime;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::SinkInfo;
use super::committer::NamedSink;
use super::courier::{Courier, Notes, lock};
use crate::graph::parts::trailing_task;
use crate::observe::at_work::AtWork;
use crate::operators::output::trail::{Head, Trail};
use crate::protocol::recovery_checks::Origin;
use crate::protocol::settings::Settings;
use crate::runtime::mailbox::{Mailbox, Message};
use crate::threads::actor::Runtime;

/// How long a stop waits for a courier that is still at work, and for one whose sink has all its output.
const GIVE_UP_LIMIT: Duration = Duration::from_secs(1);
const CLOSE_LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct TrailingSink {
    pub(crate) info: SinkInfo,
    pub(crate) trail: Arc<Trail>,
    /// Until the courier has it.
    named: Option<NamedSink>,
    at_work: AtWork,
    notes: Arc<Mutex<Notes>>,
    pub(crate) shared: Arc<Shared>,
    ended: Cell<Option<Receiver<Result<()>>>>,
    /// What the log has said last: whether the sink is away, and whether its trail is full.
    pub(crate) logged: (bool, bool),
}

/// What a courier needs to know about its context.
pub(crate) struct CourierContext<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) task: Task,
    pub(crate) origin: Origin,
    pub(crate) place: String,
    pub(crate) runtime: &'a Runtime,
    pub(crate) mailbox: &'a Mailbox,
    /// That of the other sinks, which the status shows.
    pub(crate) at_work: &'a AtWork,
}

impl TrailingSink {
    pub(super) fn new((info, named): (SinkInfo, NamedSink), trail: Arc<Trail>) -> Self {
        let (at_work, notes, shared) = (named.at_work.clone(), Arc::default(), Arc::default());
        TrailingSink {
            info,
            trail,
            named: Some(named),
            at_work,
            notes,
            shared,
            ended: Cell::default(),
            logged: (false, false),
        }
    }

    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        lock(&self.notes)
    }

    /// Returns why the sink takes no output at present.
    pub(crate) fn trouble(&self) -> Option<String> {
        let failure = self.notes().failure.clone();
        failure.or_else(|| self.at_work.waits().reason().clone())
    }

    /// Continues the trail of the open state.
    ///
    /// # Errors
    /// It has output that was not meant for this sink.
    pub(crate) fn resume(&self, deployment: [u8; 16], settings: &Settings) -> Result<()> {
        let name = &*self.info.name;
        let mut head = Head::default();
        (head.deployment, head.addressee) = (deployment, xxh3_64_with_seed(name.as_bytes(), self.info.encoding));
        match self.trail.stored()? {
            Some(stored) if (stored.deployment, stored.addressee) == (deployment, head.addressee) => head = stored,
            Some(stored) if stored.records > 0 && settings.removed.iter().all(|removed| removed != name) => {
                let (why, remedy) = match stored.deployment == deployment {
                    true => {
                        ("for another name, target or format", "Start once with the former sink, and stop gracefully")
                    }
                    false => {
                        ("by the application that this one continues", "Continue from a graceful stop of that one")
                    }
                };
                return Err(Error::configuration(format!(
                    "trailing sink `{name}` may lack {} records, which were kept {why}. {remedy} while the sink is reachable; or drop \
                     the records: .removed({name:?}) {ON_THE_BUILDER}",
                    stored.records
                )));
            }
            _ => {}
        }
        self.trail.resume(head);
        Ok(())
    }

    /// Starts the courier. `start` is what an ordinary sink would get.
    pub(crate) fn start(&mut self, start: SinkStart, context: CourierContext<'_>) -> Result<()> {
        let CourierContext { settings, task, origin, place, runtime, mailbox, at_work } = context;
        let Some(named) = self.named.take() else { return Ok(()) };
        let task = trailing_task(&task, &named.name);
        self.shared.get::<Peers>().set([(&*task.application, task.count)]);
        if settings.accept_changed_program {
            _ = self.shared.get::<AcceptsChange>().0.set(());
        }
        let (what, driver) = (format!("trailing sink `{}`", named.name), mailbox.sender());
        let courier = Courier {
            named,
            keeps_cursors: self.info.keeps_cursors(),
            can_try: self.info.can_try(),
            trail: self.trail.clone(),
            notes: self.notes.clone(),
            start: SinkStart { application: task.id(), remembered: self.trail.receipt().remembered, ..start },
            origin,
            place,
            calls: at_work.waits().count(|| Background::new(what, settings.overdue())),
            wake_driver: Box::new(move || drop(driver.send(Message::Wake))),
            singly_until: BatchTime::default(),
        };
        let ((done, ended), reporter) = (crossbeam_channel::bounded(1), mailbox.reporter("commits to a trailing sink"));
        self.ended.set(Some(ended));
        runtime.spawn(format!("{}-courier", settings.application), move || {
            let _reports_panic = reporter;
            let _ = done.send(courier.run());
        })
    }

    /// Ends the courier. What the sink lacks stays in the state.
    ///
    /// # Errors
    /// The sink has not completed its committed output.
    pub(super) fn close(&self) -> Result<()> {
        let Some(ended) = self.ended.take() else { return Ok(()) };
        self.trail.close();
        _ = self.shared.get::<GivenUp>().0.set(());
        let name = &self.info.name;
        let (oldest, bytes) = self.trail.lag();
        if oldest.is_some() {
            tracing::warn!(sink = %name, bytes, "output for a trailing sink waits for the next start");
        }
        let is_done = oldest.is_none() && self.notes().is_fenced;
        match ended.recv_timeout(if is_done { CLOSE_LIMIT } else { GIVE_UP_LIMIT }) {
            Err(_) if is_done => {
                Err(Error::new(ErrorKind::Retry, format!("sink `{name}` has not closed within {CLOSE_LIMIT:?}")))
            }
            ended => ended.unwrap_or(Ok(())),
        }
    }
}

impl Drop for TrailingSink {
    fn drop(&mut self) {
        self.trail.close();
    }
}
