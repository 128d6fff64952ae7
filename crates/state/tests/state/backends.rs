//! What is particular to each backend: the limit of state in memory, its checkpoints, and that a directory stays with its backend.

use crate::common::*;
use millpond_state::{ErrorKind, StateBackend, StateStore, StoreOptions};
use std::fs;

fn in_memory() -> Pond {
    Pond::new(StoreOptions { backend: StateBackend::Memory, shards: 8, partitions: 3, ..StoreOptions::default() })
}

/// Gives `count` keys a text of 1000 bytes.
fn fill(store: &StateStore, texts: &millpond_state::Operator<String>, count: usize) {
    let keys: Vec<String> = (0..count).map(|n| n.to_string()).collect();
    let changes: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("x".repeat(1000)))).collect();
    put(store, texts, &changes);
}

#[test]
fn state_in_memory_beyond_its_limit_is_an_error_and_a_higher_limit_goes_on_from_the_newest_snapshot() {
    let mut pond = in_memory();
    pond.options.memory_limit_bytes = 8 << 20;
    let (store, texts) = pond.open_with::<String>("texts");
    fill(&store, &texts, 1000);
    pond.checkpoint(&store, 1);
    fill(&store, &texts, 6000);
    let error = store.write_behind(freeze(&store, 2)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::MemoryLimit);
    for part in ["`texts`", "4194304", "more memory", "RocksDB"] {
        assert!(error.to_string().contains(part), "no {part:?} in {error}");
    }
    drop((store, texts));

    pond.options.memory_limit_bytes = 32 << 20;
    let (store, texts) = pond.open_with::<String>("texts");
    assert_eq!(texts.keys(), 1000);
    fill(&store, &texts, 6000);
    pond.checkpoint(&store, 2);
    drop((store, texts));

    pond.options.memory_limit_bytes = 8 << 20;
    let snapshot = pond.newest().snapshot;
    let refused = StateStore::open(&pond.live(), snapshot.as_ref(), pond.options.clone()).err().unwrap();
    assert_eq!(refused.kind(), ErrorKind::MemoryLimit, "a snapshot that is too large is refused when it is opened");
}

#[test]
fn the_sizes_of_state_in_memory_are_those_of_its_files() {
    let pond = in_memory();
    let (store, texts) = pond.open_with::<String>("texts");
    fill(&store, &texts, 100);
    pond.checkpoint(&store, 1);
    let tables = || -> u64 {
        let files = fs::read_dir(pond.files()).unwrap().map(|file| file.unwrap());
        files
            .filter(|file| file.path().extension().is_some_and(|ending| ending == "sst"))
            .map(|file| file.metadata().unwrap().len())
            .sum()
    };
    assert!(tables() > 100_000);
    assert_eq!(store.statistics().unwrap()[0].table_bytes, tables());
    assert_eq!(pond.newest().snapshot.unwrap().manifest().operators[0].table_bytes, tables());
}

#[test]
fn many_checkpoints_of_state_in_memory_leave_few_files_and_the_newest_values() {
    let pond = in_memory();
    let (store, counts) = pond.open_with::<u64>("counts");
    for batch in 1..=50 {
        let key = (batch % 10).to_string();
        put(&store, &counts, &[(key.as_str(), Some(batch)), ("removed", (batch % 2 == 1).then_some(batch))]);
        let info = pond.checkpoint(&store, batch);
        assert!(info.files <= 9, "{info:?}");
    }
    let expected = all(&counts);
    assert_eq!((expected["0"], expected["9"], expected.len()), (50, 49, 10));
    drop((store, counts));
    let (_store, counts) = pond.open_with::<u64>("counts");
    assert_eq!(all(&counts), expected);
}

#[cfg(feature = "rocksdb")]
#[test]
fn a_snapshot_of_one_backend_is_refused_by_the_other_with_both_names() {
    for (one, other) in [(StateBackend::Memory, StateBackend::RocksDb), (StateBackend::RocksDb, StateBackend::Memory)] {
        let mut pond = Pond::new(StoreOptions { backend: one, ..StoreOptions::default() });
        let (store, counts) = pond.open_with::<u64>("counts");
        put(&store, &counts, &[("a", Some(1))]);
        pond.checkpoint(&store, 1);
        drop((store, counts));
        let snapshot = pond.newest().snapshot.unwrap();
        assert_eq!(snapshot.manifest().backend(), Some(one));
        pond.options.backend = other;
        let refused = StateStore::open(&pond.live(), Some(&snapshot), pond.options.clone()).err().unwrap();
        assert_eq!(refused.kind(), ErrorKind::Mismatch);
        for name in [one.to_string(), other.to_string()] {
            assert!(refused.to_string().contains(&name), "no {name} in {refused}");
        }
        pond.options.backend = one;
        let (store, counts) = pond.open_with::<u64>("counts");
        assert_eq!(get(&store, &counts, "a"), Some(1), "the refusal changed nothing");
    }
}

#[cfg(not(feature = "rocksdb"))]
#[test]
fn without_rocksdb_its_backend_is_refused_with_the_feature_to_enable() {
    let pond = in_memory();
    let options = StoreOptions { backend: StateBackend::RocksDb, ..pond.options.clone() };
    let refused = StateStore::open(&pond.live(), None, options).err().unwrap();
    assert!(refused.to_string().contains("feature `rocksdb`"), "{refused}");
}

#[test]
fn a_store_that_is_dropped_or_opened_after_the_globals_of_rocksdb_does_not_abort_the_exit() {
    static OPEN: std::sync::Mutex<Option<(StateStore, Pond)>> = std::sync::Mutex::new(None);
    // SAFETY: the signature is that of glibc.
    unsafe extern "C" {
        safe fn on_exit(handler: extern "C" fn(i32, usize), argument: usize) -> i32;
    }
    extern "C" fn close(_: i32, _: usize) {
        let Some((store, pond)) = OPEN.lock().unwrap().take() else { return };
        drop(store);
        let refused = StateStore::open(&pond.live().with_file_name("late"), None, StoreOptions::default()).err();
        assert_eq!(refused.is_some_and(|error| error.to_string().contains("exiting")), cfg!(feature = "rocksdb"));
    }
    extern "C" fn register() {
        on_exit(close, 0);
    }
    // SAFETY: the section holds such functions. They run before libraries create their globals, so `close` runs after those are gone.
    #[used]
    #[unsafe(link_section = ".preinit_array")]
    static REGISTER: extern "C" fn() = register;
    millpond_test_support::in_own_process(|| {
        let pond = Pond::small();
        *OPEN.lock().unwrap() = Some((pond.open(), pond));
    });
}
