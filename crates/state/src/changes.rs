//! The rows that tasks change, as bytes for the caller's log (crates/state/FORMAT.md, "Logged changes"). [`Applying`] adds them to the
//! state of a snapshot.
//!
//! [`Applying`]: crate::Applying

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millpond_connector::bytes::Writer;
use millpond_connector::controls;

use crate::error::{Error, Result};
use crate::rows::SHARD_BYTES;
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

/// Rows of the current task on their way to the log and the view, which they reach only if it succeeds.
#[derive(Default)]
pub(crate) struct Staged {
    rows: Vec<u8>,
    /// Earlier rows, with the length of each chunk.
    file: Option<(PathBuf, File, Vec<usize>)>,
}

#[inline]
fn push_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let length = bytes.iter().take(5).position(|byte| *byte < 0x80)? + 1;
    let digits = bytes.split_off(..length)?;
    Some(digits.iter().rev().fold(0, |number, digit| number << 7 | usize::from(digit & 0x7f)))
}

#[inline]
pub(crate) fn push_row(rows: &mut Vec<u8>, shard: u16, key: &[u8], stored: &[u8]) {
    push_number(rows, SHARD_BYTES + key.len());
    push_number(rows, stored.len());
    rows.extend_from_slice(&shard.to_be_bytes());
    rows.extend_from_slice(key);
    rows.extend_from_slice(stored);
}

/// Returns the next full key with its stored value, which is empty for a removal.
pub(crate) fn take_row<'b>(bytes: &mut &'b [u8]) -> Option<(&'b [u8], &'b [u8])> {
    let (key, value) = (take_number(bytes)?, take_number(bytes)?);
    Some((bytes.split_off(..key)?, bytes.split_off(..value)?))
}

impl Staged {
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.rows.reserve(bytes.min(STAGED_BYTES + STAGED_BYTES / 8));
    }

    #[inline]
    pub(crate) fn push(&mut self, shard: u16, key: &[u8], stored: &[u8]) {
        push_row(&mut self.rows, shard, key, stored);
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.rows.len() >= STAGED_BYTES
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

    /// Removes all rows, and passes them on in chunks.
    fn drain(&mut self, mut each: impl FnMut(&[u8])) -> Result<()> {
        if let Some((path, file, lengths)) = &mut self.file {
            file.rewind().map_err(|error| Error::io("read", path, error))?;
            for length in lengths.drain(..) {
                let mut chunk = vec![0; length];
                file.read_exact(&mut chunk).map_err(|error| Error::io("read", path, error))?;
                each(&chunk);
            }
        }
        if !self.rows.is_empty() {
            each(&self.rows);
            self.rows.clear();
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
    /// Returns whether there is a log or a view for changed rows.
    pub(crate) fn are_rows_wanted(&self) -> bool {
        self.served.is_some() || self.operator.shared.logs_changes.load(Ordering::Relaxed)
    }

    /// Adds a changed row that does not stay in memory.
    pub(crate) fn stage(&mut self, shard: u16, key: &[u8], stored: &[u8]) -> Result<()> {
        self.operator.shared.give_up_undo();
        if self.are_rows_wanted() {
            self.staged.push(shard, key, stored);
        }
        if self.staged.is_full() { self.staged.spill(&self.operator.shared) } else { Ok(()) }
    }

    /// Passes the rows of a task that has succeeded to the log and to the view.
    pub(crate) fn pass_on_staged(&mut self) -> Result<()> {
        let (name, shared) = (&self.operator.name, &self.operator.shared);
        self.staged.drain(|rows| {
            if let Some(served) = &mut self.served {
                served.push(rows, shared.collected_limit_bytes());
            }
            let mut logging = lock(&shared.logging);
            let Some(log) = &logging.log else { return };
            log(&[head(ROWS, name).as_bytes(), rows]);
            if !logging.changed.contains(name) {
                logging.changed.insert(name.clone());
            }
        })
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
