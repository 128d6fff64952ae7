//! A source of transactions can give a batch more input than fits into memory. Such a batch is computed in pieces.
//!
//! The pieces have one plan, one batch time, one result and one commit, so no reader, sink or checkpoint can tell them apart. Other
//! sources, timers and dead letters belong to the last piece. Between two pieces, the changed state may go to the database, which every
//! recovery replaces with a checkpoint.

use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_connector::log::BatchPlan;
use millpond_connector::time::BatchTime;

use super::workers::{BatchRunner, Job};
use crate::graph::output::BatchOutputs;
use crate::graph::run::BatchRun;
use crate::graph::source::{FromSource, Input};
use crate::operators::calls::Piece;
use crate::operators::program::Program;
use crate::operators::sources::Withheld;
use crate::threads::aside::on_threads;

/// Such a source stores a transaction in blocks of this size.
const BLOCK_BYTES: u64 = 2 << 20;
/// How many times its stored size a record needs while it is computed.
const GROWTH: u64 = 3;

/// How the batches of a program are divided.
pub(crate) struct Division {
    sources: Vec<(Arc<str>, FromSource)>,
    /// The number of partitions in a piece. Each has a large block, or some small ones.
    partitions: usize,
}

/// How one batch is divided.
#[derive(Clone, Copy)]
pub(crate) struct Pieces {
    source: FromSource,
    partitions: usize,
}

impl Division {
    /// Windows, event time, calls and functions of whole batches must see each batch time once, so their programs are not divided.
    pub(crate) fn of(parts: &Program, batch_bytes: u64) -> Self {
        let needs = &parts.graph.batch_needs;
        let has_calls = !parts.calls.in_flight.is_empty()
            || parts.calls.after_commit.iter().any(|part| part.open_calls().is_some());
        let is_whole = needs.sees_empty || needs.follows_time || has_calls || !parts.shuffles.inboxes.is_empty();
        Division {
            sources: if is_whole { Vec::new() } else { parts.tables.transactional.clone() },
            partitions: (batch_bytes / GROWTH / BLOCK_BYTES).max(1) as usize,
        }
    }

    /// Returns above how many blocks a plan may have pieces.
    pub(crate) fn blocks(&self) -> usize {
        if self.sources.is_empty() { usize::MAX } else { self.partitions }
    }

    /// `awaits` says whether the records of a source are joined with a table that another one fills.
    pub(crate) fn pieces(&self, plan: &BatchPlan, awaits: impl Fn(usize, &str) -> bool) -> Option<Pieces> {
        let blocks = |name: &str| plan.sources.iter().find(|of| of.source == name).map_or(0, |of| of.plan.blocks.len());
        let (name, source) = self.sources.iter().max_by_key(|(name, _)| blocks(name))?;
        let lacks_rows = || plan.sources.iter().any(|of| of.plan.records > 0 && awaits(source.number, &of.source));
        (blocks(name) > self.partitions && !lacks_rows())
            .then_some(Pieces { source: *source, partitions: self.partitions })
    }
}

impl BatchRunner {
    /// Computes all pieces but the last, and notes that one in the occasion.
    pub(super) fn compute_pieces(&self, job: &Job, batch: BatchTime, outputs: &BatchOutputs) -> Result<()> {
        let Some(Pieces { source, partitions }) = job.pieces else { return Ok(()) };
        let whole = BatchRun::new(Arc::new(self.env(batch)), job.inputs.clone(), Some(0));
        let count = (source.parts)(&whole, source.number)?.0.len().div_ceil(partitions);
        let withheld = |empty: &Input| Arc::new(Withheld(empty.clone())) as Input;
        let mut inputs = Vec::from_iter(job.empty.iter().map(withheld));
        inputs[source.number] = job.inputs[source.number].clone();
        // A batch that is far larger than a usual one replaces the state in memory many times, and the allocator then keeps about as much
        // again. A cache is of little use to it.
        job.store.halve_memory(job.has_database && count as u64 > 2 * GROWTH);
        let computed = (0..count).try_for_each(|number| {
            let (is_last, partitions) = (number + 1 == count, number * partitions..(number + 1) * partitions);
            self.outside.occasion().piece = Some(Piece { source: source.number, number, partitions, is_last });
            if is_last {
                return Ok(());
            }
            self.compute_one(batch, inputs.clone(), Some(0), outputs, None)?;
            if job.has_database && job.store.over_limit() {
                let threads = self.executor.pool.threads();
                job.store.write_ahead(batch.as_ms(), &|count, work| on_threads(threads, count, work))?;
            }
            Ok(())
        });
        job.store.halve_memory(false);
        computed
    }
}
