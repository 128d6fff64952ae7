//! Frozen changes: whatever tasks do meanwhile, what is saved is the state at the freeze.

use crate::common::*;
use millpond_state::{Error, ErrorKind, Operator, StateStore, StoreOptions, hash};
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

const KEYS: u64 = 5000;

const MANY: u64 = 3000;

fn random(seed: &mut u64) -> u64 {
    *seed ^= *seed << 13;
    *seed ^= *seed >> 7;
    *seed ^= *seed << 17;
    *seed
}

/// Changes, removes and visits random keys. Some tasks fail first.
fn run_batch(store: &StateStore, counts: &Operator<u64>, state: &mut BTreeMap<String, u64>, seed: &mut u64) {
    let changes: BTreeMap<String, Option<u64>> = (0..random(seed) % KEYS)
        .map(|_| ((random(seed) % KEYS).to_string(), (!random(seed).is_multiple_of(4)).then(|| random(seed))))
        .collect();
    let changes: Vec<(&str, Option<u64>)> = changes.iter().map(|(key, value)| (key.as_str(), *value)).collect();
    for index in 0..counts.partitions() {
        if random(seed).is_multiple_of(3) {
            let mut failing = counts.partition(index);
            let visited = failing.visit_all(|visit| {
                visit.put(None);
                Ok::<_, Error>(())
            });
            visited.unwrap();
        }
    }
    put(store, counts, &changes);
    for (key, value) in changes {
        match value {
            Some(value) => state.insert(key.to_owned(), value),
            None => state.remove(key),
        };
    }
    let divisor = 2 + random(seed) % 9;
    for index in 0..counts.partitions() {
        let mut partition = counts.partition(index);
        let visited = partition.visit_all(|visit| {
            let value = visit.take().map(|value| if value.is_multiple_of(divisor) { value / 2 } else { value });
            visit.put(value);
            Ok::<_, Error>(())
        });
        visited.unwrap();
        partition.commit_task().unwrap();
    }
    state.values_mut().filter(|value| value.is_multiple_of(divisor)).for_each(|value| *value /= 2);
}

#[test]
fn changes_that_are_saved_while_tasks_run_are_those_of_the_freeze() {
    let given = std::env::var("MILLPOND_SEED").ok().and_then(|seed| seed.parse().ok());
    let mut seed = given.unwrap_or_else(|| RandomState::new().hash_one(0) | 1);
    println!("MILLPOND_SEED={seed}");
    let pond = Pond::small();
    let mut state = BTreeMap::new();
    let mut batch = 0;
    for _ in 0..4 {
        let (store, counts) = pond.open_with::<u64>("counts");
        assert!(all(&counts) == state, "after a restart");
        let mut frozen_state = BTreeMap::new();
        for _ in 0..6 {
            run_batch(&store, &counts, &mut state, &mut seed);
            frozen_state = state.clone();
            batch += 1;
            let mut frozen = freeze(&store, batch);
            std::thread::scope(|threads| {
                let saving = threads.spawn(|| {
                    frozen.save().unwrap();
                    store.checkpoint_changes(frozen, &*pond.snapshots, Vec::new()).unwrap();
                });
                run_batch(&store, &counts, &mut state, &mut seed);
                saving.join().unwrap();
            });
            assert!(all(&counts) == state, "in memory");
        }
        // The last batch is lost.
        state = frozen_state;
    }
}

#[test]
fn changes_that_are_saved_in_several_files_are_all_in_the_next_snapshot() {
    let pond = Pond::new(StoreOptions { write_buffer_bytes: 64 << 10, ..StoreOptions::default() });
    let (store, counts) = pond.open_with::<u64>("counts");
    pond.checkpoint(&store, 1);
    let state: BTreeMap<String, u64> = (0..KEYS).map(|key| (key.to_string(), key)).collect();
    put(&store, &counts, &state.iter().map(|(key, value)| (key.as_str(), Some(*value))).collect::<Vec<_>>());
    let mut frozen = freeze(&store, 2);
    frozen.save_in(3, &|files, save| (0..files).rev().for_each(save)).unwrap();
    assert_eq!(store.checkpoint_changes(frozen, &*pond.snapshots, Vec::new()).unwrap().new_files, 3);
    drop((store, counts));
    assert!(all(&pond.open_with::<u64>("counts").1) == state);
}

/// Cannot be encoded if it is 1, and panics if it is 2.
#[derive(Clone, Debug, Deserialize)]
struct Faulty(u64);

