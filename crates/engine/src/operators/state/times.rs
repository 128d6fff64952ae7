//! The rows that a keyed operator stores in addition to its state, in a separate column family: a header, and the
//! schedule of timeouts.
//!
//! A key with a timeout has one entry, in the bucket of its deadline when the entry was made. Only buckets with expired
//! deadlines are read, and each of their keys is looked up. A key that was used since then gets a new entry at its new
//! deadline. A key therefore costs one entry, and one lookup per timeout interval, regardless of the total number of
//! keys. A restart loads nothing. A bucket consists of one or more chunks. The key of a row contains a salt that places
//! it in the same partition as its keys.

use millpond_connector::codec;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::salts::{PartitionKeys, Salts};
pub(crate) use super::time_rows::{Chunk, Entered, Row, RowKey, RunHeader, TimerRow, keys, push_key};
use crate::compute::rdd::RddEnv;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_state::{Operator, Partition, Slot};

/// Size at which a chunk is full.
const CHUNK_BYTES: usize = 4096;
/// Size from which a later batch begins a new chunk, because it would have to encode this one again.
const CONTINUED_BYTES: usize = 512;

/// Number of bucket heads read together.
const HEADS: usize = 4096;

/// Maximum number of rows that are all read to learn the next deadline.
const FEW_ROWS: u64 = 1024;

/// New entries by bucket: the earliest deadline, and the keys with their lengths.
#[derive(Default)]
pub(crate) struct Entries(BTreeMap<u64, (u64, Vec<u8>)>);

impl Entries {
    pub(crate) fn add(&mut self, bucket: u64, deadline_ms: u64, key: &[u8]) {
        let (earliest, keys) = self.0.entry(bucket).or_insert((deadline_ms, Vec::new()));
        *earliest = deadline_ms.min(*earliest);
        push_key(keys, key);
    }
}

/// The rows of one partition, locked by its task.
pub(crate) struct Times {
    rows: Partition<Row>,
    keys: PartitionKeys,
    begun: Slot,
    /// Number of rows in all partitions.
    all_rows: u64,
}

impl Times {
    /// Locks a partition's rows. Also returns the header, or `None` before the operator's first batch.
    pub(crate) fn of(
        operator: &Operator<Row>,
        salts: &Arc<Salts>,
        partition: usize,
        env: &RddEnv,
    ) -> Result<(Times, Option<RunHeader>)> {
        let mut rows = operator.partition(partition);
        let keys = PartitionKeys::new(salts, partition, env);
        let (hash, key) = keys.key(&RowKey::RunHeader)?;
        let begun = rows.slot(hash, &key);
        rows.load_misses()?;
        let noted = match rows.get(begun) {
            Some(Row::RunHeader(noted)) => Some(noted.clone()),
            Some(Row::Chunk(_)) => return Err(damaged(operator.name())),
            None => None,
        };
        Ok((Times { rows, keys, begun, all_rows: operator.keys() }, noted))
    }

    /// Returns the earliest deadline of a partition. It is 0 if that would take long to find, or if the header is not for this timeout.
    pub(crate) fn earliest_ms(operator: &Operator<Row>, partition: usize, timeout_ms: Option<u64>) -> u64 {
        let mut rows = operator.partition(partition);
        if rows.remembered().is_none() && operator.keys() <= FEW_ROWS {
            let found = survey(&mut rows)
                .ok()
                .filter(|(header, _)| header.as_ref().is_some_and(|header| header.timeout_ms == timeout_ms));
            *rows.remembered() = found.map(|(_, buckets)| buckets.into_values().fold(u64::MAX, u64::min));
        }
        rows.remembered().unwrap_or(0)
    }

