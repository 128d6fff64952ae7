//! [`Tasks`] in memory, for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::{MemberLog, Membership, Shuffle, Shuffled, Tail, TailRecord, Task, TaskLog, Tasks, Visit, task_of_shard};
use crate::clock::{Clock, SystemClock};
use crate::error::{Error, ErrorKind, Result};
use crate::plan::PartitionPosition;
use crate::sink::{Cursor, Guarantee, Records, Sink, SinkCapabilities, SinkStart, SourcePositions};
use crate::source::partitioned::position;
use crate::source::{OwnedRecord, PartitionedLog, PartitionedSource, RecordRef};
use crate::time::BatchTime;

/// Pause of a reader at the end of a log.
const LOOK: Duration = Duration::from_millis(5);

/// The tasks of one application in memory. Clones share them, so a clone can continue what another process has written.
///
/// ```
/// use millpond_connector::cluster::{MemoryTasks, Task, Tasks};
///
/// let log = MemoryTasks::new().log(&Task::only("words"));
/// let mut records = Vec::new();
/// log.read(&mut |_, record| Ok(records.push(record.to_vec())))?;
/// assert!(records.is_empty());
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct MemoryTasks(Arc<Mutex<Application>>);

#[derive(Debug, Default)]
struct Application {
    tasks: BTreeMap<u32, OneTask>,
    /// The records on their way, by shuffle and reading task.
    shuffled: BTreeMap<(String, u32), Topic>,
    members: BTreeSet<u64>,
    heartbeats: Vec<TailRecord>,
    next_member: u64,
}

#[derive(Debug, Default)]
struct OneTask {
    log: Topic,
    cursors: BTreeMap<String, Cursor>,
    /// Number of fences of each sink so far. Only the newest owner may write.
    fences: BTreeMap<String, u64>,
}

/// Key and value of each record, by offset.
#[derive(Debug, Default)]
struct Topic {
    records: BTreeMap<u64, (Vec<u8>, Vec<u8>)>,
    end: u64,
}

impl Topic {
    fn push(&mut self, key: &[u8], value: &[u8]) {
        self.records.insert(self.end, (key.to_vec(), value.to_vec()));
        self.end += 1;
    }

    fn delete_before(&mut self, offset: u64) {
        self.records = self.records.split_off(&offset);
    }
}

impl MemoryTasks {
    /// Creates the tasks of an application that has never run.
    pub fn new() -> Self {
        MemoryTasks::default()
    }

    fn lock(&self) -> MutexGuard<'_, Application> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tasks for MemoryTasks {
    fn log(&self, task: &Task) -> Arc<dyn TaskLog> {
        Arc::new(MemoryLog { all: self.clone(), task: task.clone() })
    }

    fn create(&self, _: &str, _: u32) -> Result<()> {
        Ok(())
    }

    fn members(&self, _: &str) -> Result<Arc<dyn MemberLog>> {
        Ok(Arc::new(self.clone()))
    }

    fn join(&self, _: &str, tasks: u32) -> Result<Box<dyn Membership>> {
        let mut all = self.lock();
        let id = all.next_member;
        all.next_member += 1;
        all.members.insert(id);
        Ok(Box::new(MemoryMember { all: self.clone(), id, tasks }))
    }
}

/// Deals the tasks out in turn.
struct MemoryMember {
    all: MemoryTasks,
    id: u64,
    tasks: u32,
}

impl Membership for MemoryMember {
    fn assignment(&mut self) -> Result<BTreeSet<u32>> {
        let members = &self.all.lock().members;
        Ok((0..self.tasks)
            .filter(|task| members.iter().nth(*task as usize % members.len()) == Some(&self.id))
            .collect())
    }
}

impl Drop for MemoryMember {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        all.members.remove(&self.id);
    }
}

impl MemberLog for MemoryTasks {
    fn append(&self, key: &str, value: Option<&[u8]>, _: Duration) {
        let (key, value) = (key.into(), value.unwrap_or_default().into());
        self.lock().heartbeats.push(TailRecord { key, value, time_ms: SystemClock::new().wall_ms() });
    }

