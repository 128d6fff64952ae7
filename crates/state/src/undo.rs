//! Takes back the tasks of a batch, so that it can be computed again without opening a snapshot.
//!
//! Each task that succeeds notes the rows that it replaces. They come back as changes like any other, so log and views follow.

use std::sync::atomic::Ordering;

use crate::changes::take_row;
use crate::error::Result;
use crate::hash::key_hash;
use crate::rows::SHARD_BYTES;
use crate::shared::Shared;
use crate::store::{StateStore, lock};
use crate::table::REFERENCED;
use crate::task::Core;

/// A batch that replaces more than this cannot be undone.
const LIMIT_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct UndoLog {
    /// For each task, oldest first: its operator, its partition, and the rows that it has replaced.
    tasks: Vec<(String, usize, Vec<u8>)>,
    bytes: usize,
}

impl Shared {
    pub(crate) fn notes_undo(&self) -> bool {
        self.can_undo.load(Ordering::Relaxed)
    }

    /// Called when changed rows leave memory.
    pub(crate) fn give_up_undo(&self) {
        self.can_undo.store(false, Ordering::Relaxed);
    }
}

impl Core {
    /// Keeps the rows that the task has replaced.
    pub(crate) fn note_replaced(&self, rows: Vec<u8>) {
        let shared = &self.operator.shared;
        let mut log = lock(&shared.undo);
        log.bytes += rows.len();
        if log.bytes > LIMIT_BYTES {
            shared.give_up_undo();
        } else {
            log.tasks.push((self.operator.name.clone(), self.index, rows));
        }
    }

    /// A changed row stays in the table until the next freeze, so one that is missing was removed and is not in the database.
    fn put_back(&mut self, mut rows: &[u8]) -> Result<()> {
        while let Some((full, stored)) = take_row(&mut rows) {
            let (shard, key) = (u16::from_be_bytes([full[0], full[1]]), &full[SHARD_BYTES..]);
            let hash = key_hash(key);
            let entry = self.table.find(hash, key);
            let entry = entry.unwrap_or_else(|| self.table.insert(hash, (key, &[]), shard, REFERENCED));
            let (slot, start) = (self.use_entry(entry), self.changes.len());
            self.changes.extend_from_slice(stored);
            self.list(slot, start);
        }
        self.apply_changes()
    }
}

impl StateStore {
    /// Notes what tasks replace from now on, or ends that. Call it with no task open, and end it before a freeze.
    pub fn note_undo(&self, notes: bool) {
        let shared = &self.inner.shared;
        *lock(&shared.undo) = UndoLog::default();
        shared.can_undo.store(notes, Ordering::Relaxed);
    }

    /// Takes back all tasks since [`note_undo`](Self::note_undo), and goes on noting. Returns false and changes nothing if they have
    /// replaced more than 16 MiB, or if their changes have left memory.
    ///
    /// # Errors
    /// [`Poisoned`](crate::ErrorKind::Poisoned) if the store is unusable.
    pub fn undo(&self) -> Result<bool> {
        let shared = &self.inner.shared;
        if !shared.can_undo.swap(false, Ordering::Relaxed) {
            return Ok(false);
        }
        let (log, open) = (std::mem::take(&mut *lock(&shared.undo)), lock(&self.inner.operators).open.clone());
        for (name, partition, rows) in log.tasks.iter().rev() {
            let operator = open.iter().find(|operator| operator.shared.name == *name);
            operator.map_or(Ok(()), |operator| operator.task(*partition).put_back(rows))?;
        }
        self.note_undo(true);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::hash::key_hash;
    use crate::{Operator, OperatorSpec, StateStore, StoreOptions, on_this_thread};

    fn open(place: &tempfile::TempDir) -> (StateStore, Operator<String>) {
        let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
        let store = StateStore::open(place.path(), None, options).unwrap();
        let operator = store.operator(OperatorSpec::new("texts", "test")).unwrap();
        (store, operator)
    }

    fn task(operator: &Operator<String>, changes: &[(u8, Option<&str>)]) {
        let mut partition = operator.partition(0);
        for (key, value) in changes {
            let slot = partition.slot(key_hash(&[*key]), &[*key]);
            partition.load_misses().unwrap();
            partition.put(slot, value.map(String::from));
        }
        partition.commit_task().unwrap();
    }

    fn rows(operator: &Operator<String>) -> BTreeMap<u8, String> {
        let mut rows = BTreeMap::new();
        let visited = operator.partition(0).visit_all(|row| {
            rows.extend(row.get().cloned().map(|text| (row.key()[0], text)));
            Ok::<_, crate::Error>(())
        });
        visited.map(|()| rows).unwrap()
    }

    #[test]
    fn rows_that_were_changed_added_or_removed_come_back_whether_or_not_the_database_has_them() {
        let (place, large) = (tempfile::tempdir().unwrap(), "x".repeat(100_000));
        let (store, operator) = open(&place);
        task(&operator, &[(1, Some("stored")), (2, Some("stored")), (6, Some(&large))]);
        store.write_behind(store.freeze(1, &on_this_thread).unwrap()).unwrap();
        task(&operator, &[(3, Some("new")), (4, Some("new"))]);
        let before = rows(&operator);
        store.note_undo(true);
        for _ in 0..2 {
            task(&operator, &[(1, None), (2, Some("a")), (3, None), (4, Some("a")), (5, Some("a"))]);
            task(&operator, &[(1, Some("b")), (2, None), (5, None), (6, Some(&large[1..])), (7, Some("b"))]);
            assert!(store.undo().unwrap());
            assert_eq!((rows(&operator), operator.keys()), (before.clone(), 5));
        }
        store.note_undo(false);
        store.write_behind(store.freeze(2, &on_this_thread).unwrap()).unwrap();
        assert_eq!(rows(&operator), before);
    }

    #[test]
    fn a_batch_that_replaces_too_much_stays() {
        let place = tempfile::tempdir().unwrap();
        let (store, operator) = open(&place);
        task(&operator, &[(1, Some(&"x".repeat(super::LIMIT_BYTES)))]);
        store.note_undo(true);
        task(&operator, &[(1, Some("short"))]);
        assert!(!store.undo().unwrap());
        assert_eq!(rows(&operator)[&1], "short");
    }
}
