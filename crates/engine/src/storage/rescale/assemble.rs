//! Makes the first checkpoint of a task from those of the old tasks, by copying ranges of shards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millpond_state::{StateReader, StateStore};
use millpond_wal::durable::delete;

use super::shares::{self, Heirs, Shards, base_of, heirs_of, shards_of, tasks_with};
use super::{NewProgram, OldTask, Predecessor};
use crate::operators::program::Program;
use crate::operators::shuffle::inbox::{INHERITED, Inbox, Route};
use crate::operators::state::{ENTRIES, PAGES, Parent, Rescaled, Share, is_by_partition};
use crate::protocol::manifest::Manifest;
use crate::protocol::routes::Routes;
use crate::protocol::settings::{SHARDS, Settings};
use crate::storage::checkpoints::Checkpoints;
use crate::storage::fit;
use millpond_connector::cluster::{Shuffled, Task, TaskStorage};
use millpond_connector::codec;
use millpond_connector::error::{Error, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::remedy::DRAINING;
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

/// Maximum size of the records on their way to one old task. A new task processes them in a single batch.
pub(super) const IN_FLIGHT_LIMIT_BYTES: usize = 64 << 20;

impl Predecessor {
    /// Returns the state of a new task, and the manifest for its first checkpoint. `open` creates an empty store with the given number of
    /// partitions. `scratch` is deleted afterwards.
    ///
    /// # Errors
    /// Fails if the old application has not stopped, or if this program cannot continue it.
    pub(crate) fn assemble(
        &self,
        storage: &TaskStorage,
        settings: &Settings,
        parts: &Program,
        scratch: &Path,
        open: impl FnOnce(usize) -> Result<StateStore>,
    ) -> Result<(StateStore, Manifest)> {
        let (task, before) = (&storage.task, self.storage.count);
        let divided = self.divided.as_ref().map(|describe| describe(&parts.shuffles.earlier));
        let unfit = |error| {
            Error::configuration(format!("a single task continues several only with their program, but {error}"))
        };
        let assembled =
            divided.as_ref().map_or(Ok(parts), |divided| divided.as_ref().map_err(unfit)).and_then(|divided| {
                let program = NewProgram { parts, divided };
                let old = self.sealed(storage, settings, program)?;
                let store = open(old[0].checkpoint.manifest.partitions as usize)?;
                let heirs = parts
                    .state
                    .operators
                    .iter()
                    .map(|operator| heirs_of(operator.name(), program))
                    .chain([Heirs::ByShard]);
                let parents = BTreeSet::from_iter(heirs.flat_map(|heirs| heirs.parents(task, before, &(0..SHARDS))));
                let assembly = Assembly {
                    predecessor: self,
                    old: &old,
                    program,
                    store: &store,
                    task,
                    own: shards_of(task.number, task.count),
                    parents,
                };
                let manifest = assembly.manifest()?;
                assembly.fill(scratch, &manifest)?;
                Ok((store, manifest))
            });
        delete(scratch)?;
        assembled.map_err(|error| self.at(error))
    }
}

struct Assembly<'a> {
    predecessor: &'a Predecessor,
    old: &'a [OldTask],
    program: NewProgram<'a>,
    store: &'a StateStore,
    task: &'a Task,
    /// The shards of the new task.
    own: Shards,
    /// The old tasks from which it inherits anything.
    parents: BTreeSet<u32>,
}

