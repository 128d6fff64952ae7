//! The log against a model that crashes at any step and keeps only what was synced.

use millpond_faulty_disk::Keep;
use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;

use crate::model::Step;

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 20_000,
        // The seed of a failure is printed, and kept beside this file.
        failure_persistence: Some(Box::new(FileFailurePersistence::WithSource("regressions"))),
        ..millpond_test_support::cases(1536)
    })]

    #[test]
    fn the_log_holds_what_it_acknowledged_through_crashes_at_any_step(steps in crate::model::steps()) {
        crate::model::run(&steps)?;
    }
}

/// Each failed append creates and removes a file with the temporary name that the last one renames.
#[test]
fn a_power_failure_after_a_full_disk_leaves_no_segment_without_a_header() {
    for seed in 0..500 {
        let last = Step::DieDuringAppend(4, vec![0], Keep::Random(seed));
        let steps = [Step::DiskHasLeft(0), Step::Append(0), Step::DiskHasLeft(4096), last];
        crate::model::run(&steps).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}
