//! Adds logged changes to the state of a snapshot, without decoding a row.

use std::collections::BTreeMap;

use millpond_connector::bytes::Reader;
use xxhash_rust::xxh3::Xxh3;

use crate::bulk_load::BulkLoad;
use crate::changes::{ROWS, SUMMARY, take_row};
use crate::error::{Error, Result};
use crate::rows::Rows;
use crate::snapshot::{Manifest, OperatorRecord};
use crate::store::{StateStore, lock};

/// Maximum size of the rows that are sorted together.
const SORTED_BYTES: u64 = 64 << 20;
/// Number of rows from which they go to the database as a table file.
const TABLE_FILE_ROWS: usize = 2000;

/// Takes the chunks of [`StateStore::log_changes`], oldest first. The store is usable again after [`finish`](Self::finish).
#[must_use = "the last rows reach the database in `finish`"]
pub struct Applying<'s> {
    store: &'s StateStore,
    rows: BTreeMap<String, Rows>,
    bytes: u64,
}

fn damaged() -> Error {
    Error::corrupt("logged changes of the state are damaged")
}

impl Applying<'_> {
    /// Adds the next chunk.
    ///
    /// # Errors
    /// [`Corrupt`](crate::ErrorKind::Corrupt) if it is damaged, or of an operator that the snapshot lacks. A failed write.
    pub fn add(&mut self, chunk: &[u8]) -> Result<()> {
        let mut reader = Reader::new("logged changes", chunk);
        let (kind, name) = reader.u8().and_then(|kind| Ok((kind, reader.str()?))).map_err(|_| damaged())?;
        let inner = &self.store.inner;
        let mut operators = lock(&inner.operators);
        let record = operators.stored.get_mut(name).ok_or_else(damaged)?;
        match kind {
            ROWS => {
                let (rows, mut rest) = (self.rows.entry(name.to_owned()).or_default(), reader.rest());
                let before = rows.memory_bytes();
                while !rest.is_empty() {
                    let (key, stored) = take_row(&mut rest).ok_or_else(damaged)?;
                    rows.push_stored(key, Some(stored).filter(|stored| !stored.is_empty()));
                }
                self.bytes += (rows.memory_bytes() - before) as u64;
            }
            SUMMARY => {
                record.keys = reader.u64().map_err(|_| damaged())?;
                record.key_shape = reader.optional(Reader::text).map_err(|_| damaged())?.or(record.key_shape.take());
                lock(&inner.disk).keys.insert(name.to_owned(), record.keys);
            }
            _ => return Err(damaged()),
        }
        drop(operators);
        if self.bytes >= (inner.shared.limit_bytes() / 4).min(SORTED_BYTES) { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<()> {
        let shared = &self.store.inner.shared;
        self.bytes = 0;
        for (name, mut rows) in std::mem::take(&mut self.rows) {
            rows.keep_newest();
            if rows.len() < TABLE_FILE_ROWS {
                shared.database.write([(name.as_str(), &rows)].into_iter())?;
                continue;
            }
            let mut load = BulkLoad::new(shared);
            rows.iter().try_for_each(|(key, stored)| load.put(key, stored))?;
            load.ingest(&name)?;
        }
        Ok(())
    }

    /// Makes the result the state after `batch`. It becomes durable with the next checkpoint, which is a full one.
    ///
    /// # Errors
    /// A failed write.
    pub fn finish(mut self, batch: u64) -> Result<()> {
        self.write()?;
        lock(&self.store.inner.operators).frozen_batch = Some(batch);
        lock(&self.store.inner.disk).batch = Some(batch);
        Ok(())
    }
}

fn layout<'r>(operators: impl Iterator<Item = &'r OperatorRecord>) -> u64 {
    let of_one = |OperatorRecord { name, schema, .. }: &OperatorRecord| {
        let mut hash = Xxh3::with_seed(schema.version.into());
        [name.as_bytes(), &[0], schema.shape.as_bytes()].into_iter().for_each(|part| hash.update(part));
        hash.digest()
    };
    operators.map(of_one).fold(0, u64::wrapping_add)
}

