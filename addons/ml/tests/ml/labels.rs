//! Labels that are held back, so that neither class reaches a learner first.

use millpond::prelude::*;
use millpond_ml::join_labels_at_timeout;
use millpond_testkit::batches;

#[test]
fn both_classes_appear_when_their_features_time_out() {
    let features = [vec![(1_u64, 10_u64), (2, 20), (3, 30)], vec![(4, 40), (5, 50)]];
    // The label of 4 is early, that of 2 comes twice, 9 has no features, and that of 3 is too late.
    let mut labels = vec![vec![(1_u64, true), (4, true), (9, true)], vec![(2, true)], vec![(2, true)]];
    labels.extend([vec![], vec![], vec![(3, true)]]);
    let input = batches(features).and(labels).ticks(11).crash_after_each_batch();
    let mut joined =
        input.run(|features, labels| join_labels_at_timeout("open", features, labels, seconds(3))).into_vec();
    assert!(joined[..3].iter().all(Vec::is_empty), "{joined:?}");
    joined.retain(|batch| !batch.is_empty());
    joined.iter_mut().for_each(|batch| batch.sort_unstable());
    assert_eq!(joined, [vec![(10, Some(true)), (20, Some(true)), (30, None)], vec![(40, Some(true)), (50, None)]]);
}
