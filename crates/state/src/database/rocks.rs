//! The only module that uses RocksDB: opening, sorted reads, scans, table files, hard links. RocksDB's WAL is disabled,
//! because the engine's log is the source of truth. Flushes are atomic across column families.
//!
//! For each new column family and each changed setting, RocksDB writes, syncs and parses the settings of all families. So a new
//! database creates its families at once, and those with tiny tables keep their settings.

use super::exit::{Busy, ClosedBeforeExit};
use super::merges::{Merges, STALLING_RUNS, TINY_BYTES, YOUTH};
use super::readers::Readers;
use super::rewrites::{SHORTEST_MANIFEST, beside_others};
use super::{EachRow, Found, Layout};
use crate::error::{Error, ErrorKind, Result};
use crate::files;
use crate::options::StoreOptions;
use crate::rows::Rows;
use crate::store::lock;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBWithThreadMode, IngestExternalFileOptions, MultiThreaded,
    Options, ReadOptions, SstFileWriter, WriteBatch, WriteOptions, checkpoint::Checkpoint,
};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

type Db = DBWithThreadMode<MultiThreaded>;

/// Returns the name of an operator's column family. The prefix distinguishes it from RocksDB's own `default`.
pub(super) fn family_name(operator: &str) -> String {
    format!("operator:{operator}")
}

impl Error {
    /// Wraps a RocksDB error. Only its text leaves this crate, not its type.
    pub(crate) fn database(doing: &str, what: &Path, source: rocksdb::Error) -> Self {
        let kind = match source.kind() {
            rocksdb::ErrorKind::Corruption => ErrorKind::Corrupt,
            _ => ErrorKind::Io,
        };
        let text = source.into_string();
        Error::new(kind, format!("cannot {doing} in {}: {text}", what.display()))
    }
}

pub(crate) struct RocksDatabase {
    pub(super) db: ClosedBeforeExit<Db>,
    pub(super) path: PathBuf,
    family_options: Options,
    /// For table files with [`Layout::Plain`].
    plain_options: Options,
    pub(super) writes: WriteOptions,
    pub(super) readers: Readers,
    pub(super) operators: Mutex<BTreeSet<String>>,
    /// The operators that have not changed since their last rewrite began.
    pub(super) rewritten: Mutex<BTreeSet<String>>,
    /// The families that were created in advance, and that no operator has taken yet.
    spare: Mutex<BTreeSet<String>>,
    opened: Instant,
    /// The settings of the operators that do not have their final ones yet.
    merges: Mutex<BTreeMap<String, Merges>>,
    /// The operators whose compactions are allowed, but not needed yet.
    allowed: Mutex<BTreeMap<String, Layout>>,
}

