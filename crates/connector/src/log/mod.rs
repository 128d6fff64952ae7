//! The batch log: the [`BatchLog`] trait, its entries and an in-memory implementation. The implementation on disk is in
//! `millpond-wal`.
//!
//! Everything that determines the content of a batch is logged before it takes effect: received blocks, batch plans,
//! process starts and new sinks.

mod block_log;
mod entry;
mod memory;
mod short_plan;

pub use block_log::{Arrivals, Unplanned};
pub use block_log::{BlockLog, Budget};
pub use entry::{BatchPlan, Block, LogEntry, SourcePlan};
pub use entry::{read_position, write_position};
pub use memory::MemoryBatchLog;
pub use short_plan::ShortPlan;
pub use short_plan::WholePlan;

use crate::error::Result;
use crate::plan::BlockId;

/// Upper bound for what a block's entry contains besides payload and position: the source's name and some lengths.
pub const BLOCK_OVERHEAD_BYTES: usize = 1024;

/// Called once, with the position of the durable entry or the reason why it is not durable.
pub type Done = Box<dyn FnOnce(Result<BlockId>) + Send>;

/// Makes blocks and plans durable. The engine does not depend on where: on the local disk now, possibly in a Kafka
/// topic later.
///
/// A position is a [`BlockId`], whatever the kind of the entry. Positions are ordered like the entries.
pub trait BatchLog: Send + Sync + 'static {
    /// Reads all entries in order, from the oldest kept one to the valid end, and prepares the log for appends. Called
    /// first, and again when the engine recovers inside the process. It must then read what is durable, not what is in
    /// memory.
    ///
    /// # Errors
    /// Corruption below the position known to be durable, or an error returned by `visit`.
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()>;

    /// Appends an entry and blocks until it is durable. Returns its position. Can be called from any thread; concurrent
    /// appends share a sync.
    ///
    /// # Errors
    /// [`Retry`](crate::ErrorKind::Retry) if the disk is full; appends work again when there is space.
    /// [`Restart`](crate::ErrorKind::Restart) if a sync has failed; all later appends fail too.
    fn append(&self, entry: &LogEntry) -> Result<BlockId>;

    /// Like [`append`](BatchLog::append), but does not wait. `done` is called exactly once, from any thread.
    fn submit(&self, entry: LogEntry, done: Done);

    /// Reads a durable entry.
    ///
    /// # Errors
    /// The entry was released, or its checksum is wrong.
    fn read(&self, position: BlockId) -> Result<LogEntry>;

    /// Allows the log to delete everything before `position`. It will not be read again.
    fn release(&self, position: BlockId) -> Result<()>;

    /// Keeps later entries apart from those so far, so that [`release`](BatchLog::release) can delete all of these. A log that deletes
    /// single entries need not do anything, which is the default.
    fn end_segment(&self) {}

    /// Returns the end of the durable part. Every entry so far is before it.
    fn end(&self) -> BlockId;

    /// Returns the maximum combined length of a block's payload and position. Appending more fails. Default: 16 MiB
    /// minus [`BLOCK_OVERHEAD_BYTES`].
    fn block_limit_bytes(&self) -> usize {
        (16 << 20) - BLOCK_OVERHEAD_BYTES
    }

    /// Refuses further appends. Pending appends still complete or fail; none hangs.
    fn close(&self) -> Result<()>;
}
