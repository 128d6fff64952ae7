//! Makes the first checkpoint of a task from those of the old tasks, by copying ranges of shards.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use millpond_state::{LocalSnapshotStore, Snapshot, SnapshotStore, StateReader, StateStore, hash};
use millpond_wal::durable::delete;

use super::shares::{self, Heirs, Shards, base_of, heirs_of, overlap, shards_of, tasks_with};
use super::{OldTask, Predecessor};
use crate::engine::base::input_rules;
use crate::engine::base::manifest::Manifest;
use crate::engine::base::routes::Routes;
use crate::engine::base::settings::{SHARDS, Settings};
use crate::engine::stored::checkpoints::{Checkpoints, Need, make_empty};
use crate::stream::{GraphParts, INHERITED, Inbox, Route, is_by_partition, unlabelled};
use millpond_connector::cluster::{Shuffled, Task, TaskStorage};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::source::BlockId;

/// Maximum size of the records on their way to one old task. A new task processes them in a single batch.
const IN_FLIGHT_LIMIT_BYTES: usize = 64 << 20;

impl Predecessor {
    /// Returns the state of a new task, and the manifest for its first checkpoint. `open` creates an empty store with the given number of
    /// partitions. `scratch` is deleted afterwards.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] if the old application has not stopped, or if this program cannot continue it.
    pub(crate) fn assemble(
        &self,
        storage: &TaskStorage,
        settings: &Settings,
        parts: &GraphParts,
        scratch: &Path,
        open: impl FnOnce(usize) -> Result<StateStore>,
    ) -> Result<(StateStore, Manifest)> {
        let task = &storage.task;
        let assembled = self.sealed(storage, settings, parts).and_then(|old| {
            let store = open(old[0].checkpoint.manifest.partitions as usize)?;
            let own = shards_of(task.number, task.count);
            let parents = tasks_with(&own, self.storage.count);
            let assembly = Assembly { predecessor: self, old: &old, parts, store: &store, own, parents };
            assembly.fill(scratch)?;
            let manifest = assembly.manifest(task)?;
            Ok((store, manifest))
        });
        delete(scratch)?;
        assembled.map_err(|error| error.context(format!("rescale_from(\"{}\", ..)", self.application)))
    }
}

struct Assembly<'a> {
    predecessor: &'a Predecessor,
    old: &'a [OldTask],
    parts: &'a GraphParts,
    store: &'a StateStore,
    /// The shards of the new task, and the old tasks that have them.
    own: Shards,
    parents: std::ops::Range<u32>,
}

