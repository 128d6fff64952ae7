//! The thread of a source. It fetches records, adds them to the queues, optionally writes them to the log, and watches
//! for partitions that appear, disappear, end or are held back.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::incidents::Incidents;
use millpond_connector::log::{BlockLog, Budget};
use millpond_connector::source::partitioned::run::{Buffer, Lease};
use millpond_connector::source::{BlockId, SourceEvents};
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::answers::Answers;
use super::blocks::{blocks_of, log_run};
use super::consumers::Consumers;
use super::damage::is_damage;
use super::discovery::Discovery;
use super::metrics::{KafkaSourceMetrics, add};
use super::options::Options;
use super::queues::{Key, Queues, Run, Shared};
use super::refusal::Refusal;
use crate::client::{after, client_of, serve, wait_for_cluster};
use crate::error::{is_refusal, kind_of};
use crate::messages::Messages;
use crate::native::Fetched;
use crate::position::{Next, Position, TopicId, cluster_hash, partition_name};

/// Maximum number of messages per fetch.
const FETCH: usize = 2048;
/// Maximum wait for the first message of a fetch. Also the interval of the thread's other checks.
const FETCH_WAIT: Duration = Duration::from_millis(50);
/// Number of such waits without a message after which they last [`IDLE_WAIT`].
const IDLE_FETCHES: u32 = 100;
/// A message and a stop end it early.
const IDLE_WAIT: Duration = Duration::from_millis(500);
/// Shortest and longest pause while enough records wait. A plan and a commit end it early.
const FULL_WAIT: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));
/// [`FETCH_WAIT`] and the longest pause are multiplied by the number of tasks divided by this, rounded up.
const TASKS_PER_STRETCH: u32 = 8;
/// Maximum of that factor.
const STRETCH_LIMIT: u32 = 4;
/// Pause while a replay runs.
const REPLAY_WAIT: Duration = Duration::from_millis(5);
/// Minimum interval between reports of the same client error.
pub(super) const REPORT_EVERY: Duration = Duration::from_secs(30);

/// Ends the wait for messages, once there are consumers.
pub(super) type Waker = Arc<Mutex<Option<SyncSender<()>>>>;

/// Everything that a source passes to its thread.
#[derive(Clone)]
pub(crate) struct Task {
    pub(crate) options: Arc<Options>,
    pub(crate) name: String,
    pub(crate) group: String,
    /// No batch was planned before, so the starting offsets apply.
    pub(crate) first_start: bool,
    /// The topics that had positions at the start. The starting offsets do not apply to their new partitions.
    pub(crate) known_topics: HashSet<String>,
    /// Start time in milliseconds since the epoch.
    pub(crate) started_ms: u64,
    pub(crate) batch_interval: Duration,
    pub(crate) shared: Arc<Shared>,
    pub(crate) waker: Waker,
    pub(crate) answers: Arc<Answers>,
    pub(crate) blocks: BlockLog,
    pub(crate) events: SourceEvents,
    pub(crate) incidents: Incidents,
    pub(crate) metrics: Arc<KafkaSourceMetrics>,
}

impl Task {
    /// Returns the longest pause while enough records wait.
    fn full_wait(&self) -> Duration {
        self.stretched((self.batch_interval / 20).clamp(FULL_WAIT.0, FULL_WAIT.1))
    }

    /// Lengthens a wait that events end early, so that the threads of many tasks together do not wake up too often.
    fn stretched(&self, wait: Duration) -> Duration {
        wait * self.tasks().div_ceil(TASKS_PER_STRETCH).min(STRETCH_LIMIT)
    }

    fn tasks(&self) -> u32 {
        self.options.task.as_ref().map_or(1, |task| task.count)
    }

    /// Returns how long a consumer rests after a response has filled its queue. That slows it down, but the many consumers of a
    /// process with many tasks would otherwise spend more on waking up.
    fn consumer_wait(&self) -> Duration {
        self.full_wait().min(FULL_WAIT.0 * self.tasks()).min(FULL_WAIT.1)
    }
}

pub(crate) struct Fetcher {
    pub(super) task: Task,
    pub(super) discovery: Discovery,
    pub(super) consumers: Consumers,
    pub(super) cluster: u64,
    pub(super) partitions: HashMap<Key, Watched>,
    pub(super) topics: HashMap<String, WatchedTopic>,
    /// Partitions to assign when fetching may begin.
    pub(super) postponed: Vec<Key>,
    /// A partition was unassigned from its consumer.
    pub(super) given_up: bool,
    /// Partitions that currently have no leader.
    pub(super) leaderless: HashSet<Key>,
    /// Partitions with corrupt records, and when to try them again.
    pub(super) damaged: HashMap<Key, Instant>,
    /// The last reported number of unreadable partitions.
    pub(super) told_unreadable: Option<u64>,
    /// Partitions that begin at the starting offsets when they are added.
    pub(super) by_starting_offsets: HashSet<Key>,
    pub(super) refusal: Refusal,
    pub(super) next_discovery: Instant,
    pub(super) next_look: Instant,
    pub(super) reported: HashMap<String, Instant>,
}

