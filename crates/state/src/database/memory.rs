//! The in-memory database, for small state and for builds without C code: one map per operator.
//!
//! For each operator, a checkpoint writes the rows that changed since the last one into a new table file. An index
//! lists all table files. From time to time, all rows of an operator are rewritten into a single file.
//!
//! ```text
//! 000012.sst         rows of one operator (`table.rs`)
//! MANIFEST-memory    the index: the numbers of each operator's table files, oldest first
//! ```

use super::table::{self, TableWriter};
use super::{EachRow, Found};
use crate::error::{Error, ErrorKind, Result};
use crate::files;
use crate::options::StoreOptions;
use millpond_connector::codec;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Name of the index file. A checkpoint that contains it was written by this database.
pub(crate) const INDEX: &str = "MANIFEST-memory";

/// Memory overhead of a row in bytes, in addition to its key and value: two vectors in a tree, with their allocations.
const ROW_OVERHEAD_BYTES: u64 = 96;

/// Maximum number of table files per operator.
const TABLES_LIMIT: usize = 8;

/// Changes up to this size do not cause a rewrite of the whole table.
const SMALL_TABLE_BYTES: u64 = 1 << 20;

/// Number of rows that a scan copies at a time, so that it holds no lock while the caller processes them.
const SCAN_ROWS: usize = 1024;

pub(crate) struct MemoryDatabase {
    directory: PathBuf,
    limit_bytes: u64,
    /// Never decreases: a failed checkpoint may have stored a file under a number, which must not be reused for other
    /// content.
    next_table: AtomicU64,
    /// Read by tasks and by `link`. Only written when changes are applied.
    operators: RwLock<BTreeMap<String, Rows>>,
}

/// The rows of one operator.
#[derive(Default)]
struct Rows {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Keys changed or removed since the latest table file was written.
    changed: BTreeSet<Vec<u8>>,
    /// Memory usage of rows and changed keys, in bytes.
    bytes: u64,
    /// Table files, oldest first: one with all rows, then those with changes.
    tables: Vec<Table>,
    /// The next table file has all rows, whether or not any has changed.
    is_stale: bool,
}

#[derive(Clone, Copy)]
struct Table {
    number: u64,
    bytes: u64,
}

impl Rows {
    fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        let removed = match value {
            Some(value) => {
                self.bytes += row_bytes(key, value);
                self.rows.insert(key.to_vec(), value.to_vec())
            }
            None => self.rows.remove(key),
        };
        if let Some(removed) = removed {
            self.bytes -= row_bytes(key, &removed);
        }
    }

    fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.put(key, value);
        if self.changed.insert(key.to_vec()) {
            self.bytes += row_bytes(key, &[]);
        }
    }

    /// Whether the next table file should contain all rows instead of changes. Many files are slow to read, and
    /// overwritten changes waste space.
    fn wants_whole_table(&self) -> bool {
        let whole_bytes = self.tables.first().map_or(0, |whole| whole.bytes);
        let change_bytes: u64 = self.tables.iter().skip(1).map(|changes| changes.bytes).sum();
        let is_long = self.tables.len() >= TABLES_LIMIT || change_bytes > whole_bytes.max(SMALL_TABLE_BYTES);
        self.tables.is_empty() || self.is_stale || is_long
    }

    /// Records that a table file was written from the current rows.
    fn written(&mut self, table: Table, whole: bool) {
        if whole {
            self.tables.clear();
            self.is_stale = false;
        }
        self.tables.push(table);
        self.bytes -= std::mem::take(&mut self.changed).iter().map(|key| row_bytes(key, &[])).sum::<u64>();
    }
}

fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + ROW_OVERHEAD_BYTES
}

