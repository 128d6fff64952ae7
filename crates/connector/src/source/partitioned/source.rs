//! [`PartitionedSource`]: makes a source of a [`PartitionedLog`].

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::PartitionedLog;
use super::connection::Connect;
use super::limits::PartitionLimits;
use super::partition::{Content, Partition};
use super::position::{End, decode, stored};
use super::ranges::{decode_ranges, with_ranges};
use super::replayed::Replayed;
use super::running::Running;
use crate::error::{BoxError, Error, ErrorKind, Result};
use crate::source::SeekTo;
use crate::source::{
    Admin, Backlog, Capabilities, DataLoss, Decode, DecodeWith, Division, FedRecord, Json, NextTime, OnMalformed,
    Pacing, PartitionPosition, Plan, PlanRequest, Raw, RecordRef, Replay, Source, SourcePartition, SourceStart,
    SourceStatus, Utf8,
};
use crate::time::BatchTime;

/// Makes a source of a [`PartitionedLog`].
///
/// You write three methods that list partitions, fetch records by offset and return the log's ends. The source does the
/// rest. It fetches on its own thread within the context's memory budget, divides rate limits among partitions, plans
/// batches, replays them by offset after a crash, reconnects with backoff, and applies the policies for malformed and
/// for lost records.
///
/// ```
/// use std::ops::Range;
/// use std::sync::{Arc, Mutex};
/// use std::time::Duration;
///
/// use millpond::prelude::*;
/// use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource};
///
/// /// A log in memory with one partition.
/// #[derive(Clone, Default)]
/// struct Lines(Arc<Mutex<Vec<String>>>);
///
/// impl PartitionedLog for Lines {
///     fn partitions(&mut self) -> millpond::Result<Vec<String>> {
///         Ok(vec!["lines".into()])
///     }
///
///     fn fetch(&mut self, _: &str, from: i64, max: usize, wait: Duration) -> millpond::Result<Vec<OwnedRecord>> {
///         if self.0.lock().unwrap().len() as i64 <= from {
///             std::thread::sleep(wait);
///         }
///         let lines = self.0.lock().unwrap();
///         let new = (from..).zip(lines.iter().skip(from as usize)).take(max);
///         let record = |(offset, line): (i64, &String)| {
///             OwnedRecord { offset, value: Some(line.clone().into()), ..OwnedRecord::default() }
///         };
///         Ok(new.map(record).collect())
///     }
///
///     fn ends(&mut self, _: &str) -> millpond::Result<Range<i64>> {
///         Ok(0..self.0.lock().unwrap().len() as i64)
///     }
/// }
///
/// # let place = tempfile::tempdir().unwrap();
/// # std::env::set_current_dir(&place).unwrap();
/// let log = Lines::default();
/// log.0.lock().unwrap().push("hello".into());
/// let context = StreamingContext::builder("copy").directory("copy.pond").open(|graph| {
///     let lines = PartitionedSource::new("lines", move || Ok(log.clone())).utf8();
///     graph.source("lines", lines).sink("out", FileSink::text("out"));
///     Ok(())
/// })?;
/// # let running = context.start()?;
/// # while running.progress().records == 0 {
/// #     std::thread::yield_now();
/// # }
/// # running.stop_gracefully()?;
/// # Ok::<_, millpond::Error>(())
/// ```
pub struct PartitionedSource<L, D = Raw> {
    kind: &'static str,
    connect: Connect<L>,
    options: Options,
    decoder: Arc<D>,
    running: Option<Running<L>>,
}

#[derive(Clone, Debug)]
pub(super) struct Options {
    pub(super) limits: PartitionLimits,
    pub(super) on_malformed: OnMalformed,
    pub(super) lost: DataLoss,
    pub(super) start_at_latest: bool,
    pub(super) broker_timeout: Duration,
    pub(super) discovery_interval: Duration,
    pub(super) surveys: bool,
    /// Whose partitions are read. `None`: all are.
    pub(super) share: Option<crate::task::Task>,
}

impl<L: PartitionedLog> PartitionedSource<L> {
    /// Returns a source that reads the log to which `connect` opens connections.
    ///
    /// `kind` is a word for the kind of source, such as `nats`. It is stored, and must not change. `connect` is first
    /// called when the context starts. Replays and event time open further connections.
    pub fn new(kind: &'static str, connect: impl Fn() -> Result<L> + Send + Sync + 'static) -> Self {
        let options = Options {
            limits: PartitionLimits::default(),
            on_malformed: OnMalformed::Stop,
            lost: DataLoss::Stop,
            start_at_latest: false,
            broker_timeout: Duration::from_secs(5 * 60),
            discovery_interval: Duration::from_secs(10),
            surveys: false,
            share: None,
        };
        PartitionedSource { kind, connect: Arc::new(connect), options, decoder: Arc::new(Raw), running: None }
    }
}

