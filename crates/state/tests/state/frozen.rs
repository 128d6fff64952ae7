//! Frozen changes that are encoded after the freeze: whatever tasks do meanwhile, what is saved is the state at the freeze.

use crate::common::*;
use millpond_state::{Error, ErrorKind, Operator, StateStore, StoreOptions, hash};
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

const KEYS: u64 = 5000;

/// More changes than one partition encodes at a freeze.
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

thread_local! {
    /// Lets a faulty value pass the check at the end of its task.
    static BEHAVES: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Cannot be encoded if it is 1, and panics if it is 2.
#[derive(Clone, Debug, Deserialize)]
struct Faulty(u64);

impl Serialize for Faulty {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            1 if !BEHAVES.get() => Err(S::Error::custom("one is refused")),
            2 if !BEHAVES.get() => panic!("two is unexpected"),
            value => serializer.serialize_newtype_struct("Faulty", &value),
        }
    }
}

/// Returns a store with many changes, of which the last one cannot be encoded.
fn faulty(pond: &Pond, value: u64) -> (StateStore, Operator<Faulty>) {
    let (store, values) = pond.open_with::<Faulty>("values");
    let keys: Vec<String> = (0..MANY).map(|n| n.to_string()).collect();
    let changes: Vec<_> = keys.iter().map(|key| (key.as_str(), Some(Faulty(9)))).collect();
    put(&store, &values, &changes);
    BEHAVES.set(true);
    put(&store, &values, &[("last", Some(Faulty(value)))]);
    BEHAVES.set(false);
    (store, values)
}

fn one_partition() -> Pond {
    Pond::new(StoreOptions { shards: 1, partitions: 1, ..StoreOptions::default() })
}

#[test]
fn a_value_that_cannot_be_saved_makes_the_store_unusable_and_names_the_operator() {
    for (value, reason) in [(1, "one is refused"), (2, "two is unexpected")] {
        let pond = one_partition();
        let (store, values) = faulty(&pond, value);
        let mut frozen = freeze(&store, 1);
        let error = frozen.save().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Codec);
        assert!(error.to_string().contains("operator `values`") && error.to_string().contains(reason), "{error}");
        // The partition is not locked any more.
        assert_eq!(values.partition(0).commit_task().unwrap_err().kind(), ErrorKind::Poisoned);
        let error = store.write_behind(frozen).unwrap_err();
        assert!(error.kind() == ErrorKind::Poisoned && error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn a_task_that_cannot_encode_a_frozen_value_before_its_change_fails() {
    let pond = one_partition();
    let (store, values) = faulty(&pond, 1);
    let mut frozen = freeze(&store, 1);
    let error = try_put(&store, &values, &[("last", Some(Faulty(9)))]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Poisoned);
    assert!(error.to_string().contains("operator `values`") && error.to_string().contains("refused"), "{error}");
    assert!(frozen.save().is_err(), "the value before the change is missing");
}

#[test]
fn a_task_that_panics_while_it_encodes_a_frozen_value_leaves_the_value() {
    let pond = one_partition();
    let (store, values) = faulty(&pond, 2);
    let mut frozen = freeze(&store, 1);
    let task = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| put(&store, &values, &[("last", None)])));
    assert!(task.is_err());
    assert_eq!(get(&store, &values, "last").map(|value| value.0), Some(2));
    assert!(frozen.save().unwrap_err().to_string().contains("two is unexpected"));
}

#[test]
fn h16_a_visit_that_fails_to_encode_a_frozen_value_makes_the_store_unusable() {
    let pond = one_partition();
    let (store, values) = faulty(&pond, 1);
    let mut frozen = freeze(&store, 1);
    let mut partition = values.partition(0);
    let visited = partition.visit_all(|visit| {
        if visit.get().is_some_and(|value| value.0 == 1) {
            visit.put(None);
            // The visit ends before the store looks at the change.
            return Err(Error::from(millpond_connector::Error::new(millpond_connector::ErrorKind::Program, "enough")));
        }
        Ok(())
    });
    assert!(visited.unwrap_err().to_string().contains("enough"));
    partition.rollback_task();
    drop(partition);
    assert_eq!(frozen.save().unwrap_err().kind(), ErrorKind::Poisoned);
}

#[test]
fn frozen_changes_outlive_no_store() {
    let pond = one_partition();
    let (store, values) = faulty(&pond, 3);
    let mut frozen = freeze(&store, 1);
    drop((store, values));
    let error = frozen.save().unwrap_err();
    assert!(error.kind() == ErrorKind::Misuse && error.to_string().contains("without their store"), "{error}");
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
