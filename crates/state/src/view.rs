//! A view of an operator's committed state, which any thread can read while batches run.
//!
//! The view holds all keys that have changed since the last write to the database. Others may be in it too, or are read
//! from the database. Each key also has the value before its newest change, so that readers still see one batch while the
//! next one is added.
//!
//! If the changes of a batch take too much memory, they are dropped, and readers see nothing until the database has them.

use crate::changes::take_row;
use crate::error::Result;
use crate::hash;
use crate::key::KeyBytes;
use crate::partition::full_key;
use crate::rows::SHARD_BYTES;
use crate::shared::OperatorShared;
use crate::store::lock;
use crate::versions::{Read, Versioned, Versions};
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

/// The rows that a partition has changed since the last batch, as the log has them.
#[derive(Default)]
pub(crate) struct Collected {
    rows: Vec<u8>,
    /// They took too much memory, and were dropped.
    are_lost: bool,
}

impl Collected {
    pub(crate) fn push(&mut self, rows: &[u8], limit_bytes: u64) {
        if self.are_lost || (self.rows.len() + rows.len()) as u64 > limit_bytes {
            *self = Collected { rows: Vec::new(), are_lost: true };
        } else {
            self.rows.extend_from_slice(rows);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.len()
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

impl Hidden {
    fn lose(&mut self, batch: u64) {
        let oldest = self.batches.front().map_or(batch, |changes| changes.batch);
        self.lost = Some((self.lost.map_or(oldest, |(before, _)| before.min(oldest)), batch));
        self.batches.clear();
    }
}

pub(crate) struct View {
    tables: Box<[Mutex<Versions>]>,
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
    pub(crate) fn new(batch: u64) -> Self {
        View {
            tables: (0..TABLES).map(|_| Mutex::default()).collect(),
            hidden: std::sync::Mutex::new(Hidden { batches: VecDeque::new(), lost: None }),
            shown: AtomicU64::new(0),
            stored: AtomicU64::new(batch),
            room_bytes: AtomicI64::new(0),
            changing: std::sync::Mutex::default(),
        }
    }

    fn keys(&self, hash: u64) -> &Mutex<Versions> {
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
            hidden.lose(batch);
        }
    }

    /// Drops all changes that readers do not see yet. Readers see nothing once the database has them, until `batch` is shown.
    pub(crate) fn hide(&self, batch: u64) {
        lock(&self.hidden).lose(batch);
    }

    /// Shows the state after `batch` to readers.
    pub(crate) fn show(&self, batch: u64, operator: &OperatorShared) {
        self.include(batch, operator, true);
    }

    /// Adds the changes up to `batch` to the tables. Readers see them if `shows` is set, or if they see a batch already.
    /// Otherwise the database is about to contain them.
    fn include(&self, batch: u64, operator: &OperatorShared, shows: bool) {
        let mut reported = lock(&self.changing);
        // The database has a part of a later batch.
        if batch < self.stored.load(Ordering::SeqCst) {
            return;
        }
        let lost = || lock(&self.hidden).lost.filter(|(oldest, _)| *oldest <= batch);
        if let Some((_, newest)) = lost() {
            self.shown.store(0, Ordering::SeqCst);
            self.remove(|_| true, |key| key.batch() <= newest);
        }
        let shown = self.shown.load(Ordering::Acquire);
        while let Some(changes) = self.next(batch) {
            for mut rows in changes.partitions.iter().map(|partition| &partition.rows[..]) {
                while let Some((full, stored)) = take_row(&mut rows) {
                    let (key, hash) = (&full[SHARD_BYTES..], hash::key_hash(&full[SHARD_BYTES..]));
                    self.keys(hash).lock().put(hash, (key, stored), changes.batch, shown);
                }
            }
        }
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
            self.remove(|_| true, |key| key.batch() <= stored);
        } else {
            self.remove(Versions::is_half_empty, |key| key.batch() <= stored && key.is_removed());
        }
        self.measure(&mut reported, operator);
    }

    fn remove(&self, is_due: impl Fn(&Versions) -> bool, is_removed: impl Fn(&Versioned) -> bool) {
        self.tables.iter().map(Mutex::lock).filter(|keys| is_due(keys)).for_each(|mut keys| keys.remove(&is_removed));
    }

    fn measure(&self, reported: &mut u64, operator: &OperatorShared) {
        let waiting: usize = lock(&self.hidden).batches.iter().map(|changes| changes.bytes).sum();
        let bytes = waiting + self.tables.iter().map(Mutex::lock).map(|keys| keys.bytes()).sum::<usize>();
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
        let (mut missing, mut value) = (Vec::new(), (operator.of.empty)());
        for (number, key) in keys.iter().enumerate() {
            let hash = hash::key_hash(key.as_bytes());
            let here = &mut *self.keys(hash).lock();
            let Some(position) = here.find(hash, key.as_bytes()) else {
                missing.push(Missing { number, hash, removals: Some(here.removals) });
                continue;
            };
            match here.read(position, batch, operator, &mut value)? {
                Read::Value(value) => found(number, value),
                Read::Replaced => return Ok(false),
                Read::InDatabase => missing.push(Missing { number, hash, removals: None }),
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
        let mut values = vec![Vec::new(); full.len()];
        let full: Vec<&[u8]> = full.iter().map(Vec::as_slice).collect();
        operator.shared.database.get_sorted(&operator.name, operator.layout(), &full, |position, stored| {
            values[position] = stored.unwrap_or_default().to_vec();
            Ok(())
        })?;
        // If the view was emptied, the database may be older than the batch. Once it shows something again, `stored` is newer.
        let is_shown = self.shown.load(Ordering::SeqCst) > 0;
        let stored = self.stored.load(Ordering::SeqCst);
        if stored > batch || !is_shown {
            return Ok(false);
        }
        let mut value = (operator.of.empty)();
        for (Missing { number, hash, removals }, bytes) in missing.into_iter().zip(values) {
            operator.form().decode_into(&bytes, &mut *value)?;
            found(number, value.get());
            if let Some(removals) = removals.filter(|_| !bytes.is_empty()) {
                self.keep(stored, hash, (keys[number].as_bytes(), &bytes), removals);
            }
        }
        Ok(true)
    }

    /// Adds a row that was read from the database, if there is room.
    fn keep(&self, batch: u64, hash: u64, (key, stored): (&[u8], &[u8]), removals: u64) {
        let bytes = (size_of::<Versioned>() + key.len() + stored.len()) as i64;
        if self.room_bytes.fetch_sub(bytes, Ordering::Relaxed) < bytes {
            return;
        }
        let mut here = self.keys(hash).lock();
        // If it was changed and removed in the meantime, this value is outdated.
        if here.removals == removals && here.find(hash, key).is_none() {
            here.put(hash, (key, stored), batch, 0);
        }
    }
}