impl Assembly<'_> {
    fn fill(&self, scratch: &Path, manifest: &Manifest) -> Result<()> {
        let (mut held, mut readers, before) = (BTreeMap::new(), BTreeMap::new(), self.predecessor.storage.count);
        for &parent in &self.parents {
            let scratch = scratch.join(parent.to_string());
            match self.copy(parent, &scratch, &mut held)? {
                Some(reader) => _ = readers.insert(parent, reader),
                None => delete(&scratch)?,
            }
        }
        let NewProgram { parts, divided } = self.program;
        for operator in &parts.state.operators {
            let heirs = heirs_of(operator.name(), self.program);
            let parent = |(place, number): (usize, u32)| {
                let old = &self.old[number as usize].manifest;
                Parent {
                    share: heirs.share(number, before),
                    clock_ms: clock_ms(old, old.routes.is_some()),
                    reader: readers.get(&number).filter(|_| place > 0),
                }
            };
            let partitions = self
                .partitions(heirs)
                .map(|(shards, parents)| (shards, parents.into_iter().enumerate().map(parent).collect()))
                .collect();
            let heritage = Rescaled {
                store: self.store,
                share: heirs.share(self.task.number, self.task.count),
                clock_ms: clock_ms(manifest, parts.graph.is_divided),
                was_divided: before > 1,
                partitions,
            };
            guard::call(Place::OpenState, || operator.divide(&heritage))?
                .map_err(|error| error.context(format!("operator `{}`", operator.name())))?;
        }
        divided.shuffles.inboxes.iter().try_for_each(|inbox| {
            match self.in_flight(inbox, held.remove(&inbox.shuffle).unwrap_or_default())? {
                records if parts.graph.is_divided => inbox.fill(self.store, records),
                records if records.iter().all(|record| matches!(inbox.is_of_program(record), Ok(false))) => Ok(()),
                _ => Err(Error::configuration(format!(
                    "the old application has run again after its check, and left records in shuffle `{}`. A single task has no shuffles, \
                     so delete the topics and the directory of this application, and give it two tasks",
                    inbox.shuffle
                ))),
            }
        })
    }

    /// Fetches the checkpoint of an old task, and copies the rows that this one inherits. Adds the records in its inboxes to `held`.
    /// Returns the checkpoint if it has rows to merge.
    fn copy(
        &self,
        parent: u32,
        scratch: &Path,
        held: &mut BTreeMap<String, Vec<Shuffled>>,
    ) -> Result<Option<StateReader>> {
        let checkpoint = &self.old[parent as usize].checkpoint;
        let reader = Checkpoints::new(&self.predecessor.storage.checkpoints).reader(checkpoint, scratch)?;
        let routes = Routes::stored(&self.old[parent as usize].manifest)?;
        let (has_shards, mut merges) = (self.with_shards().contains(&parent), false);
        for operator in &checkpoint.manifest.operators {
            if let Some(shuffle) = operator
                .name
                .strip_suffix(INHERITED)
                .filter(|_| has_shards)
                .and_then(|name| routes.name_in(self.program.divided, name))
            {
                held.entry(shuffle).or_default().extend(Inbox::stored(&reader, &operator.name)?);
            }
            let (name, heirs) = (&operator.name, heirs_of(&operator.name, self.program));
            let (mut ranges, mut share) = (Vec::new(), Share::All);
            // Marks are in every shard, whatever the keys.
            if is_by_partition(name) || heirs != Heirs::ByShard && operator.kind == "marks" {
                for (shards, parents) in self.partitions(heirs).filter(|(_, parents)| parents.contains(&parent)) {
                    if parents[0] == parent { ranges.push(shards) } else { merges = true }
                }
            } else if heirs == Heirs::ByShard {
                ranges.extend(has_shards.then(|| self.own.clone()));
            } else if heirs.parents(self.task, self.predecessor.storage.count, &self.own).contains(&parent) {
                (ranges, share) = (vec![shards_of(0, 1)], heirs.share(self.task.number, self.task.count));
            }
            let has_owner = share != Share::All && (name.ends_with(PAGES) || name.ends_with(ENTRIES));
            let is_own = |mut key: &[u8]| {
                if has_owner {
                    codec::take::<Vec<u8>>(&mut key).is_some_and(|owner| share.has(&owner))
                } else {
                    share.has(key)
                }
            };
            if !ranges.is_empty() {
                let imported = self.store.import_keys(&reader, name, &ranges, &is_own);
                imported.map_err(|error| Error::from(error).context(format!("operator `{}`", base_of(name))))?;
            }
        }
        Ok(merges.then_some(reader))
    }

    /// Returns the shards of each partition, and the old tasks that have state of it.
    fn partitions(&self, heirs: Heirs) -> impl Iterator<Item = (Shards, Vec<u32>)> {
        let count = self.store.options().partitions as u32;
        let all = (0..count).map(move |partition| shards_of(partition, count));
        all.map(move |shards| (shards.clone(), heirs.parents(self.task, self.predecessor.storage.count, &shards)))
    }

    /// Returns the old tasks that have the shards of this one.
    fn with_shards(&self) -> std::ops::Range<u32> {
        tasks_with(&self.own, self.predecessor.storage.count)
    }

    /// Returns the records of a shuffle that the old tasks have `held` or not read, and that belong to this one.
    fn in_flight(&self, inbox: &Inbox, held: Vec<Shuffled>) -> Result<Vec<Shuffled>> {
        let mut records = Vec::new();
        let mut keep = |record: Shuffled| {
            let is_own = record.key.first().is_some_and(|shard| self.own.contains(&u16::from(*shard)));
            match inbox.route_of(&record)? {
                Route::ByShard if is_own => records.push(record),
                Route::ToAll => records.push(record),
                Route::ByShard | Route::Nowhere => {}
            }
            Ok(())
        };
        held.into_iter().try_for_each(&mut keep)?;
        for parent in self.with_shards() {
            read_in_flight(&self.predecessor.storage_of(parent), &self.old[parent as usize], inbox, &mut keep)?;
        }
        Ok(records)
    }

    fn manifest(&self) -> Result<Manifest> {
        let first = &self.old[self.with_shards().start as usize].manifest;
        let batches = self.parents.iter().map(|parent| self.old[*parent as usize].manifest.batch.as_ms());
        let (task, mut batch_ms) = (self.task, batches.fold(0, u64::max));
        let NewProgram { parts, divided } = self.program;
        let (_, zero_ms) = clock_ms(first, parts.graph.is_divided);
        // Panes that wait for their slide need a time between the last one and the first batch.
        while first.interval_ms == 1
            && divided.graph.is_divided
            && parts
                .graph
                .slides_ms
                .iter()
                .any(|slide_ms| *slide_ms > 1 && (batch_ms - zero_ms).is_multiple_of(*slide_ms))
        {
            batch_ms += 1;
        }
        let routes = Routes::stored(first)?;
        let fingerprint = match self.program.merges_all() {
            true => parts.graph.fingerprint.clone(),
            false => {
                first.fingerprint.renamed(&|stored| routes.name_in(parts, stored)).placed_like(&parts.graph.fingerprint)
            }
        };
        let accumulators = if task.number == 0 { shares::accumulators(self.old) } else { BTreeMap::new() };
        Ok(Manifest {
            application: task.id(),
            deployment: self.predecessor.deployment(task, first.deployment),
            batch: BatchTime::from_ms(batch_ms),
            zero: first.zero,
            interval_ms: first.interval_ms,
            fingerprint,
            plans: 0,
            log: BlockId([0; 16]),
            runs: Vec::new(),
            // For this application, all sinks are new.
            sinks: Vec::new(),
            sources: shares::positions(self.old, parts)?,
            accumulators,
            routes: None,
            additions: None,
            parser: first.parser,
            has_older_rows: Some(self.old.iter().any(|old| old.manifest.has_older_rows != Some(false))),
            erased: None,
        })
    }
}

