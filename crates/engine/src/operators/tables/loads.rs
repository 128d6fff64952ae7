//! Which sources wait for a table, and how the tasks of a cluster learn that all have it (crates/engine/DECISIONS.md).
//!
//! Nothing here is stored, except what `once` keeps. It only affects new plans, and each start learns it anew.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::operators::shuffle::label::Sender;
use crate::operators::shuffle::ledger::Ledger;

/// More plans than ever wait to be computed.
const PLANS_LIMIT: usize = 1024;

/// When joins wait until their table is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiting {
    Always,
    Once,
    Never,
}

/// The sources around a table, by their numbers.
pub(crate) struct TableJoins {
    pub(crate) name: Arc<str>,
    pub(crate) waiting: Waiting,
    pub(crate) first_load: Option<Arc<super::once::FirstLoad>>,
    pub(crate) is_joined_by_time: bool,
    /// Its name within a source of several tables.
    pub(crate) in_source: Option<String>,
    pub(crate) of_rows: BTreeSet<usize>,
    pub(crate) of_streams: BTreeSet<usize>,
    pub(crate) load: Arc<TableLoad>,
}

/// Batch times in ms. The first says that the sender had loaded its own sources by then. Each further one is the lowest that the sender
/// has from all tasks in the place before, so it covers the rows after one more shuffle.
pub(crate) type Report = Vec<u64>;

/// What the driver and the shuffle of a table's edits share.
pub(crate) struct TableLoad {
    /// Without a shuffle, there is none.
    tasks: u32,
    hops: usize,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    is_awaited: bool,
    /// The batch that completes this task's own sources.
    loaded_ms: Option<u64>,
    /// If the table is joined by time: the newest plans, each with the moment up to which it completes this task's own sources.
    complete_ms: Option<BTreeMap<u64, u64>>,
    /// The reports of batches that wait in the inbox.
    undelivered: BTreeMap<Sender, Report>,
    newest: BTreeMap<u32, Report>,
}

impl TableLoad {
    pub(crate) fn new(tasks: u32, hops: usize) -> Arc<Self> {
        Arc::new(TableLoad { tasks, hops, known: Mutex::default() })
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the table is awaited, and that its sources start.
    pub(crate) fn restart(&self, is_joined_by_time: bool) {
        let mut known = self.known();
        (known.is_awaited, known.loaded_ms) = (true, None);
        if is_joined_by_time {
            // The batches that have received the reports may not have committed.
            *known = Known { is_awaited: true, complete_ms: Some(BTreeMap::new()), ..Known::default() };
        }
    }

    /// Notes with which batch this task has read its rows.
    pub(crate) fn set_loaded(&self, batch_ms: u64) {
        self.known().loaded_ms = Some(batch_ms);
    }

    pub(crate) fn set_complete(&self, batch_ms: u64, complete_ms: u64) {
        let Some(plans) = &mut self.known().complete_ms else { return };
        plans.insert(batch_ms, complete_ms);
        if plans.len() > PLANS_LIMIT {
            plans.pop_first();
        }
    }

    /// Returns whether any task has reported.
    pub(crate) fn has_reports(&self) -> bool {
        self.known().newest.values().any(|report| !report.is_empty())
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.known().is_awaited
    }

    /// Returns what a batch sends to all tasks. It is empty while this task loads.
    pub(crate) fn report(&self, batch_ms: u64) -> Report {
        if self.known().loaded_ms.is_none_or(|loaded_ms| batch_ms < loaded_ms) {
            return Report::new();
        }
        let own_ms =
            self.known().complete_ms.as_ref().map_or(batch_ms, |plans| plans.get(&batch_ms).copied().unwrap_or(0));
        [own_ms].into_iter().chain((0..self.hops).filter_map(|place| self.lowest(place))).collect()
    }

    /// Adds reports. Each counts once its batch has left the ledger.
    pub(crate) fn receive(&self, reports: Vec<(Sender, Report)>, ledger: &Ledger) {
        let mut known = self.known();
        known.undelivered.extend(reports);
        for (sender, report) in std::mem::take(&mut known.undelivered) {
            match ledger.parts.contains_key(&sender) {
                true => known.undelivered.insert(sender, report),
                false => known.newest.insert(sender.1, report),
            };
        }
    }

    /// Returns up to which batch time every task has the rows of all others, or `None` without other tasks.
    pub(crate) fn confirmed_ms(&self) -> Option<u64> {
        self.lowest(self.hops)
    }

    fn lowest(&self, place: usize) -> Option<u64> {
        let known = self.known();
        let of_task = |task| known.newest.get(&task)?.get(place).copied();
        (0..self.tasks).map(|task| of_task(task).unwrap_or(0)).min()
    }
}
