//! The times of a table's rows: since when each is valid, and which of two changes is the newer one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use millpond_connector::Legacy;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::Stamp;
use millpond_state::KeyBytes;

use super::batch::Stored;
use crate::compute::exec::Task;
use crate::operators::state::{ComputeOnce, StagedState, Stateful, look_up_encoded};

/// For how long a removal overrules older versions that arrive after it. Kafka keeps its tombstones as long.
const REMOVAL_MS: u64 = 24 * SWEEP_MS;
/// Time between two searches for older removals.
pub(super) const SWEEP_MS: u64 = 3_600_000;

/// A row from some time on.
#[derive(Clone)]
pub(crate) struct Version<R> {
    pub(crate) row: Option<R>,
    /// It may have been valid before.
    pub(crate) is_copy: bool,
}

impl<R> Version<R> {
    pub(super) const REMOVED: Self = Version { row: None, is_copy: false };
}

/// The edits of a batch that remove all rows below a generation, each with its time.
pub(super) type Truncations = BTreeSet<(u64, u64)>;

/// Collects the [`Truncations`] that the tasks of a batch find.
#[derive(Default)]
pub(super) struct FoundTruncations(Mutex<Truncations>);

impl FoundTruncations {
    pub(super) fn add(&self, generation: u64, time_ms: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert((generation, time_ms));
    }

    pub(super) fn all(&self) -> Truncations {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn highest_generation(&self) -> u64 {
        self.all().last().map_or(0, |(generation, _)| *generation)
    }
}

/// Returns when a row of this generation was removed, if it was.
pub(super) fn truncated_ms(truncations: &Truncations, generation: u64) -> Option<u64> {
    truncations.range((generation.checked_add(1)?, 0)..).next().map(|(_, time_ms)| *time_ms)
}

/// The time of a change in the upper 48 bits, and its partition in the others.
#[derive(Clone, Copy)]
pub(super) struct Rank(pub(super) u64);

impl Rank {
    pub(super) fn of(stamp: Stamp) -> Option<Self> {
        Some(Rank(stamp.time_ms?.min(u64::MAX >> 16) << 16 | u64::from(stamp.partition)))
    }

    pub(super) fn time_ms(self) -> u64 {
        self.0 >> 16
    }

    /// Returns whether a change that arrives after this one is older.
    pub(super) fn overrules(self, next: Rank, is_versioned: bool) -> bool {
        self.time_ms() > next.time_ms() && (is_versioned || self.0 as u16 != next.0 as u16)
    }
}

/// By encoded key.
#[derive(Default)]
pub(super) struct Removals(BTreeMap<Vec<u8>, Rank>);

impl Removals {
    pub(super) fn get(&self, key: &KeyBytes) -> Option<Rank> {
        self.0.get(key.as_bytes()).copied()
    }

    pub(super) fn insert(&mut self, key: &KeyBytes, rank: Rank) {
        self.0.insert(key.as_bytes().to_vec(), rank);
    }
}

pub(super) type ValidFrom<R> = Box<dyn Fn(&R) -> u64 + Send + Sync>;

pub(super) struct Times<R> {
    /// Set if the table is versioned: how many ms after its time a change can reach the source.
    pub(super) versioning: OnceLock<u64>,
    pub(super) valid_from: OnceLock<ValidFrom<R>>,
    /// Set if the stamps order the changes of a key, and not their arrival.
    pub(super) removals: OnceLock<StoredRemovals>,
}

impl<R> Times<R> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Times { versioning: OnceLock::new(), valid_from: OnceLock::new(), removals: OnceLock::new() })
    }

    pub(super) fn is_ranked(&self, legacy: &Legacy) -> bool {
        self.removals.get().is_some() && !legacy.operators.tables_follow_arrival
    }

    /// Returns the rank of a row. Its time is 0 if that is unknown.
    pub(super) fn rank_of(&self, stored: &Stored<R>, legacy: &Legacy) -> Rank {
        let time_ms = self.valid_from.get().map(|valid_from| valid_from(&stored.row));
        Rank::of(Stamp { time_ms, ..Stamp::default() }).unwrap_or(Rank(if self.is_ranked(legacy) {
            stored.generation
        } else {
            0
        }))
    }

    /// Returns the stamp that counts for a change from `before` to `row`.
    pub(super) fn stamp(
        &self,
        mut stamp: Stamp,
        before: Option<&Stored<R>>,
        row: Option<&R>,
        legacy: &Legacy,
    ) -> Result<Stamp> {
        if let Some(valid_from) = self.valid_from.get() {
            // A removal also ends a row that is not valid yet.
            let removed_ms = || Some(stamp.time_ms?.max(before.map_or(0, |before| valid_from(&before.row))));
            stamp = Stamp { time_ms: row.map(valid_from).or_else(removed_ms), is_copy: false, ..stamp };
        }
        if stamp.time_ms.is_none() && self.versioning.get().is_some() && !legacy.operators.tables_follow_arrival {
            let what = match row {
                Some(_) => {
                    "a row of this versioned table has no time from its source. Take it from a field, with valid_from"
                }
                None => {
                    "a removal from this versioned table has no time from its source. Turn it into a row with a time and a flag"
                }
            };
            return Err(Error::new(ErrorKind::Program, what));
        }
        Ok(stamp)
    }
}

impl StoredRemovals {
    /// Returns the removals of these keys in earlier batches.
    pub(super) fn removals_of(&self, partition: usize, keys: &[KeyBytes]) -> Result<Removals> {
        if keys.is_empty() {
            return Ok(Removals::default());
        }
        let mut rows = self.0.operator()?.partition(partition);
        let slots = look_up_encoded(&mut rows, keys.iter().map(KeyBytes::as_bytes))?;
        let found =
            slots.into_iter().filter_map(|slot| rows.get(slot).map(|row| (rows.key(slot).to_vec(), Rank(row.0))));
        Ok(Removals(found.collect()))
    }

    /// Stores the removals of a batch, and forgets old ones.
    pub(super) fn keep_removals(&self, task: &Task, Removals(removals): &Removals, interval_ms: u64) -> Result<()> {
        let batch_ms = task.batch.as_ms();
        let sweeps = batch_ms % SWEEP_MS < interval_ms;
        if !sweeps && removals.is_empty() {
            return Ok(());
        }
        let mut state = self.0.operator()?.partition(task.partition);
        let slots = look_up_encoded(&mut state, removals.keys().map(Vec::as_slice))?;
        slots.into_iter().zip(removals.values()).for_each(|(slot, rank)| state.put(slot, Some((rank.0, batch_ms))));
        if sweeps {
            state.visit_all(|row| {
                if row.get().is_some_and(|(_, at_ms)| at_ms + REMOVAL_MS < batch_ms) {
                    row.put(None);
                }
                Ok::<_, Error>(())
            })?;
        }
        task.stage(StagedState { state, times: None, once: ComputeOnce::begin(&Arc::default(), "removals")? });
        Ok(())
    }
}

/// The rank and the batch time of each key's last removal.
pub(super) struct StoredRemovals(pub(super) Arc<Stateful<(u64, u64)>>);
