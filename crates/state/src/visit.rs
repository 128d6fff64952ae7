//! Visits all keys of a partition: first those in memory, in one pass over the table, then those that are only in the
//! database, streamed in key order. Keys read on the way stay in memory while there is room. Changes to the others are
//! written to a sorted file outside the database (H8).

use std::any::Any;
use std::cell::{Cell, OnceCell};

use crate::StateValue;
use crate::error::{Error, Result};
use crate::evicted::Evicted;
use crate::hash;
use crate::kept::LARGE_BYTES;
use crate::partition::Partition;
use crate::prefetch::AHEAD;
use crate::slot::Slot;
use crate::table::{OCCUPIED, REFERENCED, STORED};
use crate::task::{Core, EDITED, LISTED};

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
    seen: &'a Seen<'a>,
    value: OnceCell<Option<V>>,
    out: &'a mut Vec<u8>,
    flags: u8,
}

/// A row as a visit finds it.
pub(crate) struct Seen<'a> {
    core: &'a Core,
    slot: Option<Slot>,
    key: &'a [u8],
    /// Empty if the key has no value, unless the task has one that is not encoded yet.
    stored: &'a [u8],
    /// Where the table has this value.
    entry: Option<u32>,
    /// Whether the visit has not encoded a value yet.
    is_first: &'a Cell<bool>,
}

/// Gets a row, and returns whether it has appended another stored value for it. Appending nothing removes the key.
type Visitor<'f> = &'f mut dyn FnMut(&Seen<'_>, &mut Vec<u8>) -> Result<bool>;

pub(crate) type IsRemoved<'f> = &'f mut dyn FnMut(&[u8], Option<&dyn Any>) -> millpond_connector::Result<bool>;

/// Ends a visit whose function has failed. Its own error is reported instead.
fn ended() -> Error {
    Error::misuse("the visit has ended")
}

impl<V: StateValue> Visit<'_, V> {
    /// Returns the encoded key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.seen.key
    }

    /// Returns the key's slot if the task has looked it up or changed it before.
    #[inline]
    pub fn slot(&self) -> Option<Slot> {
        self.seen.slot
    }

    /// Returns the value, which is present until it is taken.
    #[inline]
    pub fn get(&self) -> Option<&V> {
        // `get_or_init` takes the first use for rare.
        if self.value.get().is_none() {
            let _ = self.value.set(self.seen.core.decode((self.seen.stored, self.seen.entry)));
        }
        self.value.get()?.as_ref()
    }

    /// Returns the value for modification. Setting it to `None` removes the key.
    #[inline]
    pub fn get_mut(&mut self) -> &mut Option<V> {
        self.get();
        self.flags = EDITED;
        self.value.get_mut().expect("the value is decoded")
    }

    /// Takes the value. Put it back with [`put`](Self::put); otherwise the key is removed.
    #[inline]
    pub fn take(&mut self) -> Option<V> {
        self.get_mut().take()
    }

    /// Sets the value. `None` removes the key.
    #[inline]
    pub fn put(&mut self, value: Option<V>) {
        (self.value, self.flags) = (value.into(), EDITED);
    }

    /// Like [`put`](Self::put), for a value that the caller still needs. The visit must not use the value afterwards.
    ///
    /// # Errors
    /// [`Codec`](crate::ErrorKind::Codec) if the value would not come back as it is.
    #[inline]
    pub fn put_encoded(&mut self, value: Option<&V>) -> Result<()> {
        (self.value, self.flags) = (OnceCell::new(), LISTED);
        self.seen.encode(value, self.out)
    }
}

impl Seen<'_> {
    #[inline]
    fn encode<V: StateValue>(&self, value: Option<&V>, out: &mut Vec<u8>) -> Result<()> {
        let Some(value) = value else { return Ok(()) };
        self.core
            .form
            .encode(value, self.is_first.replace(false), out)
            .map_err(|error| error.context(self.core.operator.named()))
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
    /// loaded, or while changes of this partition are spilled outside the database. The task must then be rolled back.
    pub fn visit_all<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(&mut Visit<'_, V>) -> Result<(), E>,
    ) -> Result<(), E> {
        let (values, mut outcome) = (&mut self.values, Ok(()));
        let visited = self.core.visit_all(&mut |seen, out| {
            let cell = seen.slot.map(|slot| &mut values[slot.index()]);
            if cell.as_ref().and_then(|cell| cell.get()).map_or(seen.stored.is_empty(), Option::is_none) {
                return Ok(false);
            }
            let mut visited = Visit { seen, value: OnceCell::new(), out, flags: 0 };
            if let Some(cell) = cell {
                visited.value = std::mem::take(cell);
            } else if seen.entry.is_none() {
                let loaded = seen.core.form.decode(seen.stored).map_err(|error| seen.core.operator.unreadable(error));
                visited.value = Some(loaded?).into();
            }
            if let Err(error) = visit(&mut visited) {
                outcome = Err(error);
                return Err(ended());
            }
            let Visit { value, out, flags, .. } = visited;
            if flags == EDITED {
                seen.encode(value.get().and_then(Option::as_ref), out)?;
            }
            match (seen.slot, seen.entry) {
                (Some(slot), _) => values[slot.index()] = value,
                (None, Some(entry)) if flags == 0 && seen.stored.len() >= LARGE_BYTES => {
                    value.into_inner().flatten().into_iter().for_each(|value| seen.core.keep(entry, value));
                }
                _ => {}
            }
            Ok(flags != 0)
        });
        self.add_cells();
        outcome?;
        Ok(visited?)
    }
}