    /// Returns a time before which no key of any partition is due. With many rows, it looks only [`FEW_ROWS`] buckets ahead.
    pub(crate) fn due_ms(operator: &Operator<Row>, salts: &Arc<Salts>, env: &RddEnv) -> Result<u64> {
        let mut due_ms = u64::MAX;
        for partition in 0..env.partitions {
            let (mut times, Some(header)) = Times::of(operator, salts, partition, env)? else { return Ok(0) };
            if operator.keys() <= FEW_ROWS {
                drop(times);
                due_ms = due_ms.min(Times::earliest_ms(operator, partition, header.timeout_ms).saturating_add(1));
                continue;
            }
            let bucket_ms = header.bucket_ms.max(1);
            let mut bucket = header.checked_ms.saturating_sub(1) / bucket_ms;
            due_ms = due_ms.min((bucket + FEW_ROWS) * bucket_ms);
            while bucket * bucket_ms < due_ms {
                let head = times.slot(header.generation, bucket, 0)?;
                times.rows.load_misses()?;
                due_ms = times.chunk(head).map_or(due_ms, |chunk| due_ms.min(chunk.earliest_ms + 1));
                bucket += 1;
            }
        }
        Ok(due_ms)
    }

    /// Returns the lock, for the task's effects.
    pub(crate) fn into_rows(self) -> Partition<Row> {
        self.rows
    }

    pub(crate) fn note(&mut self, begun: RunHeader) {
        self.rows.put(self.begun, Some(Row::RunHeader(begun)));
    }

    fn slot(&mut self, generation: u32, bucket: u64, chunk: u32) -> Result<Slot> {
        let key = RowKey::Chunk { generation, bucket, chunk };
        let (hash, key) = self.keys.key(&key)?;
        Ok(self.rows.slot(hash, &key))
    }

    fn chunk(&self, slot: Slot) -> Option<&Chunk> {
        match self.rows.get(slot) {
            Some(Row::Chunk(chunk)) => Some(chunk),
            _ => None,
        }
    }

    /// Removes the buckets with a deadline before `now_ms` and returns them in order, each with its keys.
    pub(crate) fn take_due(&mut self, begun: &RunHeader, now_ms: u64) -> Result<Vec<(u64, Vec<u8>)>> {
        let RunHeader { timeout_ms: Some(_), bucket_ms, generation, checked_ms } = *begun else {
            return Ok(Vec::new());
        };
        let first = checked_ms.saturating_sub(1) / bucket_ms;
        let last = now_ms.saturating_sub(1) / bucket_ms;
        let mut due = Vec::new();
        // After a long time, most buckets do not exist.
        let mut buckets: Box<dyn Iterator<Item = u64>> = match last.saturating_sub(first) > self.all_rows {
            true => Box::new(survey(&mut self.rows)?.1.into_keys().filter(|bucket| (first..=last).contains(bucket))),
            false => Box::new(first..=last),
        };
        loop {
            let some: Vec<(u64, Slot)> = buckets
                .by_ref()
                .take(HEADS)
                .map(|bucket| Ok((bucket, self.slot(generation, bucket, 0)?)))
                .collect::<Result<_>>()?;
            if some.is_empty() {
                return Ok(due);
            }
            self.rows.load_misses()?;
            for (bucket, head) in some {
                let Some(chunk) = self.chunk(head).filter(|chunk| chunk.earliest_ms < now_ms) else { continue };
                let more = chunk.more;
                due.push((bucket, self.take_chunks(generation, bucket, head, more)?));
            }
        }
    }

    /// Removes a bucket and returns its keys.
    pub(crate) fn take(&mut self, generation: u32, bucket: u64) -> Result<Vec<u8>> {
        let head = self.slot(generation, bucket, 0)?;
        self.rows.load_misses()?;
        match self.chunk(head).map(|chunk| chunk.more) {
            Some(more) => self.take_chunks(generation, bucket, head, more),
            None => Ok(Vec::new()),
        }
    }

    fn take_chunks(&mut self, generation: u32, bucket: u64, head: Slot, more: u32) -> Result<Vec<u8>> {
        let mut slots = vec![head];
        for number in 1..=more {
            slots.push(self.slot(generation, bucket, number)?);
        }
        self.rows.load_misses()?;
        let mut keys = Vec::new();
        for slot in slots {
            match self.rows.take(slot) {
                Some(Row::Chunk(chunk)) => keys.extend(chunk.keys),
                _ => return Err(damaged("times")),
            }
        }
        Ok(keys)
    }

