//! A frozen batch: the changes since the previous freeze, to be written to the database and to be kept for the next snapshot.

use crate::database::Layout;
use crate::error::{Error, Result};
use crate::evict::spill_rows;
use crate::files;
use crate::prefetch::AHEAD;
use crate::rows::Rows;
use crate::shared::Shared;
use crate::store::{ParallelFor, lock, on_this_thread};
use crate::table::{DIRTY, OCCUPIED, STORED};
use crate::task::Core;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// Number of rows per operator from which the database takes over the table file. It merges fewer rows in memory, because
/// each file that it takes over makes lookups slower until it is compacted.
const TABLE_FILE_ROWS: usize = 10_000;
/// The same if the rows are at least a tenth of all keys. Merging a few such files costs less than inserting their rows.
const LARGE_SHARE_ROWS: usize = 2000;
/// The same for large rows, which the database would only compress and write a second time.
const TABLE_FILE_BYTES: u64 = 4 << 20;

/// A table file with changes of one operator.
#[derive(Clone)]
pub(crate) struct ChangeFile {
    pub(crate) operator: String,
    pub(crate) path: PathBuf,
}

/// The changes of one partition: rows in memory, and files that were already spilled.
pub(crate) struct FrozenPart {
    rows: Rows,
    files: Vec<PathBuf>,
    shared: Arc<Shared>,
    /// Bytes last reported to the meter.
    reported: u64,
}

impl Core {
    /// Copies the changes since the last freeze. `settled` says that all earlier freezes have been written to the database.
    pub(crate) fn freeze(&mut self, settled: bool) -> Result<FrozenPart> {
        for position in self.removed.drain(..if settled { self.removed.len() } else { 0 }) {
            let entry = &self.table.entries[position as usize];
            if entry.flags & (OCCUPIED | DIRTY) == OCCUPIED && entry.row.stored().is_empty() {
                self.table.remove(position);
            }
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        let mut rows = Rows::with_capacity(dirty.len(), self.table.usual_row_bytes());
        if dirty.len() > self.table.entries.len() / 4 {
            // One sequential pass is faster than many random accesses.
            dirty = Vec::from_iter(0..self.table.entries.len() as u32);
        }
        for (number, &position) in dirty.iter().enumerate() {
            dirty.get(number + 2 * AHEAD).into_iter().for_each(|later| self.table.prefetch(*later));
            dirty.get(number + AHEAD).into_iter().for_each(|later| self.table.prefetch_row(*later));
            let entry = &mut self.table.entries[position as usize];
            if entry.flags & DIRTY != 0 {
                let (key, stored) = entry.row.parts();
                rows.push(entry.shard, key, stored).map_err(|error| error.context(self.operator.named()))?;
                self.removed.extend(stored.is_empty().then_some(position));
                entry.flags = entry.flags & !DIRTY | STORED;
            }
        }
        self.report();
        let (files, shared) = (std::mem::take(&mut self.spills), &self.operator.shared);
        let mut part = FrozenPart { rows, files, shared: shared.clone(), reported: 0 };
        shared.meter.report(&mut part.reported, part.rows.memory_bytes() as u64);
        if shared.is_over() && !part.rows.is_empty() {
            // No room for a second copy of the changes. They remain readable in the table.
            part.spill()?;
        }
        Ok(part)
    }
}

impl FrozenPart {
    /// Moves the rows to a file outside the database.
    fn spill(&mut self) -> Result<()> {
        let rows = std::mem::take(&mut self.rows);
        self.files.extend(spill_rows(&self.shared, rows)?);
        self.free();
        Ok(())
    }

