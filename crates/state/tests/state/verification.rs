//! Verification while new snapshots replace the old ones.

use std::fs;

use millpond_state::SnapshotStore;

use crate::common::*;
use crate::snapshots::{flip_a_bit, own_file, three_snapshots};

#[test]
fn an_unverified_store_keeps_a_snapshot_without_the_files_that_prove_damaged() {
    let mut pond = Pond::small();
    pond.options.retained_snapshots = 3;
    let (store, _counts) = three_snapshots(&pond);
    let (started_from, damaged) = (pond.newest().snapshot.unwrap(), [own_file(&pond, 2), own_file(&pond, 3)]);
    pond.snapshots.set_unverified(true);
    for batch in 4..=7 {
        assert_eq!(pond.checkpoint(&store, batch).oldest_batch, 1);
    }
    assert_eq!(pond.snapshots.batches().unwrap(), [1, 5, 6, 7]);
    damaged.iter().for_each(|name| flip_a_bit(&pond.files().join(name)));
    assert!(!started_from.mark_damaged_files(&|| false).unwrap());
    assert!(started_from.mark_damaged_files(&|| true).unwrap());
    assert_eq!(pond.snapshots.bad().unwrap().len(), 2);
    assert_eq!(pond.newest().snapshot.unwrap().batch(), 1);
}

#[test]
fn a_missing_file_is_an_error_until_another_snapshot_has_the_batch() {
    let pond = Pond::small();
    drop(three_snapshots(&pond));
    let started_from = pond.newest().snapshot.unwrap();
    fs::remove_file(pond.files().join(own_file(&pond, 3))).unwrap();
    started_from.mark_damaged_files(&|| true).unwrap_err();
    pond.checkpoint(&pond.open_with::<u64>("counts").0, 3);
    assert!(started_from.mark_damaged_files(&|| true).unwrap());
}