impl Manifest {
    /// Returns a hash of the operators' names and types. Logged changes fit only a snapshot with the layout of their store.
    pub fn layout(&self) -> u64 {
        layout(self.operators.iter())
    }
}

impl StateStore {
    /// Begins to add logged changes to the state of the snapshot.
    ///
    /// # Errors
    /// [`Misuse`](crate::ErrorKind::Misuse) if an operator is open.
    pub fn apply(&self) -> Result<Applying<'_>> {
        if !lock(&self.inner.operators).open.is_empty() {
            return Err(Error::misuse("logged changes are applied before the operators are opened"));
        }
        lock(&self.inner.checkpoints).wants_full();
        Ok(Applying { store: self, rows: BTreeMap::new(), bytes: 0 })
    }

    /// Like [`Manifest::layout`], for the next snapshot.
    pub fn layout(&self) -> u64 {
        layout(lock(&self.inner.operators).stored.values())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use crate::hash::{key_hash, shard_of};
    use crate::{OperatorSpec, Snapshot, StateStore, StoreOptions, on_this_thread};

    #[test]
    fn logged_changes_have_their_documented_bytes_and_lead_from_a_snapshot_to_the_newest_state() {
        let (place, snapshots) = (tempfile::tempdir().unwrap(), Arc::new(crate::MemorySnapshotStore::default()));
        let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
        let (spec, chunks) = (|| OperatorSpec::<u8>::new("n", "test"), Arc::new(Mutex::new(Vec::new())));
        let store = StateStore::open(place.path(), None, options.clone()).unwrap();
        let (operator, log) = (store.operator(spec()).unwrap(), chunks.clone());
        store.write_behind(store.freeze(1, &on_this_thread).unwrap()).unwrap();
        store.checkpoint(1, &*snapshots, Vec::new()).unwrap();
        store.log_changes(Arc::new(move |parts| log.lock().unwrap().push(parts.concat())));
        for (key, value, succeeds) in [
            (b"a", Some(1), true),
            (b"b", Some(2), true),
            (b"a", Some(3), true),
            (b"b", None, true),
            (b"a", Some(4), false),
        ] {
            let mut partition = operator.partition(0);
            let slot = partition.slot(key_hash(key), key);
            partition.put(slot, value);
            if succeeds {
                partition.commit_task().unwrap();
            }
        }
        store.end_changes();
        drop((operator, store));

        let (chunks, shard) = (chunks.lock().unwrap(), |key| shard_of(key_hash(key), options.shards).to_be_bytes());
        assert_eq!(chunks[0], [&b"\x01\x01\0\0\0n\x03\x03"[..], &shard(b"a"), b"a\x01\x01\x01"].concat());
        assert_eq!(chunks[3], [&b"\x01\x01\0\0\0n\x03\0"[..], &shard(b"b"), b"b"].concat());
        assert_eq!(chunks[4], b"\x02\x01\0\0\0n\x01\0\0\0\0\0\0\0\0\0\0\0");
        let snapshot = Snapshot::newest(snapshots).unwrap().snapshot;
        let store = StateStore::open(place.path(), snapshot.as_ref(), options.clone()).unwrap();
        let mut applying = store.apply().unwrap();
        assert!(applying.add(&chunks[0][..chunks[0].len() - 1]).is_err());
        chunks.iter().for_each(|chunk| applying.add(chunk).unwrap());
        applying.finish(2).unwrap();
        let operator = store.operator(spec()).unwrap();
        let mut partition = operator.partition(0);
        let slots = [b"a", b"b"].map(|key| partition.slot(key_hash(key), key));
        partition.load_misses().unwrap();
        assert_eq!((slots.map(|slot| partition.get(slot).copied()), operator.keys()), ([Some(3), None], 1));
    }
}