    /// Frees the rows, which are in a file.
    fn free(&mut self) {
        self.rows = Rows::default();
        self.shared.meter.report(&mut self.reported, 0);
    }
}

impl Drop for FrozenPart {
    fn drop(&mut self) {
        self.shared.meter.report(&mut self.reported, 0);
    }
}

/// The changes of one operator.
pub(crate) struct FrozenOperator {
    pub(crate) name: String,
    pub(crate) layout: Layout,
    /// In partition order.
    pub(crate) parts: Vec<FrozenPart>,
}

/// The changes of a batch, and of earlier batches that were not frozen.
///
/// Pass it to [`write_behind`](crate::StateStore::write_behind) once the batch has committed. Dropping it before that
/// makes the store unusable, because memory and database no longer match.
///
/// ```
/// use millpond_state::{OperatorSpec, StateStore, StoreOptions, on_this_thread};
///
/// /// Freezes half of the partitions on another thread.
/// fn on_two_threads(n: usize, work: &(dyn Fn(usize) + Sync)) {
///     std::thread::scope(|threads| {
///         threads.spawn(|| on_this_thread(n / 2, work));
///         (n / 2..n).for_each(work);
///     });
/// }
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// let store = StateStore::open(&live, None, StoreOptions::default())?;
/// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// let frozen = store.freeze(1, &on_two_threads)?;
/// // The next batch can run now, even before batch 1 commits.
/// println!("batch {} changed {} keys", frozen.batch(), frozen.rows());
/// store.write_behind(frozen)?;
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[must_use = "frozen changes must be written behind"]
pub struct Frozen {
    pub(crate) shared: Arc<Shared>,
    pub(crate) number: u64,
    pub(crate) batch: u64,
    pub(crate) operators: Vec<FrozenOperator>,
    /// Table files with the changes, after [`save`](Self::save).
    saved: Vec<ChangeFile>,
    /// Number of keys of each operator at the freeze.
    pub(crate) keys: BTreeMap<String, u64>,
    pub(crate) written: bool,
    /// Whether a restart would take long to make the saved changes again.
    pub(crate) is_large: bool,
    pub(crate) is_prepared: bool,
}

impl Frozen {
    /// Returns the batch whose final state this is.
    pub fn batch(&self) -> u64 {
        self.batch
    }

    /// Returns the number of changed keys that are in memory.
    pub fn rows(&self) -> usize {
        self.operators.iter().flat_map(|operator| &operator.parts).map(|part| part.rows.len()).sum()
    }

    pub(crate) fn new(shared: &Arc<Shared>, number: u64, batch: u64) -> Self {
        let (operators, saved, keys) = (Vec::new(), Vec::new(), BTreeMap::new());
        Frozen {
            shared: shared.clone(),
            number,
            batch,
            operators,
            saved,
            keys,
            written: false,
            is_large: false,
            is_prepared: false,
        }
    }

    /// Writes the changes to files outside the database. Call it before the batch has committed, so that less remains to
    /// be done afterwards.
    ///
    /// Can run concurrently with later batches.
    ///
    /// ```
    /// use millpond_state::{OperatorSpec, StateStore, StoreOptions, on_this_thread};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
    /// let mut frozen = store.freeze(1, &on_this_thread)?;
    /// frozen.save()?;
    /// // Once the batch has committed:
    /// store.write_behind(frozen)?;
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// A failed write, after which the store is unusable.
    pub fn save(&mut self) -> Result<()> {
        self.save_in(1, &on_this_thread)
    }

    /// Like [`save`](Self::save), but divides large changes into up to `files` files, which `run` can write at the same time. The
    /// database has more to merge afterwards, so this is for the last save before a stop.
    ///
    /// # Errors
    /// As above.
    pub fn save_in(&mut self, files: usize, run: ParallelFor<'_>) -> Result<()> {
        let saved = self.save_rows(files, run);
        self.shared.guard(saved)
    }