impl Serialize for Faulty {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            1 => Err(S::Error::custom("one is refused")),
            2 => panic!("two is unexpected"),
            value => serializer.serialize_newtype_struct("Faulty", &value),
        }
    }
}

fn one_partition() -> Pond {
    Pond::new(StoreOptions { shards: 1, partitions: 1, ..StoreOptions::default() })
}

#[test]
fn h16_a_value_that_cannot_be_encoded_fails_its_task_and_leaves_the_store_usable() {
    let pond = one_partition();
    let (store, values) = pond.open_with::<Faulty>("values");
    put(&store, &values, &[("first", Some(Faulty(9))), ("last", Some(Faulty(9)))]);
    let frozen = freeze(&store, 1);
    let changes = |last| [("first", Some(Faulty(8))), ("last", Some(Faulty(last)))];
    let error = try_put(&store, &values, &changes(1)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Codec);
    assert!(error.to_string().contains("operator `values`") && error.to_string().contains("one is refused"), "{error}");
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| put(&store, &values, &changes(2)))).is_err());
    let visited = values.partition(0).visit_all(|visit| {
        visit.put(Some(Faulty(1)));
        Ok::<_, Error>(())
    });
    assert!(visited.unwrap_err().to_string().contains("one is refused"));
    store.write_behind(frozen).unwrap();
    assert_eq!(["first", "last"].map(|key| get(&store, &values, key).map(|value| value.0)), [Some(9); 2]);
}

#[test]
fn a_large_value_that_stays_decoded_is_never_that_of_a_failed_task() {
    let pond = one_partition();
    let (store, lists) = pond.open_with::<Vec<u64>>("lists");
    let (key, mut expected) = (encode_key("list"), vec![u64::MAX; 1000]);
    put(&store, &lists, &[("list", Some(expected.clone()))]);
    for step in 0..32 {
        let mut partition = lists.partition(0);
        let slot = (step % 4 < 3).then(|| partition.slot(hash::key_hash(&key), &key));
        match (slot, step % 4) {
            (Some(slot), 0) => partition.get_mut(slot).as_mut().unwrap().push(step),
            (Some(slot), 1) => {
                let longer = [partition.lend(slot).unwrap(), vec![step]].concat();
                partition.put_encoded(slot, Some(&longer)).unwrap();
            }
            _ => {
                let visited = partition.visit_all(|visit| {
                    visit.get_mut().as_mut().unwrap().push(step);
                    Ok::<_, Error>(())
                });
                visited.unwrap();
            }
        }
        if step % 8 < 4 {
            partition.commit_task().unwrap();
            expected.push(step);
        }
        drop(partition);
        assert!(get(&store, &lists, "list") == Some(expected.clone()), "step {step}");
    }
}

#[test]
fn a_key_keeps_its_frozen_value_whatever_a_task_does_with_it() {
    let pond = one_partition();
    let (store, counts) = pond.open_with::<u64>("counts");
    let keys: Vec<String> = (0..MANY).map(|n| n.to_string()).collect();
    let all_keys = |value: Option<u64>| keys.iter().map(|key| (key.as_str(), value)).collect::<Vec<_>>();
    put(&store, &counts, &all_keys(Some(1)));
    put(&store, &counts, &[("gone", Some(1))]);
    pond.checkpoint(&store, 1);
    put(&store, &counts, &all_keys(Some(2)));
    put(&store, &counts, &[("gone", None)]);
    let frozen = freeze(&store, 2);
    // Changed, removed, and brought back; visited; changed by a task that fails.
    put(&store, &counts, &[("2990", Some(3)), ("2991", None), ("gone", Some(3))]);
    put(&store, &counts, &[("2990", None), ("2991", Some(4)), ("gone", None)]);
    let mut partition = counts.partition(0);
    let key = encode_key("2992");
    let slot = partition.slot(hash::key_hash(&key), &key);
    partition.put(slot, None);
    partition.rollback_task();
    drop(partition);
    store.write_behind(frozen).unwrap();
    store.checkpoint(2, &*pond.snapshots, Vec::new()).unwrap();
    assert_eq!(counts.keys(), MANY - 1);
    drop((store, counts));
    let (_store, counts) = pond.open_with::<u64>("counts");
    assert_eq!(all(&counts), keys.iter().map(|key| (key.clone(), 2)).collect());
}