/// The thread's state of a partition.
#[derive(Default)]
pub(super) struct Watched {
    pub(super) assigned: bool,
    pub(super) paused: bool,
    /// End of the partition, if everything before it has been received.
    pub(super) at_end: Option<i64>,
    pub(super) held_back_since: Option<Instant>,
}

pub(super) struct WatchedTopic {
    pub(super) id: TopicId,
    pub(super) missed: u32,
    /// Whether this process has found it.
    pub(super) was_seen: bool,
}

impl Fetcher {
    /// Connects, finds the partitions, checks or resolves their positions, and assigns them.
    pub(crate) fn connect(task: Task) -> Result<Self> {
        let options = Arc::clone(&task.options);
        let discovery = Discovery::new(&options)?;
        let consumers = open(&task)?;
        let goes_on = || task.shared.goes_on();
        let id = wait_for_cluster(
            client_of(consumers.first()),
            &options.brokers,
            options.broker_timeout,
            || serve(consumers.first()),
            goes_on,
        )?;
        let mut fetcher = Fetcher {
            discovery,
            consumers,
            cluster: cluster_hash(&id),
            partitions: HashMap::new(),
            topics: HashMap::new(),
            postponed: Vec::new(),
            given_up: false,
            leaderless: HashSet::new(),
            damaged: HashMap::new(),
            told_unreadable: None,
            by_starting_offsets: HashSet::new(),
            refusal: Refusal::default(),
            next_discovery: after(options.discovery_interval),
            next_look: Instant::now(),
            reported: HashMap::new(),
            task,
        };
        fetcher.find_all()?;
        Ok(fetcher)
    }

    pub(super) fn assign(&mut self, keys: &[Key]) -> Result<()> {
        if self.task.blocks.budget().is_paused() {
            // Not assigned and paused, because librdkafka takes a second to resume a partition.
            self.postponed.extend_from_slice(keys);
            return Ok(());
        }
        let mut offsets = BTreeMap::new();
        for key in keys {
            if !std::mem::replace(&mut self.partitions.entry(key.clone()).or_default().assigned, true) {
                offsets.insert(key, self.task.shared.queues().partitions.get(key).map_or(0, |queue| queue.fetched));
            }
        }
        self.consumers.assign(&offsets)
    }

    /// Replaces the consumers and continues at the next offsets. A consumer cannot be assigned a partition again after
    /// giving it up (see [`Consumers::assign`]).
    pub(super) fn reopen(&mut self) -> Result<()> {
        let mut keys: Vec<Key> =
            self.partitions.iter().filter(|(_, w)| w.assigned).map(|(key, _)| key.clone()).collect();
        keys.sort();
        self.consumers = open(&self.task)?;
        self.partitions.clear();
        self.given_up = false;
        self.assign(&keys)
    }

    pub(super) fn unassign(&mut self, key: &Key) -> Result<()> {
        self.postponed.retain(|postponed| postponed != key);
        let watched = self.partitions.entry(key.clone()).or_default();
        if !std::mem::take(&mut watched.assigned) {
            return Ok(());
        }
        *watched = Watched::default();
        self.given_up = true;
        self.consumers.unassign(key)
    }

    /// Fetches until the source is stopped or an error occurs.
    pub(crate) fn run(mut self) -> Result<()> {
        let budget = Arc::clone(self.task.blocks.budget());
        let (mut wait, mut empty_fetches) = (FULL_WAIT.0, 0);
        while self.task.shared.goes_on() {
            self.report_errors();
            self.look_after()?;
            if !budget.has_room() || self.task.shared.queues().are_ahead() {
                std::thread::park_timeout(wait);
                // Nothing announces the end of a replay.
                wait = if budget.is_paused() { REPLAY_WAIT } else { self.task.full_wait().min(2 * wait) };
                continue;
            }
            wait = FULL_WAIT.0;
            if !self.postponed.is_empty() {
                let postponed = std::mem::take(&mut self.postponed);
                self.assign(&postponed)?;
            }
            let is_idle = empty_fetches == IDLE_FETCHES && !self.partitions.values().any(|watched| watched.paused);
            let fetched =
                self.consumers.fetch(FETCH, if is_idle { IDLE_WAIT } else { self.task.stretched(FETCH_WAIT) });
            empty_fetches = if fetched.is_empty() { IDLE_FETCHES.min(empty_fetches + 1) } else { 0 };
            self.hand_over(fetched, &budget)?;
        }
        Ok(())
    }

