//! Incremental snapshots: an earlier snapshot and the changes since.

use crate::common::*;
use millpond_connector::codec;
use millpond_state::{
    CHANGES_LIMIT, Error, ErrorKind, LocalSnapshotStore, Manifest, OperatorSpec, Result, Snapshot, SnapshotInfo,
    SnapshotStore, StateBackend, StateReader, StateStore, StoreOptions, StoredValue,
};
use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

impl Pond {
    fn save(&self, store: &StateStore, batch: u64) -> SnapshotInfo {
        store.checkpoint_changes(freeze(store, batch), &*self.snapshots, b"meta".to_vec()).unwrap()
    }
}

fn backends() -> Vec<StateBackend> {
    let rocks = cfg!(feature = "rocksdb").then_some(StateBackend::RocksDb);
    rocks.into_iter().chain([StateBackend::Memory]).collect()
}

#[test]
fn large_changes_are_prepared_unseen_and_published_without_another_file() {
    let (pond, keys) = (Pond::new(StoreOptions::default()), Vec::from_iter((0..10_000).map(|n| n.to_string())));
    for (value, commits) in [(1, false), (2, true)] {
        let (store, counts) = pond.open_with::<u64>("counts");
        assert_eq!(counts.keys(), 0);
        pond.save(&store, 0);
        put(&store, &counts, &Vec::from_iter(keys.iter().map(|key| (key.as_str(), Some(value)))));
        let mut frozen = freeze(&store, 1);
        assert!(store.prepare_changes(&mut frozen, &*pond.snapshots, Vec::new()).unwrap());
        assert_eq!(pond.snapshots.batches().unwrap(), [0]);
        if commits {
            let files = pond.snapshots.files().unwrap();
            assert!(store.checkpoint_changes(frozen, &*pond.snapshots, Vec::new()).unwrap().incremental);
            assert!(pond.snapshots.files().unwrap().iter().all(|file| files.contains(file)));
        }
    }
    let (store, counts) = pond.open_with::<u64>("counts");
    assert_eq!((counts.keys(), get(&store, &counts, "7")), (10_000, Some(2)));
}

#[test]
fn a_restart_applies_the_changes_in_their_order() {
    for backend in backends() {
        // A compaction would make a snapshot full.
        let options = StoreOptions { backend, defer_compaction: true, ..StoreOptions::default() };
        let pond = Pond::new(StoreOptions { shards: 8, partitions: 3, ..options });
        let (mut store, mut counts) = pond.open_with::<u64>("counts");
        let mut expected = BTreeMap::new();
        for batch in 1..=30 {
            // One batch changes enough keys for a table file that the database takes as it is.
            let keys = if batch == 12 { 150_000 } else { 40 };
            let key = |n: u64| (n * batch % 170_000).to_string();
            let changes: BTreeMap<String, Option<u64>> =
                (0..keys).map(|n| (key(n), (n % 5 != 0).then_some(batch * 10_000 + n))).collect();
            let listed: Vec<_> = changes.iter().map(|(key, value)| (key.as_str(), *value)).collect();
            put(&store, &counts, &listed);
            for (key, value) in changes {
                match value {
                    Some(value) => expected.insert(key, value),
                    None => expected.remove(&key),
                };
            }
            let info = pond.save(&store, batch);
            assert_eq!(
                info.incremental,
                batch != 1 && (batch - 1) % (CHANGES_LIMIT as u64 + 1) != 0,
                "{backend}: {batch}"
            );
            if batch % 4 == 0 {
                drop((store, counts));
                (store, counts) = pond.open_with::<u64>("counts");
                assert_eq!(counts.keys(), expected.len() as u64);
            }
        }
        drop((store, counts));
        let (_store, counts) = pond.open_with::<u64>("counts");
        assert_eq!(all(&counts), expected, "{backend}");
        assert!(read(&pond) == expected, "{backend}: read without the program");
    }
}

