//! The connection of one process to the model broker: task logs, member log and group.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use millpond::sink::Sink;
use millpond::source::PartitionPosition;
use millpond::{Error, ErrorKind, Result};
use millpond_connector::clock::Clock;
use millpond_connector::cluster::{
    MemberLog, Membership, RIVAL_LIMIT, Shuffle, Shuffled, Tail, TailRecord, Task, TaskLog, Tasks, Visit,
};

use super::broker::{Broker, SESSION_MS, TASK_LOG};
use super::sink::{CommitFault, Producer, TopicSink};
use super::source::{TopicSource, offset_of};
use super::store::Store;
use super::threads::{Host, Until, lock};

/// Maximum time that a request takes without a fault.
const LATENCY_MS: u64 = 30;
/// Interval at which a reader looks whether a transaction has ended.
const LOOK_MS: u64 = 100;

/// What outlives the processes.
pub(super) struct Servers {
    pub(super) broker: Mutex<Broker>,
    pub(super) store: Store,
    /// How often each kind of request was made.
    pub(super) requests: Mutex<BTreeMap<&'static str, u64>>,
}

pub(super) struct Link {
    pub(super) host: Arc<Host>,
    pub(super) servers: Arc<Servers>,
    /// The process cannot reach the broker.
    pub(super) cut_off: Until,
    /// Some requests of its tasks time out.
    pub(super) unreliable: Until,
    /// The process learns of no new assignment.
    pub(super) without_group: Until,
    pub(super) commit_fault: Mutex<Option<CommitFault>>,
    pub(super) producers: Mutex<BTreeMap<u32, Producer>>,
    /// Minimum time that a reader at the end of a log sleeps. Waking up as often as a real one would take most of a run.
    poll_ms: u64,
}

impl Link {
    pub(super) fn new(host: Arc<Host>, servers: Arc<Servers>, poll_ms: u64) -> Arc<Link> {
        let (cut_off, unreliable, without_group, commit_fault, producers) = Default::default();
        Arc::new(Link { host, servers, cut_off, unreliable, without_group, commit_fault, producers, poll_ms })
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.host.time.ms()
    }

    pub(super) fn count(&self, what: &'static str, times: usize) {
        *lock(&self.servers.requests).entry(what).or_default() += times as u64;
    }

    /// Takes the time of a request to any server. Fails in the destructors of a killed process.
    pub(super) fn travel(&self, what: &'static str) -> Result<()> {
        self.count(what, 1);
        self.host.point(what);
        if self.host.time.one_in(4) {
            self.host.sleep(self.host.time.below(LATENCY_MS));
        }
        if self.host.is_dead() { Err(Error::new(ErrorKind::Stopped, "the process is dead")) } else { Ok(()) }
    }

    pub(super) fn may_time_out(&self, what: &str) -> Result<()> {
        let fails = self.now_ms() < self.unreliable.ms() && self.host.time.one_in(4);
        if fails { Err(Error::new(ErrorKind::Retry, format!("{what}: timed out"))) } else { Ok(()) }
    }

    /// Like [`reach`](Self::reach), for a request whose failure the process must survive.
    pub(super) fn request(&self, what: &'static str) -> Result<MutexGuard<'_, Broker>> {
        self.may_time_out(what)?;
        self.reach(what)
    }

    /// Waits until a request has reached the broker.
    fn reach(&self, what: &'static str) -> Result<MutexGuard<'_, Broker>> {
        self.travel(what)?;
        if self.now_ms() < self.cut_off.ms() {
            self.host.sleep(self.cut_off.ms() - self.now_ms());
        }
        Ok(lock(&self.servers.broker))
    }

    /// Returns the broker for what a client does in the background, if it can be reached.
    pub(super) fn connected(&self) -> Option<MutexGuard<'_, Broker>> {
        (!self.host.is_dead() && self.now_ms() >= self.cut_off.ms()).then(|| lock(&self.servers.broker))
    }
}

/// Implements the traits of broker and store.
#[derive(Clone)]
pub(super) struct Client(pub(super) Arc<Link>);

impl Tasks for Client {
    fn log(&self, task: &Task) -> Arc<dyn TaskLog> {
        Arc::new(Log { link: self.0.clone(), task: task.clone() })
    }