    /// Adds keys to their buckets.
    pub(crate) fn enter(&mut self, generation: u32, entries: Entries) -> Result<()> {
        if entries.0.is_empty() {
            return Ok(());
        }
        let buckets = entries.0.keys().copied();
        let heads = buckets.map(|bucket| self.slot(generation, bucket, 0)).collect::<Result<Vec<_>>>()?;
        self.rows.load_misses()?;
        let mut places = Vec::with_capacity(heads.len());
        for (head, (bucket, (earliest_ms, keys))) in heads.into_iter().zip(entries.0) {
            let more = self.chunk(head).map_or(0, |chunk| chunk.more);
            let tail = if more == 0 { head } else { self.slot(generation, bucket, more)? };
            places.push((bucket, head, more, tail, earliest_ms, keys));
        }
        self.rows.load_misses()?;
        for (bucket, head, more, tail, earliest_ms, keys) in places {
            self.enter_bucket(generation, bucket, (head, more, tail), earliest_ms, &keys)?;
        }
        Ok(())
    }

    fn enter_bucket(
        &mut self,
        generation: u32,
        bucket: u64,
        (head, before, tail): (Slot, u32, Slot),
        earliest_ms: u64,
        entries: &[u8],
    ) -> Result<()> {
        let (mut more, mut slot) = (before, tail);
        if self.chunk(tail).is_some_and(|chunk| chunk.keys.len() >= CONTINUED_BYTES) {
            slot = self.next_chunk(generation, bucket, &mut more)?;
        }
        let mut chunk = self.take_chunk(slot).unwrap_or(Chunk { earliest_ms, ..Chunk::default() });
        for key in keys(entries) {
            if chunk.keys.len() >= CHUNK_BYTES {
                self.rows.put(slot, Some(Row::Chunk(std::mem::take(&mut chunk))));
                slot = self.next_chunk(generation, bucket, &mut more)?;
            }
            push_key(&mut chunk.keys, key);
        }
        self.rows.put(slot, Some(Row::Chunk(chunk)));
        let stale = self.chunk(head).is_none_or(|first| first.more != more || first.earliest_ms > earliest_ms);
        if stale && let Some(mut first) = self.take_chunk(head) {
            first.more = more;
            first.earliest_ms = first.earliest_ms.min(earliest_ms);
            self.rows.put(head, Some(Row::Chunk(first)));
        }
        Ok(())
    }

    fn next_chunk(&mut self, generation: u32, bucket: u64, more: &mut u32) -> Result<Slot> {
        *more += 1;
        let slot = self.slot(generation, bucket, *more)?;
        // This chunk does not exist yet, but its slot must be loaded.
        self.rows.load_misses()?;
        Ok(slot)
    }

    fn take_chunk(&mut self, slot: Slot) -> Option<Chunk> {
        match self.rows.take(slot) {
            Some(Row::Chunk(chunk)) => Some(chunk),
            _ => None,
        }
    }

    /// Removes the buckets of all other generations, which belong to earlier timeouts.
    pub(crate) fn forget_others(&mut self, generation: u32) -> Result<()> {
        self.rows.visit_all(|row| {
            let (key, _): (RowKey, u32) = codec::decode(row.key())?;
            if matches!(key, RowKey::Chunk { generation: of, .. } if of != generation) {
                row.put(None);
            }
            Ok(())
        })
    }
}

/// Reads all rows. Returns the header, and the earliest deadline of each bucket.
fn survey(rows: &mut Partition<Row>) -> Result<(Option<RunHeader>, BTreeMap<u64, u64>)> {
    let (mut header, mut buckets) = (None, BTreeMap::new());
    rows.visit_all(|row| {
        match (codec::decode::<(RowKey, u32)>(row.key())?.0, row.get()) {
            (_, Some(Row::RunHeader(found))) => header = Some(found.clone()),
            (RowKey::Chunk { bucket, chunk: 0, .. }, Some(Row::Chunk(head))) => {
                _ = buckets.insert(bucket, head.earliest_ms)
            }
            _ => {}
        }
        Ok::<_, Error>(())
    })?;
    Ok((header, buckets))
}

