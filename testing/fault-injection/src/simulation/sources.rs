//! The inputs of a simulated pipeline: one that can be read again by position, and one that delivers records only once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond::source::{
    Backlog, BlockId, PartitionPosition, Plan, PlanRequest, Replay, Source, SourceOutput, SourcePartition, SourceStart,
};
use millpond::{BatchTime, Result};
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::log::BlockLog;
use millpond_engine::simulation::{Actor, Simulator};

use super::scheduler::Scheduler;

/// Input that can be read again: partitions of records that outlive all processes.
#[derive(Clone, Debug)]
pub(super) struct Input {
    partitions: Arc<Mutex<Vec<Vec<String>>>>,
    /// A partition that cannot be read now, plus 1.
    unreadable: Arc<AtomicUsize>,
}

impl Input {
    /// Creates empty partitions.
    pub(super) fn new(partitions: usize) -> Self {
        Input { partitions: Arc::new(Mutex::new(vec![Vec::new(); partitions])), unreadable: Arc::default() }
    }

    /// Makes a partition unreadable. `None`: all can be read.
    pub(super) fn lose(&self, partition: Option<usize>) {
        self.unreadable.store(partition.map_or(0, |partition| partition + 1), Ordering::Relaxed);
    }

    /// Adds a record.
    pub(super) fn push(&self, partition: usize, record: String) {
        self.lock()[partition].push(record);
    }

    /// Returns all records by partition.
    pub(super) fn all(&self) -> Vec<Vec<String>> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Vec<String>>> {
        self.partitions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads the records of an [`Input`].
pub(super) struct InputSource {
    input: Input,
    /// The next record of each partition.
    next: Vec<u64>,
}

impl InputSource {
    /// Creates a source without starting it.
    pub(super) fn new(input: &Input) -> Self {
        InputSource { next: vec![0; input.lock().len()], input: input.clone() }
    }
}

impl Source for InputSource {
    type Item = String;

    fn kind(&self) -> &'static str {
        "input"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        for (next, position) in self.next.iter_mut().zip(start.positions.iter().flatten()) {
            *next = Reader::new("a position", &position.position).u64()?;
        }
        Ok(())
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        let input = self.input.lock();
        let mut read = Writer::new();
        let mut records = 0;
        let unreadable = self.input.unreadable.load(Ordering::Relaxed);
        for (number, (next, partition)) in (1..).zip(self.next.iter_mut().zip(&*input)) {
            let most = if number == unreadable { 0 } else { request.max_records.unwrap_or(u64::MAX) };
            let end = (partition.len() as u64).min(next.saturating_add(most));
            read.u64(*next);
            read.u64(end);
            // The end of an unreadable partition is unknown.
            read.u64(u64::from(end == partition.len() as u64 && number != unreadable));
            records += end - *next;
            *next = end;
        }
        let position = |(number, next): (usize, &u64)| PartitionPosition {
            partition: number.to_string(),
            position: next.to_le_bytes().to_vec(),
        };
        let positions = self.next.iter().enumerate().map(position).collect();
        Ok(Plan { read: read.into_bytes(), blocks: Vec::new(), positions, records, watermark_ms: None })
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<String>>>> {
        let mut read = Reader::new("a plan", &plan.read);
        let input = self.input.lock();
        let mut partitions: Vec<Arc<dyn SourcePartition<String>>> = Vec::new();
        for (number, partition) in input.iter().enumerate() {
            let (from, to, is_caught_up) = (read.u64()? as usize, read.u64()? as usize, read.u64()? == 1);
            let name = number.to_string();
            partitions.push(Arc::new(Part { name, records: partition[from..to].to_vec(), is_caught_up }));
        }
        Ok(partitions)
    }

    fn release(&mut self, _: BatchTime) {}

    fn backlog(&self) -> Backlog {
        let unreadable = self.input.unreadable.load(Ordering::Relaxed);
        let input = self.input.lock();
        let mut partitions = (1..).zip(input.iter().zip(&self.next));
        Backlog {
            has_pending: partitions
                .any(|(number, (partition, next))| number != unreadable && partition.len() as u64 > *next),
            ..Backlog::default()
        }
    }
}

/// Records of one partition of a batch.
struct Part {
    name: String,
    records: Vec<String>,
    is_caught_up: bool,
}

impl SourcePartition<String> for Part {
    fn compute(&self, out: &mut dyn SourceOutput<String>) -> Result<()> {
        out.records(self.records.clone())
    }

    fn records(&self) -> u64 {
        self.records.len() as u64
    }

    fn input_partition(&self) -> String {
        self.name.clone()
    }

    fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }
}

/// Producers that push records, and the acknowledgements that they have received.
#[derive(Clone, Debug, Default)]
pub(super) struct Producers(Arc<Mutex<Pushed>>);

#[derive(Debug, Default)]
struct Pushed {
    waiting: VecDeque<String>,
    acknowledged: Vec<String>,
    /// Records pushed into a process that died or failed before it acknowledged them. They are never pushed again.
    in_doubt: Vec<String>,
}

impl Producers {
    /// Adds a record to push.
    pub(super) fn push(&self, record: String) {
        self.lock().waiting.push_back(record);
    }