impl Assembly<'_> {
    fn fill(&self, scratch: &Path) -> Result<()> {
        let mut held = BTreeMap::new();
        self.parents.clone().try_for_each(|parent| self.copy(parent, scratch, &mut held))?;
        let is_own = |hash| self.own.contains(&hash::shard_of(hash, SHARDS));
        for operator in &self.parts.operators {
            let divide = || match heirs_of(operator.name(), self.parts) {
                Heirs::ByShard => operator.divide(self.store, &is_own),
                Heirs::First => operator.divide(self.store, &|_| true),
                Heirs::None => Ok(()),
            };
            guard::call(Place::OpenState, divide)?
                .map_err(|error| error.context(format!("operator `{}`", operator.name())))?;
        }
        self.parts.inboxes.iter().try_for_each(|inbox| {
            inbox.fill(self.store, self.in_flight(inbox, held.remove(&inbox.shuffle).unwrap_or_default())?)
        })
    }

    /// Fetches the checkpoint of an old task, and copies the rows that this one inherits. Adds the records in its inboxes to `held`.
    fn copy(&self, parent: u32, scratch: &Path, held: &mut BTreeMap<String, Vec<Shuffled>>) -> Result<()> {
        let checkpoint = &self.old[parent as usize].checkpoint;
        make_empty(scratch)?;
        let fetched = Arc::new(LocalSnapshotStore::open(&scratch.join("checkpoints"))?);
        Checkpoints::new(&self.predecessor.storage.checkpoints).fetch(
            checkpoint,
            &fetched,
            &scratch.join("files"),
            Need::Now,
        )?;
        fetched.publish(checkpoint.manifest.batch, &checkpoint.manifest.encode()?)?;
        let incomplete = || Error::new(ErrorKind::Restore, format!("checkpoint {} is incomplete", checkpoint.name));
        let snapshot = Snapshot::newest(fetched)?.snapshot.ok_or_else(incomplete)?;
        let reader = StateReader::open(&snapshot, &scratch.join("state"))?;
        let routes = Routes::stored(&self.old[parent as usize].manifest)?;
        for operator in &checkpoint.manifest.operators {
            if let Some(shuffle) =
                operator.name.strip_suffix(INHERITED).and_then(|name| routes.name_in(self.parts, name))
            {
                held.entry(shuffle).or_default().extend(Inbox::stored(&reader, &operator.name)?);
            }
            let ranges = self.inherited(&operator.name, parent);
            if !ranges.is_empty() {
                let imported = self.store.import(&reader, &operator.name, &ranges);
                imported
                    .map_err(|error| Error::from(error).context(format!("operator `{}`", base_of(&operator.name))))?;
            }
        }
        Ok(())
    }

    /// Returns the shards of a stored operator that come from an old task.
    fn inherited(&self, stored: &str, parent: u32) -> Vec<Shards> {
        let before = self.predecessor.storage.count;
        match heirs_of(stored, self.parts) {
            Heirs::First if (self.own.start, parent) == (0, 0) => vec![shards_of(0, 1)],
            Heirs::First | Heirs::None => Vec::new(),
            Heirs::ByShard if !is_by_partition(stored) => vec![self.own.clone()],
            // A partition without keys of this task still has a watermark. What it says of other keys has no effect.
            Heirs::ByShard => {
                let partitions = self.store.options().partitions as u32;
                let source = |shards: &Shards| tasks_with(&overlap(shards, &self.own), before).next();
                let all = (0..partitions).map(|partition| shards_of(partition, partitions));
                all.filter(|shards| source(shards).unwrap_or(self.parents.start) == parent).collect()
            }
        }
    }

    /// Returns the records of a shuffle that the old tasks have `held` or not read, and that belong to this one.
    fn in_flight(&self, inbox: &Inbox, held: Vec<Shuffled>) -> Result<Vec<Shuffled>> {
        let mut records = Vec::new();
        let mut keep = |record: Shuffled| {
            let is_own = record.key.first().is_some_and(|shard| self.own.contains(&u16::from(*shard)));
            match unlabelled(&record)?.as_ref().map_or(Route::Nowhere, inbox.route) {
                Route::ByShard if is_own => records.push(record),
                Route::ToAll => records.push(record),
                Route::ByShard | Route::Nowhere => {}
            }
            Ok(())
        };
        held.into_iter().try_for_each(&mut keep)?;
        for parent in self.parents.clone() {
            read_in_flight(&self.predecessor.storage_of(parent), &self.old[parent as usize], inbox, &mut keep)?;
        }
        Ok(records)
    }

    fn manifest(&self, task: &Task) -> Result<Manifest> {
        let first = &self.old[self.parents.start as usize].manifest;
        let batches = self.parents.clone().map(|parent| self.old[parent as usize].manifest.batch);
        let routes = Routes::stored(first)?;
        let fingerprint = first.fingerprint.renamed(&|stored| routes.name_in(self.parts, stored));
        let mut accumulators = if task.number == 0 { shares::accumulators(self.old) } else { BTreeMap::new() };
        if self.parts.on_input_rules.is_some() || first.accumulators.contains_key(input_rules::NAME) {
            accumulators.insert(input_rules::NAME.into(), self.old[self.parents.start as usize].input_rules);
        }
        Ok(Manifest {
            application: task.id(),
            deployment: self.predecessor.deployment(task, first.deployment),
            batch: batches.max().unwrap_or(first.batch),
            zero: first.zero,
            interval_ms: first.interval_ms,
            fingerprint: fingerprint.placed_like(&self.parts.fingerprint),
            plans: 0,
            log: BlockId([0; 16]),
            runs: Vec::new(),
            // For this application, all sinks are new.
            sinks: Vec::new(),
            sources: shares::positions(self.old, self.parts)?,
            accumulators,
        })
    }
}

/// Refuses an old task that is far behind its shuffles.
pub(super) fn check_in_flight(storage: &TaskStorage, old: &OldTask, parts: &GraphParts) -> Result<()> {
    let mut bytes = 0;
    parts.inboxes.iter().try_for_each(|inbox| {
        read_in_flight(storage, old, inbox, &mut |record| {
            bytes += record.key.len() + record.value.len();
            if bytes <= IN_FLIGHT_LIMIT_BYTES {
                return Ok(());
            }
            Err(Error::configuration(format!(
                "more than {} MiB wait for {} in its shuffles. Start the application, let it catch up, and stop it again",
                IN_FLIGHT_LIMIT_BYTES >> 20,
                storage.task
            )))
        })
    })
}

fn read_in_flight(
    storage: &TaskStorage,
    old: &OldTask,
    inbox: &Inbox,
    visit: &mut dyn FnMut(Shuffled) -> Result<()>,
) -> Result<()> {
    let routes = Routes::stored(&old.manifest)?;
    let shuffle = routes.first_name(&inbox.shuffle);
    // A single task has no shuffles.
    if storage.task.count == 1 || !old.manifest.fingerprint.0.contains_key(shuffle) {
        return Ok(());
    }
    let positions = old.manifest.positions_of(shuffle).map_or(&[][..], Vec::as_slice);
    storage.log.read_shuffled(shuffle, positions, visit)
}