impl RocksDatabase {
    /// Opens or creates the database in `path`. `operators` lists the existing column families. If there are none,
    /// those that are `expected` are created.
    pub(crate) fn open(path: &Path, operators: &[String], expected: &[&str], options: &StoreOptions) -> Result<Self> {
        let _busy = Busy::opening()?;
        write_current(path)?;
        let plain_options = family_options(options, Layout::Plain);
        let mut family_options = family_options(options, Layout::Packed);
        family_options.set_disable_auto_compactions(options.defer_compaction);
        let mut db_options = family_options.clone();
        db_options.create_if_missing(true);
        // Otherwise, a missing family is damage.
        db_options.create_missing_column_families(operators.is_empty());
        db_options.set_atomic_flush(true);
        db_options.increase_parallelism(options.background_threads.max(2) as i32);
        db_options.set_max_background_jobs(options.background_threads.max(2) as i32);
        // Writes files out gradually. A burst of dirty pages would delay the log's fdatasync.
        db_options.set_bytes_per_sync(1 << 20);
        db_options.set_max_manifest_file_size(1 << 20);
        db_options.set_keep_log_file_num(2);
        db_options.set_log_level(rocksdb::LogLevel::Warn);
        db_options.set_stats_dump_period_sec(0);
        // Otherwise opening reads the properties of every table file.
        db_options.set_skip_stats_update_on_db_open(true);
        // By default, each column family would start 16 threads.
        db_options.set_max_file_opening_threads(options.background_threads.max(2) as i32);
        db_options.set_max_open_files(options.open_files_limit);
        if options.is_rewritten {
            let shortest = db_options.get_options_from_string(SHORTEST_MANIFEST);
            db_options = shortest.map_err(|error| Error::database("limit the manifest", path, error))?;
        }
        let spare = BTreeSet::from_iter(expected.iter().filter(|_| operators.is_empty()).map(|name| family_name(name)));
        let families = std::iter::once("default".to_string())
            .chain(operators.iter().map(|operator| family_name(operator)))
            .map(|name| ColumnFamilyDescriptor::new(name, family_options.clone()))
            .chain(spare.iter().map(|name| ColumnFamilyDescriptor::new(name, of_new(&family_options))));
        let db = Db::open_cf_descriptors(&db_options, path, families)
            .map_err(|error| Error::database("open the database", path, error))?;
        let mut writes = WriteOptions::default();
        writes.disable_wal(true);
        let merges = Mutex::new(operators.iter().map(|operator| (operator.clone(), Merges::USUAL)).collect());
        let (operators, opened) = (Mutex::new(operators.iter().cloned().collect()), Instant::now());
        Ok(RocksDatabase {
            db: ClosedBeforeExit::new(db, |db| db.cancel_all_background_work(true)),
            path: path.to_owned(),
            family_options,
            plain_options,
            writes,
            readers: Readers::default(),
            operators,
            rewritten: Mutex::default(),
            spare: Mutex::new(spare),
            opened,
            merges,
            allowed: Mutex::default(),
        })
    }

