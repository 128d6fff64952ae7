//! State whose files are not in the page cache.
#![cfg(feature = "rocksdb")]

use crate::common::{Pond, get, put};
use millpond_state::{KeyBytes, LocalSnapshotStore, StoreOptions};
use std::process::Command;
use std::sync::Arc;

/// Returns how many bytes this thread reads from disks during `work`.
fn read_bytes(work: impl FnOnce()) -> u64 {
    let so_far = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse::<u64>().unwrap()
    };
    let before = so_far();
    work();
    so_far() - before
}

/// Returns 4 KiB that cannot be compressed.
fn value(key: &str) -> Vec<u64> {
    (0..512).map(|seed| xxhash_rust::xxh3::xxh3_64_with_seed(key.as_bytes(), seed)).collect()
}

#[test]
fn keys_that_were_read_ahead_do_not_wait_for_the_disk() {
    // The usual place of temporary files may be in memory.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let snapshots = Arc::new(LocalSnapshotStore::open(&directory.path().join("snapshots")).unwrap());
    let pond = Pond { directory, snapshots, options: StoreOptions::default() };
    let keys: Vec<String> = (0..4000).map(|number| format!("key {number}")).collect();
    let changes: Vec<_> = keys.iter().map(|key| (&**key, Some(value(key)))).collect();
    let (store, operator) = pond.open_with::<Vec<u64>>("values");
    put(&store, &operator, &changes);
    pond.checkpoint(&store, 1);
    drop((operator, store));

    let (store, operator) = pond.open_with::<Vec<u64>>("values");
    operator.read_ahead(|| panic!("nothing has waited for the disk"));
    for file in std::fs::read_dir(pond.files()).unwrap() {
        let input = format!("if={}", file.unwrap().path().display());
        assert!(
            Command::new("dd").args([&input, "iflag=nocache", "count=0", "status=none"]).status().unwrap().success()
        );
    }
    put(&store, &operator, &changes[..100]);
    let (ahead, others) = (&keys[100..200], &keys[200..300]);
    operator.read_ahead(|| ahead.iter().map(|key| KeyBytes::encode(key).unwrap()).collect());
    let load = |keys: &[String]| {
        read_bytes(|| keys.iter().for_each(|key| assert_eq!(get(&store, &operator, key), Some(value(key)))))
    };
    let (without, with) = (load(others), load(ahead));
    assert!(with < without / 10, "{with} bytes were read with it, {without} without");
    assert_eq!(operator.keys(), 4000);
}
