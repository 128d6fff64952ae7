//! [`Through`]: blocks go to a relay instead of the log, and batches read them from there.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use super::decode::Decoder;
use super::intake::Intake;
use super::payload::{Layout, Payload, SHAPE_HEADER};
use super::positions::{self, Positions};
use super::{ChannelSource, Receiver, ReceiverSource, partition};
use crate::clock::SystemClock;
use crate::cluster::Task;
use crate::error::{Error, ErrorKind, Result};
use crate::guard;
use crate::log::{BlockLog, Budget, MemoryBatchLog};
use crate::remedy::{ON_THE_BUILDER, Term};
use crate::source::{
    Admin, Backlog, Capabilities, FedRecord, FormerPositions, MalformedRecord, NextTime, OwnedRecord, Pacing,
    PartitionPosition, PassedOver, Plan, PlanRequest, Prefetch, RecordId, Relay, RelayWriter, Replay, Source,
    SourceEvents, SourceOutput, SourcePartition, SourceStart, SourceStatus, Use,
};
use crate::time::BatchTime;

/// The position that names the task whose receiver this one continues. Like an answer, it belongs to no partition.
const FORMER: &str = "\0answers//receiver";

/// A source whose records pass through a Kafka topic, so that it can run in a cluster.
///
/// [`ReceiverSource::through`] and [`ChannelSource::through`] create it. `R` is the receiver; that of a channel has none, and can be cloned.
pub struct Through<T, R = ()> {
    relay: Arc<dyn Relay>,
    /// The locks only make the type `Sync`, so that the function that describes the tasks can capture it.
    reader: Mutex<Box<dyn Source<Item = OwnedRecord>>>,
    decoder: Decoder<T>,
    /// Only the first task keeps it.
    receiver: Mutex<Option<Box<dyn Relayed<Item = T>>>>,
    /// Takes pushes until the last clone is dropped, unless it could not start.
    channel: Option<Arc<Result<ChannelSource<T>>>>,
    origin: Option<Arc<dyn crate::source::Origin>>,
    /// The program may leave the topic that it had before.
    accepts_change: bool,
    kind: PhantomData<fn() -> R>,
}

/// A [`ReceiverSource`] of any receiver.
trait Relayed: Source {
    fn start_through(&mut self, relay: &dyn Relay, start: SourceStart) -> Result<()>;
}

impl<R: Receiver, T: Send + 'static> Relayed for ReceiverSource<R, T> {
    fn start_through(&mut self, relay: &dyn Relay, start: SourceStart) -> Result<()> {
        let (mut writer, mut stored) = relay.exclusive_writer(&start.application)?;
        if let Some(inherited) = start.positions.as_deref().filter(|_| stored.is_empty()) {
            let (former, own): (Vec<_>, Vec<_>) = inherited.iter().cloned().partition(|one| one.partition == FORMER);
            if let Some(former) = former.first() {
                stored = relay.exclusive_writer(&String::from_utf8_lossy(&former.position))?.1;
            }
            if stored.is_empty() {
                stored = positions::encode(&Vec::from_iter(Positions::of_plan(&own).iter()));
            }
            // The next plan has only the positions of the topic.
            writer.write(&[], &stored)?;
        }
        let mut positions = Positions::default();
        positions.pass(&stored)?;
        forward(&self.intake, &SourceStart { positions: Some(positions.to_plan()), ..start }, writer, Some(positions))?;
        self.receive()
    }
}

impl<R: Receiver, T: Send + 'static> ReceiverSource<R, T> {
    /// Keeps received records in a Kafka topic instead of the local log, as a cluster requires. Call it after all other settings.
    ///
    /// The receiver runs in the process that has task 0. Records count as stored when Kafka has committed them, together with the
    /// receiver's positions.
    ///
    /// ```
    /// # use millpond::{prelude::*, source::{Relay, SocketSource}};
    /// # fn f(graph: &Graph<'_>, topic: impl Relay) {
    /// // `topic` is KafkaTopic::on("kafka:9092", "lines").
    /// graph.source("lines", SocketSource::connect("sensors:9999").through(topic)).print();
    /// # }
    /// ```
    pub fn through(self, topic: impl Relay) -> Through<T, R> {
        let through = Through::new(Arc::new(topic), self.decoder.clone());
        Through { origin: self.limits.origin.clone(), receiver: Mutex::new(Some(Box::new(self))), ..through }
    }
}

