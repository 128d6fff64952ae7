//! A view of an operator's committed state, which any thread can read while batches run.
//!
//! The view holds all keys that have changed since the last write to the database. Others may be in it too, or are read
//! from the database. Each key also has the value before its newest change, so that readers still see one batch while the
//! next one is added.
//!
//! If the changes of a batch take too much memory, they are dropped, and readers see nothing until the database has them.

use crate::error::Result;
use crate::hash;
use crate::key::KeyBytes;
use crate::partition::full_key;
use crate::place::{Place, Places};
use crate::shared::OperatorShared;
use crate::store::lock;
use crate::table::{Entries, Entry, Table};
use millpond_connector::guard;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Number of tables, each with a lock. A reader rarely waits for another one.
const TABLES: usize = 256;

/// Number of times that a read begins again because newer batches have replaced what it needs.
const ATTEMPTS: usize = 10;

/// Takes the position of a key, and its value.
pub(crate) type Found<'f> = &'f mut dyn FnMut(usize, Option<&dyn Any>);

/// A key that a task has changed.
pub(crate) struct Change {
    pub(crate) key: KeyBytes,

    /// Estimated heap usage of the value.
    pub(crate) heap_bytes: u32,
}

/// What a partition has changed since the last batch.
#[derive(Default)]
pub(crate) struct Collected {
    changes: Vec<Change>,
    /// The new value of each change. The lock is never taken; it keeps a partition `Sync`.
    values: Mutex<Option<Box<dyn Places>>>,
    /// Number and size of the changes made by finished tasks.
    finished: (usize, usize),
    bytes: usize,
    /// They took too much memory, and were dropped.
    are_lost: bool,
}

impl Collected {
    /// Adds a change of the current task.
    pub(crate) fn push(&mut self, key: &KeyBytes, value: &dyn Place, heap_bytes: u32, limit_bytes: u64) {
        if self.are_lost {
            return;
        }
        self.bytes += size_of::<Change>() + size_of_val(value) + key.heap_bytes() + heap_bytes as usize;
        if self.bytes as u64 > limit_bytes {
            *self = Collected { are_lost: true, ..Collected::default() };
            return;
        }
        value.copy_to(self.values.get_mut().get_or_insert_with(|| value.list()).at(self.changes.len()));
        self.changes.push(Change { key: key.clone(), heap_bytes });
    }

