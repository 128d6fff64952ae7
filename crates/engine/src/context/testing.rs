//! Lets the testkit replace the sources and sinks of a pipeline by name, without changes to the pipeline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::graph::erased_source::Erased;
use crate::graph::source::Input;
use crate::graph::source::NoInput;
use crate::graph::source::Surveyed;
use crate::graph::{Replace, ReplaceSource};
use crate::operators::sources::WITHHELD;
use millpond_connector::error::{Error, Result};
use millpond_connector::log::BatchLog;
use millpond_connector::sink::Sink;
use millpond_connector::source::{
    Admin, Backlog, Capabilities, ColumnDefinition, ColumnValue, FedRecord, FormerPositions, MalformedRecord, Origin,
    Pacing, PartitionPosition, Plan, PlanRequest, Replay, SourceStart, SourceStatus, TableDefinition,
};
use millpond_connector::time::BatchTime;
use std::task::Waker;

pub use crate::operators::sources::repeated::First as RememberedId;

/// Kind of the queue source, which is made for tests and is not replaced.
const QUEUE: &str = "queue";

/// Creates the replacement for the sink with the given name.
pub type ReplaceSink = Box<dyn Fn(&str) -> Option<Box<dyn Sink>> + Send>;

/// Returns the log to use in place of the given one, which is on disk. It may wrap it.
pub type ReplaceLog = Box<dyn FnOnce(Arc<dyn BatchLog>) -> Arc<dyn BatchLog> + Send>;

/// The parts that a test replaces.
#[derive(Default)]
pub struct TestHooks {
    /// Supplies the records of all sources except queues, if set.
    pub feed: Option<Feed>,
    /// Replaces sinks.
    pub sinks: Option<ReplaceSink>,
    /// Replaces or wraps the log on disk.
    pub log: Option<ReplaceLog>,
    /// How long a batch waits for space in the log before the context stops. Default: 5 minutes.
    pub full_disk_wait: Option<Duration>,
    /// How long batches may compute before their changes are saved. Default: 100 ms. With zero, each batch is
    /// saved.
    pub unsaved_limit: Option<Duration>,
    /// Logs and applies no results, so that a start computes committed batches again, as after an
    /// upgrade.
    pub replays: bool,
}

impl std::fmt::Debug for TestHooks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let TestHooks { feed, sinks, log, full_disk_wait, unsaved_limit, replays } = self;
        let (feed, sinks, log) = (feed.is_some(), sinks.is_some(), log.is_some());
        let mut fields = f.debug_struct("TestHooks");
        fields.field("feed", &feed).field("sinks", &sinks).field("log", &log);
        fields
            .field("full_disk_wait", full_disk_wait)
            .field("unsaved_limit", unsaved_limit)
            .field("replays", replays)
            .finish()
    }
}

impl Replace {
    pub(crate) fn of(hooks: TestHooks) -> Replace {
        let TestHooks { feed, sinks, .. } = hooks;
        let keep_values = sinks.is_some();
        let source = feed.map(|feed| {
            let replace = move |name: &Arc<str>, mut source: Box<dyn Erased>| -> Box<dyn Erased> {
                if source.kind() == QUEUE {
                    feed.lock().unfed.insert(name.to_string());
                    return source;
                }
                let has_origin = source.admin().origin().is_some();
                Box::new(FedSource { name: name.clone(), source, feed: feed.clone(), planned: 0, has_origin })
            };
            Box::new(replace) as ReplaceSource
        });
        let sink = sinks.map(|replace| {
            let replace = move |name: &str, sink| replace(name).unwrap_or(sink);
            Box::new(replace) as crate::graph::ReplaceSink
        });
        Replace { source, sink, keep_values }
    }
}

/// The records that tests feed to sources, by source name. Clones share them, so that they survive a simulated crash.
#[derive(Clone, Debug, Default)]
pub struct Feed {
    inner: Arc<Mutex<Fed>>,
}

#[derive(Debug, Default)]
struct Fed {
    records: BTreeMap<String, Vec<FedRecord>>,
    /// Queue sources, which read from their own queue.
    unfed: BTreeSet<String>,
    /// The sources that are out of reach.
    away: BTreeSet<String>,
}

impl Feed {
    /// Creates an empty feed.
    pub fn new() -> Self {
        Feed::default()
    }

    /// Feeds records to a source. They become part of the next batch.
    ///
    /// # Panics
    /// Panics if the source is a `QueueSource`. Push the records into its queue instead.
    pub fn feed(&self, source: &str, records: impl IntoIterator<Item = FedRecord>) {
        let is_queue = self.lock().unfed.contains(source);
        assert!(
            !is_queue,
            "source `{source}` is a QueueSource, which a test does not feed: push the records into its queue"
        );
        self.lock().records.entry(source.to_owned()).or_default().extend(records);
    }

