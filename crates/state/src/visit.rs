//! Visits all keys of a partition: first those in memory, in one pass over the slab, then those that are only in the
//! database, streamed in key order. Keys read on the way stay in memory while there is room. Changes to the others are
//! written to a sorted file outside the database (H8).
//!
//! Encodings are compared to find out whether a visit has changed a value, so returning the same value causes no write.

use crate::StateValue;
use crate::error::{Error, Result};
use crate::evicted::Evicted;
use crate::hash;
use crate::key::KeyBytes;
use crate::partition::Partition;
use crate::place::{Place, other_type};
use crate::rows::SHARD_BYTES;
use crate::slot::Slot;
use crate::table::{CHANGED, Entry, REFERENCED, STORED};
use crate::task::Core;
use crate::values::AnyPartition;
use millpond_connector::codec::AnyCodec;
use std::any::Any;

/// Number of keys read between checks of the memory limit.
const ROOM_EVERY: usize = 64;

/// A key and its value, as passed to the function in [`Partition::visit_all`].
///
/// ```
/// use millpond_connector::codec;
/// use millpond_state::Error;
/// # use millpond_state::{KeyBytes, OperatorSpec, StateStore, StoreOptions, hash};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// # let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
/// # let store = StateStore::open(&live, None, options)?;
/// # let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// # let mut partition = counts.partition(0);
/// # for (word, count) in [("apple", 1), ("pear", 8)] {
/// #     let key = KeyBytes::encode(word)?;
/// #     let slot = partition.slot(hash::key_hash(key.as_bytes()), key.as_bytes());
/// #     partition.load_misses()?;
/// #     partition.put(slot, Some(count));
/// # }
/// # partition.commit_task()?;
/// // Halves all counts, and removes those that reach zero.
/// partition.visit_all(|visit| {
///     let half = visit.take().map(|count| count / 2).filter(|half| *half > 0);
///     if half.is_none() {
///         let word: String = codec::decode(visit.key())?;
///         println!("{word} is removed");
///     }
///     visit.put(half);
///     Ok::<_, Error>(())
/// })?;
/// partition.commit_task()?;
/// assert_eq!(counts.keys(), 1);
/// # Ok::<(), millpond_state::Error>(())
/// ```
pub struct Visit<'a, V> {
    seen: Seen<'a>,
    value: &'a mut Option<V>,
}

/// A visit apart from its value.
pub(crate) struct Seen<'a> {
    slot: Option<Slot>,
    key: &'a [u8],
    /// Receives the previous encoding at the first change; `None` if it is not needed.
    before: Option<&'a mut Vec<u8>>,
    codec: AnyCodec,
    progress: &'a mut Progress,
}

impl Seen<'_> {
    #[inline]
    fn begin_change(&mut self, value: &(impl Place + ?Sized)) {
        if !std::mem::replace(&mut self.progress.changed, true)
            && let Some(before) = &mut self.before
            && let Err(error) = value.encode(self.codec, before)
        {
            self.progress.error = Some(error.into());
        }
    }
}

/// The wide loads of `memcmp` would wait for the narrow stores that have just written a short value.
#[inline]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    if one.len() <= 16 { one.iter().eq(other) } else { one == other }
}

/// Visits a value of any type, and returns whether to go on.
type Visitor<'f> = &'f mut dyn FnMut(Seen<'_>, &mut dyn Place) -> bool;

pub(crate) type IsRemoved<'f> = &'f mut dyn FnMut(&[u8], Option<&dyn Any>) -> millpond_connector::Result<bool>;

/// Progress of the current visit, for the rollback if the visiting function panics.
#[derive(Default)]
pub(crate) struct Progress {
    /// The visited slot, unless the undo log already contains its previous value.
    slot: Option<u32>,
    /// Start of the previous value in `undo_bytes`.
    start: usize,
    changed: bool,
    error: Option<Error>,
}

impl Progress {
    #[inline]
    fn begin<'a>(
        &'a mut self,
        slot: u32,
        key: &'a KeyBytes,
        flags: u8,
        undo: &'a mut Vec<u8>,
        codec: AnyCodec,
    ) -> Seen<'a> {
        let is_first = flags & CHANGED == 0;
        *self = Progress { slot: is_first.then_some(slot), start: undo.len(), changed: false, error: None };
        Seen { slot: Some(Slot(slot)), key: key.as_bytes(), before: is_first.then_some(undo), codec, progress: self }
    }

    /// Ends a visit and returns true, unless it has made the task's first change to the encoding of its value.
    #[inline]
    fn ends_unchanged(
        &mut self,
        value: &(impl Place + ?Sized),
        undo: &mut Vec<u8>,
        codec: AnyCodec,
        scratch: &mut Vec<u8>,
    ) -> Result<bool> {
        if self.changed && self.slot.is_some() {
            if self.error.is_some() || value.get().is_none() {
                return Ok(false);
            }
            scratch.clear();
            value.encode(codec, scratch)?;
            if !is_same(scratch, &undo[self.start..]) {
                return Ok(false);
            }
            undo.truncate(self.start);
        }
        self.slot = None;
        Ok(true)
    }
}