    fn hand_over(&mut self, fetched: Vec<Fetched>, budget: &Arc<Budget>) -> Result<()> {
        let mut runs = Vec::new();
        let mut events = Vec::new();
        let mut damaged: HashSet<Key> = HashSet::new();
        for part in fetched {
            match part {
                // Records after a corrupt one would skip over it.
                Fetched::Messages { topic, partition, .. } if damaged.contains(&(topic.as_str().into(), partition)) => {
                }
                Fetched::Messages { topic, partition, messages } => runs.push((topic, partition, messages)),
                Fetched::Event { topic, partition, code, offset, text } => {
                    if is_damage(code) {
                        damaged.insert((topic.as_str().into(), partition));
                    }
                    events.push(((topic, partition), code, offset, text))
                }
            }
        }
        for (topic, partition, messages) in &runs {
            if self.task.answers.are_needed() && !self.await_answers(&(topic.as_str().into(), *partition), messages)? {
                return Ok(());
            }
        }
        if !self.damaged.is_empty() {
            runs.iter().for_each(|(topic, partition, _)| self.is_whole_again(&(topic.as_str().into(), *partition)));
        }
        if self.task.options.keep_records_in_log && !runs.is_empty() {
            for (topic, partition, messages) in runs {
                let Some(key) = self.key(&topic, partition) else { continue };
                let parts = self.log(&key, messages)?;
                let mut queues = self.task.shared.queues();
                for (block, messages) in parts {
                    push(&mut queues, &key, messages, Some(block), budget, &self.task.metrics);
                }
            }
            // The source was stopped. Records that are not in the log yet will be read again, so no event may move the
            // position past them.
            if !self.task.shared.goes_on() {
                return Ok(());
            }
        } else if !runs.is_empty() {
            let mut queues = self.task.shared.queues();
            for (topic, partition, messages) in runs {
                let Some(key) = self.key(&topic, partition) else { continue };
                push(&mut queues, &key, messages, None, budget, &self.task.metrics);
            }
        }
        for ((topic, partition), code, offset, text) in events {
            let Some(key) = self.key(&topic, partition) else { continue };
            self.event(&key, code, offset, &text)?;
        }
        if self.task.options.is_shuffle && self.damaged.is_empty() {
            self.pass_markers();
        }
        self.task.shared.announce();
        self.pause_and_resume()
    }

    /// Moves on past the markers of transactions. The client does not return them, and reports the end behind one only when a further
    /// fetch has waited in vain for `fetch.wait.max.ms`.
    fn pass_markers(&self) {
        for (key, _) in self.partitions.iter().filter(|(_, watched)| watched.assigned) {
            let Some(next) = self.consumers.position(key) else { continue };
            let mut queues = self.task.shared.queues();
            queues
                .partitions
                .get_mut(key)
                .filter(|queue| queue.fetched < next)
                .into_iter()
                .for_each(|queue| queue.jump(next));
        }
    }

    /// Returns the key of a partition; `None` if it is no longer assigned.
    fn key(&self, topic: &str, partition: i32) -> Option<Key> {
        let key = (Arc::from(topic), partition);
        self.partitions.get(&key).is_some_and(|watched| watched.assigned).then_some(key)
    }

    /// Writes records to the log, in order, and returns them with their blocks. Waits while the disk is full.
    fn log(&mut self, key: &Key, messages: Messages) -> Result<Vec<(BlockId, Messages)>> {
        let stands = {
            let queues = self.task.shared.queues();
            let Some(queue) = queues.partitions.get(key) else { return Ok(Vec::new()) };
            Position { cluster: self.cluster, topic_id: queue.origin.topic_id, next: queue.pushed, kind: Next::Offset }
        };
        let (blocks, shared, events) = (&self.task.blocks, &self.task.shared, &self.task.events);
        log_run(
            blocks,
            key,
            stands,
            blocks_of(messages, blocks.block_limit_bytes(), self.task.options.block_span_ms),
            || shared.goes_on(),
            |error| events.error(error),
            |block| {
                shared.queues().discarded.push(block);
            },
        )
    }