    pub(super) fn family(&self, operator: &str) -> Result<std::sync::Arc<rocksdb::BoundColumnFamily<'_>>> {
        self.db.cf_handle(&family_name(operator)).ok_or_else(|| {
            Error::misuse(format!("operator `{operator}` has no column family in {}", self.path.display()))
        })
    }

    pub(super) fn error(&self, doing: &str, error: rocksdb::Error) -> Error {
        Error::database(doing, &self.path, error)
    }

    pub(crate) fn create_operator(&self, operator: &str) -> Result<()> {
        if !lock(&self.spare).remove(&family_name(operator)) {
            self.db
                .create_cf(family_name(operator), &of_new(&self.family_options))
                .map_err(|error| self.error(&format!("create the column family of `{operator}`"), error))?;
        }
        lock(&self.merges).insert(operator.to_owned(), Merges::FIRST);
        lock(&self.operators).insert(operator.to_owned());
        Ok(())
    }

    pub(crate) fn drop_operator(&self, operator: &str) -> Result<()> {
        lock(&self.merges).remove(operator);
        lock(&self.allowed).remove(operator);
        self.db
            .drop_cf(&family_name(operator))
            .map_err(|error| self.error(&format!("drop the column family of `{operator}`"), error))?;
        lock(&self.operators).remove(operator);
        Ok(())
    }

    /// Reads the stored values of sorted `keys`. `found` receives each key's position and value; `None` if the key does
    /// not exist.
    pub(crate) fn get_sorted(&self, operator: &str, layout: Layout, keys: &[&[u8]], found: Found<'_>) -> Result<()> {
        /// Keys per call, because the values of one call are pinned together.
        const CHUNK: usize = 4096;
        let family = self.family(operator)?;
        let mut options = ReadOptions::default();
        options.fill_cache(layout == Layout::Packed);
        // By default, RocksDB counts each step in a thread-local. Single keys are also read on the program's threads, which may use that.
        if keys.len() > 1 {
            rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::Disable);
        }
        for (chunk, keys) in keys.chunks(CHUNK).enumerate() {
            let values =
                self.readers.read(keys, |keys| self.db.batched_multi_get_cf_opt(&family, keys, true, &options));
            for (position, value) in values.into_iter().enumerate() {
                let value = value.map_err(|error| self.error(&format!("read keys of `{operator}`"), error))?;
                found(chunk * CHUNK + position, value.as_deref())?;
            }
        }
        Ok(())
    }

    /// Passes the rows in `[from, to)` to `each` in key order, until it returns false. Without `to`, scans to the end.
    pub(crate) fn scan<E: From<Error>>(
        &self,
        operator: &str,
        from: &[u8],
        to: Option<Vec<u8>>,
        each: EachRow<'_, E>,
    ) -> Result<(), E> {
        let family = self.family(operator)?;
        let mut options = ReadOptions::default();
        // A scan would evict the blocks of point reads from the cache.
        options.fill_cache(false);
        if let Some(to) = to {
            options.set_iterate_upper_bound(to);
        }
        let mut rows = self.db.raw_iterator_cf_opt(&family, options);
        rows.seek(from);
        while let Some((key, value)) = rows.item() {
            if !each(key, value)? {
                return Ok(());
            }
            rows.next();
        }
        rows.status().map_err(|error| self.error(&format!("scan the keys of `{operator}`"), error))?;
        Ok(())
    }

    /// Returns a writer for a table file outside the database.
    pub(crate) fn table_file(&self, path: PathBuf, layout: Layout) -> RocksTableFile<'_> {
        let options = if layout == Layout::Plain { &self.plain_options } else { &self.family_options };
        RocksTableFile { writer: None, options, path, rows: 0 }
    }

    /// Moves table files into an operator's column family, atomically. Their rows replace existing ones. No key may be
    /// in more than one file.
    pub(crate) fn ingest(&self, operator: &str, files: Vec<PathBuf>) -> Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        let family = self.family(operator)?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        let ingested = self.db.ingest_external_file_cf_opts(&family, &options, files);
        lock(&self.rewritten).remove(operator);
        ingested.map_err(|error| self.error(&format!("ingest table files of `{operator}`"), error))
    }

    /// Writes small changes of several operators in one atomic batch.
    pub(crate) fn write<'r>(&self, changes: impl Iterator<Item = (&'r str, &'r Rows)>) -> Result<()> {
        let (mut batch, mut changed) = (WriteBatch::default(), BTreeSet::new());
        for (operator, rows) in changes {
            changed.insert(operator);
            let family = self.family(operator)?;
            for (key, value) in rows.iter() {
                match value {
                    Some(value) => batch.put_cf(&family, key, value),
                    None => batch.delete_cf(&family, key),
                }
            }
        }
        let written = self.db.write_opt(batch, &self.writes);
        lock(&self.rewritten).retain(|operator| !changed.contains(&**operator));
        written.map_err(|error| self.error("write changes", error))
    }

    /// Flushes, and hard-links the current state into the new directory `to`.
    pub(crate) fn link(&self, to: &Path) -> Result<()> {
        // A database opens only with the names of all its families.
        let mut spare = lock(&self.spare);
        while let Some(family) = spare.first() {
            self.db.drop_cf(family).map_err(|error| self.error("drop an unused column family", error))?;
            spare.pop_first();
        }
        Checkpoint::new(&*self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(to))
            .map_err(|error| self.error("link a checkpoint", error))
    }

    pub(super) fn tables(&self) -> Result<Vec<rocksdb::LiveFile>> {
        self.db.live_files().map_err(|error| self.error("list table files", error))
    }

    pub(crate) fn table_names(&self) -> Result<HashSet<String>> {
        Ok(self.tables()?.into_iter().map(|file| file.name).collect())
    }

    /// Returns the size of the table files in bytes, by operator.
    pub(crate) fn table_bytes(&self) -> Result<BTreeMap<String, u64>> {
        let mut bytes = BTreeMap::new();
        for file in self.tables()? {
            if let Some(operator) = file.column_family_name.strip_prefix("operator:") {
                *bytes.entry(operator.to_string()).or_default() += file.size as u64;
            }
        }
        Ok(bytes)
    }

    /// Returns the memory used by indexes and filters of table files.
    pub(crate) fn index_bytes(&self) -> u64 {
        let operators = lock(&self.operators);
        let of = |operator: &String| {
            let family = self.db.cf_handle(&family_name(operator))?;
            self.db.property_int_value_cf(&family, rocksdb::properties::ESTIMATE_TABLE_READERS_MEM).ok()?
        };
        operators.iter().filter_map(of).sum()
    }

    /// Lets [`steer_compaction`](Self::steer_compaction) start the compactions of an operator that was opened without them.
    pub(crate) fn allow_compaction(&self, operator: &str, layout: Layout) {
        lock(&self.allowed).insert(operator.to_owned(), layout);
    }

    fn start_compaction(&self, operator: &str, layout: Layout) -> Result<()> {
        let blocks = format!("{{block_size={PLAIN_BLOCK_BYTES}}}");
        let mut settings = vec![("disable_auto_compactions", "false")];
        if layout == Layout::Plain {
            settings.extend([("compression", "kNoCompression"), ("block_based_table_factory", &blocks)]);
        }
        self.db
            .set_options_cf(&self.family(operator)?, &settings)
            .map_err(|error| self.error("start compactions", error))
    }

    /// Waits for the merge. If it fails, so does the next write.
    pub(super) fn merge_all(&self, operator: &str) -> Result<()> {
        self.db.compact_range_cf_opt(&self.family(operator)?, None::<&[u8]>, None::<&[u8]>, &beside_others());
        Ok(())
    }

    /// Adapts compactions to the age of the database and to its runs.
    pub(crate) fn steer_compaction(&self) -> Result<()> {
        let (mut merges, mut allowed) = (lock(&self.merges), lock(&self.allowed));
        if merges.is_empty() && allowed.is_empty() {
            return Ok(());
        }
        let (tables, is_young) = (self.tables()?, self.opened.elapsed() < YOUTH);
        let is_tiny = |operator: &String| runs(&tables, operator).iter().sum::<u64>() <= TINY_BYTES;
        let tiny = BTreeSet::from_iter(allowed.keys().filter(|operator| is_tiny(operator)).cloned());
        for (operator, current) in merges.iter_mut().filter(|(operator, _)| !tiny.contains(*operator)) {
            let wanted = match *current {
                _ if !is_young => Merges::USUAL,
                Merges::FIRST => Merges::FIRST,
                _ => Merges::in_youth(&runs(&tables, operator)),
            };
            if wanted != *current {
                let Merges { runs, widths: (least, most), larger_percent } = wanted;
                let universal =
                    format!("{{min_merge_width={least};max_merge_width={most};size_ratio={larger_percent}}}");
                let runs = runs.to_string();
                let settings =
                    [("level0_file_num_compaction_trigger", &*runs), ("compaction_options_universal", &universal)];
                self.db
                    .set_options_cf(&self.family(operator)?, &settings)
                    .map_err(|error| self.error("change the settings of compactions", error))?;
                *current = wanted;
            }
        }
        merges.retain(|operator, _| is_young || tiny.contains(operator));
        for (operator, layout) in allowed.clone() {
            let runs = runs(&tables, &operator).len();
            if tiny.contains(&operator) {
                if runs >= Merges::USUAL.runs {
                    self.merge_all(&operator)?;
                }
            } else if !is_young || runs >= Merges::USUAL.runs / 2 {
                self.start_compaction(&operator, layout)?;
                allowed.remove(&operator);
            }
        }
        Ok(())
    }

    /// Waits until no compaction is pending, for benchmarks.
    pub(crate) fn settle(&self) -> Result<()> {
        self.db
            .wait_for_compact(&rocksdb::WaitForCompactOptions::default())
            .map_err(|error| self.error("wait for compaction", error))
    }
}