impl<V: StateValue> Visit<'_, V> {
    /// Returns the encoded key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.seen.key
    }

    /// Returns the key's slot; `None` if the key is not in memory. A key that the task has looked up before has one.
    #[inline]
    pub fn slot(&self) -> Option<Slot> {
        self.seen.slot
    }

    /// Returns the value, which is present until it is taken.
    #[inline]
    pub fn get(&self) -> Option<&V> {
        self.value.as_ref()
    }

    /// Returns the value for modification. Setting it to `None` removes the key.
    #[inline]
    pub fn get_mut(&mut self) -> &mut Option<V> {
        self.seen.begin_change(self.value);
        self.value
    }

    /// Takes the value. Put it back with [`put`](Self::put); otherwise the key is removed.
    #[inline]
    pub fn take(&mut self) -> Option<V> {
        self.get_mut().take()
    }

    /// Sets the value. `None` removes the key.
    #[inline]
    pub fn put(&mut self, value: Option<V>) {
        *self.get_mut() = value;
    }
}

impl<V: StateValue> Partition<V> {
    /// Visits every key of the partition that has a value exactly once, including keys that are only on disk. The order
    /// is unspecified.
    ///
    /// This includes keys that were looked up before with [`slot`](Self::slot) and [`load_misses`](Self::load_misses)
    /// and have a value. They keep their slots. To process keys with new input only once, either process them first and
    /// skip their slots here, or process them here and afterwards those that still have no value.
    ///
    /// # Errors
    /// Any error returned by `visit`. A failed or corrupt read. [`Misuse`](crate::ErrorKind::Misuse) if misses are not
    /// loaded, or while changes of this partition are spilled outside the database.
    pub fn visit_all<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(&mut Visit<'_, V>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.core().begin_visits()?;
        let mut scratch = Vec::new();
        for slot in 0..self.0.table.entries.all.len() as u32 {
            let Core { table, undo_bytes, form, visiting, .. } = &mut self.0;
            let Entry { key, flags, value: value @ Some(_), .. } = &mut table.entries.all[slot as usize] else {
                continue;
            };
            visit(&mut Visit { seen: visiting.begin(slot, key, *flags, undo_bytes, form.codec), value })?;
            if !visiting.ends_unchanged(value, undo_bytes, form.codec, &mut scratch)? {
                self.core().end_visit(slot)?;
            }
        }
        let mut outcome = Ok(());
        let visited = self.core().visit_evicted(&mut |seen, value| {
            let Some(value) = (value as &mut dyn Any).downcast_mut() else { other_type() };
            outcome = visit(&mut Visit { seen, value });
            outcome.is_ok()
        });
        outcome?;
        Ok(visited?)
    }
}

impl Core {
    /// Removes the keys for which `is_removed` says so.
    pub(crate) fn remove_where(&mut self, is_removed: IsRemoved<'_>) -> millpond_connector::Result<()> {
        let mut outcome = Ok(false);
        self.visit_all(&mut |mut seen, value| {
            outcome = is_removed(seen.key, value.get());
            if matches!(outcome, Ok(true)) {
                seen.begin_change(value);
                value.set(None);
            }
            outcome.is_ok()
        })?;
        outcome.map(drop)
    }

    fn begin_visits(&mut self) -> Result<()> {
        self.operator.shared.check_poison()?;
        if !self.misses.is_empty() {
            return Err(Error::misuse("load_misses comes before visit_all"));
        }
        self.check_spills()?;
        self.open_task();
        Ok(())
    }

    fn visit_all(&mut self, visit: Visitor<'_>) -> Result<()> {
        self.begin_visits()?;
        let mut scratch = Vec::new();
        for slot in 0..self.table.entries.len() as u32 {
            if !self.visit_slot(slot, &mut scratch, visit)? {
                return Ok(());
            }
        }
        self.visit_evicted(visit)
    }

    fn visit_evicted(&mut self, visit: Visitor<'_>) -> Result<()> {
        if !matches!(self.evicted, Evicted::Nothing) {
            self.visit_stored(&mut Vec::new(), visit)?;
        }
        self.report();
        Ok(())
    }

