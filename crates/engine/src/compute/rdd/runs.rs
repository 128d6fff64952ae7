//! Collects neighbouring records of a partition, for a function that costs much for each call.

use std::sync::Arc;

use millpond_connector::error::Result;

use super::{Compute, Feed, Out, Rdd};
use crate::compute::exec::Task;

/// Turns a run of records into one. The run ends as soon as its records weigh `limit` together, or with its partition.
pub(crate) struct Merge<T, U> {
    pub(crate) weigh: fn(&T) -> usize,
    pub(crate) limit: usize,
    pub(crate) merge: Box<dyn Fn(Vec<T>) -> Result<U> + Send + Sync>,
}

struct Runs<T, U> {
    parent: Rdd<'static, T>,
    label: Arc<str>,
    of: Arc<Merge<T, U>>,
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    pub(crate) fn merge_runs<U: Send + 'static>(self, label: &Arc<str>, of: Arc<Merge<T, U>>) -> Rdd<'b, U> {
        Rdd::new(self.env.clone(), Runs { parent: self.unbound(), label: label.clone(), of })
    }
}

impl<T: Send + 'static, U: Send + 'static> Compute<U> for Runs<T, U> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn is_idle(&self, partition: usize) -> bool {
        self.parent.op.is_idle(partition)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, U>) -> Result<()> {
        let (mut run, mut weight) = (Vec::new(), 0);
        let mut pass_on = |run: Vec<T>| {
            task.enter_with(&self.label, run.len());
            out(vec![(self.of.merge)(run)?])
        };
        self.parent.op.compute(partition, task, &mut |chunk| {
            for record in chunk {
                weight += (self.of.weigh)(&record);
                run.push(record);
                if weight >= self.of.limit {
                    weight = 0;
                    pass_on(std::mem::take(&mut run))?;
                }
            }
            task.watch().go_on()
        })?;
        if run.is_empty() { Ok(()) } else { pass_on(run) }
    }
}