/// Writes the file CURRENT, with which RocksDB finds the manifest of a restored checkpoint. Checkpoints do not include
/// it.
fn write_current(path: &Path) -> Result<()> {
    let names = files::names(path)?;
    if names.is_empty() {
        return Ok(());
    }
    let manifests: Vec<&String> = names.iter().filter(|name| name.starts_with("MANIFEST-")).collect();
    let [manifest] = manifests[..] else {
        return Err(Error::corrupt(format!(
            "{} holds {} files `MANIFEST-..` instead of one",
            path.display(),
            manifests.len()
        )));
    };
    let current = path.join("CURRENT");
    std::fs::write(&current, format!("{manifest}\n")).map_err(|error| Error::io("write", &current, error))
}

/// Returns the sizes of an operator's sorted runs in bytes, the newest first. A run is a file of level 0, or a whole later level.
fn runs(tables: &[rocksdb::LiveFile], operator: &str) -> Vec<u64> {
    let family = family_name(operator);
    let own: Vec<_> = tables.iter().filter(|file| file.column_family_name == family).collect();
    let runs = own.chunk_by(|file, next| file.level > 0 && file.level == next.level);
    runs.map(|run| run.iter().map(|file| file.size as u64).sum()).collect()
}

/// LZ4 looks for repetitions at fewer places. Most rows are soon merged and compressed again, so time matters more than size.
const LZ4_ACCELERATION: i32 = 8;

