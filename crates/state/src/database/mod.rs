//! The database under the store: RocksDB, or a map in memory. The dispatch happens once per call, not per row.

#[cfg(feature = "rocksdb")]
mod exit;
mod memory;
#[cfg(feature = "rocksdb")]
mod merges;
#[cfg(feature = "rocksdb")]
mod readers;
#[cfg(feature = "rocksdb")]
mod rewrites;
#[cfg(feature = "rocksdb")]
mod rocks;
mod table;

#[cfg(not(feature = "rocksdb"))]
use crate::error::ErrorKind;
use crate::error::{Error, Result};
use crate::options::{StateBackend, StoreOptions};
use crate::rows::Rows;
use crate::snapshot::Manifest;
use memory::MemoryDatabase;
#[cfg(feature = "rocksdb")]
use rocks::{RocksDatabase, RocksTableFile};
use std::collections::{BTreeMap, HashSet};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use table::TableWriter;

/// Receives the position of a key and its stored value.
pub(crate) type Found<'a> = &'a mut dyn FnMut(usize, Option<&[u8]>) -> Result<()>;
/// Receives a key and its value, and returns whether the scan goes on.
pub(crate) type EachRow<'a, E> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<bool, E>;

/// How RocksDB writes and reads the table files of an operator. Files of both kinds can be mixed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Large, compressed blocks, which are cached.
    Packed,
    /// Small blocks as they are, which only the operating system caches. For small values: a lookup would decompress a thousand
    /// rows to read one, and take fresh memory for them.
    Plain,
}

pub(crate) enum Database {
    #[cfg(feature = "rocksdb")]
    Rocks(Box<RocksDatabase>),
    Memory(MemoryDatabase),
}

impl Database {
    /// Opens or creates the database in `path`. `operators` lists the existing column families, and `expected` those that may follow.
    pub(crate) fn open(path: &Path, operators: &[String], expected: &[&str], options: &StoreOptions) -> Result<Self> {
        Ok(match options.backend {
            #[cfg(feature = "rocksdb")]
            StateBackend::RocksDb => {
                Database::Rocks(Box::new(RocksDatabase::open(path, operators, expected, options)?))
            }
            #[cfg(not(feature = "rocksdb"))]
            StateBackend::RocksDb => {
                let _ = (operators, expected);
                return Err(Error::new(
                    ErrorKind::Mismatch,
                    "this program was built without RocksDB: enable the feature `rocksdb`, or keep the state in memory",
                ));
            }
            StateBackend::Memory => Database::Memory(MemoryDatabase::open(path, options)?),
        })
    }