impl Core {
    /// Removes the keys for which `is_removed` says so.
    pub(crate) fn remove_where(&mut self, is_removed: IsRemoved<'_>) -> millpond_connector::Result<()> {
        let (mut value, mut outcome) = ((self.operator.of.empty)(), Ok(false));
        let visited = self.visit_all(&mut |seen, _| {
            let decoded = seen.core.form.decode_into(seen.stored, &mut *value);
            decoded.map_err(|error| seen.core.operator.unreadable(error))?;
            outcome = is_removed(seen.key, value.get());
            outcome.as_ref().copied().map_err(|_| ended())
        });
        outcome?;
        Ok(visited?)
    }

    fn visit_all(&mut self, visit: Visitor<'_>) -> Result<()> {
        self.operator.shared.check_poison()?;
        if !self.misses.is_empty() {
            return Err(Error::misuse("load_misses comes before visit_all"));
        }
        self.check_spills()?;
        let (mut new, is_first) = (Vec::new(), &Cell::new(true));
        for position in 0..self.table.entries.len() as u32 {
            self.table.prefetch_row(position + AHEAD as u32);
            let (entry, slot) = (&self.table.entries[position as usize], self.slot_at(position));
            let (key, stored) = entry.row.parts();
            if entry.flags & OCCUPIED == 0 || slot.is_none() && stored.is_empty() {
                continue;
            }
            let (stored, entry) = slot.map_or((stored, Some(position)), |slot| self.stored(slot));
            new.clear();
            if visit(&Seen { core: self, slot, key, stored, entry, is_first }, &mut new)?
                && (slot.is_some() || new != stored)
            {
                self.change(position, &new);
            }
        }
        if !matches!(self.evicted, Evicted::Nothing) {
            self.visit_stored(visit, is_first)?;
        }
        self.report();
        Ok(())
    }

    fn change(&mut self, entry: u32, stored: &[u8]) {
        let (slot, start) = (self.use_entry(entry), self.changes.len());
        self.changes.extend_from_slice(stored);
        self.list(slot, start);
    }

    fn visit_stored(&mut self, visit: Visitor<'_>, is_first: &Cell<bool>) -> Result<()> {
        let operator = self.operator.clone();
        let shared = &operator.shared;
        let (from, to) = self.shard_range();
        let mut file = shared.database.table_file(shared.spill_file(), operator.layout());
        let (mut has_room, mut since_look, mut streamed, mut new) = (shared.has_room(), 0, 0_u64, Vec::new());
        let outcome = shared.database.scan(&operator.name, &from, Some(to), |full, stored| -> Result<bool> {
            let (shard, key) = full.split_first_chunk().ok_or_else(|| {
                Error::corrupt(format!("operator `{}`: a stored key is shorter than its shard", operator.name))
            })?;
            let (shard, hash) = (u16::from_be_bytes(*shard), hash::key_hash(key));
            if self.table.find(hash, key).is_some() {
                return Ok(true);
            }
            if self.released.has_removed(key) {
                streamed += 1;
                return Ok(true);
            }
            since_look += 1;
            if since_look >= ROOM_EVERY {
                since_look = 0;
                self.report();
                has_room = shared.has_room();
            }
            new.clear();
            let is_changed =
                visit(&Seen { core: self, slot: None, key, stored, entry: None, is_first }, &mut new)? && new != stored;
            if has_room {
                let entry = self.table.insert(hash, (key, stored), shard, STORED | REFERENCED);
                if is_changed {
                    self.change(entry, &new);
                }
                return Ok(true);
            }
            streamed += 1;
            if is_changed {
                self.task_removed += i64::from(new.is_empty());
                file.put(full, Some(&new[..]).filter(|new| !new.is_empty()))?;
                self.stage(shard, key, &new)?;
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
        if streamed == 0 {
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
