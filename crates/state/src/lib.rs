//! Keyed state of stateful operators, in RocksDB or in memory.
//!
//! Each operator has its own table. Keys are spread over shards by the hash of their encoding, and shards over
//! partitions. Only one task at a time works on a partition. Encoded rows stay in memory up to a limit, and changes
//! are written behind. A snapshot consists of hard links and a manifest. This crate is independent of streams and of
//! the log: the caller reports when a batch has committed.
//!
//! # The protocol
//!
//! 1. Call [`StateStore::open`] with a [`Snapshot`], or without one for empty state, then [`StateStore::operator`] for
//!    each operator.
//! 2. Run a batch, with at most one successful task per operator and partition. A task locks its
//!    [`Operator::partition`], looks up keys, changes values, and commits or rolls back. Failed tasks leave no changes
//!    and can run again. [`StateStore::undo`] takes back those that have succeeded.
//! 3. After the batch, with no task open, call [`StateStore::freeze`] to capture everything that has changed since the
//!    last freeze. The next batch can then run in memory immediately.
//! 4. When the batch has committed, call [`StateStore::write_behind`] to write the frozen changes to the database. Any
//!    thread can call it, in the order of the freezes. If the batch does not commit, drop everything and open the
//!    newest snapshot again: a freeze cannot be undone.
//! 5. Call [`StateStore::checkpoint`] to publish the batch, before writing behind anything of a later batch.
//!    [`StateStore::checkpoint_changes`] does steps 4 and 5 for an incremental snapshot.
//! 6. If [`StateStore::over_limit`] returns true after a batch, freeze it, wait for its commit, write behind and call
//!    [`StateStore::evict`] before running the next batch.
//!
//! A batch whose own changes exceed the memory limit spills some of them to files outside the database. Until those are
//! written behind, their partitions reject lookups of keys that are not in memory. A batch that runs several times in a
//! row needs such lookups. It calls [`StateStore::hold_changes`] first, which keeps its changes in memory.
//!
//! Calls out of this order fail with [`ErrorKind::Misuse`] and change nothing. A failed write poisons the store: every
//! call then fails until the store is opened again from a snapshot.
//!
//! # Example
//!
//! ```
//! use millpond_connector::codec;
//! use millpond_state::{hash, on_this_thread, LocalSnapshotStore, OperatorSpec, Snapshot, StateStore, StoreOptions};
//! use std::sync::Arc;
//!
//! # fn main() -> millpond_state::Result<()> {
//! # let directory = tempfile::tempdir().unwrap();
//! # let directory = directory.path();
//! let snapshots = Arc::new(LocalSnapshotStore::open(&directory.join("snapshots"))?);
//! let newest = Snapshot::newest(snapshots.clone())?;
//! let options = StoreOptions::default();
//! let (shards, partitions) = (options.shards, options.partitions);
//! let store = StateStore::open(&directory.join("live"), newest.snapshot.as_ref(), options)?;
//! let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
//!
//! let mut key = Vec::new();
//! codec::encode("apple", &mut key)?;
//! let hash = hash::key_hash(&key);
//! let mut partition = counts.partition(hash::partition_of(hash, shards, partitions));
//! let slot = partition.slot(hash, &key);
//! partition.load_misses()?;
//! *partition.get_mut(slot).get_or_insert(0) += 1;
//! partition.commit_task()?;
//! drop(partition);
//!
//! let frozen = store.freeze(1, &on_this_thread)?;
//! store.write_behind(frozen)?;
//! store.checkpoint(1, &*snapshots, Vec::new())?;
//! assert_eq!(Snapshot::newest(snapshots)?.snapshot.unwrap().manifest().operators[0].keys, 1);
//! # Ok(())
//! # }
//! ```

mod apply;
mod bulk_load;
mod changes;
mod checkpoint;
pub mod conformance;
mod database;
mod erased;
mod error;
mod evict;
mod evicted;
pub mod failpoints;
mod files;
mod freeze;
pub mod hash;
mod import;
mod index;
mod kept;
mod key;
mod key_checks;
mod key_forms;
mod legacy;
mod limits;
mod live;
mod memory;
mod migrate;
mod notable;
mod operator;
mod options;
mod partition;
mod place;
mod prefetch;
mod program;
mod publish;
mod read_ahead;
mod reader;
mod release;
mod rewrite;
mod rows;
mod schema;
mod shared;
mod slot;
mod snapshot;
mod sort;
mod spec;
mod statistics;
mod store;
mod table;
mod task;
mod undo;
mod versions;
mod view;
mod visit;

pub use apply::Applying;
pub use changes::ChangeLog;
pub use checkpoint::{CHANGES_LIMIT, SnapshotInfo};
pub use erased::AnyOperator;
pub use error::{Error, ErrorKind, Result};
pub use freeze::Frozen;
pub use index::KeyIndex;
pub use key::KeyBytes;
pub use key_forms::form_of_datum;
#[doc(inline)]
pub use millpond_connector::codec::{Body, Fields, Leaf, Structure, Type};
#[doc(inline)]
pub use millpond_connector::recorded::{Row, StoredValue};
#[doc(inline)]
pub use millpond_connector::walk::is_larger;
pub use notable::{Measure, NotableKey};
pub use operator::Operator;
pub use options::{StateBackend, StoreOptions};
pub use partition::Partition;
pub use place::StateValue;
pub use place::{Untyped, ValueType};
pub use prefetch::{prefetch_heap, prefetch_key};
pub use reader::StateReader;
pub use schema::Schema;
pub use slot::{KeyBlock, Slot};
pub use snapshot::{
    LocalSnapshotStore, Manifest, MemorySnapshotStore, Newest, OperatorRecord, Rejected, Snapshot, SnapshotFile,
    SnapshotStore, Verified, collect_garbage,
};
pub use spec::AnySpec;
pub use spec::{Migrate, OperatorSpec};
pub use statistics::OperatorStatistics;
pub use store::{ParallelFor, StateStore, on_this_thread};
pub use visit::Visit;

use serde::de::DeserializeOwned;

/// Returns the structure of `T` as text, as checkpoints contain it. [`Structure::parse`] reads it.
///
/// ```
/// assert_eq!(millpond_state::structure_text::<(String, u64)>(), "(String, u64)");
/// ```
pub fn structure_text<T: DeserializeOwned>() -> String {
    millpond_connector::codec::Shape::of::<T>().text().to_owned()
}