    pub(crate) fn end_task(&mut self, succeeded: bool) {
        if succeeded {
            self.finished = (self.changes.len(), self.bytes);
        } else {
            self.changes.truncate(self.finished.0);
            self.bytes = self.finished.1;
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The changes of one batch, by partition.
struct BatchChanges {
    batch: u64,
    bytes: usize,
    partitions: Vec<Collected>,
}

/// The changes of batches that are not in the tables yet.
struct Hidden {
    /// Oldest first.
    batches: VecDeque<BatchChanges>,
    /// The oldest and the newest batch whose changes were dropped, until the database has the newest.
    lost: Option<(u64, u64)>,
}

pub(crate) struct View {
    tables: Box<[Mutex<Keys>]>,
    hidden: std::sync::Mutex<Hidden>,
    /// One more than the newest batch that readers see; 0 if they see none.
    shown: AtomicU64,
    /// The batch that the database contains, or is about to contain.
    stored: AtomicU64,
    /// How many more bytes readers may add.
    room_bytes: AtomicI64,
    /// Held while changes are added or removed. Contains the bytes last reported to the meter.
    changing: std::sync::Mutex<u64>,
}

struct Keys {
    table: Table<Entries<Versions>>,
    /// Two for each entry: the newest value, and the one before.
    values: Box<dyn Places>,
    /// Number of times that keys were removed. A reader may add a key only if none was removed since it looked.
    removals: u64,
    /// At least the number of keys without a value.
    emptied: usize,
}

struct Versions {
    newest: Version,
    /// `None` if the value before is only in the database.
    before: Option<Version>,
}

/// The value of a key from a batch on.
struct Version {
    batch: u64,
    is_none: bool,
    heap_bytes: u32,
}

/// A key that a reader did not find in the view.
struct Missing {
    number: usize,
    hash: u64,
    /// The table's `removals`; `None` if the key must not be added.
    removals: Option<u64>,
}

/// Sorts missing keys as the database does, and returns their stored form too.
fn in_stored_order(missing: Vec<Missing>, keys: &[KeyBytes], shards: u16) -> (Vec<Vec<u8>>, Vec<Missing>) {
    let full = |missing: &Missing| full_key(hash::shard_of(missing.hash, shards), keys[missing.number].as_bytes());
    let mut wanted: Vec<(Vec<u8>, Missing)> = missing.into_iter().map(|missing| (full(&missing), missing)).collect();
    wanted.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    wanted.into_iter().unzip()
}

impl View {
    /// Creates the view of an operator whose state after `batch` is in the database. It shows nothing yet.
    pub(crate) fn new(batch: u64, of: &dyn Place) -> Self {
        let keys = || Mutex::new(Keys { table: Table::new(), values: of.list(), removals: 0, emptied: 0 });
        View {
            tables: (0..TABLES).map(|_| keys()).collect(),
            hidden: std::sync::Mutex::new(Hidden { batches: VecDeque::new(), lost: None }),
            shown: AtomicU64::new(0),
            stored: AtomicU64::new(batch),
            room_bytes: AtomicI64::new(0),
            changing: std::sync::Mutex::default(),
        }
    }

    fn keys(&self, hash: u64) -> &Mutex<Keys> {
        // The index uses the lower bits, and the partition the highest.
        &self.tables[(hash >> 32) as usize % TABLES]
    }

    /// Adds the changes of a batch that has been computed. Readers do not see them yet.
    pub(crate) fn add(&self, batch: u64, partitions: Vec<Collected>, operator: &OperatorShared) {
        let bytes = partitions.iter().map(Collected::bytes).sum();
        let are_lost = partitions.iter().any(|partition| partition.are_lost);
        let mut hidden = lock(&self.hidden);
        hidden.batches.push_back(BatchChanges { batch, bytes, partitions });
        let waiting: usize = hidden.batches.iter().map(|changes| changes.bytes).sum();
        if are_lost || waiting as u64 > operator.shared.view_limit_bytes() {
            let oldest = hidden.batches.front().map_or(batch, |changes| changes.batch);
            hidden.lost = Some((hidden.lost.map_or(oldest, |(before, _)| before.min(oldest)), batch));
            let dropped = std::mem::take(&mut hidden.batches);
            drop(hidden);
            discard(dropped);
        }
    }

    /// Shows the state after `batch` to readers.
    pub(crate) fn show(&self, batch: u64, operator: &OperatorShared) {
        self.include(batch, operator, true);
    }

    /// Adds the changes up to `batch` to the tables. Readers see them if `shows` is set, or if they see a batch already.
    /// Otherwise the database is about to contain them.
    fn include(&self, batch: u64, operator: &OperatorShared, shows: bool) {
        let mut reported = lock(&self.changing);
        let lost = || lock(&self.hidden).lost.filter(|(oldest, _)| *oldest <= batch);
        if let Some((_, newest)) = lost() {
            self.shown.store(0, Ordering::SeqCst);
            self.remove(|_| true, |versions| versions.newest.batch <= newest);
        }
        let (mut replaced, shown) = (Vec::new(), self.shown.load(Ordering::Acquire));
        while let Some(changes) = self.next(batch) {
            for Collected { changes: keys, values, .. } in changes.partitions {
                let Some(mut values) = values.into_inner() else { continue };
                for (number, change) in keys.into_iter().enumerate() {
                    let hash = hash::key_hash(change.key.as_bytes());
                    self.keys(hash).lock().put(hash, changes.batch, change, values.at(number), shown);
                }
                replaced.push(values);
            }
        }
        discard(replaced);
        // The compute thread may have dropped some of them meanwhile.
        if lost().is_some() {
            self.shown.store(0, Ordering::SeqCst);
        } else if shows || self.shown.load(Ordering::Acquire) > 0 {
            self.shown.fetch_max(batch + 1, Ordering::AcqRel);
        }
        if !shows {
            self.stored.store(batch, Ordering::SeqCst);
        }
        self.measure(&mut reported, operator);
    }

    fn next(&self, batch: u64) -> Option<BatchChanges> {
        let mut hidden = lock(&self.hidden);
        hidden.batches.front().is_some_and(|next| next.batch <= batch).then(|| hidden.batches.pop_front()).flatten()
    }

    /// Prepares for the database to contain the state after `batch`.
    pub(crate) fn will_store(&self, batch: u64, operator: &OperatorShared) {
        // Readers find nothing newer in the database than in the view. While they see nothing, a replay may be running, whose
        // state is older than the output.
        self.include(batch, operator, false);
    }

    /// Called when the database contains the state. If the view takes more than its share of memory, removes all keys that
    /// the database has. Otherwise it removes those without a value, from each table of which they may be half.
    pub(crate) fn stored(&self, operator: &OperatorShared) {
        let mut reported = lock(&self.changing);
        let stored = self.stored.load(Ordering::SeqCst);
        {
            let mut hidden = lock(&self.hidden);
            hidden.lost = hidden.lost.filter(|(_, newest)| *newest > stored);
        }
        if self.room_bytes.load(Ordering::Relaxed) <= 0 {
            self.remove(|_| true, |versions| versions.newest.batch <= stored);
        } else {
            self.remove(
                |keys| 2 * keys.emptied > keys.table.entries.all.len(),
                |versions| versions.newest.batch <= stored && versions.newest.is_none,
            );
        }
        self.measure(&mut reported, operator);
    }

    fn remove(&self, is_due: impl Fn(&Keys) -> bool, is_removed: impl Fn(&Versions) -> bool) {
        let mut removed = Vec::new();
        for mut keys in self.tables.iter().map(Mutex::lock).filter(|keys| is_due(keys)) {
            keys.removals += 1;
            let (Keys { table, values, emptied, .. }, mut kept) = (&mut *keys, 0);
            if table.len() == 0 {
                continue;
            }
            let mut old = values.at(0).list();
            std::mem::swap(values, &mut old);
            *emptied = 0;
            for (position, entry) in table.entries.all.iter_mut().enumerate() {
                let Some(versions) = entry.value.as_ref().filter(|versions| !is_removed(versions)) else {
                    entry.flags = 0;
                    continue;
                };
                *emptied += usize::from(versions.newest.is_none);
                (0..2).for_each(|age| values.at(2 * kept + age).swap(old.at(2 * position + age)));
                kept += 1;
            }
            table.close_gaps();
            removed.push(old);
        }
        discard(removed);
    }

    fn measure(&self, reported: &mut u64, operator: &OperatorShared) {
        let waiting: usize = lock(&self.hidden).batches.iter().map(|changes| changes.bytes).sum();
        let bytes = waiting
            + self.tables.iter().map(Mutex::lock).map(|keys| keys.table.bytes() + keys.values.bytes()).sum::<usize>();
        operator.shared.meter.report(reported, bytes as u64);
        let room = operator.shared.view_limit_bytes().saturating_sub(bytes as u64);
        self.room_bytes.store(i64::try_from(room).unwrap_or(i64::MAX), Ordering::Relaxed);
    }

    /// Passes the value of each key to `found`, with the key's position. All are from the batch that is returned. `found`
    /// may get the same key again.
    ///
    /// Returns `None` if nothing is shown yet, or if batches replace each other faster than the keys are read.
    pub(crate) fn read(&self, operator: &OperatorShared, keys: &[KeyBytes], found: Found<'_>) -> Result<Option<u64>> {
        for _ in 0..ATTEMPTS {
            let Some(batch) = self.shown.load(Ordering::Acquire).checked_sub(1) else { return Ok(None) };
            if self.read_batch(operator, batch, keys, found)? {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Returns false if values of the batch have been replaced.
    fn read_batch(&self, operator: &OperatorShared, batch: u64, keys: &[KeyBytes], found: Found<'_>) -> Result<bool> {
        let mut missing = Vec::new();
        for (number, key) in keys.iter().enumerate() {
            let hash = hash::key_hash(key.as_bytes());
            let here = &mut *self.keys(hash).lock();
            let Some(position) = here.table.find(hash, key.as_bytes()) else {
                missing.push(Missing { number, hash, removals: Some(here.removals) });
                continue;
            };
            let Some(versions) = &here.table.entries.all[position as usize].value else { continue };
            match &versions.before {
                _ if versions.newest.batch <= batch => found(number, here.values.at(2 * position as usize).get()),
                Some(before) if before.batch <= batch => found(number, here.values.at(2 * position as usize + 1).get()),
                Some(_) => return Ok(false),
                None => missing.push(Missing { number, hash, removals: None }),
            }
        }
        if missing.is_empty() {
            return Ok(true);
        }
        self.read_stored(operator, batch, keys, missing, found)
    }

    fn read_stored(
        &self,
        operator: &OperatorShared,
        batch: u64,
        keys: &[KeyBytes],
        missing: Vec<Missing>,
        found: Found<'_>,
    ) -> Result<bool> {
        let (full, missing) = in_stored_order(missing, keys, operator.shared.options.shards);
        let mut values = Vec::from_iter(full.iter().map(|_| (operator.of.empty)()));
        let full: Vec<&[u8]> = full.iter().map(Vec::as_slice).collect();
        operator.shared.database.get_sorted(&operator.name, operator.layout(), &full, |position, stored| {
            stored.map_or(Ok(()), |stored| operator.form().decode(stored, &mut *values[position]))
        })?;
        // If the view was emptied, the database may be older than the batch. Once it shows something again, `stored` is newer.
        let is_shown = self.shown.load(Ordering::SeqCst) > 0;
        let stored = self.stored.load(Ordering::SeqCst);
        if stored > batch || !is_shown {
            return Ok(false);
        }
        for (Missing { number, hash, removals }, value) in missing.into_iter().zip(values) {
            found(number, value.get());
            if let Some(removals) = removals.filter(|_| !value.is_none()) {
                self.keep(operator, stored, hash, &keys[number], removals, value);
            }
        }
        Ok(true)
    }

    /// Adds a value that was read from the database, if there is room.
    fn keep(
        &self,
        operator: &OperatorShared,
        stored: u64,
        hash: u64,
        key: &KeyBytes,
        removals: u64,
        mut value: Box<dyn Place>,
    ) {
        let heap_bytes = operator.heap_bytes(&*value);
        let bytes = size_of::<Entry<Versions>>() + 2 * size_of_val(&*value) + key.heap_bytes() + heap_bytes as usize;
        if self.room_bytes.fetch_sub(bytes as i64, Ordering::Relaxed) < bytes as i64 {
            return;
        }
        let mut here = self.keys(hash).lock();
        // If it was changed and removed in the meantime, this value is outdated.
        if here.removals == removals && here.table.find(hash, key.as_bytes()).is_none() {
            here.put(hash, stored, Change { key: key.clone(), heap_bytes }, &mut *value, 0);
        }
    }
}

/// Drops values of the program, which may panic.
fn discard<T>(values: T) {
    guard::call_or_log(guard::Place::Drop, "a state", || drop(values));
}

impl Keys {
    /// Sets the value of a key from `batch` on, in exchange for the one that no reader needs any more. `shown` is one more than the
    /// newest batch that readers see.
    fn put(&mut self, hash: u64, batch: u64, Change { key, heap_bytes }: Change, value: &mut dyn Place, shown: u64) {
        self.emptied += usize::from(value.is_none());
        let newest = Version { batch, is_none: value.is_none(), heap_bytes };
        let position = match self.table.find(hash, key.as_bytes()) {
            Some(position) => position,
            None => self.table.insert(hash, key, 0, 0),
        };
        let entry = &mut self.table.entries.all[position as usize];
        value.swap(self.values.at(2 * position as usize));
        let versions = match entry.value.take() {
            None => Versions { newest, before: None },
            Some(Versions { newest: unseen, before }) if unseen.batch >= shown => Versions { newest, before },
            Some(Versions { newest: seen, .. }) => {
                value.swap(self.values.at(2 * position as usize + 1));
                Versions { newest, before: Some(seen) }
            }
        };
        let heap_bytes =
            versions.newest.heap_bytes.saturating_add(versions.before.as_ref().map_or(0, |before| before.heap_bytes));
        self.table.value_heap_bytes += heap_bytes as usize;
        self.table.value_heap_bytes -= entry.heap_bytes as usize;
        entry.heap_bytes = heap_bytes;
        entry.value = Some(versions);
    }
}