    fn create(&self, _: &str, _: u32) -> Result<()> {
        self.0.reach("broker: create topics").map(drop)
    }

    fn members(&self, _: &str) -> Result<Arc<dyn MemberLog>> {
        Ok(Arc::new(self.clone()))
    }

    fn join(&self, _: &str, _: u32) -> Result<Box<dyn Membership>> {
        Ok(Box::new(Member { link: self.0.clone(), assigned: BTreeSet::new() }))
    }

    fn session_timeout(&self) -> Duration {
        Duration::from_millis(SESSION_MS)
    }
}

struct Member {
    link: Arc<Link>,
    assigned: BTreeSet<u32>,
}

impl Membership for Member {
    fn assignment(&mut self) -> Result<BTreeSet<u32>> {
        let (process, now_ms) = (self.link.host.number, self.link.now_ms());
        if let Some(mut broker) = self.link.connected().filter(|_| now_ms >= self.link.without_group.ms()) {
            broker.sessions.insert(process, now_ms + SESSION_MS);
            self.assigned = broker.assignment(process, now_ms);
        }
        Ok(self.assigned.clone())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(mut broker) = self.link.connected() {
            broker.sessions.remove(&self.link.host.number);
        }
    }
}

impl MemberLog for Client {
    fn append(&self, key: &str, value: Option<&[u8]>, _: Duration) {
        self.0.count("broker: write a heartbeat", 1);
        let (key, value) = (key.into(), value.unwrap_or_default().into());
        if let Some(mut broker) = self.0.connected() {
            broker.heartbeats.push(TailRecord { key, value, time_ms: self.0.host.time.wall_ms() });
        }
    }

    fn tail(&self) -> Result<Box<dyn Tail>> {
        let (broker, mut keys) = (self.0.reach("broker: open a reader")?, BTreeSet::new());
        let compacted = Vec::from_iter(broker.heartbeats.iter().rev().filter(|record| keys.insert(&record.key)));
        let (fetched, next) = (compacted.into_iter().rev().cloned().collect(), broker.heartbeats.len());
        Ok(Box::new(Reader { link: self.0.clone(), task: None, fetched, next, has_reached_end: false }))
    }
}

/// Reads the log of a task, or the member log.
struct Reader {
    link: Arc<Link>,
    task: Option<u32>,
    fetched: VecDeque<TailRecord>,
    next: usize,
    has_reached_end: bool,
}

impl Reader {
    fn poll(&mut self) -> Option<TailRecord> {
        if self.fetched.is_empty() {
            let mut broker = self.link.connected()?;
            if let Some(task) = self.task {
                let partition = broker.partition(TASK_LOG, task);
                let readable = partition.readable(self.link.now_ms());
                let new = partition.records[self.next.max(readable.start)..readable.end].iter().cloned();
                self.fetched.extend(new.map(|Shuffled { key, value }| TailRecord { key, value, time_ms: 0 }));
                self.next = readable.end;
            } else {
                self.fetched.extend(broker.heartbeats[self.next..].iter().cloned());
                self.next = broker.heartbeats.len();
                self.link.count("broker: read a heartbeat", self.fetched.len());
            }
            self.has_reached_end |= self.fetched.is_empty();
        }
        self.fetched.pop_front()
    }
}

impl Tail for Reader {
    fn next(&mut self, limit: Duration) -> Result<Option<TailRecord>> {
        if self.fetched.is_empty() && !limit.is_zero() {
            self.link.host.sleep(self.link.poll_ms.max(limit.as_millis() as u64));
        }
        Ok(self.poll())
    }