impl<T: Send + 'static> ChannelSource<T> {
    /// Keeps pushed records in a Kafka topic instead of the local log, as a cluster requires. Give each task a clone of the result.
    ///
    /// Every process can push from now on, even one without a task, until the last clone is dropped. A push completes when Kafka has its
    /// record. After an error, the record may count or not. [`push_once`](super::Pusher::push_once) is refused;
    /// use [`push_with_id`](super::Pusher::push_with_id).
    ///
    /// ```
    /// # use millpond::{Builder, InCluster, source::{Relay, channel}};
    /// # fn f(builder: Builder<InCluster>, topic: impl Relay) -> millpond::Result<()> {
    /// let (pusher, orders) = channel::<String>();
    /// // `topic` is KafkaTopic::on("kafka:9092", "orders").
    /// let orders = orders.through(topic);
    /// let context = builder.open(move |graph| {
    ///     graph.source("orders", orders.clone()).print();
    ///     Ok(())
    /// })?;
    /// let running = context.start()?;
    /// pusher.push_blocking("a coffee".to_owned())?;
    /// # running.stop_gracefully()
    /// # }
    /// ```
    pub fn through(self, topic: impl Relay) -> Through<T> {
        // The channel belongs to the process and to no context. Pushes get their errors themselves, and never wait for a time.
        let start = SourceStart {
            name: "channel".into(),
            application: String::new(),
            positions: None,
            unplanned: Vec::new(),
            blocks: BlockLog::new(Arc::new(MemoryBatchLog::new()), "channel", Budget::new(0)),
            first_start: BatchTime::default(),
            batch_interval: Duration::ZERO,
            clock: Arc::new(SystemClock::new()),
            events: SourceEvents::new(drop),
        };
        self.intake.lock().refuse_numbers();
        let through = Through::new(Arc::new(topic), self.decoder.clone());
        let writer = self.writer_to(&*through.relay);
        let started = writer.and_then(|writer| forward(&self.intake, &start, writer, None));
        Through { channel: Some(Arc::new(started.map(|()| self))), ..through }
    }
}

/// Opens an intake, and starts the thread that writes its blocks. `stored` are the positions of a receiver; a channel has none.
fn forward(
    intake: &Arc<Intake>,
    start: &SourceStart,
    mut writer: Box<dyn RelayWriter>,
    mut stored: Option<Positions>,
) -> Result<()> {
    intake.open(start)?;
    let (intake, layout) = (Arc::clone(intake), intake.lock().layout);
    let has_header = matches!(layout, Layout::Values(shape) if writer.set_header(SHAPE_HEADER, shape.text()));
    let run = move || {
        while let Some((block, outside)) = intake.next_block() {
            let passed = stored.iter_mut().try_for_each(|stored| stored.pass(&block.position()));
            let all = positions::encode(&stored.iter().flat_map(Positions::iter).collect::<Vec<_>>());
            let write = || loop {
                match writer.write(&layout.split(&block.payload, &block.ids, has_header)?, &all) {
                    Err(error) if error.kind() == ErrorKind::Retry && writer.can_repeat() && !intake.is_abandoned() => {
                        outside.events.error(error)
                    }
                    outcome => return outcome,
                }
            };
            let panicked = |text| Error::new(ErrorKind::Restart, format!("the writer of the topic panicked: {text}"));
            match passed.and_then(|()| guard::caught(write).map_err(panicked)?) {
                Ok(()) => intake.block_relayed(&block, stored.clone().unwrap_or_default()),
                Err(error) => {
                    let matters = !intake.is_abandoned();
                    if stored.is_some() {
                        // Only the next start can tell from which positions the receiver continues.
                        intake.abandon();
                    }
                    intake.block_rejected(block, &error, outside.clock.now_ms());
                    if matters {
                        outside.events.fatal(error);
                    }
                }
            }
        }
    };
    std::thread::Builder::new().name(format!("relay {}", start.name)).spawn(run).map(drop).map_err(|error| {
        Error::new(ErrorKind::Retry, "cannot start the thread that writes to the topic").with_source(error)
    })
}

impl<T, R> Through<T, R> {
    fn new(relay: Arc<dyn Relay>, decoder: Decoder<T>) -> Self {
        Through {
            reader: Mutex::new(relay.source()),
            relay,
            decoder,
            receiver: Mutex::default(),
            channel: None,
            origin: None,
            accepts_change: false,
            kind: PhantomData,
        }
    }

    /// Takes the positions out of a start that are meant for the receiver: its own from the time without a topic, and [`FORMER`].
    fn inherited(&self, start: &mut SourceStart) -> Option<Vec<PartitionPosition>> {
        let former = start.positions.as_mut()?.pop_if(|last| last.partition == FORMER);
        let own = start.positions.take_if(|all| !self.relay.has_positions(all));
        (own.is_some() || former.is_some()).then(|| own.into_iter().flatten().chain(former).collect())
    }

