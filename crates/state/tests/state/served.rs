//! Other threads read the committed state while batches run.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millpond_state::{KeyBytes, Operator, OperatorSpec, StateBackend, StateStore, StoreOptions, hash, on_this_thread};

const KEYS: u64 = 4000;

fn keys(numbers: impl IntoIterator<Item = u64>) -> Vec<KeyBytes> {
    numbers.into_iter().map(|number| KeyBytes::encode(&number).unwrap()).collect()
}

/// Sets each key to `value`, or removes it, in one task for each partition.
fn set(operator: &Operator<u64>, options: &StoreOptions, keys: &[KeyBytes], value: Option<u64>) {
    for number in 0..options.partitions {
        let mut partition = operator.partition(number);
        let hashed = keys.iter().map(|key| (hash::key_hash(key.as_bytes()), key.as_bytes()));
        let own = hashed.filter(|(hash, _)| hash::partition_of(*hash, options.shards, options.partitions) == number);
        let slots = Vec::from_iter(own.map(|(hash, key)| partition.slot(hash, key)));
        partition.load_misses().unwrap();
        slots.into_iter().for_each(|slot| partition.put(slot, value));
        partition.commit_task().unwrap();
    }
}

fn read(operator: &Operator<u64>, keys: &[KeyBytes]) -> Option<(u64, Vec<Option<u64>>)> {
    let mut values = vec![None; keys.len()];
    let batch = operator.read_served(keys, &mut |number, value| values[number] = value.copied()).unwrap();
    batch.map(|batch| (batch, values))
}