    /// Returns the acknowledged records, and those with unknown outcome.
    pub(super) fn outcomes(&self) -> (Vec<String>, Vec<String>) {
        let pushed = self.lock();
        (pushed.acknowledged.clone(), pushed.in_doubt.clone())
    }

    /// Returns whether there is nothing left to push.
    pub(super) fn is_idle(&self) -> bool {
        self.lock().waiting.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, Pushed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A source that logs its blocks before it acknowledges them, like a receiver.
pub(super) struct PushedSource {
    producers: Producers,
    scheduler: Arc<Scheduler>,
    blocks: Option<BlockLog>,
    /// Blocks that are in the log, but in no plan.
    unplanned: Arc<Mutex<Vec<BlockId>>>,
}

impl PushedSource {
    /// Creates a source without starting it.
    pub(super) fn new(producers: &Producers, scheduler: &Arc<Scheduler>) -> Self {
        let (producers, scheduler) = (producers.clone(), Arc::clone(scheduler));
        PushedSource { producers, scheduler, blocks: None, unplanned: Arc::default() }
    }

    fn unplanned(&self) -> MutexGuard<'_, Vec<BlockId>> {
        self.unplanned.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Appends the pushed records to the log, one at a time.
struct Logger {
    producers: Producers,
    blocks: BlockLog,
    unplanned: Arc<Mutex<Vec<BlockId>>>,
}

impl Actor for Logger {
    fn is_ready(&self) -> bool {
        !self.producers.lock().waiting.is_empty()
    }

    fn step(&mut self) -> bool {
        let Some(record) = self.producers.lock().waiting.pop_front() else { return true };
        // The outcome is unknown until the log responds.
        self.producers.lock().in_doubt.push(record.clone());
        let logged = self.blocks.append(record.clone().into_bytes(), 1, Vec::new());
        let Ok(block) = logged else {
            // The log accepts no more appends, and the context is about to notice.
            return false;
        };
        self.unplanned.lock().unwrap_or_else(PoisonError::into_inner).push(block);
        let mut pushed = self.producers.lock();
        pushed.in_doubt.pop();
        pushed.acknowledged.push(record);
        true
    }
}

impl Source for PushedSource {
    type Item = String;

    fn kind(&self) -> &'static str {
        "pushed"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::FromLog
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.unplanned().clone_from(&start.unplanned);
        let logger = Logger {
            producers: self.producers.clone(),
            blocks: start.blocks.clone(),
            unplanned: Arc::clone(&self.unplanned),
        };
        self.blocks = Some(start.blocks);
        self.scheduler.add("logger", Box::new(logger));
        Ok(())
    }

    fn plan(&mut self, _: &PlanRequest) -> Result<Plan> {
        let blocks = std::mem::take(&mut *self.unplanned());
        let records = blocks.len() as u64;
        let position = PartitionPosition { partition: "pushed".into(), position: vec![0] };
        Ok(Plan { read: Vec::new(), blocks, positions: vec![position], records, watermark_ms: None })
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<String>>>> {
        let Some(log) = &self.blocks else { return Ok(Vec::new()) };
        let record = |block: &BlockId| Ok(String::from_utf8_lossy(&log.read(*block)?.payload).into_owned());
        let records = plan.blocks.iter().map(record).collect::<Result<Vec<String>>>()?;
        Ok(vec![Arc::new(Part { name: String::new(), records, is_caught_up: true })])
    }

    fn release(&mut self, _: BatchTime) {}

    fn backlog(&self) -> Backlog {
        Backlog { has_pending: !self.unplanned().is_empty(), ..Backlog::default() }
    }
}