impl MemoryDatabase {
    /// Opens the checkpoint restored into `directory`, or an empty database if there is none.
    pub(crate) fn open(directory: &Path, options: &StoreOptions) -> Result<Self> {
        let mut operators = BTreeMap::new();
        let index = directory.join(INDEX);
        if index.is_file() {
            let numbers: Index =
                codec::decode(&files::read(&index)?).map_err(|error| error.context(index.display()))?;
            for (operator, numbers) in numbers {
                let mut rows = Rows::default();
                for number in numbers {
                    let path = table_path(directory, number);
                    table::read(&path, |key, value| rows.put(key, value))?;
                    rows.tables.push(Table { number, bytes: size(&path)? });
                }
                operators.insert(operator, rows);
            }
        }
        let limit_bytes = options.database_limit_bytes();
        let next_table = 1 + table_numbers(directory)?.last().copied().unwrap_or(0);
        let database = MemoryDatabase {
            directory: directory.to_owned(),
            limit_bytes,
            next_table: AtomicU64::new(next_table),
            operators: RwLock::new(operators),
        };
        database.check_limit(&database.read())?;
        Ok(database)
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<String, Rows>> {
        self.operators.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<String, Rows>> {
        self.operators.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_limit(&self, operators: &BTreeMap<String, Rows>) -> Result<()> {
        let bytes: u64 = operators.values().map(|rows| rows.bytes).sum();
        if bytes <= self.limit_bytes {
            return Ok(());
        }
        let (largest, rows) =
            operators.iter().max_by_key(|(_, rows)| rows.bytes).expect("without operators there are no bytes");
        Err(Error::new(
            ErrorKind::MemoryLimit,
            format!(
                "the state takes {bytes} bytes in memory, the limit is {}. The largest operator is \
                 `{largest}` with {} bytes. Give the context more memory, or keep the state in RocksDB",
                self.limit_bytes, rows.bytes
            ),
        ))
    }

    pub(crate) fn create_operator(&self, operator: &str) {
        self.write().entry(operator.to_owned()).or_default();
    }

    pub(crate) fn drop_operator(&self, operator: &str) {
        self.write().remove(operator);
    }

    pub(crate) fn get_sorted(&self, operator: &str, keys: &[&[u8]], found: Found<'_>) -> Result<()> {
        let operators = self.read();
        let rows = &operators.get(operator).ok_or_else(|| unknown(operator))?.rows;
        keys.iter().enumerate().try_for_each(|(position, key)| found(position, rows.get(*key).map(Vec::as_slice)))
    }

    pub(crate) fn scan<E: From<Error>>(
        &self,
        operator: &str,
        from: &[u8],
        to: Option<Vec<u8>>,
        each: EachRow<'_, E>,
    ) -> Result<(), E> {
        let to = to.map_or(Bound::Unbounded, Bound::Excluded);
        let mut from = Bound::Included(from.to_vec());
        loop {
            let rows: Vec<(Vec<u8>, Vec<u8>)> = {
                let operators = self.read();
                let rows = &operators.get(operator).ok_or_else(|| unknown(operator))?.rows;
                let range = rows.range((from.clone(), to.clone()));
                range.take(SCAN_ROWS).map(|(key, value)| (key.clone(), value.clone())).collect()
            };
            for (key, value) in &rows {
                if !each(key, value)? {
                    return Ok(());
                }
            }
            match rows.into_iter().next_back() {
                Some((last, _)) => from = Bound::Excluded(last),
                None => return Ok(()),
            }
        }
    }

    /// Changes rows of several operators.
    pub(crate) fn change<'r, R>(&self, changes: impl Iterator<Item = (&'r str, R)>) -> Result<()>
    where
        R: Iterator<Item = (&'r [u8], Option<&'r [u8]>)>,
    {
        let mut operators = self.write();
        for (operator, changes) in changes {
            let rows = operators.get_mut(operator).ok_or_else(|| unknown(operator))?;
            changes.for_each(|(key, value)| rows.change(key, value));
        }
        self.check_limit(&operators)
    }

    /// Applies the rows of table files, and deletes the files.
    pub(crate) fn ingest(&self, operator: &str, files: Vec<PathBuf>) -> Result<()> {
        for file in files {
            let mut operators = self.write();
            let rows = operators.get_mut(operator).ok_or_else(|| unknown(operator))?;
            table::read(&file, |key, value| rows.change(key, value))?;
            files::remove_file(&file)?;
            self.check_limit(&operators)?;
        }
        Ok(())
    }

    /// Writes all changes, and links the table files and the index into the new directory `to`.
    pub(crate) fn link(&self, to: &Path) -> Result<()> {
        files::make_directory(to)?;
        let written = self.write_tables()?;
        let mut operators = self.write();
        for Written { operator, table, whole } in written {
            operators.entry(operator).or_default().written(table, whole);
        }
        let index: Index = operators
            .iter()
            .map(|(operator, rows)| (operator.clone(), rows.tables.iter().map(|table| table.number).collect()))
            .collect();
        let named: BTreeSet<u64> = index.values().flatten().copied().collect();
        for number in table_numbers(&self.directory)?.difference(&named) {
            files::remove_file(&table_path(&self.directory, *number))?;
        }
        for number in named {
            files::link_or_copy(&table_path(&self.directory, number), &table_path(to, number), true, true)?;
        }
        let mut encoded = Vec::new();
        codec::encode(&index, &mut encoded)?;
        files::replace(&to.join(INDEX), &to.join("MANIFEST-memory.aside"), &encoded, || ())
    }

    /// Writes a table file for each operator that has changed. Tasks can keep reading in the meantime.
    fn write_tables(&self) -> Result<Vec<Written>> {
        let operators = self.read();
        let mut written = Vec::new();
        let is_due = |rows: &Rows| rows.tables.is_empty() || rows.is_stale || !rows.changed.is_empty();
        for (operator, rows) in operators.iter().filter(|(_, rows)| is_due(rows)) {
            let number = self.next_table.fetch_add(1, Ordering::Relaxed);
            let mut writer = TableWriter::new(table_path(&self.directory, number));
            writer.create()?;
            let whole = rows.wants_whole_table();
            if whole {
                rows.rows.iter().try_for_each(|(key, value)| writer.put(key, Some(value)))?;
            } else {
                rows.changed.iter().try_for_each(|key| writer.put(key, rows.rows.get(key).map(Vec::as_slice)))?;
            }
            let path = writer.finish()?.expect("the file was created above");
            written.push(Written { operator: operator.clone(), table: Table { number, bytes: size(&path)? }, whole });
        }
        Ok(written)
    }

    /// Makes the next checkpoint write all rows of the operators that have changes. Returns the size of their files so far.
    pub(crate) fn rewrite(&self) -> u64 {
        let mut bytes = 0;
        for rows in self.write().values_mut().filter(|rows| rows.tables.len() > 1 || !rows.changed.is_empty()) {
            rows.is_stale = true;
            bytes += rows.tables.iter().map(|table| table.bytes).sum::<u64>();
        }
        bytes
    }

    /// Returns the size of each operator's table files in bytes.
    pub(crate) fn table_bytes(&self) -> BTreeMap<String, u64> {
        let bytes = |rows: &Rows| rows.tables.iter().map(|table| table.bytes).sum();
        self.read().iter().map(|(operator, rows)| (operator.clone(), bytes(rows))).collect()
    }
}

/// Numbers of each operator's table files.
type Index = BTreeMap<String, Vec<u64>>;

/// A table file written for a checkpoint.
struct Written {
    operator: String,
    table: Table,
    /// Whether it contains all rows instead of changes.
    whole: bool,
}

fn unknown(operator: &str) -> Error {
    Error::misuse(format!("operator `{operator}` is not in the database"))
}

fn table_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:06}.sst"))
}

fn size(path: &Path) -> Result<u64> {
    Ok(fs::metadata(path).map_err(|error| Error::io("look at", path, error))?.len())
}

/// Returns the numbers of the table files in a directory.
fn table_numbers(directory: &Path) -> Result<BTreeSet<u64>> {
    let names = files::names(directory)?;
    Ok(names.iter().filter_map(|name| name.strip_suffix(".sst")?.parse().ok()).collect())
}