#[cfg(feature = "rocksdb")]
#[test]
fn a_process_that_dies_after_every_second_save_keeps_its_compactions() {
    let pond = Pond::new(StoreOptions { shards: 8, partitions: 1, defer_compaction: true, ..StoreOptions::default() });
    let keys: Vec<String> = (0..2500).map(|key| key.to_string()).collect();
    let save = |store: &StateStore, counts: &_, batch| {
        put(store, counts, &keys.iter().map(|key| (key.as_str(), Some(batch))).collect::<Vec<_>>());
        pond.save(store, batch)
    };
    let mut files = Vec::new();
    for life in 0..12 {
        let (store, counts) = pond.open_with::<u64>("counts");
        save(&store, &counts, 2 * life + 1);
        store.start_compaction().unwrap();
        store.settle().unwrap();
        files.push(save(&store, &counts, 2 * life + 2).files);
    }
    // Each save adds a table. The database merges when it has twelve, and its manifest is one more file.
    assert!(files.iter().all(|files| *files <= 13), "{files:?}");
    let (store, counts) = pond.open_with::<u64>("counts");
    assert_eq!(get(&store, &counts, "7"), Some(24));
}

#[cfg(feature = "rocksdb")]
#[test]
fn a_restored_store_merges_its_new_small_runs_and_leaves_large_ones_alone() {
    let pond = Pond::new(StoreOptions { shards: 8, partitions: 1, defer_compaction: true, ..StoreOptions::default() });
    let keys: Vec<String> = (0..2500).map(|key| key.to_string()).collect();
    let save = |store: &StateStore, rows: &_, batch, length: u64| {
        // Hashes cannot be compressed.
        let row = |key| {
            (0..length).map(|n| millpond_state::hash::key_hash(format!("{batch} {key} {n}").as_bytes())).collect()
        };
        put::<Vec<u64>>(store, rows, &keys.iter().map(|key| (key.as_str(), Some(row(key)))).collect::<Vec<_>>());
        pond.save(store, batch);
    };
    {
        let (store, rows) = pond.open_with("rows");
        (1..=12).for_each(|batch| save(&store, &rows, batch, if batch == 12 { 500 } else { 1 }));
    }
    let (store, rows) = pond.open_with("rows");
    store.start_compaction().unwrap();
    (13..=16).for_each(|batch| save(&store, &rows, batch, 1));
    assert_eq!(runs(&pond, &store), 12 + 4);
    save(&store, &rows, 17, 2);
    assert_eq!(runs(&pond, &store), 12 + 1);
    assert_eq!(get(&store, &rows, "7").map(|row| row.len()), Some(2));
}

#[cfg(feature = "rocksdb")]
#[test]
fn the_first_merge_of_a_new_store_leaves_no_small_runs_behind() {
    let pond = Pond::new(StoreOptions { shards: 8, partitions: 1, defer_compaction: true, ..StoreOptions::default() });
    let keys: Vec<String> = (0..2500).map(|key| key.to_string()).collect();
    let (store, counts) = pond.open_with::<u64>("counts");
    for batch in 1..=12 {
        put(&store, &counts, &keys.iter().map(|key| (key.as_str(), Some(batch))).collect::<Vec<_>>());
        pond.save(&store, batch);
    }
    store.start_compaction().unwrap();
    assert_eq!(runs(&pond, &store), 1);
}

#[cfg(feature = "rocksdb")]
#[test]
fn expected_operators_with_tiny_tables_never_make_rocksdb_write_its_settings_again() {
    let options = StoreOptions { shards: 8, partitions: 1, defer_compaction: true, ..StoreOptions::default() };
    let pond = Pond::new(options.clone());
    let settings = || {
        let names = fs::read_dir(pond.live().join("db")).unwrap().map(|file| file.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("OPTIONS")).max().unwrap()
    };
    let store = StateStore::open_for(&["counts", "unused"], &pond.live(), None, options).unwrap();
    let first = settings();
    let counts = store.operator(millpond_state::OperatorSpec::<u64>::new("counts", "count")).unwrap();
    assert_eq!(settings(), first);
    pond.save(&store, 1);
    store.start_compaction().unwrap();
    let (without_unused, keys) = (settings(), Vec::from_iter((0..2500).map(|key| key.to_string())));
    for batch in 2..=14 {
        put(&store, &counts, &keys.iter().map(|key| (key.as_str(), Some(batch))).collect::<Vec<_>>());
        pond.save(&store, batch);
    }
    assert_eq!((settings(), runs(&pond, &store)), (without_unused, 2));
    drop((store, counts));
    assert_eq!(Vec::from_iter(read(&pond).into_values()), [14; 2500]);
}

