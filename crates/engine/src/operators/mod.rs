//! All that a stream can do. Each folder adds its methods to `DStream`, and needs no change in `graph` for that.
//!
//! - `sources` begins a stream, and `output` ends one.
//! - `per_batch` needs no state: most of its operators are those of an `Rdd`.
//! - `state` keeps a value for each key, and has what all operators with state share. `collections` keeps maps and lists,
//!   and `entity` both.
//! - `windows` go by the time of batches, and `event_time` by that of records.
//! - `tables` keep the newest row of each key. `replacements` refuses to count such a row as a new fact.
//! - `calls` deals with requests and other services, and `shuffle` moves records between the tasks of a cluster.
//!
//! An operator with state registers under a name, by which checkpoints know it. `program` collects those registrations, and the
//! runtime takes them from there.

pub(crate) mod calls;
pub mod collections;
pub mod entity;
pub mod event_time;
pub(crate) mod extend;
pub(crate) mod output;
pub(crate) mod per_batch;
pub(crate) mod program;
pub(crate) mod replacements;
pub(crate) mod shuffle;
pub(crate) mod sources;
pub(crate) mod stale_keys;
pub(crate) mod state;
pub(crate) mod tables;
pub(crate) mod windows;
