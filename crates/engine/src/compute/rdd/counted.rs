//! Makes an operator add to accumulators once for each partition, however often a user's function computes it.

use std::sync::{Arc, Mutex, PoisonError};

use super::{AnyCompute, AnyOut};
use crate::compute::exec::accumulator::{Staged, stage};
use crate::compute::exec::{Effect, Stage, Task};
use millpond_connector::error::Result;

pub(super) struct Counted {
    op: Box<dyn AnyCompute>,
    /// By partition: the pass that counts. It is the longest one, because `take` stops early.
    longest: Vec<Arc<Mutex<Pass>>>,
}

/// One computation of a partition.
#[derive(Default)]
struct Pass {
    /// The number of its chunks, and whether it has reached the end.
    length: (usize, bool),
    added: Staged,
}

impl Counted {
    pub(super) fn wrap(op: Box<dyn AnyCompute>) -> Arc<dyn AnyCompute> {
        Arc::new(Counted { longest: (0..op.partitions()).map(|_| Arc::default()).collect(), op })
    }
}

impl AnyCompute for Counted {
    fn partitions(&self) -> usize {
        self.longest.len()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.op.dependencies()
    }

    fn compute_any(&self, partition: usize, task: &Task, out: &mut AnyOut<'_>) -> Result<()> {
        let mut downstream = Vec::new();
        let mut pass_on = |records, chunk: &mut dyn std::any::Any| {
            let (outcome, added) = stage(|| out(records, chunk));
            downstream.push(added);
            outcome
        };
        let (outcome, added) = stage(|| self.op.compute_any(partition, task, &mut pass_on));
        downstream.iter().for_each(|added| added.add_again(1));
        let pass = Pass { length: (downstream.len(), outcome.is_ok()), added };
        task.stage(Candidate(pass, self.longest[partition].clone()));
        outcome
    }

    fn retryable(&self) -> bool {
        self.op.retryable()
    }

    fn repeatable(&self) -> bool {
        self.op.repeatable()
    }

    fn is_kept(&self) -> bool {
        self.op.is_kept()
    }

    fn unpersist(&self) {
        self.op.unpersist();
    }
}

/// A pass that replaces a shorter one if its task succeeds.
struct Candidate(Pass, Arc<Mutex<Pass>>);

impl Effect for Candidate {
    fn keep(self: Box<Self>) -> Result<()> {
        let Candidate(pass, longest) = *self;
        let mut longest = longest.lock().unwrap_or_else(PoisonError::into_inner);
        if pass.length > longest.length {
            let ((), difference) = stage(|| {
                pass.added.add_again(1);
                longest.added.add_again(-1);
            });
            difference.keep();
            *longest = pass;
        }
        Ok(())
    }

    fn undo(self: Box<Self>) {}
}
