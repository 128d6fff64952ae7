//! A started [`KafkaSource`](super::KafkaSource): its fetcher thread, and where the records of live batches are.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use millpond_connector::incidents::Incidents;
use millpond_connector::log::BlockLog;
use millpond_connector::source::lookup::Lookups;
use millpond_connector::source::partitioned::limits::Limits;
use millpond_connector::source::partitioned::load::Load;
use millpond_connector::source::partitioned::ranges::{PlannedRange, decode_ranges, with_ranges};
use millpond_connector::source::partitioned::replayed::Replayed;
use millpond_connector::source::partitioned::shared::BACKLOG_PATIENCE;
use millpond_connector::source::partitioned::survey::Surveyor;
use millpond_connector::source::{BlockId, Plan, PlanRequest, SourceEvents, SourceStart};
use millpond_connector::{BatchTime, Error, ErrorKind, Result};

use super::answers::Answers;
use super::blocks;
use super::fetcher::{Fetcher, Task, Waker};
use super::groups::Lag;
use super::metrics::KafkaSourceMetrics;
use super::options::Options;
use super::partition::Content;
use super::prefetch::{Prefetched, replay_of};
use super::queues::{Key, LiveBatches, Queues, Shared, queue_at, stored};
use super::replay::{REPLAY_WAIT_MS, Replayer, Wanted};
use super::starting::absent_partitions;
use super::survey::{load, surveyor};
use crate::position::{Position, decode_all, parse_partition_name};

/// A started source.
pub(super) struct Running {
    options: Arc<Options>,
    name: String,
    group: String,
    pub(super) shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    waker: Waker,
    pub(super) answers: Arc<Answers>,
    surveyor: Option<Surveyor<Key>>,
    pub(super) load: Load<Key>,
    blocks: BlockLog,
    batches: LiveBatches,
    lag: Lag,
    replayer: Option<Arc<Replayer>>,
    prefetched: Option<Prefetched>,
    /// Remaining time that missed batches may wait for their records.
    patience: Duration,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop_receiving();
    }
}

impl Running {
    fn idle(options: Arc<Options>, start: &SourceStart) -> Self {
        Running {
            load: load(&options, start),
            options,
            name: start.name.clone(),
            group: start.application.clone(),
            shared: Arc::default(),
            thread: None,
            waker: Waker::default(),
            answers: Arc::default(),
            surveyor: None,
            blocks: start.blocks.clone(),
            batches: LiveBatches::default(),
            lag: Lag::default(),
            replayer: None,
            prefetched: None,
            patience: BACKLOG_PATIENCE,
        }
    }

    pub(super) fn start(
        options: Arc<Options>,
        start: SourceStart,
        metrics: &Arc<KafkaSourceMetrics>,
        prefetched: Option<Prefetched>,
        lookups: Lookups,
    ) -> Result<Self> {
        let mut running = Running::idle(Arc::clone(&options), &start);
        let shared = Arc::clone(&running.shared);
        add_known(&mut shared.queues(), &start)?;
        running.surveyor = options.surveys.then(|| surveyor(&options, &start)).transpose()?;
        running.answers = Arc::new(Answers::new(lookups, start.positions.as_deref().unwrap_or_default())?);
        let first_start = start.positions.is_none();
        let names = start.positions.iter().flatten().flat_map(|position| parse_partition_name(&position.partition));
        let task = Task {
            options: Arc::clone(&options),
            name: start.name.clone(),
            group: start.application.clone(),
            first_start,
            known_topics: names.map(|(topic, _)| topic.to_owned()).collect(),
            started_ms: start.clock.wall_ms(),
            batch_interval: start.batch_interval,
            shared: Arc::clone(&shared),
            waker: Arc::clone(&running.waker),
            answers: Arc::clone(&running.answers),
            blocks: start.blocks.clone(),
            events: start.events.clone(),
            incidents: Incidents::here(),
            metrics: Arc::clone(metrics),
        };
        let thread = if options.keep_records_in_log && !first_start {
            // Everything that recovery reads is in the log, so the start does not wait for a broker.
            spawn(&start.name, start.events, Arc::clone(&shared), move || Fetcher::connect(task))?
        } else {
            let fetcher = Fetcher::connect(task)?;
            spawn(&start.name, start.events, Arc::clone(&shared), move || Ok(fetcher))?
        };
        (running.thread, running.prefetched) = (Some(thread), prefetched);
        Ok(running)
    }