    fn tail(&self) -> Result<Box<dyn Tail>> {
        Ok(Box::new(MemoryTail { all: self.clone(), ..MemoryTail::default() }))
    }
}

/// Reads the log of a task, or the heartbeats.
#[derive(Default)]
struct MemoryTail {
    all: MemoryTasks,
    task: Option<u32>,
    next: u64,
    has_reached_end: bool,
}

impl MemoryTail {
    fn find(&self) -> Option<(u64, TailRecord)> {
        let all = self.all.lock();
        let Some(task) = self.task else { return Some((self.next, all.heartbeats.get(self.next as usize)?.clone())) };
        let (offset, (key, value)) = all.tasks.get(&task)?.log.records.range(self.next..).next()?;
        Some((*offset, TailRecord { key: key.clone(), value: value.clone(), time_ms: 0 }))
    }
}

impl Tail for MemoryTail {
    fn next(&mut self, limit: Duration) -> Result<Option<TailRecord>> {
        let Some((offset, record)) = self.find() else {
            self.has_reached_end = true;
            std::thread::sleep(limit.min(LOOK));
            return Ok(None);
        };
        self.next = offset + 1;
        Ok(Some(record))
    }

    fn has_reached_end(&self) -> bool {
        self.has_reached_end
    }
}

struct MemoryLog {
    all: MemoryTasks,
    task: Task,
}

impl MemoryLog {
    fn with<R>(&self, work: impl FnOnce(&mut OneTask) -> R) -> R {
        work(self.all.lock().tasks.entry(self.task.number).or_default())
    }

    fn open(&self, shuffle: Option<&str>) -> Box<dyn Sink> {
        let (all, task, shuffle) = (self.all.clone(), self.task.clone(), shuffle.map(str::to_owned));
        Box::new(MemorySink { all, task, shuffle, owner: 0, name: String::new(), written: Vec::new(), cursor: None })
    }
}

impl TaskLog for MemoryLog {
    fn describe(&self) -> String {
        format!("the log of {} in memory", self.task)
    }

    fn read(&self, visit: &mut Visit<'_>) -> Result<()> {
        let records = self.with(|task| task.log.records.clone());
        records.iter().try_for_each(|(position, (_, record))| visit(*position, record))
    }

    fn read_part(&self, _: bool, first: &dyn Fn(Range<u64>) -> u64, visit: &mut Visit<'_>) -> Result<()> {
        let records = self.with(|task| task.log.records.clone());
        let mut positions = records.keys().copied();
        let from = positions.next().map_or(0, |low| first(low..positions.next_back().unwrap_or(low) + 1));
        let mut wanted = records.iter().filter(|(position, _)| **position >= from);
        wanted.try_for_each(|(position, (_, record))| visit(*position, record))
    }

    fn tail(&self) -> Result<Box<dyn Tail>> {
        Ok(Box::new(MemoryTail { all: self.all.clone(), task: Some(self.task.number), ..MemoryTail::default() }))
    }

    fn sink(&self) -> Box<dyn Sink> {
        self.open(None)
    }

    fn delete_before(&self, position: u64) -> Result<()> {
        self.with(|task| task.log.delete_before(position));
        Ok(())
    }

    fn shuffle(&self, name: &str) -> Shuffle {
        let (all, place) = (self.all.clone(), (name.to_owned(), self.task.number));
        let connect = move || Ok(MemoryInput { all: all.clone(), place: place.clone() });
        let decode = |record: &RecordRef<'_>| {
            let bytes = |bytes: Option<&[u8]>| bytes.unwrap_or_default().to_vec();
            Ok::<_, Infallible>(Shuffled { key: bytes(record.key()), value: bytes(record.value()) })
        };
        let source = PartitionedSource::new("shuffle", connect).decode(decode);
        Shuffle { sink: self.open(Some(name)), source: Box::new(source) }
    }

    fn read_shuffled(
        &self,
        name: &str,
        positions: &[PartitionPosition],
        visit: &mut dyn FnMut(Shuffled) -> Result<()>,
    ) -> Result<()> {
        let from = positions.first().map_or(Ok(0), |first| position::decode(&first.position).map(|(next, _)| next))?;
        let mut input = MemoryInput { all: self.all.clone(), place: (name.to_owned(), self.task.number) };
        let shuffled = |record: OwnedRecord| Shuffled {
            key: record.key.unwrap_or_default(),
            value: record.value.unwrap_or_default(),
        };
        input.fetch("", from, usize::MAX, Duration::ZERO)?.into_iter().map(shuffled).try_for_each(visit)
    }

    fn delete_shuffled(&self, name: &str, positions: &[PartitionPosition]) -> Result<()> {
        let Some(first) = positions.first() else { return Ok(()) };
        let (next, _) = position::decode(&first.position)?;
        let mut all = self.all.lock();
        all.shuffled.entry((name.to_owned(), self.task.number)).or_default().delete_before(next.cast_unsigned());
        Ok(())
    }
}