    fn has_reached_end(&self) -> bool {
        self.has_reached_end
    }
}

struct Log {
    link: Arc<Link>,
    task: Task,
}

impl Log {
    /// Returns the readable records of the task's partition of a topic, with their offsets.
    fn records(&self, topic: &str) -> Result<Vec<(usize, Shuffled)>> {
        let mut broker = self.link.request("broker: read a partition")?;
        let partition = broker.partition(topic, self.task.number);
        Ok(partition.readable(self.link.now_ms()).map(|offset| (offset, partition.records[offset].clone())).collect())
    }

    fn await_transactions(&self, topic: &str, limit: Duration) -> Result<()> {
        let (link, task) = (&self.link, self.task.number);
        let end = link.request("broker: query an end")?.partition(topic, task).records.len();
        let first_open = || lock(&link.servers.broker).partition(topic, task).first_open(link.now_ms());
        let since_ms = link.now_ms();
        while first_open().is_some_and(|offset| offset <= end) {
            if Duration::from_millis(link.now_ms() - since_ms) >= limit {
                if lock(&link.servers.broker).tasks[task as usize].owner == Some(link.host.number) {
                    link.host.time.broken(format!("the owner of task {task} waits for its own transaction"));
                }
                return Err(Error::new(ErrorKind::Retry, "a transaction is still open"));
            }
            link.host.sleep(LOOK_MS);
        }
        Ok(())
    }

    fn delete(&self, topic: &str, offset: usize) -> Result<()> {
        self.link.request("broker: delete records")?.partition(topic, self.task.number).delete_before(offset);
        Ok(())
    }
}

impl TaskLog for Log {
    fn describe(&self) -> String {
        format!("the log of {}", self.task)
    }

    fn read(&self, visit: &mut Visit<'_>) -> Result<()> {
        self.records(TASK_LOG)?.iter().try_for_each(|(offset, record)| visit(*offset as u64, &record.value))
    }

    fn read_final(&self, visit: &mut Visit<'_>) -> Result<()> {
        self.await_transactions(TASK_LOG, RIVAL_LIMIT)?;
        self.read(visit)
    }

    fn read_part(&self, is_final: bool, first: &dyn Fn(Range<u64>) -> u64, visit: &mut Visit<'_>) -> Result<()> {
        if is_final {
            self.await_transactions(TASK_LOG, RIVAL_LIMIT)?;
        }
        let records = self.records(TASK_LOG)?;
        let from =
            records.first().zip(records.last()).map_or(0, |((low, _), (high, _))| first(*low as u64..*high as u64 + 1));
        let mut wanted = records.iter().filter(|(offset, _)| *offset as u64 >= from);
        wanted.try_for_each(|(offset, record)| visit(*offset as u64, &record.value))
    }

    fn tail(&self) -> Result<Box<dyn Tail>> {
        drop(self.link.request("broker: open a reader")?);
        let (link, task) = (self.link.clone(), Some(self.task.number));
        Ok(Box::new(Reader { link, task, fetched: VecDeque::new(), next: 0, has_reached_end: false }))
    }

    fn sink(&self) -> Box<dyn Sink> {
        let mut sink = TopicSink::new(&self.link, TASK_LOG);
        sink.join(&self.task);
        Box::new(sink)
    }

    fn delete_before(&self, position: u64) -> Result<()> {
        self.delete(TASK_LOG, position as usize)
    }

    fn shuffle(&self, name: &str) -> Shuffle {
        let source = TopicSource::new(&self.link, name, [self.task.number]);
        Shuffle { sink: Box::new(TopicSink::new(&self.link, name)), source: Box::new(source) }
    }

    fn read_shuffled(
        &self,
        name: &str,
        positions: &[PartitionPosition],
        visit: &mut dyn FnMut(Shuffled) -> Result<()>,
    ) -> Result<()> {
        let from = offset_of(positions, name, self.task.number)?;
        self.await_transactions(name, Duration::MAX)?;
        self.records(name)?.into_iter().filter(|(offset, _)| *offset >= from).try_for_each(|(_, record)| visit(record))
    }

    fn delete_shuffled(&self, name: &str, positions: &[PartitionPosition]) -> Result<()> {
        self.delete(name, offset_of(positions, name, self.task.number)?)
    }
}