fn damaged(operator: &str) -> Error {
    Error::new(ErrorKind::Restore, format!("`{operator}` holds a row that does not belong to its key"))
}

#[cfg(test)]
mod tests {
    use millpond_state::{OperatorSpec, StateStore, StoreOptions};

    use serde::Serialize;

    use super::*;

    fn encoded(value: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(value, &mut bytes).expect("it is encoded");
        bytes
    }

    #[test]
    fn the_bytes_are_as_documented() {
        let begun = RunHeader { timeout_ms: Some(3000), bucket_ms: 1000, generation: 2, checked_ms: 7 };
        assert_eq!(encoded(&Row::RunHeader(begun)), [0, 1, 251, 184, 11, 251, 232, 3, 2, 7]);
        assert_eq!(encoded(&Row::RunHeader(RunHeader::default())), [0, 0, 0, 0, 0]);
        let chunk = Chunk { more: 1, earliest_ms: 4000, keys: vec![1, 0, 0, 0, 9] };
        assert_eq!(encoded(&Row::Chunk(chunk)), [1, 1, 251, 160, 15, 5, 1, 0, 0, 0, 9]);
        assert_eq!(encoded(&(RowKey::RunHeader, 5_u32)), [0, 5]);
        assert_eq!(encoded(&(RowKey::Chunk { generation: 1, bucket: 2, chunk: 3 }, 4_u32)), [1, 1, 2, 3, 4]);
    }

    /// The rows of one partition in a separate store.
    struct Bench {
        operator: Operator<Row>,
        _store: StateStore,
        _directory: tempfile::TempDir,
    }

    impl Bench {
        fn new() -> Self {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let options = StoreOptions { shards: 256, partitions: 4, ..StoreOptions::default() };
            let store = StateStore::open(&directory.path().join("live"), None, options).expect("it opens");
            let operator = store.operator(OperatorSpec::new("x/times", "times")).expect("it opens");
            Bench { operator, _store: store, _directory: directory }
        }

        fn task<R>(&self, work: impl FnOnce(&mut Times) -> R) -> R {
            let mut rows = self.operator.partition(2);
            let keys = PartitionKeys::of(&Arc::default(), 2, 4);
            let (hash, key) = keys.key(&RowKey::RunHeader).expect("there is a salt");
            let begun = rows.slot(hash, &key);
            rows.load_misses().expect("they are read");
            let mut times = Times { rows, keys, begun, all_rows: 4 };
            let made = work(&mut times);
            times.into_rows().commit_task().expect("it ends");
            made
        }
    }

    #[test]
    fn a_bucket_of_many_chunks_comes_out_whole_and_once() {
        let bench = Bench::new();
        let begun = |checked_ms| RunHeader { timeout_ms: Some(5000), bucket_ms: 1000, generation: 0, checked_ms };
        let mut expected = Vec::new();
        // Entered in several batches, with enough keys that the last chunk overflows.
        for round in 0..5_u32 {
            let mut entries = Entries::default();
            for n in 0..700 + 300 * round {
                let key = format!("key {round} {n}").into_bytes();
                entries.add(7, 7200 - u64::from(round) * 10, &key);
                expected.push(key);
            }
            bench.task(|times| times.enter(0, entries)).expect("they are entered");
        }
        let due =
            |checked_ms, now_ms| bench.task(|times| times.take_due(&begun(checked_ms), now_ms)).expect("it looks");
        assert!(due(3000, 7000).is_empty());
        assert!(due(7000, 7160).is_empty(), "the earliest deadline is not before this batch");
        let found = due(7100, 7161);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].0, 7);
        assert!(keys(&found[0].1).eq(expected.iter().map(Vec::as_slice)));
        assert!(due(7000, 9000).is_empty(), "taken out");
        assert_eq!(bench.operator.keys(), 0);
        // A large gap only checks buckets that can contain entries.
        let mut entries = Entries::default();
        entries.add(12, 12_999, b"late");
        bench.task(|times| times.enter(0, entries)).expect("they are entered");
        let found = due(8000, 1 << 50);
        assert_eq!(found.iter().map(|(bucket, _)| *bucket).collect::<Vec<_>>(), [12]);
    }
}