/// Returns the last batch of a task, and the time from which it counts slides.
fn clock_ms(manifest: &Manifest, has_common_zero: bool) -> (u64, u64) {
    let zero_ms = manifest.zero.as_ms();
    (manifest.batch.as_ms(), if has_common_zero { zero_ms % manifest.interval_ms } else { zero_ms })
}

/// Refuses an old task that is far behind its shuffles, or whose records in them would get other steps or have no place.
pub(super) fn check_in_flight(
    storage: &TaskStorage,
    old: &OldTask,
    program: NewProgram<'_>,
    directory: &Path,
) -> Result<()> {
    let (parts, routes, files) =
        (program.divided, Routes::stored(&old.manifest)?, Checkpoints::new(&storage.checkpoints));
    let has_records = |inbox: &Inbox| {
        let (mut waits, shuffle) = (false, routes.first_name(&inbox.shuffle));
        read_in_flight(storage, old, inbox, &mut |record| inbox.is_of_program(&record).map(|is| waits |= is))?;
        Ok::<_, Error>(waits || fit::holds_records((&files, &old.checkpoint), (shuffle, inbox), directory)?)
    };
    for inbox in parts.shuffles.inboxes.iter().filter(|_| program.merges_all()) {
        if has_records(inbox)? {
            return Err(Error::configuration(format!(
                "records wait in shuffle `{}`, and a single task has no shuffles. Run the old application with {DRAINING} until they are through, \
                 and stop it again. Or choose two tasks, with another id and directory; one process can run both",
                inbox.shuffle
            )));
        }
    }
    for inbox in routes.with_other_steps(parts).filter(|_| !parts.graph.accepts_change()) {
        if has_records(inbox)? {
            return Err(Error::configuration(format!(
                "the steps before or after shuffle `{}` have changed, but records of the old application wait in it, and could get a step \
                 twice or not at all. Run the old application with {DRAINING} until they are through, and stop it again; or accept that for this \
                 start: accept_changed_program()",
                inbox.shuffle
            )));
        }
    }
    let mut bytes = 0;
    parts.shuffles.inboxes.iter().try_for_each(|inbox| {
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
    old.read_shuffled(storage, shuffle, visit)
}
