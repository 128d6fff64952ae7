//! A started [`PartitionedSource`](super::PartitionedSource): its threads, and where the records of its batches are.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::thread::Thread;
use std::time::Duration;

use super::PartitionedLog;
use super::connection::{Connect, Connection};
use super::fetcher::{Fetcher, Shared, Task};
use super::load::Load;
use super::partition::Content;
use super::position::{End, InDoubt, decode};
use super::queues::PartitionQueue;
use super::ranges::PlannedRange;
use super::replay::Replayer;
use super::replayed::Replayed;
use super::shared::{BACKLOG_PATIENCE, LiveBatches};
use super::source::Options;
use super::survey::Surveyor;
use crate::error::{Error, ErrorKind, Result};
use crate::guard;
use crate::log::Budget;
use crate::source::server_waits::Background;
use crate::source::{OwnedRecord, PlannedBatches, SourceEvents, SourceStart};

/// How long a stop waits for a call of the log to return.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// Time after which a call of the log is shown as a wait.
const OVERDUE: Duration = Duration::from_secs(10);

/// A started source.
pub(super) struct Running<L> {
    pub(super) shared: Arc<Shared>,
    /// The thread that fetches, and a channel that is disconnected when it has ended.
    fetcher: Option<(Thread, mpsc::Receiver<()>)>,
    pub(super) budget: Arc<Budget>,
    pub(super) batches: LiveBatches<Arc<str>, Vec<OwnedRecord>>,
    pub(super) planned: PlannedBatches,
    pub(super) surveyor: Option<Surveyor<Arc<str>>>,
    pub(super) load: Load<Arc<str>>,
    pub(super) replayer: Arc<Replayer<L>>,
    /// Remaining time that missed batches may wait for their records.
    pub(super) patience: Duration,
    /// Number of lost records that were skipped.
    pub(super) lost: Arc<AtomicU64>,
}

impl<L: PartitionedLog> Running<L> {
    /// Returns a source that can replay, and fetches nothing.
    fn idle(connect: &Connect<L>, options: &Options, start: &SourceStart) -> Self {
        let lost = Arc::new(AtomicU64::new(0));
        let replayer = Replayer::new(Arc::clone(connect), options.lost, Arc::clone(&lost), options.broker_timeout);
        let (connect, share) = (Arc::clone(connect), options.share.clone());
        Running {
            load: Load::new(&start.events, move || Connection::new(Arc::clone(&connect)).survey(share.as_ref())),
            shared: Arc::default(),
            fetcher: None,
            surveyor: None,
            budget: Arc::clone(start.blocks.budget()),
            batches: LiveBatches::default(),
            planned: PlannedBatches::default(),
            replayer: Arc::new(replayer),
            lost,
            patience: BACKLOG_PATIENCE,
        }
    }

    pub(super) fn start(connect: &Connect<L>, options: &Options, start: SourceStart) -> Result<Self> {
        let mut running = Running::idle(connect, options, &start);
        let shared = Arc::clone(&running.shared);
        for position in start.positions.iter().flatten() {
            let (next, end) = decode(&position.position).map_err(|error| error.context(&position.partition))?;
            let name = Arc::from(&*position.partition);
            shared.queues().partitions.insert(name, PartitionQueue::new(next, end != End::NotReached, InDoubt(false)));
        }
        let task = Task {
            options: options.clone(),
            lost: Arc::clone(&running.lost),
            shared: Arc::clone(&shared),
            budget: Arc::clone(start.blocks.budget()),
            events: start.events.clone(),
            calls: Background::new(format!("source `{}`", start.name), OVERDUE),
            first_start: start.positions.is_none(),
        };
        let fetcher = Fetcher::connect(task, Arc::clone(connect))?;
        let (mut connection, share) = (Connection::new(Arc::clone(connect)), options.share.clone());
        let surveyor = || Surveyor::start(&start, move || connection.survey(share.as_ref()));
        running.surveyor = options.surveys.then(surveyor).transpose()?;
        let (alive, ended) = mpsc::channel::<()>();
        let body = move || {
            run(fetcher, &shared, &start.events);
            drop(alive);
        };
        let thread = std::thread::Builder::new().name(format!("fetch {}", start.name)).spawn(body);
        let thread = thread
            .map_err(|error| Error::new(ErrorKind::Retry, "cannot start the thread that fetches").with_source(error))?;
        running.fetcher = Some((thread.thread().clone(), ended));
        Ok(running)
    }

    /// Returns the current location of a partition's records, and their number.
    pub(super) fn content(
        &mut self,
        name: &Arc<str>,
        range: Option<PlannedRange>,
        replayed: &Replayed,
    ) -> (u64, Content<L>) {
        let Some(range) = range else { return (0, Content::Empty) };
        let content = match self.batches.take(name, &range) {
            Some(held) => Content::Held(held),
            None => Content::InLog(Arc::clone(&self.replayer), range.clone(), replayed.clone()),
        };
        (range.records, content)
    }
}

impl<L> Running<L> {
    pub(super) fn wake(&self) {
        self.fetcher.iter().for_each(|(thread, _)| thread.unpark());
    }

    pub(super) fn stop_receiving(&mut self) {
        self.shared.stop();
        self.wake();
        // Nothing is added from here on, even if the thread still waits for the log.
        self.shared.queues().partitions.values_mut().for_each(PartitionQueue::drop_waiting);
    }
}

impl<L> Drop for Running<L> {
    fn drop(&mut self) {
        self.stop_receiving();
        if let Some((_, ended)) = &self.fetcher
            && ended.recv_timeout(STOP_LIMIT) == Err(mpsc::RecvTimeoutError::Timeout)
        {
            tracing::warn!("a `PartitionedLog` has not returned within {STOP_LIMIT:?}; its thread is left behind");
        }
    }
}

/// Runs the fetcher, and reports why it failed.
fn run<L: PartitionedLog>(fetcher: Fetcher<L>, shared: &Shared, events: &SourceEvents) {
    let panicked = |text| Error::new(ErrorKind::Restart, format!("the thread that fetches has panicked: {text}"));
    let result = guard::caught(|| fetcher.run()).unwrap_or_else(|text| Err(panicked(text)));
    let Err(error) = result else { return };
    shared.queues().fail(&error);
    shared.announce();
    // Records that were fetched before the failure are planned first.
    while shared.goes_on() && shared.queues().has_pending() {
        std::thread::park_timeout(Duration::from_millis(10));
    }
    if shared.goes_on() {
        events.fatal(error);
    }
}
