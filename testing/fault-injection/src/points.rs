//! The failpoints at which processes are killed, by the parts of a pipeline.

pub use millpond_chaos::Point;

const fn point(name: &'static str, hit: u32) -> Point {
    Point::new(name, hit)
}

/// Passed by every pipeline: log, plans, tasks, checkpoints.
pub const ENGINE: &[Point] = &[
    point("plan-appended", 2),
    point("plan-synced", 2),
    point("log-appended", 4),
    point("log-synced", 4),
    point("task-done", 5),
    point("state-applied", 3),
    point("state-frozen", 2),
    point("state-written", 1),
    point("checkpoint-linked", 1),
    point("manifest-written", 1),
    point("manifest-renamed", 2),
    point("checkpoint-deleted", 1),
    point("log-segment-created", 1),
    point("log-segment-deleted", 1),
];

/// Passed by sources whose blocks are logged in full.
pub const RECEIVER: &[Point] = &[point("block-appended", 3), point("block-synced", 3), point("source-acknowledged", 3)];

/// Passed by every transactional sink.
pub const SINK: &[Point] = &[point("output-written", 2), point("before-commit", 2), point("after-commit", 2)];

/// Passed only by the file sink.
pub const FILE_SINK: &[Point] = &[point("files-renamed", 2)];

/// Passed only by the Kafka sink.
pub const KAFKA_SINK: &[Point] = &[point("transaction-begun", 2), point("offsets-sent", 2)];

/// Passed in a cluster: by uploads, and by starts on a machine whose directory is not the newest.
pub const CLUSTER: &[Point] =
    &[point("checkpoint-uploaded", 1), point("directory-current", 1), point("task-claimed", 1)];

/// Passed only by the Postgres sink.
pub const POSTGRES_SINK: &[Point] = &[point("transaction-begun", 2)];

/// Passed only by the object sink, which also passes those of the file sink.
pub const OBJECT_SINK: &[Point] = &[point("shipment-noted", 2), point("object-written", 2)];

/// Passed only by the table sinks. `connectors/objects/tests/tables` kills them there.
pub const TABLE_SINK: &[Point] =
    &[point("table-files-written", 2), point("table-compacted", 1), point("table-checkpoint-written", 1)];

/// Passed by programs with state or several sinks. `tests/recovery/results.rs` kills one there.
pub const RESULTS: &[Point] = &[point("result-written", 2), point("result-sealed", 2)];

/// Passed during recovery, once per start: its five steps, and a point between them.
pub const RECOVERY: &[Point] = &[
    point("recovery-checkpoint-found", 1),
    point("recovery-log-read", 1),
    point("recovery-run-logged", 1),
    point("sink-fenced", 1),
    point("recovery-sinks-fenced", 1),
    point("recovery-state-opened", 1),
];