    pub(crate) fn create_operator(&self, operator: &str) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.create_operator(operator),
            Database::Memory(memory) => {
                memory.create_operator(operator);
                Ok(())
            }
        }
    }

    pub(crate) fn drop_operator(&self, operator: &str) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.drop_operator(operator),
            Database::Memory(memory) => {
                memory.drop_operator(operator);
                Ok(())
            }
        }
    }

    /// Reads the stored values of sorted `keys`. `found` receives each key's position and value; `None` if the key does
    /// not exist.
    #[cfg_attr(not(feature = "rocksdb"), expect(unused_variables))]
    pub(crate) fn get_sorted(
        &self,
        operator: &str,
        layout: Layout,
        keys: &[&[u8]],
        mut found: impl FnMut(usize, Option<&[u8]>) -> Result<()>,
    ) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.get_sorted(operator, layout, keys, &mut found),
            Database::Memory(memory) => memory.get_sorted(operator, keys, &mut found),
        }
    }

    /// Returns whether recent look-ups have waited for the disk.
    pub(crate) fn is_cold(&self) -> bool {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.readers.is_cold(),
            Database::Memory(_) => false,
        }
    }

    /// Brings the values of sorted `keys` into the caches.
    #[cfg_attr(not(feature = "rocksdb"), expect(unused_variables))]
    pub(crate) fn read_ahead(&self, operator: &str, layout: Layout, keys: &[&[u8]]) {
        #[cfg(feature = "rocksdb")]
        if let Database::Rocks(rocks) = self
            && keys.len() > 1
        {
            rocks.readers.expect_waits();
            // The read that needs a value reports its error.
            let _ = rocks.get_sorted(operator, layout, keys, &mut |_, _| Ok(()));
        }
    }

    /// Passes the rows in `[from, to)` to `each` in key order, until it returns false. Without `to`, scans to the end.
    pub(crate) fn scan<E: From<Error>>(
        &self,
        operator: &str,
        from: &[u8],
        to: Option<Vec<u8>>,
        mut each: impl FnMut(&[u8], &[u8]) -> Result<bool, E>,
    ) -> Result<(), E> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.scan(operator, from, to, &mut each),
            Database::Memory(memory) => memory.scan(operator, from, to, &mut each),
        }
    }

    /// Returns a writer for a table file outside the database.
    #[cfg_attr(not(feature = "rocksdb"), expect(unused_variables))]
    pub(crate) fn table_file(&self, path: PathBuf, layout: Layout) -> TableFile<'_> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => TableFile::Rocks(rocks.table_file(path, layout)),
            Database::Memory(_) => TableFile::Memory(Box::new(TableWriter::new(path)), PhantomData),
        }
    }

    /// Moves table files into an operator's column family, atomically. Their rows replace existing ones. No key may be
    /// in more than one file.
    pub(crate) fn ingest(&self, operator: &str, files: Vec<PathBuf>) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.ingest(operator, files),
            Database::Memory(memory) => memory.ingest(operator, files),
        }
    }

    /// Writes small changes of several operators in one atomic batch.
    pub(crate) fn write<'r>(&self, changes: impl Iterator<Item = (&'r str, &'r Rows)>) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.write(changes),
            Database::Memory(memory) => memory.change(changes.map(|(operator, rows)| (operator, rows.iter()))),
        }
    }

    /// Flushes, and hard-links the current state into the new directory `to`.
    pub(crate) fn link(&self, to: &Path) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.link(to),
            Database::Memory(memory) => memory.link(to),
        }
    }

    /// Returns the size of the table files in bytes, by operator.
    pub(crate) fn table_bytes(&self) -> Result<BTreeMap<String, u64>> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.table_bytes(),
            Database::Memory(memory) => Ok(memory.table_bytes()),
        }
    }

    /// Returns the names of the table files that compactions can merge.
    pub(crate) fn table_names(&self) -> Result<HashSet<String>> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.table_names(),
            Database::Memory(_) => Ok(HashSet::new()),
        }
    }

    /// Returns the memory used by indexes and filters of table files.
    pub(crate) fn index_bytes(&self) -> u64 {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.index_bytes(),
            Database::Memory(_) => 0,
        }
    }

    /// Allows the compactions of an operator that was opened without them, and sets what they write.
    #[cfg_attr(not(feature = "rocksdb"), expect(unused_variables))]
    pub(crate) fn allow_compaction(&self, operator: &str, layout: Layout) {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.allow_compaction(operator, layout),
            Database::Memory(_) => {}
        }
    }

    /// Adapts compactions to the age of the database and to its runs. Call it when they are allowed, and after each write.
    pub(crate) fn steer_compaction(&self) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.steer_compaction(),
            Database::Memory(_) => Ok(()),
        }
    }

    /// Keeps removed keys and replaced values out of the files of the next [`link`](Self::link). Returns the size of the new files.
    pub(crate) fn rewrite(&self) -> Result<u64> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.rewrite(),
            Database::Memory(memory) => Ok(memory.rewrite()),
        }
    }

    /// Ends all compactions, for good.
    pub(crate) fn interrupt(&self) {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.db.cancel_all_background_work(false),
            Database::Memory(_) => {}
        }
    }

    /// Waits until no compaction is pending, for benchmarks.
    pub(crate) fn settle(&self) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            Database::Rocks(rocks) => rocks.settle(),
            Database::Memory(_) => Ok(()),
        }
    }
}

/// Writer for a sorted table file. The file is created with its first row.
pub(crate) enum TableFile<'a> {
    #[cfg(feature = "rocksdb")]
    Rocks(RocksTableFile<'a>),
    Memory(Box<TableWriter>, PhantomData<&'a Database>),
}

impl TableFile<'_> {
    /// Adds a row. Keys must be in ascending order. `None` removes the key.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        match self {
            #[cfg(feature = "rocksdb")]
            TableFile::Rocks(file) => file.put(key, value),
            TableFile::Memory(file, _) => file.put(key, value),
        }
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        match self {
            #[cfg(feature = "rocksdb")]
            TableFile::Rocks(file) => file.file_bytes(),
            TableFile::Memory(file, _) => file.bytes(),
        }
    }

    /// Finishes and syncs the file. Returns `None` if it has no rows.
    pub(crate) fn finish(self) -> Result<Option<PathBuf>> {
        match self {
            #[cfg(feature = "rocksdb")]
            TableFile::Rocks(file) => file.finish(),
            TableFile::Memory(file, _) => file.finish(),
        }
    }
}

impl Manifest {
    /// Returns the backend that wrote the snapshot; `None` if the snapshot has no files.
    pub fn backend(&self) -> Option<StateBackend> {
        let in_memory = self.files.iter().any(|file| file.live_name == memory::INDEX);
        (!self.files.is_empty()).then_some(if in_memory { StateBackend::Memory } else { StateBackend::RocksDb })
    }
}