/// Returns the number of table files after all merges.
#[cfg(feature = "rocksdb")]
fn runs(pond: &Pond, store: &StateStore) -> usize {
    store.settle().unwrap();
    let files = fs::read_dir(pond.live().join("db")).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|ending| ending == "sst")).count()
}

/// Reads the newest snapshot without types. The keys have none in these tests, so they are in hexadecimal.
fn read(pond: &Pond) -> BTreeMap<String, u64> {
    let scratch = tempfile::tempdir().unwrap();
    let reader = StateReader::open(&pond.newest().snapshot.unwrap(), &scratch.path().join("state")).unwrap();
    let mut found = BTreeMap::new();
    let add = |key: StoredValue<'_>, value: StoredValue<'_>| {
        let key = serde_json::to_value(key).unwrap();
        let digits = key.as_str().unwrap();
        let bytes: Vec<u8> =
            (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect();
        found.insert(codec::decode(&bytes).unwrap(), serde_json::to_value(value).unwrap().as_u64().unwrap());
        Ok::<_, Error>(true)
    };
    reader.scan("counts", add).unwrap();
    found
}

#[test]
fn of_incremental_snapshots_only_the_newest_stays() {
    let mut pond = Pond::small();
    pond.options.retained_snapshots = 2;
    let (store, counts) = pond.open_with::<u64>("counts");
    for batch in 1..=12 {
        put(&store, &counts, &[("a", Some(batch))]);
        if batch % 4 == 0 {
            pond.checkpoint(&store, batch)
        } else {
            pond.save(&store, batch)
        };
    }
    // The first snapshot is a full one in any case.
    assert_eq!(pond.snapshots.batches().unwrap(), [8, 12]);
    for batch in 13..=15 {
        put(&store, &counts, &[("a", Some(batch))]);
        let info = pond.save(&store, batch);
        assert_eq!((pond.snapshots.batches().unwrap(), info.oldest_batch), (vec![8, 12, batch], 8));
    }
}

#[test]
fn a_damaged_file_of_changes_leads_back_to_the_full_snapshot() {
    let pond = Pond::small();
    let (store, counts) = pond.open_with::<u64>("counts");
    for batch in 1..=3 {
        put(&store, &counts, &[("a", Some(batch))]);
        pond.save(&store, batch);
    }
    let newest = pond.newest().snapshot.unwrap();
    let changes: Vec<_> = newest.manifest().files.iter().filter(|file| file.changes_of.is_some()).collect();
    assert_eq!(changes.iter().map(|file| file.changes_of.as_deref()).collect::<Vec<_>>(), [Some("counts"); 2]);
    fs::write(pond.files().join(&changes[0].name), "damaged").unwrap();
    drop((store, counts));
    let (store, counts) = pond.open_with::<u64>("counts");
    assert_eq!(get(&store, &counts, "a"), Some(1));
    // The restored store accepts further batches.
    put(&store, &counts, &[("a", Some(9))]);
    pond.save(&store, 9);
    assert_eq!(pond.snapshots.batches().unwrap(), [1, 9]);
}

#[test]
fn what_changes_more_than_values_makes_the_next_snapshot_a_full_one() {
    let pond = Pond::small();
    let (store, counts) = pond.open_with::<u64>("counts");
    let names = ["counts", "sums"];
    put(&store, &counts, &[("a", Some(1))]);
    assert!(!pond.save(&store, 1).incremental);
    drop((store, counts));
    let store = pond.open();
    let counts = store.operator(OperatorSpec::<u64>::new("counts", "test")).unwrap();
    let sums = store.operator(OperatorSpec::<u64>::new("sums", "test")).unwrap();
    put(&store, &counts, &[("a", Some(2))]);
    put(&store, &sums, &[("a", Some(20))]);
    assert!(!pond.save(&store, 2).incremental, "an operator was added");
    put(&store, &sums, &[("a", Some(30))]);
    assert!(pond.save(&store, 3).incremental);
    drop((store, counts, sums));

    let store = pond.open();
    store.rename_operator("sums", "totals").unwrap();
    store.remove_operator("counts").unwrap();
    let totals = store.operator(OperatorSpec::<u64>::new("totals", "test")).unwrap();
    assert!(!pond.save(&store, 4).incremental, "{names:?} are gone");
    drop((store, totals));
    let newest = pond.newest().snapshot.unwrap();
    assert_eq!(newest.manifest().operators.iter().map(|operator| &*operator.name).collect::<Vec<_>>(), ["totals"]);
    let (store, totals) = pond.open_with::<u64>("totals");
    assert_eq!(get(&store, &totals, "a"), Some(30));
}

#[test]
fn a_copy_of_an_incremental_snapshot_is_whole() {
    let pond = Pond::small();
    let (store, counts) = pond.open_with::<u64>("counts");
    for batch in 1..=3 {
        put(&store, &counts, &[("a", Some(batch)), (&batch.to_string(), Some(batch))]);
        pond.save(&store, batch);
    }
    let other = Pond::small();
    let newest = Snapshot::open(pond.snapshots.clone(), 3).unwrap();
    newest.verify(&|| true).unwrap();
    newest.copy_to(&*other.snapshots, &other.directory.path().join("scratch"), Vec::new()).unwrap();
    let (_store, copied) = other.open_with::<u64>("counts");
    assert_eq!(all(&copied), all(&counts));
}

/// Marks the first table file of each snapshot as bad while its manifest is published, as a verification may.
struct FindsDamage(Arc<LocalSnapshotStore>);

impl SnapshotStore for FindsDamage {
    fn publish(&self, batch: u64, manifest: &[u8]) -> Result<()> {
        let files = Manifest::decode(manifest)?.files;
        self.mark_bad(&files.iter().find(|file| file.is_table()).unwrap().name, "a test")?;
        self.0.publish(batch, manifest)
    }
    fn put(&self, name: &str, from: &Path) -> Result<()> {
        self.0.put(name, from)
    }
    fn fetch(&self, name: &str, to: &Path, may_link: bool) -> Result<()> {
        self.0.fetch(name, to, may_link)
    }
    fn read(&self, name: &str) -> Result<Box<dyn Read + Send>> {
        self.0.read(name)
    }
    fn size(&self, name: &str) -> Result<Option<u64>> {
        self.0.size(name)
    }
    fn files(&self) -> Result<Vec<String>> {
        self.0.files()
    }
    fn delete(&self, name: &str) -> Result<()> {
        self.0.delete(name)
    }
    fn batches(&self) -> Result<Vec<u64>> {
        self.0.batches()
    }
    fn manifest(&self, batch: u64) -> Result<Vec<u8>> {
        self.0.manifest(batch)
    }
    fn withdraw(&self, batch: u64) -> Result<()> {
        self.0.withdraw(batch)
    }
    fn mark_bad(&self, name: &str, reason: &str) -> Result<()> {
        self.0.mark_bad(name, reason)
    }
    fn bad(&self) -> Result<Vec<(String, String)>> {
        self.0.bad()
    }
}

#[test]
fn h22_damage_that_is_found_during_a_checkpoint_fails_it_and_deletes_nothing() {
    let pond = Pond::small();
    let (store, counts) = pond.open_with::<u64>("counts");
    put(&store, &counts, &[("a", Some(1))]);
    pond.save(&store, 1);
    let before = pond.snapshots.files().unwrap();

    put(&store, &counts, &[("b", Some(2))]);
    let outcome = store.checkpoint_changes(freeze(&store, 2), &FindsDamage(pond.snapshots.clone()), Vec::new());
    let after = pond.snapshots.files().unwrap();
    assert!(before.iter().all(|name| after.contains(name)), "{before:?} became {after:?}");
    let error = outcome.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    let refusal = Snapshot::newest(pond.snapshots.clone()).unwrap_err();
    for said in [error.to_string(), refusal.to_string()] {
        assert!(said.contains(&pond.snapshots.bad().unwrap()[0].0) && said.contains("marked bad"), "{said}");
    }
}