    #[inline]
    fn visit_slot(&mut self, slot: u32, scratch: &mut Vec<u8>, visit: Visitor<'_>) -> Result<bool> {
        let entry = &mut self.table.entries[slot as usize];
        // The key was looked up and does not exist, or its removal is pending.
        if entry.value.is_none() {
            return Ok(true);
        }
        let seen = self.visiting.begin(slot, &entry.key, entry.flags, &mut self.undo_bytes, self.form.codec);
        if !visit(seen, &mut entry.value) {
            return Ok(false);
        }
        if !self.visiting.ends_unchanged(&entry.value, &mut self.undo_bytes, self.form.codec, scratch)? {
            self.end_visit(slot)?;
        }
        Ok(true)
    }

    /// Records the change made by a visit.
    fn end_visit(&mut self, slot: u32) -> Result<()> {
        if let Some(error) = self.visiting.error.take() {
            // The previous value could not be encoded, so it cannot be restored.
            self.operator.poison(&error);
            return Err(error);
        }
        self.note_change(slot, self.visiting.start);
        self.visiting.slot = None;
        Ok(())
    }

    /// Records the change of a visit that failed or panicked, so that the rollback undoes it.
    pub(crate) fn note_broken_visit(&mut self) {
        let Progress { slot, start, changed, error } = std::mem::take(&mut self.visiting);
        if let Some(error) = error {
            // The previous value could not be encoded, so it cannot be restored.
            self.operator.poison(&error);
        }
        if let (Some(slot), true) = (slot, changed) {
            self.note_change(slot, start);
        }
    }

    fn visit_stored(&mut self, scratch: &mut Vec<u8>, visit: Visitor<'_>) -> Result<()> {
        let (mut value, mut goes_on) = ((self.operator.of.empty)(), true);
        let operator = self.operator.clone();
        let shared = &operator.shared;
        let (from, to) = self.shard_range();
        let mut file = shared.database.table_file(shared.spill_file(), operator.layout());
        let (mut has_room, mut since_look, mut streamed) = (shared.has_room(), 0, 0_u64);
        let outcome = shared.database.scan(&operator.name, &from, Some(to), |full, stored| -> Result<bool> {
            let key = full.get(SHARD_BYTES..).ok_or_else(|| {
                Error::corrupt(format!("operator `{}`: a stored key is shorter than its shard", operator.name))
            })?;
            let hash = hash::key_hash(key);
            if self.table.find(hash, key).is_some() {
                return Ok(true);
            }
            if self.released.has_removed(key) {
                streamed += 1;
                return Ok(true);
            }
            self.form.decode(stored, &mut *value).map_err(|error| operator.unreadable(error))?;
            since_look += 1;
            if since_look >= ROOM_EVERY {
                since_look = 0;
                self.report();
                has_room = shared.has_room();
            }
            if has_room {
                let shard = u16::from_be_bytes([full[0], full[1]]);
                let slot = self.table.insert(hash, KeyBytes::new(key), shard, STORED | REFERENCED);
                let entry = &mut self.table.entries[slot as usize];
                entry.value.swap(&mut *value);
                entry.heap_bytes = operator.heap_bytes(&entry.value);
                self.table.value_heap_bytes += entry.heap_bytes as usize;
                goes_on = self.visit_slot(slot, scratch, visit)?;
                return Ok(goes_on);
            }
            streamed += 1;
            let mut progress = Progress::default();
            goes_on = visit(
                Seen { slot: None, key, before: None, codec: self.form.codec, progress: &mut progress },
                &mut *value,
            );
            if !goes_on {
                return Ok(false);
            }
            if !progress.changed {
                return Ok(true);
            }
            if value.is_none() {
                self.task_removed += 1;
                file.put(full, None)?;
            } else {
                scratch.clear();
                self.form.encode(&*value, scratch)?;
                if scratch[..] == *stored {
                    return Ok(true);
                }
                value.check(self.form.codec, false).map_err(|error| error.context(operator.named()))?;
                file.put(full, Some(scratch))?;
            }
            self.staged.push(shared, (u16::from_be_bytes([full[0], full[1]]), key), &*value, &self.form)?;
            if let Some(served) = &mut self.served {
                served.push(&KeyBytes::new(key), &*value, operator.heap_bytes(&*value), shared.collected_limit_bytes());
            }
            Ok(true)
        });
        // Recorded even if the visit failed, so that the rollback deletes the file.
        let finished = file.finish();
        if let Ok(Some(path)) = &finished {
            self.task_spills.push(path.clone());
        }
        outcome?;
        finished?;
        if streamed == 0 && goes_on {
            self.evicted = Evicted::Nothing;
        }
        Ok(())
    }

    /// Returns the range of stored keys of this partition, without the end.
    fn shard_range(&self) -> (Vec<u8>, Vec<u8>) {
        let options = &self.operator.shared.options;
        let first = |partition: usize| {
            let shard = (partition * usize::from(options.shards)).div_ceil(options.partitions);
            (shard as u16).to_be_bytes().to_vec()
        };
        (first(self.index), first(self.index + 1))
    }
}