const PACKED_BLOCK_BYTES: usize = 16 << 10;
const PLAIN_BLOCK_BYTES: usize = 4 << 10;

fn family_options(options: &StoreOptions, layout: Layout) -> Options {
    let (block_bytes, compression) = match layout {
        Layout::Packed => (PACKED_BLOCK_BYTES, rocksdb::DBCompressionType::Lz4),
        Layout::Plain => (PLAIN_BLOCK_BYTES, rocksdb::DBCompressionType::None),
    };
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(options.block_cache_bytes as usize));
    table.set_block_size(block_bytes);
    table.set_bloom_filter(10.0, false);
    table.set_format_version(6);
    // Indexes and filters stay in memory outside the cache. If the cache were too small for them, each lookup would
    // read a filter again, which took five times as long in measurements.
    let mut family = Options::default();
    family.set_block_based_table_factory(&table);
    family.set_compression_type(compression);
    // A negative level is LZ4's acceleration. The other arguments are RocksDB's defaults.
    family.set_compression_options(-14, -LZ4_ACCELERATION, 0, 0);
    family.set_write_buffer_size(options.write_buffer_bytes as usize);
    // Each checkpoint adds a run of keys from the whole key space. Universal compaction merges runs of similar size and
    // leaves large ones alone. Leveled compaction would rewrite everything every few checkpoints.
    family.set_compaction_style(rocksdb::DBCompactionStyle::Universal);
    set_merges(&mut family, Merges::USUAL);
    family.set_level_zero_slowdown_writes_trigger(STALLING_RUNS as i32);
    family.set_level_zero_stop_writes_trigger(2 * STALLING_RUNS as i32);
    family
}

fn of_new(family: &Options) -> Options {
    let mut options = family.clone();
    set_merges(&mut options, Merges::FIRST);
    options
}

fn set_merges(family: &mut Options, Merges { runs, widths, larger_percent }: Merges) {
    // A process that dies every few seconds must get on with merging, or each life begins with more runs and slower
    // lookups. So one compaction merges few runs, and none merges everything because old values take much space.
    let mut universal = rocksdb::UniversalCompactOptions::default();
    universal.set_min_merge_width(widths.0 as i32);
    universal.set_max_merge_width(widths.1 as i32);
    universal.set_size_ratio(larger_percent as i32);
    universal.set_max_size_amplification_percent(i32::MAX);
    family.set_universal_compaction_options(&universal);
    family.set_level_zero_file_num_compaction_trigger(runs as i32);
}

/// Writer for a sorted table file. The file is created with its first row.
pub(crate) struct RocksTableFile<'a> {
    writer: Option<SstFileWriter<'a>>,
    options: &'a Options,
    path: PathBuf,
    rows: u64,
}

impl RocksTableFile<'_> {
    /// Adds a row. Keys must be in ascending order. `None` removes the key.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        if self.writer.is_none() {
            // Counting the comparisons of keys takes a tenth of the time.
            rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::Disable);
            let writer = SstFileWriter::create(self.options);
            writer.open(&self.path).map_err(|error| Error::database("create a table file", &self.path, error))?;
            self.writer = Some(writer);
        }
        let writer = self.writer.as_mut().expect("made above");
        self.rows += 1;
        match value {
            Some(value) => writer.put(key, value),
            None => writer.delete(key),
        }
        .map_err(|error| Error::database("write a table file", &self.path, error))
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.writer.as_ref().map_or(0, SstFileWriter::file_size)
    }

    /// Finishes and syncs the file. Returns `None` if it has no rows.
    pub(crate) fn finish(mut self) -> Result<Option<PathBuf>> {
        match &mut self.writer {
            None => Ok(None),
            Some(writer) => {
                writer.finish().map_err(|error| Error::database("finish a table file", &self.path, error))?;
                Ok(Some(self.path))
            }
        }
    }
}
