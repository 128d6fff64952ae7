//! Checks that the kill tests cover every failpoint.

use std::collections::BTreeSet;

#[test]
fn every_failpoint_that_there_is_is_killed_at() {
    use millpond_fault_injection::points;
    let lists = [
        points::ENGINE,
        points::RECEIVER,
        points::SINK,
        points::FILE_SINK,
        points::OBJECT_SINK,
        points::TABLE_SINK,
        points::RESULTS,
        points::KAFKA_SINK,
        points::CLUSTER,
        points::RECOVERY,
    ];
    let swept: BTreeSet<&str> = lists.concat().iter().map(|point| point.name).collect();
    let names = millpond::failpoints::NAMES.iter().map(|(name, _)| *name);
    let there: BTreeSet<&str> = names.filter(|name| !name.starts_with("break-")).collect();
    assert_eq!(swept, there, "left: in the sweeps; right: in the list of all failpoints");
}