impl<L: PartitionedLog, D> PartitionedSource<L, D> {
    /// Decodes each record with your function. It may be called again for the records of a batch
    /// that has not committed.
    ///
    /// A record for which it returns an error is malformed; see [`skip_malformed`](Self::skip_malformed).
    pub fn decode<F, T, E>(self, function: F) -> PartitionedSource<L, DecodeWith<F, T, E>>
    where
        F: Fn(&RecordRef<'_>) -> Result<T, E> + Send + Sync + 'static,
        T: Send + 'static,
        E: Into<BoxError> + 'static,
    {
        self.with_decoder(DecodeWith::new(function))
    }

    /// Decodes values as UTF-8 text. A record without a value, or whose value is not valid UTF-8, is malformed.
    pub fn utf8(self) -> PartitionedSource<L, Utf8> {
        self.with_decoder(Utf8)
    }

    /// Decodes values as JSON. A record without a value, or whose value does not deserialize into `T`, is malformed.
    pub fn json<T: DeserializeOwned + Send + 'static>(self) -> PartitionedSource<L, Json<T>> {
        self.with_decoder(Json::default())
    }

    /// Returns whole records, copied. This is the default.
    pub fn raw(self) -> PartitionedSource<L, Raw> {
        self.with_decoder(Raw)
    }

    /// Decodes with your own [`Decode`] implementation.
    pub fn with_decoder<D2: Decode>(self, decoder: D2) -> PartitionedSource<L, D2> {
        let PartitionedSource { kind, connect, options, .. } = self;
        PartitionedSource { kind, connect, options, decoder: Arc::new(decoder), running: None }
    }

    /// Begins after the newest record on the very first start. Default: the oldest record.
    ///
    /// Partitions that appear later are read from their beginning. A restart continues after the last batch.
    pub fn start_at_latest(mut self) -> Self {
        self.options.start_at_latest = true;
        self
    }

    /// Skips and counts malformed records.
    ///
    /// Default: the pipeline stops with an error that names the partition and the offset. If the program reads malformed
    /// records as a second stream (`split_malformed`), they go there in either case.
    pub fn skip_malformed(mut self) -> Self {
        self.options.on_malformed = OnMalformed::Skip;
        self
    }

    /// Maximum number of records that a batch takes from one partition. Default: no limit.
    pub fn max_records_per_partition(mut self, count: u64) -> Self {
        self.options.limits.max_records = Some(count);
        self
    }

    /// Maximum rate per partition, in records per second.
    ///
    /// The limit of a batch is the rate times the batch interval, and at least one record. If
    /// [`max_records_per_partition`](Self::max_records_per_partition) is set too, the smaller limit applies. Default: no
    /// limit.
    ///
    /// # Panics
    /// If `records_per_second` is 0.
    pub fn max_rate_per_partition(mut self, records_per_second: u64) -> Self {
        assert!(records_per_second > 0, "a rate of 0 records per second");
        self.options.limits.max_rate = Some(records_per_second);
        self
    }

    /// Minimum number of records that a batch takes from each partition under backpressure, if the partition has them.
    /// The maximum takes precedence. Default: 1.
    pub fn min_records_per_partition(mut self, count: u64) -> Self {
        self.options.limits.min_records = count;
        self
    }

    /// Maximum time that the start and a replay wait for an unavailable server. Default: 5 minutes.
    ///
    /// If the server becomes unavailable while the source runs, the source reports the error and waits without limit.
    pub fn broker_timeout(mut self, limit: Duration) -> Self {
        self.options.broker_timeout = limit;
        self
    }

    /// Interval between checks for new and deleted partitions. Default: 10 seconds.
    pub fn discovery_interval(mut self, interval: Duration) -> Self {
        self.options.discovery_interval = interval;
        self
    }

    /// Sets what happens when the log no longer has records that should be read. Default: [`DataLoss::Stop`].
    pub fn on_data_loss(mut self, policy: DataLoss) -> Self {
        self.options.lost = policy;
        self
    }
}

impl<L, D> fmt::Debug for PartitionedSource<L, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionedSource { kind, options, .. } = self;
        f.debug_struct("PartitionedSource").field("kind", kind).field("options", options).finish_non_exhaustive()
    }
}

impl<L: PartitionedLog, D: Decode> Source for PartitionedSource<L, D> {
    type Item = D::Item;