    /// Refuses to continue the positions of another topic.
    fn check_topic(&self, positions: &[PartitionPosition]) -> Result<()> {
        let Some(former) = self.relay.former(positions).filter(|_| !self.accepts_change) else { return Ok(()) };
        Err(Error::configuration(format!(
            "its records have gone through topic {former}, and `through` now names another. Records that wait there would be lost, and a \
             receiver would begin anew. Keep that topic, or accept this by starting once with {} {ON_THE_BUILDER}",
            Term(".accept_changed_program()", "app.accept_changed_program()")
        )))
    }

    fn reader(&self) -> MutexGuard<'_, Box<dyn Source<Item = OwnedRecord>>> {
        self.reader.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn receiver(&self) -> MutexGuard<'_, Option<Box<dyn Relayed<Item = T>>>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Through<T> {
    fn clone(&self) -> Self {
        Through { channel: self.channel.clone(), ..Through::new(Arc::clone(&self.relay), self.decoder.clone()) }
    }
}

impl<T, R> fmt::Debug for Through<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Through").field("kind", &self.reader().kind()).finish_non_exhaustive()
    }
}

impl<T: Send + 'static, R: 'static> Source for Through<T, R> {
    type Item = T;

    fn kind(&self) -> &'static str {
        self.reader().kind()
    }

    fn identity(&self) -> String {
        self.reader().identity()
    }

    fn describe(&self) -> String {
        self.reader().describe()
    }

    fn replay(&self) -> Replay {
        self.reader().replay()
    }

    fn capabilities(&self) -> Capabilities {
        let deduplicates_for = self.channel.as_deref().and_then(|channel| channel.as_ref().ok()?.id_retention);
        Capabilities { deduplicates_for, relays_pushes: self.channel.is_some(), ..self.reader().capabilities() }
    }

    fn divide(&mut self, task: &Task) -> Result<()> {
        self.receiver().take_if(|_| task.number != 0);
        self.reader().divide(task)
    }

    fn reads(&self, partition: &str) -> Result<bool> {
        if self.channel.is_none() {
            let what = "a receiver has positions of its own, so a source that wraps it must pass `inherit` on";
            return Err(Error::configuration(what));
        }
        self.reader().reads(partition)
    }

    fn inherit(&self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        // Until its first plan of the topic, a task has the positions from the time without one.
        let (relayed, earlier): (Vec<_>, Vec<_>) =
            former.iter().cloned().partition(|(_, positions)| self.relay.has_positions(positions));
        let mut positions = self.reader().inherit(&relayed)?;
        if let Some((first, _)) = former.first().filter(|_| self.receiver().is_some()) {
            positions.extend(earlier.iter().flat_map(|(_, own)| *own).filter(|one| !one.is_answer()).cloned());
            positions.push(PartitionPosition { partition: FORMER.into(), position: first.id().into() });
        }
        Ok(positions)
    }

    fn start(&mut self, mut start: SourceStart) -> Result<()> {
        if let Some(Err(error)) = self.channel.as_deref() {
            return Err(Error::new(error.kind(), error.to_string()));
        }
        let of_receiver = SourceStart {
            name: start.name.clone(),
            application: start.application.clone(),
            positions: self.inherited(&mut start),
            unplanned: Vec::new(),
            blocks: start.blocks.clone(),
            clock: start.clock.clone(),
            events: start.events.clone(),
            ..start
        };
        self.check_topic(start.positions.as_deref().unwrap_or_default())?;
        self.reader().start(start)?;
        self.receiver().as_mut().map_or(Ok(()), |receiver| receiver.start_through(&*self.relay, of_receiver))
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.reader().plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<T>>>> {
        let decoded = |raw| Arc::new(Decoded { raw, decoder: self.decoder.clone() }) as Arc<dyn SourcePartition<T>>;
        Ok(self.reader().read(plan)?.into_iter().map(decoded).collect())
    }

    fn release(&mut self, committed: BatchTime) {
        self.reader().release(committed);
    }

    /// What is in the topic can stay there until the next start.
    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        let stopped = self.receiver().as_mut().map_or(Ok(()), |receiver| receiver.stop_receiving(limit));
        self.reader().stop_receiving(limit).and(stopped)
    }

    fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        self.reader().is_idle(request, waker)
    }

    fn backlog(&self) -> Backlog {
        let Backlog { can_hurry, is_behind, is_ready, .. } = self.reader().backlog();
        Backlog { can_hurry, is_behind, is_ready, ..Backlog::default() }
    }

    fn status(&self) -> SourceStatus {
        let own = self.receiver().as_ref().map(|receiver| receiver.status()).unwrap_or_default();
        let topic = self.reader().status();
        SourceStatus { waiting_ms: own.waiting_ms, lost_records: own.lost_records + topic.lost_records, ..topic }
    }

    fn stop(&mut self) {
        self.receiver().iter_mut().for_each(|receiver| receiver.stop());
        self.reader().stop();
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<T>>> {
        Ok(partition::fed(self.decoder.clone(), records))
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }
}