/// Writes to the log of a task, or to those tasks that read a shuffle.
struct MemorySink {
    all: MemoryTasks,
    task: Task,
    shuffle: Option<String>,
    owner: u64,
    name: String,
    written: Vec<Records>,
    cursor: Option<Cursor>,
}

impl Sink for MemorySink {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "a log in memory".into()
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.name.clone_from(&start.name);
        let all = self.all.lock();
        Ok(all.tasks.get(&self.task.number).and_then(|task| task.cursors.get(&start.name)).cloned())
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        let mut all = self.all.lock();
        let task = all.tasks.entry(self.task.number).or_default();
        let fences = task.fences.entry(start.name.clone()).or_default();
        *fences += 1;
        self.owner = *fences;
        Ok(task.cursors.get(&start.name).cloned())
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        Ok(())
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { takes_several_batches: true, ..SinkCapabilities::default() }
    }

    fn idle_until(&self) -> Option<BatchTime> {
        Some(BatchTime::NEVER)
    }

    fn write(&mut self, _: BatchTime, records: Records) -> Result<()> {
        self.written.push(records);
        Ok(())
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.cursor = Some(cursor.clone());
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let mut all = self.all.lock();
        let Application { tasks, shuffled, .. } = &mut *all;
        let task = tasks.entry(self.task.number).or_default();
        if task.fences.get(&self.name) != Some(&self.owner) {
            // Whoever owns the task decides itself in a recovery.
            return Err(Error::new(ErrorKind::Retry, "another process writes to this log"));
        }
        for records in self.written.drain(..) {
            for record in records.iter() {
                let (key, value) = (record.key().unwrap_or_default(), record.value().unwrap_or_default());
                match &self.shuffle {
                    None => task.log.push(key, value),
                    Some(name) => {
                        let reader = task_of_shard(key.first().copied().unwrap_or_default(), self.task.count);
                        shuffled.entry((name.clone(), reader)).or_default().push(key, value);
                    }
                }
            }
        }
        task.cursors.extend(self.cursor.take().map(|cursor| (self.name.clone(), cursor)));
        Ok(())
    }

    fn abort(&mut self) -> Result<()> {
        self.written.clear();
        self.cursor = None;
        Ok(())
    }
}

/// What was sent to one task.
struct MemoryInput {
    all: MemoryTasks,
    place: (String, u32),
}

impl PartitionedLog for MemoryInput {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(vec![self.place.1.to_string()])
    }

    fn fetch(&mut self, partition: &str, from: i64, max_records: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        if self.ends(partition)?.end <= from {
            std::thread::sleep(wait.min(LOOK));
        }
        let mut all = self.all.lock();
        let topic = all.shuffled.entry(self.place.clone()).or_default();
        let record = |(offset, (key, value)): (&u64, &(Vec<u8>, Vec<u8>))| OwnedRecord {
            offset: offset.cast_signed(),
            key: Some(key.clone()),
            value: Some(value.clone()),
            ..OwnedRecord::default()
        };
        Ok(topic.records.range(from.cast_unsigned()..).take(max_records).map(record).collect())
    }

    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        let mut all = self.all.lock();
        let topic = all.shuffled.entry(self.place.clone()).or_default();
        let begin = topic.records.keys().next().copied().unwrap_or(topic.end);
        Ok(begin.cast_signed()..topic.end.cast_signed())
    }
}
