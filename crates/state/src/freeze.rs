//! A frozen batch: the changes since the previous freeze, to be written to the database and to be kept for the next snapshot.

use crate::database::Layout;
use crate::erased::AnyOperator;
use crate::error::{Error, Result};
use crate::evict::spill_rows;
use crate::files;
use crate::rows::Rows;
use crate::shared::Shared;
use crate::store::{ParallelFor, lock, on_this_thread};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};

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
    /// Whether the rows are complete. Otherwise the partition has them.
    is_encoded: bool,
    files: Vec<PathBuf>,
    shared: Arc<Shared>,
    /// Bytes last reported to the meter.
    reported: u64,
}

impl FrozenPart {
    pub(crate) fn new(files: Vec<PathBuf>, shared: &Arc<Shared>) -> Self {
        FrozenPart { rows: Rows::default(), is_encoded: false, files, shared: shared.clone(), reported: 0 }
    }

    /// Adds the rows, which are complete.
    pub(crate) fn add(&mut self, rows: Rows) -> Result<()> {
        (self.rows, self.is_encoded) = (rows, true);
        self.shared.meter.report(&mut self.reported, self.rows.memory_bytes() as u64);
        if self.shared.is_over() && !self.rows.is_empty() {
            // No room for a second copy of the changes. They remain readable in the table.
            self.spill()?;
        }
        Ok(())
    }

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
    name: String,
    layout: Layout,
    /// Does not keep values of the program alive.
    operator: Weak<AnyOperator>,
    /// In partition order.
    parts: Vec<FrozenPart>,
}

impl FrozenOperator {
    pub(crate) fn new(operator: &Arc<AnyOperator>, parts: Vec<FrozenPart>) -> Self {
        let (name, layout) = (operator.shared.name.clone(), operator.shared.layout());
        FrozenOperator { name, layout, operator: Arc::downgrade(operator), parts }
    }

    /// Encodes what is left. Partitions that tasks have locked come last.
    fn encode(&mut self, freeze: u64) -> Result<()> {
        let mut waits = false;
        while self.parts.iter().any(|part| !part.is_encoded) {
            let operator = self.operator.upgrade();
            let operator =
                operator.ok_or_else(|| Error::misuse("frozen changes cannot be saved without their store"))?;
            let mut is_stuck = true;
            for (index, part) in self.parts.iter_mut().enumerate() {
                while !part.is_encoded && operator.encode_partition(index, freeze, part, waits)? {
                    (is_stuck, waits) = (false, false);
                }
            }
            waits = is_stuck;
        }
        Ok(())
    }
}

/// The changes of a batch, and of earlier batches that were not frozen.
///
/// The first changes are encoded at the freeze. The others are encoded by [`save`](Self::save), or by a task that changes the
/// same key.
///
/// Pass it to [`write_behind`](crate::StateStore::write_behind) once the batch has committed. Dropping it before that
/// makes the store unusable, because memory and database no longer match.
///
/// ```
/// use millpond_state::{OperatorSpec, StateStore, StoreOptions, on_this_thread};
///
/// /// Encodes half of the partitions on another thread.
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

    /// Returns the number of changed keys that are encoded, not counting spilled ones. After [`save`](Self::save), all are.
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
    /// Can run concurrently with later batches. Blocks while tasks have locked the last partitions to be encoded, so the
    /// calling thread must not have locked one itself.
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
    /// ```
    /// # fn f(mut frozen: millpond_state::Frozen, on_two_threads: millpond_state::ParallelFor<'_>) -> millpond_state::Result<()> {
    /// frozen.save_in(2, on_two_threads)
    /// # }
    /// ```
    ///
    /// # Errors
    /// As above.
    pub fn save_in(&mut self, files: usize, run: ParallelFor<'_>) -> Result<()> {
        let saved = self.save_rows(files, run);
        self.shared.guard(saved)
    }

    fn save_rows(&mut self, files: usize, run: ParallelFor<'_>) -> Result<()> {
        self.operators.iter_mut().try_for_each(|operator| operator.encode(self.number))?;
        // A task may have failed to encode a value.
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
        fail::fail_point!(crate::failpoints::STATE_WRITTEN);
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