    fn event(&mut self, key: &Key, code: Code, offset: i64, text: &str) -> Result<()> {
        let name = partition_name(&key.0, key.1);
        match code {
            Code::PartitionEOF => {
                self.is_whole_again(key);
                if let Some(watched) = self.partitions.get_mut(key) {
                    watched.at_end = Some(offset);
                }
                if let Some(queue) = self.task.shared.queues().partitions.get_mut(key) {
                    queue.met_end(offset);
                }
                Ok(())
            }
            Code::AutoOffsetReset | Code::OffsetOutOfRange => {
                // The partition is no longer fetched. Find out why, then continue at the right offset.
                match self.stable_ends(std::slice::from_ref(key)) {
                    Ok(found) => {
                        self.check_ends(key, found[0])?;
                        self.reopen()
                    }
                    // Its broker has become unavailable. The next discovery assigns the partition again.
                    Err(error) if error.kind() == ErrorKind::Retry => {
                        self.report("ends", error);
                        self.unassign(key)
                    }
                    Err(error) => Err(error),
                }
            }
            Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownPartition | Code::UnknownTopicId => {
                self.next_discovery = self.next_discovery.min(Instant::now() + Duration::from_millis(200));
                Ok(())
            }
            code if is_damage(code) => self.rest_damaged(key, text),
            code if kind_of(Some(code)) == ErrorKind::Configuration => Err(Error::new(
                ErrorKind::Configuration,
                format!("{name} cannot be read: {text}{}", crate::error::grant(Some(code), "Read")),
            )),
            _ => {
                self.report(text, Error::new(ErrorKind::Retry, format!("source `{}`, {name}: {text}", self.task.name)));
                Ok(())
            }
        }
    }

    /// Pauses partitions that are far behind if there is a record limit per batch, so that they do not use up the
    /// budget of the others.
    fn pause_and_resume(&mut self) -> Result<()> {
        let (mut pause, mut resume) = (Vec::new(), Vec::new());
        {
            let queues = self.task.shared.queues();
            let limit = queues.ahead_limit(&self.task.options.limits);
            if limit.is_none() && !self.partitions.values().any(|watched| watched.paused) {
                return Ok(());
            }
            let ahead = limit.unwrap_or(u64::MAX);
            for (key, watched) in &mut self.partitions {
                let Some(queue) = queues.partitions.get(key).filter(|_| watched.assigned) else { continue };
                let ahead = queue.ahead_limit(ahead);
                if !watched.paused && queue.waiting_records() > ahead {
                    pause.push(key.clone());
                    watched.paused = true;
                } else if watched.paused && queue.waiting_records() <= ahead / 2 {
                    resume.push(key.clone());
                    watched.paused = false;
                }
            }
        }
        self.consumers.pause(&pause)?;
        self.consumers.resume(&resume)
    }

    fn report_errors(&mut self) {
        for (code, text) in self.consumers.serve() {
            if is_refusal(code, &text) {
                self.refusal.refused(Instant::now(), &text);
            }
            let error = Error::new(kind_of(Some(code)), format!("source `{}`: {text}", self.task.name));
            self.report(&format!("{code:?}"), error);
        }
    }

    /// Reports an error that does not stop the source. Limits how often the same error is reported.
    pub(super) fn report(&mut self, same: &str, error: Error) {
        let now = Instant::now();
        if self.reported.get(same).is_some_and(|last| now - *last < REPORT_EVERY) {
            return;
        }
        self.reported.insert(same.to_owned(), now);
        tracing::warn!(source = self.task.name, "{error}");
        self.task.events.error(error);
    }
}

fn open(task: &Task) -> Result<Consumers> {
    let consumers = Consumers::new(
        &task.options,
        &task.name,
        &task.group,
        task.blocks.budget().limit_bytes() / 8,
        task.consumer_wait(),
    )?;
    *task.waker.lock().unwrap_or_else(PoisonError::into_inner) = Some(consumers.waker());
    Ok(consumers)
}

/// Adds fetched records to the queue of their partition.
fn push(
    queues: &mut Queues,
    key: &Key,
    messages: Messages,
    block: Option<BlockId>,
    budget: &Arc<Budget>,
    metrics: &KafkaSourceMetrics,
) {
    let Some(queue) = queues.partitions.get_mut(key) else { return };
    let (Some(first), Some(last)) = (messages.first_offset(), messages.last_offset()) else { return };
    // Should never happen: a partition is assigned at `fetched`, and librdkafka returns nothing before that. The check
    // prevents duplicates.
    if first < queue.fetched {
        tracing::error!("{} returned offset {first} twice", partition_name(&key.0, key.1));
        return;
    }
    let (records, bytes) = (messages.len() as u64, messages.packed_bytes());
    add(&metrics.fetched_records, records);
    add(&metrics.fetched_bytes, bytes);
    let lease = Lease::new(budget, messages.bytes());
    queue.push(Run { records, end: last + 1, block, memory: Some((messages, lease)) });
}