    fn save_rows(&mut self, files: usize, run: ParallelFor<'_>) -> Result<()> {
        self.shared.check_poison()?;
        for FrozenOperator { name, layout, parts, .. } in &mut self.operators {
            let rows: usize = parts.iter().map(|part| part.rows.len()).sum();
            let spilled =
                parts.iter().flat_map(|part| &part.files).filter_map(|file| Some(file.metadata().ok()?.len()));
            self.is_large |= rows >= TABLE_FILE_ROWS || spilled.sum::<u64>() >= TABLE_FILE_BYTES;
            if rows == 0 || self.saved.iter().any(|saved| saved.operator == *name) {
                continue;
            }
            let bytes: usize = parts.iter().map(|part| part.rows.memory_bytes()).sum();
            let keys = self.keys.get(name).map_or(0, |keys| *keys as usize);
            let is_large = rows >= (keys / 10).clamp(LARGE_SHARE_ROWS, TABLE_FILE_ROWS)
                || bytes as u64 >= self.shared.options.write_buffer_bytes.min(TABLE_FILE_BYTES);
            let parts_per_file = parts.len().div_ceil(if is_large { files.max(1) } else { 1 });
            let jobs: Vec<_> = parts.chunks_mut(parts_per_file).map(|parts| Mutex::new((parts, None))).collect();
            run(jobs.len(), &|job| {
                let (parts, written) = &mut *lock(&jobs[job]);
                *written = Some(write_file(&self.shared, *layout, parts, is_large));
            });
            for job in &jobs {
                let written =
                    lock(job).1.take().ok_or_else(|| Error::misuse(format!("a part of `{name}` was not saved")))?;
                self.saved.extend(written?.map(|path| ChangeFile { operator: name.clone(), path }));
            }
        }
        Ok(())
    }

    /// Returns the table files with the changes, after [`save`](Self::save). What was spilled is older, and comes first.
    pub(crate) fn files(&self) -> Vec<ChangeFile> {
        let mut files = Vec::new();
        for FrozenOperator { name, parts, .. } in &self.operators {
            let spilled = parts.iter().flat_map(|part| &part.files);
            files.extend(spilled.map(|path| ChangeFile { operator: name.clone(), path: path.clone() }));
            files.extend(self.saved.iter().filter(|saved| saved.operator == *name).cloned());
        }
        files
    }

    /// Writes all changes to the database.
    pub(crate) fn write(&mut self) -> Result<()> {
        self.save_rows(1, &on_this_thread)?;
        let (database, files, mut small) = (&self.shared.database, self.files(), Vec::new());
        for FrozenOperator { name, parts, .. } in &self.operators {
            let left = small.len();
            small.extend(parts.iter().filter(|part| !part.rows.is_empty()).map(|part| (name.as_str(), &part.rows)));
            // Rows that are still in memory are merged there. Their file is for the next snapshot only.
            let spilled = parts.iter().map(|part| part.files.len()).sum();
            let ingested = if small.len() == left { usize::MAX } else { spilled };
            // The database moves the files, so it gets links of its own.
            let links = files.iter().filter(|file| file.operator == *name).take(ingested).map(|file| {
                let link = file.path.with_extension("link.sst");
                files::link_or_copy(&file.path, &link, true, false).map(|()| link)
            });
            database.ingest(name, links.collect::<Result<_>>()?)?;
        }
        if !small.is_empty() {
            database.write(small.into_iter())?;
        }
        millpond_connector::failpoints::reach(crate::failpoints::STATE_WRITTEN);
        database.steer_compaction()
    }
}

/// Writes the rows of consecutive partitions to one file. These are ranges of shards, so their sorted rows are in key order.
fn write_file(shared: &Shared, layout: Layout, parts: &mut [FrozenPart], frees_rows: bool) -> Result<Option<PathBuf>> {
    let mut file = shared.database.table_file(shared.spill_file(), layout);
    for part in parts {
        part.rows.sort();
        part.rows.iter().try_for_each(|(key, value)| file.put(key, value))?;
        if frees_rows {
            part.free();
        }
    }
    file.finish()
}

impl Drop for Frozen {
    fn drop(&mut self) {
        if !self.written {
            self.shared.poison(&format!("the frozen changes of batch {} were dropped", self.batch));
        }
    }
}