    fn kind(&self) -> &'static str {
        self.kind
    }

    /// Empty: positions name their partitions, so a replay reads what was planned even if the program's choice of
    /// partitions has changed.
    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { division: Division::Partitions, ..Capabilities::default() }
    }

    fn divide(&mut self, task: &crate::task::Task) -> Result<()> {
        self.options.share = Some(task.clone());
        Ok(())
    }

    fn reads(&self, partition: &str) -> Result<bool> {
        Ok(self.options.share.as_ref().is_none_or(|task| task.has_name(partition)))
    }

    /// May be called again after a failure. Received records are dropped and read again.
    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.stop();
        self.running = Some(Running::start(&self.connect, &self.options, start)?);
        Ok(())
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        let mut limits = self.options.limits.of_batch(request);
        let running = self.running.as_mut().ok_or_else(not_started)?;
        if let Some(plan) = running.planned.again(request.time)? {
            return Ok(plan);
        }
        let mut queues = running.shared.queues();
        let surveyed_ms = running.surveyor.as_mut().map(|surveyor| surveyor.confirm(request, &mut queues));
        limits.leave_room(&running.budget, &queues);
        let (mut plan, taken) = queues.plan(&limits, stored)?;
        plan.watermark_ms = surveyed_ms;
        running.planned.keep(request.time, &plan);
        running.batches.keep(request.time, taken);
        Ok(plan)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<D::Item>>>> {
        let running = self.running.as_mut().ok_or_else(not_started)?;
        let replayed = Replayed::within(&running.budget);
        let partition = |(position, range): (&PartitionPosition, _)| -> Result<Arc<dyn SourcePartition<D::Item>>> {
            let PartitionPosition { partition, position } = position;
            let (name, is_at_end) = (Arc::from(&**partition), decode(position)?.1 == End::Reached);
            let (records, content) = running.content(&name, range, &replayed);
            let (decoder, on_malformed) = (Arc::clone(&self.decoder), self.options.on_malformed);
            Ok(Arc::new(Partition { name, is_at_end, records, content, decoder, on_malformed }))
        };
        with_ranges(&plan.positions, decode_ranges(&plan.read)?)?.into_iter().map(partition).collect()
    }

    fn release(&mut self, committed: BatchTime) {
        if let Some(running) = &mut self.running {
            running.planned.release(committed);
            if running.batches.release(committed) {
                running.replayer.close_idle();
            }
            running.wake();
        }
    }

    /// Records that no batch has taken stay in the log.
    fn stop_receiving(&mut self, _: Duration) -> Result<()> {
        if let Some(running) = &mut self.running {
            running.stop_receiving();
        }
        Ok(())
    }

    fn is_idle(&mut self, _: &PlanRequest, waker: &Waker) -> Result<bool> {
        Ok(self.running.as_ref().is_some_and(|running| running.shared.is_idle(waker)))
    }

    fn backlog(&self) -> Backlog {
        Backlog {
            can_hurry: self.options.limits.are_open(),
            is_ready: self.running.as_ref().is_some_and(|running| running.shared.queues().has_pending()),
            is_behind: self
                .running
                .as_ref()
                .is_some_and(|running| running.shared.queues().are_behind(&self.options.limits)),
            ..Backlog::default()
        }
    }

    fn status(&self) -> SourceStatus {
        let Some(running) = &self.running else { return SourceStatus::default() };
        let partitions = running.shared.queues().status(|name, queue| (!queue.gone).then(|| name.to_string()));
        SourceStatus { partitions, lost_records: running.lost.load(Ordering::Relaxed), ..SourceStatus::default() }
    }

    fn stop(&mut self) {
        self.running = None;
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<D::Item>>> {
        Ok(Arc::new(Partition::<L, D> {
            name: "fed".into(),
            is_at_end: true,
            records: records.len() as u64,
            content: Content::Fed(records),
            decoder: Arc::clone(&self.decoder),
            on_malformed: self.options.on_malformed,
        }))
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }
}

impl<L: PartitionedLog, D: Decode> Pacing for PartitionedSource<L, D> {
    /// With a record limit per batch, missed batches share the backlog. Without one, the newest batch takes all of it.
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        let limits = self.options.limits.of_batch(request);
        let running = self.running.as_mut().ok_or_else(not_started)?;
        let has_limit = limits.most.or(limits.total).is_some();
        Ok((has_limit && running.shared.has_backlog(&limits, &running.budget, &mut running.patience))
            .then(BatchTime::default))
    }

    fn survey_partitions(&mut self) -> bool {
        self.options.surveys = true;
        true
    }

    fn is_loaded(&mut self) -> bool {
        self.running.as_mut().is_some_and(|running| running.load.is_complete(&running.shared))
    }

    fn reload(&mut self) -> bool {
        self.running.as_mut().map(|running| running.load.reset()).is_some()
    }

    fn next_time(&self) -> Option<NextTime> {
        self.running.as_ref()?.shared.queues().next_time(|_| true)
    }

    fn is_fetching(&self, request: &PlanRequest) -> bool {
        let limits = self.options.limits.of_batch(request);
        self.running.as_ref().is_some_and(|running| running.shared.is_fetching(&limits))
    }
}

impl<L: PartitionedLog, D: Decode> Admin for PartitionedSource<L, D> {
    fn seek(&self, _: &[u8], to: SeekTo) -> Result<Vec<u8>> {
        match to {
            SeekTo::Offset(_) => Ok(super::position::encode(to.number()?, super::position::End::NotReached)),
            SeekTo::TimeMs(_) => {
                Err(crate::Error::configuration("this source finds no record by its time, so name an offset"))
            }
        }
    }
}

fn not_started() -> Error {
    Error::new(ErrorKind::Stopped, "the source is not started")
}