impl<T: Send + 'static, R: 'static> Pacing for Through<T, R> {
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        self.reader().pacing().prefetch(prefetch);
    }

    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        self.reader().pacing().pending_since(request)
    }

    fn survey_partitions(&mut self) -> bool {
        self.reader().pacing().survey_partitions()
    }

    /// The end of the topic counts only after the receiver has written to it.
    fn is_loaded(&mut self) -> bool {
        self.receiver().as_mut().is_none_or(|receiver| receiver.pacing().is_loaded())
            && self.reader().pacing().is_loaded()
    }

    fn reload(&mut self) -> bool {
        self.receiver().as_mut().is_none_or(|receiver| receiver.pacing().reload()) && self.reader().pacing().reload()
    }

    fn expect_use(&mut self, usage: Use<'_>) {
        self.accepts_change |= matches!(usage, Use::AcceptedChange);
        self.receiver().iter_mut().for_each(|receiver| receiver.pacing().expect_use(usage));
    }

    fn next_time(&self) -> Option<NextTime> {
        self.reader().pacing().next_time()
    }

    fn is_fetching(&self, request: &PlanRequest) -> bool {
        self.reader().pacing().is_fetching(request)
    }
}

impl<T: Send + 'static, R: 'static> Admin for Through<T, R> {
    fn origin(&self) -> Option<Arc<dyn crate::source::Origin>> {
        self.origin.clone()
    }

    fn needs(&self, application: &str) -> Result<Vec<crate::Need>> {
        Ok([
            self.reader().admin().needs(application)?,
            self.relay.needs(self.channel.is_none().then_some(application))?,
        ]
        .concat())
    }

    fn join_cluster(&mut self) {
        self.reader().admin().join_cluster();
    }

    fn check_start(&self, positions: &[PartitionPosition]) -> Result<()> {
        self.check_topic(positions)?;
        self.reader().admin().check_start(positions)
    }

    fn passed_over(&self) -> PassedOver {
        self.reader().admin().passed_over()
    }
}

/// A partition of the relay, decoded as the blocks in the log would be.
struct Decoded<T> {
    raw: Arc<dyn SourcePartition<OwnedRecord>>,
    decoder: Decoder<T>,
}

impl<T> SourcePartition<T> for Decoded<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        self.compute_without(&[], out)
    }

    fn ids(&self) -> Result<Vec<RecordId>> {
        let mut ids = Ids(Vec::new(), &self.decoder);
        self.raw.compute(&mut ids).map(|()| ids.0)
    }

    fn compute_without(&self, repeated: &[bool], out: &mut dyn SourceOutput<T>) -> Result<()> {
        self.raw.compute(&mut Decoding { decoder: &self.decoder, repeated, out })
    }

    fn records(&self) -> u64 {
        self.raw.records()
    }

    fn input_partition(&self) -> String {
        self.raw.input_partition()
    }

    fn is_caught_up(&self) -> bool {
        self.raw.is_caught_up()
    }
}

struct Decoding<'a, T> {
    decoder: &'a Decoder<T>,
    repeated: &'a [bool],
    out: &'a mut dyn SourceOutput<T>,
}

impl<T> SourceOutput<OwnedRecord> for Decoding<'_, T> {
    fn records(&mut self, chunk: Vec<OwnedRecord>) -> Result<()> {
        self.decoder.decode_relayed(&chunk, &mut self.repeated, self.out)
    }

    fn legacy(&self) -> std::sync::Arc<crate::Legacy> {
        self.out.legacy()
    }

    fn wants_malformed(&self) -> bool {
        self.out.wants_malformed()
    }

    fn malformed(&mut self, record: MalformedRecord) -> Result<()> {
        self.out.malformed(record)
    }

    fn skipped(&mut self, count: u64, first: &str) {
        self.out.skipped(count, first);
    }
}

/// Collects the ids of a relay's records. Malformed ones are left to [`Decoding`].
struct Ids<'a, T>(Vec<RecordId>, &'a Decoder<T>);

impl<T> SourceOutput<OwnedRecord> for Ids<'_, T> {
    fn records(&mut self, chunk: Vec<OwnedRecord>) -> Result<()> {
        for payload in chunk.iter().filter_map(|record| Payload::relayed(record).transpose()) {
            self.0.extend(self.1.ids(&payload?)?);
        }
        Ok(())
    }

    fn wants_malformed(&self) -> bool {
        true
    }

    fn malformed(&mut self, _: MalformedRecord) -> Result<()> {
        Ok(())
    }

    fn skipped(&mut self, _: u64, _: &str) {}
}