    pub(super) fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        let mut limits = self.options.limits.of_batch(request);
        let mut queues = self.shared.queues();
        let surveyed_ms = self.surveyor.as_mut().map(|surveyor| surveyor.confirm(request, &mut queues));
        limits.leave_room(self.blocks.budget(), &queues);
        let answers = self.answers.for_plan(&queues);
        let (mut plan, taken) = queues.plan(&limits, stored)?;
        plan.watermark_ms = surveyed_ms;
        plan.positions.extend(absent_partitions(&self.options, &queues));
        plan.positions.extend(answers);
        drop(queues);
        self.lag.planned(&self.group, request.time, &plan);
        self.batches.keep(request.time, taken);
        self.wake_fetcher();
        Ok(plan)
    }

    /// See [`Shared::has_backlog`].
    pub(super) fn has_backlog(&mut self, limits: &Limits) -> bool {
        self.shared.has_backlog(limits, self.blocks.budget(), &mut self.patience)
    }

    /// Returns every partition of the plan, whether it was at its end, and the current location of its records.
    pub(super) fn read(&mut self, plan: &Plan) -> Result<Vec<(Key, u64, bool, Content)>> {
        let (mut blocks, replayed) = (plan.blocks.iter().copied(), Replayed::within(self.blocks.budget()));
        let mut parts = Vec::with_capacity(plan.positions.len());
        let partitions = with_ranges(decode_all(&plan.positions)?, decode_ranges(&plan.read)?)?;
        for ((topic, partition, position), range) in partitions {
            let (key, is_at_end): (Key, bool) = ((topic.into(), partition), position.is_caught_up());
            let Some(range) = range else {
                parts.push((key, 0, is_at_end, Content::Empty));
                continue;
            };
            let of_range = blocks.by_ref().take(range.blocks as usize).collect();
            let content = self.content(&key, position, &range, of_range, &replayed)?;
            parts.push((key, range.records, is_at_end, content));
        }
        Ok(parts)
    }

    fn content(
        &mut self,
        key: &Key,
        position: Position,
        range: &PlannedRange,
        blocks: Vec<BlockId>,
        replayed: &Replayed,
    ) -> Result<Content> {
        if let Some(held) = self.batches.take(key, range) {
            return Ok(Content::Held(held));
        }
        // Follows the plan, even if the program's settings have changed since.
        if !blocks.is_empty() {
            return Ok(Content::Logged { log: self.blocks.clone(), blocks });
        }
        let PlannedRange { start, end, records, .. } = *range;
        let wanted = Wanted::new(key.clone(), position, start, end, records);
        let replayer = self.replayer()?;
        Ok(Content::AtBroker { replayer, wanted, replayed: replayed.clone() })
    }

    fn replayer(&mut self) -> Result<Arc<Replayer>> {
        if let Some(replayer) = &self.replayer {
            return Ok(replayer.clone());
        }
        let prefetched = self.prefetched.take().and_then(Prefetched::replayer);
        let replayer = match prefetched {
            Some(replayer) => replayer,
            None => {
                let (options, of) = (Arc::clone(&self.options), replay_of(&self.name));
                Arc::new(Replayer::new(options, of, &self.group, REPLAY_WAIT_MS, || true)?)
            }
        };
        self.replayer = Some(Arc::clone(&replayer));
        Ok(replayer)
    }

    pub(super) fn release(&mut self, committed: BatchTime) {
        self.lag.committed(&self.group, &self.options, committed);
        if self.batches.release(committed) {
            close(self.replayer.take());
            close(self.prefetched.take());
        }
        self.wake_fetcher();
    }

    /// Tells the thread that there may be room for more records.
    fn wake_fetcher(&self) {
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }

    pub(super) fn stop_receiving(&mut self) {
        self.shared.stop();
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            if let Ok(Some(waker)) = self.waker.lock().as_deref() {
                let _ = waker.try_send(());
            }
            // The thread reports its own panic.
            let _ = thread.join();
        }
        // Records that no batch has taken are still on the broker.
        if !self.options.keep_records_in_log {
            self.shared.queues().partitions.values_mut().for_each(|queue| queue.drop_waiting());
        }
    }

    /// Returns whether records in the log wait for a batch.
    pub(super) fn has_logged_records(&self) -> bool {
        self.options.keep_records_in_log
            && self.shared.queues().partitions.values().any(|queue| queue.waiting_records() > 0)
    }
}

/// Closes the client of a replay on a thread of its own. That takes a tenth of a second, in which the driver could not commit.
fn close(client: Option<impl Send + 'static>) {
    if client.is_some() {
        // Without a thread, it is dropped here.
        let _ = std::thread::Builder::new().name("kafka replay ends".into()).spawn(|| drop(client));
    }
}

/// Adds what is known without a broker: partition positions, and unplanned blocks in the log.
fn add_known(queues: &mut Queues, start: &SourceStart) -> Result<()> {
    for (topic, partition, position) in decode_all(start.positions.as_deref().unwrap_or_default())? {
        let mut queue = queue_at(position);
        // What the plan says was true before the downtime.
        queue.origin.is_unconfirmed = true;
        queues.partitions.insert((topic.into(), partition), queue);
    }
    blocks::add_unplanned(queues, &start.blocks, &start.unplanned)
}

fn spawn(
    name: &str,
    events: SourceEvents,
    shared: Arc<Shared>,
    connect: impl FnOnce() -> Result<Fetcher> + Send + 'static,
) -> Result<JoinHandle<()>> {
    let body = move || {
        let panicked = |text| Error::new(ErrorKind::Restart, format!("the fetcher thread panicked: {text}"));
        let result = millpond_connector::guard::caught(|| connect()?.run()).unwrap_or_else(|text| Err(panicked(text)));
        match result {
            Err(error) if shared.goes_on() => {
                shared.queues().fail(&error);
                shared.announce();
                events.fatal(error);
            }
            _ => {}
        }
    };
    std::thread::Builder::new()
        .name(format!("kafka {name}"))
        .spawn(body)
        .map_err(|error| Error::new(ErrorKind::Retry, "cannot start the fetcher thread").with_source(error))
}