    /// Puts a source out of reach, or brings it back. Meanwhile its records wait, and it counts neither as idle nor as caught up.
    pub fn set_reachable(&self, source: &str, is_reachable: bool) {
        let away = &mut self.lock().away;
        if is_reachable {
            away.remove(source)
        } else {
            away.insert(source.to_owned())
        };
    }

    fn lock(&self) -> MutexGuard<'_, Fed> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fed_to(&self, source: &str) -> usize {
        self.lock().records.get(source).map_or(0, Vec::len)
    }

    fn range(&self, source: &str, from: usize, to: usize) -> Vec<FedRecord> {
        self.lock().records.get(source).map_or_else(Vec::new, |records| records[from..to].to_vec())
    }
}

/// A source that reads fed records with the decoder of the real source.
struct FedSource {
    name: Arc<str>,
    source: Box<dyn Erased>,
    feed: Feed,
    planned: usize,
    has_origin: bool,
}

impl FedSource {
    fn is_away(&self) -> bool {
        self.feed.lock().away.contains(&*self.name)
    }
}

impl Erased for FedSource {
    fn kind(&self) -> &'static str {
        "fed"
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        let number =
            |position: &PartitionPosition| position.position.as_slice().try_into().map(u64::from_le_bytes).ok();
        self.planned = start.positions.iter().flatten().find_map(number).unwrap_or(0) as usize;
        Ok(())
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        let waits = self.is_away() || request.max_records == Some(0);
        let (from, to) = (self.planned, if waits { self.planned } else { self.feed.fed_to(&self.name) });
        self.planned = to;
        let number = |n: usize| (n as u64).to_le_bytes();
        Ok(Plan {
            read: [number(from), number(to)].concat(),
            blocks: Vec::new(),
            positions: vec![PartitionPosition { partition: "fed".into(), position: number(to).to_vec() }],
            records: (to - from) as u64,
            watermark_ms: WITHHELD.filter(|_| waits),
        })
    }

    fn read(&mut self, plan: &Plan, surveyed: Surveyed) -> Result<Input> {
        if plan.records == 0 {
            return Ok(Arc::new(NoInput(surveyed)));
        }
        let mut read = millpond_connector::bytes::Reader::new("the plan of a fed source", &plan.read);
        let (from, to) = (read.u64()? as usize, read.u64()? as usize);
        self.source.feed(self.feed.range(&self.name, from, to))
    }

    fn release(&mut self, _: BatchTime) {}

    fn stop_receiving(&mut self, _: std::time::Duration) -> Result<()> {
        Ok(())
    }

    fn backlog(&self) -> Backlog {
        Backlog { has_pending: !self.is_away() && self.feed.fed_to(&self.name) > self.planned, ..Backlog::default() }
    }

    fn stop(&mut self) {}

    fn identity(&self) -> String {
        self.source.identity()
    }

    fn describe(&self) -> String {
        self.source.describe()
    }

    fn capabilities(&self) -> Capabilities {
        self.source.capabilities()
    }

    fn is_idle(&mut self, _: &PlanRequest, _: &Waker) -> Result<bool> {
        Ok(false)
    }

    fn status(&self) -> SourceStatus {
        SourceStatus::default()
    }

    fn inherit(&self, _: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        Err(Error::configuration("it cannot continue with another number of tasks"))
    }

    fn list(&mut self, _: &Plan, _: &mut dyn FnMut(MalformedRecord)) -> Result<()> {
        Ok(())
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Input> {
        self.source.feed(records)
    }
}

impl Pacing for FedSource {
    fn is_loaded(&mut self) -> bool {
        !self.is_away()
    }
}

impl Admin for FedSource {
    fn origin(&self) -> Option<Arc<dyn Origin>> {
        self.has_origin.then(|| Arc::new(NoDatabase) as _)
    }
}

/// Lets a pipeline declare its mirrors. Their sinks are replaced too, so they need no columns.
#[derive(Debug)]
struct NoDatabase;

impl Origin for NoDatabase {
    fn describe(&self, _: Option<&str>) -> Result<Vec<TableDefinition>> {
        Ok(Vec::new())
    }

    fn name_of(&self, table: &str) -> String {
        table.into()
    }

    fn expect_fields(&self, _: Option<&str>, _: Option<Vec<String>>) {}

    fn expect_mirror(&self, _: Option<&str>) {}

    fn convert(&self, _: &ColumnDefinition, text: &str) -> Result<ColumnValue> {
        Ok(ColumnValue::Text(text.into()))
    }
}
