//! The log against a model that crashes at any step and keeps only what was synced.

use proptest::prelude::*;
use proptest::test_runner::FileFailurePersistence;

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