/// Each batch sets all keys to its own number, so every other mix of values is a mistake.
fn readers_see_whole_batches(backend: StateBackend, memory_limit_bytes: u64) {
    let place = tempfile::tempdir().unwrap();
    let options = StoreOptions { backend, memory_limit_bytes, partitions: 4, ..StoreOptions::default() };
    let store = StateStore::open(&place.path().join("live"), None, options.clone()).unwrap();
    let operator = store.operator(OperatorSpec::<u64>::new("counts", "count").served(true)).unwrap();
    let all = keys(0..KEYS);
    assert!(read(&operator, &all[..1]).is_none(), "nothing has been shown");
    let (shown, is_over, reads) = (AtomicU64::new(0), AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|threads| {
        for reader in 0..3_u64 {
            let (operator, all, shown, is_over, reads) = (&operator, &all, &shown, &is_over, &reads);
            threads.spawn(move || {
                let (mut last, mut random, began) = (0, reader + 1, Instant::now());
                // If the test fails, `is_over` is never set.
                while !is_over.load(Ordering::Acquire) && began.elapsed() < Duration::from_secs(120) {
                    random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    let first = (random >> 33) as usize % (all.len() - 50);
                    let before = shown.load(Ordering::Acquire);
                    let Some((batch, values)) = read(operator, &all[first..first + 50]) else { continue };
                    assert!(batch >= last && batch >= before, "batch {batch} after {last}, {before} was shown");
                    assert!(values.iter().all(|value| *value == Some(batch)), "batch {batch}: {values:?}");
                    last = batch;
                    reads.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        for batch in 1..=60 {
            set(&operator, &options, &all, Some(batch));
            store.computed(batch);
            store.show(batch);
            shown.store(batch, Ordering::Release);
            if batch % 3 == 0 || store.over_limit() {
                store.write_behind(store.freeze(batch, &on_this_thread).unwrap()).unwrap();
                store.evict();
            }
        }
        is_over.store(true, Ordering::Release);
    });
    assert!(reads.into_inner() > 0);
}

#[test]
fn readers_see_whole_batches_in_memory() {
    readers_see_whole_batches(StateBackend::Memory, 64 << 20);
}

#[cfg(feature = "rocksdb")]
#[test]
fn readers_see_whole_batches_in_rocksdb() {
    readers_see_whole_batches(StateBackend::RocksDb, 64 << 20);
}

/// The view may not keep anything that the database has.
#[cfg(feature = "rocksdb")]
#[test]
fn readers_see_whole_batches_with_hardly_any_memory() {
    readers_see_whole_batches(StateBackend::RocksDb, 1 << 20);
}

#[test]
fn a_batch_is_seen_once_it_is_shown_and_removed_keys_are_gone() {
    let place = tempfile::tempdir().unwrap();
    let options = StoreOptions { partitions: 4, ..StoreOptions::default() };
    let store = StateStore::open(&place.path().join("live"), None, options.clone()).unwrap();
    let operator = store.operator(OperatorSpec::<u64>::new("counts", "count").served(true)).unwrap();
    let plain = store.operator(OperatorSpec::<u64>::new("plain", "count")).unwrap();
    let keys = keys([1, 2]);
    set(&operator, &options, &keys, Some(7));
    store.computed(1);
    store.show(1);
    set(&operator, &options, &keys[..1], None);
    store.computed(2);
    assert_eq!(read(&operator, &keys), Some((1, vec![Some(7), Some(7)])));
    store.show(2);
    assert_eq!(read(&operator, &keys), Some((2, vec![None, Some(7)])));
    store.write_behind(store.freeze(2, &on_this_thread).unwrap()).unwrap();
    assert_eq!(read(&operator, &keys), Some((2, vec![None, Some(7)])));
    assert_eq!(read(&plain, &keys), None, "this operator has no view");

    let mut values = vec![Some(0); 2];
    assert!(operator.read(&keys, |number, value| values[number] = value.copied()).unwrap());
    assert_eq!(values, [None, Some(7)]);
}

/// During a replay, checkpoints are written before the state has caught up with the output.
#[test]
fn a_write_before_the_first_batch_is_shown_shows_nothing() {
    let place = tempfile::tempdir().unwrap();
    let options = StoreOptions { partitions: 4, ..StoreOptions::default() };
    let store = StateStore::open(&place.path().join("live"), None, options.clone()).unwrap();
    let operator = store.operator(OperatorSpec::<u64>::new("counts", "count").served(true)).unwrap();
    let keys = keys([1, 2]);
    set(&operator, &options, &keys, Some(7));
    store.computed(1);
    store.write_behind(store.freeze(1, &on_this_thread).unwrap()).unwrap();
    assert_eq!(read(&operator, &keys), None);
    set(&operator, &options, &keys[..1], Some(8));
    store.computed(2);
    store.show(2);
    assert_eq!(read(&operator, &keys), Some((2, vec![Some(8), Some(7)])));
}

/// `visit_all` changes keys that are not in memory.
#[cfg(feature = "rocksdb")]
#[test]
fn changes_of_keys_that_are_not_in_memory_are_seen() {
    let place = tempfile::tempdir().unwrap();
    let options = StoreOptions { partitions: 1, memory_limit_bytes: 1 << 20, ..StoreOptions::default() };
    let store = StateStore::open(&place.path().join("live"), None, options.clone()).unwrap();
    let operator = store.operator(OperatorSpec::<u64>::new("counts", "count").served(true)).unwrap();
    let all = keys(0..60_000);
    for (batch, keys) in all.chunks(5000).enumerate() {
        set(&operator, &options, keys, Some(1));
        store.computed(batch as u64);
        store.write_behind(store.freeze(batch as u64, &on_this_thread).unwrap()).unwrap();
        store.evict();
    }
    let mut partition = operator.partition(0);
    let mut streamed = 0;
    let is_changed = |number: &u64| number.is_multiple_of(50);
    let add = |visit: &mut millpond_state::Visit<'_, u64>| {
        if is_changed(&millpond_connector::codec::decode(visit.key())?) {
            streamed += u64::from(visit.slot().is_none());
            let value = visit.take().map(|value| value + 1);
            visit.put(value);
        }
        Ok::<_, millpond_state::Error>(())
    };
    partition.visit_all(add).unwrap();
    partition.commit_task().unwrap();
    drop(partition);
    assert!(streamed > 0, "all keys fitted into memory");
    store.computed(100);
    store.show(100);
    let expected: Vec<_> = (0..60_000).map(|number| Some(1 + u64::from(is_changed(&number)))).collect();
    assert_eq!(read(&operator, &all), Some((100, expected.clone())));
    let mut seen = false;
    assert!(!operator.read(&all, |_, _| seen = true).unwrap(), "spilled changes cannot be looked up");
    store.write_behind(store.freeze(100, &on_this_thread).unwrap()).unwrap();
    assert_eq!(read(&operator, &all), Some((100, expected)));
}

/// Changes that do not fit into memory are not kept twice. Readers see nothing until the database has them.
#[test]
fn changes_beyond_the_limit_are_seen_once_they_are_written() {
    let place = tempfile::tempdir().unwrap();
    let options = StoreOptions { memory_limit_bytes: 1 << 20, partitions: 4, ..StoreOptions::default() };
    let store = StateStore::open(&place.path().join("live"), None, options.clone()).unwrap();
    let operator = store.operator(OperatorSpec::<u64>::new("counts", "count").served(true)).unwrap();
    store.hold_changes(true);
    let all = keys(0..80_000);
    set(&operator, &options, &all[..10], Some(1));
    store.computed(1);
    set(&operator, &options, &all, Some(2));
    store.computed(2);
    store.show(2);
    assert_eq!(read(&operator, &all[..10]), None);
    set(&operator, &options, &all[..5], Some(3));
    store.computed(3);
    store.show(3);
    assert_eq!(read(&operator, &all[..10]), None);
    store.write_behind(store.freeze(3, &on_this_thread).unwrap()).unwrap();
    store.show(3);
    let (batch, values) = read(&operator, &all).unwrap();
    assert_eq!((batch, &values[..6]), (3, &[Some(3), Some(3), Some(3), Some(3), Some(3), Some(2)][..]));
    assert!(values[5..].iter().all(|value| *value == Some(2)));
}

#[test]
fn removed_keys_leave_the_memory_of_readers() {
    let (place, options) = (tempfile::tempdir().unwrap(), StoreOptions { partitions: 1, ..StoreOptions::default() });
    let store = StateStore::open(&place.path().join("live"), None, options.clone()).unwrap();
    let operator = store.operator(OperatorSpec::<u64>::new("sessions", "count").served(true)).unwrap();
    let sessions = |batch: u64| keys(1000 * batch..1000 * (batch + 1));
    let bytes = Vec::from_iter((1..=60).map(|batch| {
        set(&operator, &options, &sessions(batch), Some(batch));
        set(&operator, &options, &sessions(batch - 1), None);
        store.computed(batch);
        store.show(batch);
        store.write_behind(store.freeze(batch, &on_this_thread).unwrap()).unwrap();
        store.evict();
        assert_eq!(read(&operator, &keys([1000 * batch - 1, 1000 * batch])), Some((batch, vec![None, Some(batch)])));
        store.memory_bytes()
    }));
    assert!(bytes[59] < 2 * bytes[..10].iter().max().unwrap(), "{bytes:?}");
}
