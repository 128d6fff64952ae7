//! The rows that tasks change, as bytes for the caller's log (docs/formats-state.md, "Logged changes"). [`Applying`] adds them to the
//! state of a snapshot.
//!
//! [`Applying`]: crate::Applying

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufReader, Read, Seek, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millpond_connector::bytes::Writer;
use millpond_connector::controls;

use crate::error::{Error, Result};
use crate::place::Place;
use crate::prefetch::AHEAD;
use crate::rows::{SHARD_BYTES, StoredForm};
use crate::shared::Shared;
use crate::store::{StateStore, lock};
use crate::task::Core;

/// The kinds of chunks.
pub(crate) const ROWS: u8 = 1;
pub(crate) const SUMMARY: u8 = 2;
/// A task keeps about this much of its rows in memory, and the rest in a file.
const STAGED_BYTES: usize = 1 << 20;

/// Takes a chunk of changes, in parts. It is called by one thread at a time.
pub type ChangeLog = Arc<dyn Fn(&[&[u8]]) + Send + Sync>;

#[derive(Default)]
pub(crate) struct Logging {
    log: Option<ChangeLog>,
    /// The operators that have logged rows since the last summary.
    changed: BTreeSet<String>,
    /// The newest logged description of each operator's keys.
    key_shapes: BTreeMap<String, Option<String>>,
}

/// The rows of the current task. They reach the log only if it succeeds.
#[derive(Default)]
pub(crate) struct Staged {
    rows: Vec<u8>,
    value: Vec<u8>,
    /// Earlier rows, with the length of each chunk.
    file: Option<(PathBuf, File, Vec<usize>)>,
}

fn push_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

impl Staged {
    /// Adds a row, if changes are logged.
    #[inline]
    pub(crate) fn push(
        &mut self,
        shared: &Shared,
        (shard, key): (u16, &[u8]),
        value: &dyn Place,
        form: &StoredForm,
    ) -> Result<()> {
        if !shared.logs_changes.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.value.clear();
        if !value.is_none() {
            form.encode(value, &mut self.value)?;
        }
        push_number(&mut self.rows, SHARD_BYTES + key.len());
        push_number(&mut self.rows, self.value.len());
        self.rows.extend_from_slice(&shard.to_be_bytes());
        self.rows.extend_from_slice(key);
        self.rows.extend_from_slice(&self.value);
        if self.rows.len() >= STAGED_BYTES { self.spill(shared) } else { Ok(()) }
    }

    #[cold]
    fn spill(&mut self, shared: &Shared) -> Result<()> {
        let (path, file, lengths) = match &mut self.file {
            Some(open) => open,
            none => {
                let path = shared.spill_file().with_extension("rows");
                let file = File::create_new(&path).map_err(|error| Error::io("create", &path, error))?;
                none.insert((path, file, Vec::new()))
            }
        };
        file.write_all(&self.rows).map_err(|error| Error::io("write", path, error))?;
        lengths.extend((!controls::broken("break-spilled-rows-left-out")).then_some(self.rows.len()));
        self.rows.clear();
        Ok(())
    }

    fn for_each_chunk(&mut self, mut each: impl FnMut(&[u8])) -> Result<()> {
        if let Some((path, file, lengths)) = &mut self.file {
            file.rewind().map_err(|error| Error::io("read", path, error))?;
            let mut file = BufReader::new(file);
            for length in lengths {
                self.value.resize(*length, 0);
                file.read_exact(&mut self.value).map_err(|error| Error::io("read", path, error))?;
                each(&self.value);
            }
        }
        if !self.rows.is_empty() {
            each(&self.rows);
        }
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // A leftover file is deleted with the live directory.
        self.file.iter().for_each(|(path, ..)| _ = std::fs::remove_file(path));
    }
}

impl Core {
    /// Encodes the rows that the task has changed in memory. The task is still open afterwards.
    pub(crate) fn stage_changes(&mut self) -> Result<()> {
        let (entries, shared) = (&self.table.entries, &self.operator.shared);
        let count = if shared.logs_changes.load(Ordering::Relaxed) { entries.changes() } else { 0 };
        for number in 0..count {
            if number + AHEAD < count {
                entries.prefetch(entries.changed_slot(number + AHEAD));
            }
            let entry = &entries[entries.changed_slot(number) as usize];
            let pushed = self.staged.push(shared, (entry.shard, entry.key.as_bytes()), &entry.value, &self.form);
            pushed.map_err(|error| error.context(self.operator.named()))?;
        }
        Ok(())
    }

    /// Passes the rows of a task that has succeeded to the log.
    pub(crate) fn log_staged(&mut self) -> Result<()> {
        if self.staged.rows.is_empty() && self.staged.file.is_none() {
            return Ok(());
        }
        let (name, mut logging) = (&self.operator.name, lock(&self.operator.shared.logging));
        let Some(log) = logging.log.clone() else { return Ok(()) };
        if !logging.changed.contains(name) {
            logging.changed.insert(name.clone());
        }
        let head = head(ROWS, name);
        self.staged.for_each_chunk(|rows| log(&[head.as_bytes(), rows]))
    }
}

fn head(kind: u8, operator: &str) -> Writer {
    let mut out = Writer::new();
    out.u8(kind);
    out.text(operator);
    out
}

impl StateStore {
    /// Passes the rows that tasks change from now on to `log`, whenever a task ends. Call it with no task open.
    pub fn log_changes(&self, log: ChangeLog) {
        let shared = &self.inner.shared;
        lock(&shared.logging).log = Some(log);
        shared.logs_changes.store(true, Ordering::Relaxed);
    }

    /// Ends [`log_changes`](Self::log_changes), with what the rows have changed about their operators. Call it with no task open.
    pub fn end_changes(&self) {
        let shared = &self.inner.shared;
        shared.logs_changes.store(false, Ordering::Relaxed);
        let (operators, mut logging) = (lock(&self.inner.operators), lock(&shared.logging));
        let Some(log) = logging.log.take() else { return };
        let changed = std::mem::take(&mut logging.changed);
        for operator in operators.open.iter().map(|open| &open.shared).filter(|open| changed.contains(&open.name)) {
            let key_shape = operator.with_notes(operators.stored[&operator.name].clone()).key_shape;
            let is_new =
                logging.key_shapes.insert(operator.name.clone(), key_shape.clone()).as_ref() != Some(&key_shape);
            let mut out = head(SUMMARY, &operator.name);
            out.u64(operator.keys.load(Ordering::Relaxed).max(0) as u64);
            out.list(key_shape.filter(|_| is_new).as_slice(), |out, text| out.text(text));
            log(&[out.as_bytes()]);
        }
    }
}
