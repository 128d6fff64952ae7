//! A source like a channel: a client pushes numbers into the log, and remembers which ones were acknowledged.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use millpond::source::{Backlog, Plan, PlanRequest, Replay, Source, SourcePartition, SourceStart};
use millpond::{BatchTime, Result};
use millpond_connector::cluster::Shuffled;
use millpond_connector::log::BlockLog;
use millpond_connector::source::BlockId;

use super::source::Fetched;
use super::threads::{Host, lock};

/// The longest time between two pushes.
const PAUSE_MS: u64 = 600;

/// The input of all processes.
#[derive(Default)]
pub(super) struct Numbers {
    sent: u64,
    /// Those that must have a result.
    pub(super) acknowledged: BTreeSet<u64>,
}

impl Numbers {
    pub(super) fn take(&mut self) -> u64 {
        self.sent += 1;
        self.sent
    }
}

pub(super) struct Pushes {
    host: Arc<Host>,
    numbers: Arc<Mutex<Numbers>>,
    /// Whether a push begins before the last one has its answer.
    overlap: bool,
    log: Option<BlockLog>,
    unplanned: Arc<Mutex<Vec<BlockId>>>,
    stopped: Arc<OnceLock<()>>,
}

impl Pushes {
    pub(super) fn new(host: &Arc<Host>, numbers: &Arc<Mutex<Numbers>>, overlap: bool) -> Self {
        let (log, unplanned, stopped) = Default::default();
        Pushes { host: host.clone(), numbers: numbers.clone(), overlap, log, unplanned, stopped }
    }
}

impl Source for Pushes {
    type Item = Shuffled;

    fn kind(&self) -> &'static str {
        "pushes"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::FromLog
    }

    fn start(&mut self, SourceStart { unplanned, blocks, .. }: SourceStart) -> Result<()> {
        (*lock(&self.unplanned), self.log) = (unplanned, Some(blocks.clone()));
        let (numbers, unplanned) = (self.numbers.clone(), self.unplanned.clone());
        let (stopped, overlap) = (self.stopped.clone(), self.overlap);
        self.host.spawn(move |host| {
            while stopped.get().is_none() {
                let (number, numbers, unplanned) = (lock(&numbers).take(), numbers.clone(), unplanned.clone());
                let done = move |outcome: Result<BlockId>| {
                    if let Ok(block) = outcome {
                        lock(&unplanned).push(block);
                        lock(&numbers).acknowledged.insert(number);
                    }
                };
                if overlap {
                    blocks.submit(number.to_le_bytes().into(), 1, Vec::new(), Box::new(done));
                } else {
                    done(blocks.append(number.to_le_bytes().into(), 1, Vec::new()));
                }
                host.sleep(host.time.below(PAUSE_MS));
            }
        });
        Ok(())
    }

    fn plan(&mut self, _: &PlanRequest) -> Result<Plan> {
        let blocks = std::mem::take(&mut *lock(&self.unplanned));
        Ok(Plan { records: blocks.len() as u64, blocks, ..Plan::default() })
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<Shuffled>>>> {
        let log = self.log.as_ref().expect("the engine starts a source first");
        let record = |block: &BlockId| Ok(Shuffled { key: Vec::new(), value: log.read(*block)?.payload });
        Ok(vec![Arc::new(Fetched(plan.blocks.iter().map(record).collect::<Result<_>>()?))])
    }

    fn release(&mut self, _: BatchTime) {}

    fn backlog(&self) -> Backlog {
        Backlog { has_pending: !lock(&self.unplanned).is_empty(), ..Backlog::default() }
    }

    fn stop_receiving(&mut self, _: Duration) -> Result<()> {
        self.stop();
        Ok(())
    }

    fn stop(&mut self) {
        self.stopped.get_or_init(|| ());
    }
}
