//! Lets a search for a failing record leave out one part of a result, such as one row of a group.

use std::sync::Arc;

use millpond_connector::error::Result;

use super::EventStream;
use crate::compute::exec::Task;
use crate::compute::rdd::{Compute, Feed, Out, Rdd};
use crate::operators::calls::DueCalls;

/// Methods of `EventStream` for extensions.
#[easy_ext::ext(EventScreened)]
impl<T: Send + 'static> EventStream<'_, T> {
    /// Makes each record that was taken from a result of `operator` a dead letter of its own.
    pub fn screened(self, operator: &str, bytes: fn(&T) -> &[u8]) -> Self {
        let calls = DueCalls::without_keys(&self.records.graph, &Arc::from(operator), "rows");
        self.apply(|records| {
            records.apply("rows", move |parent, _, run| {
                Ok(Rdd::new(run.env.clone(), Screened { parent, calls: calls.clone(), bytes }))
            })
        })
    }
}

struct Screened<T> {
    parent: Rdd<'static, (u64, T)>,
    calls: DueCalls,
    bytes: fn(&T) -> &[u8],
}

impl<T: Send + 'static> Compute<(u64, T)> for Screened<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (u64, T)>) -> Result<()> {
        let mut due = self.calls.begin(&self.parent.env, partition)?;
        self.parent.op.compute(partition, task, &mut |mut chunk: Vec<(u64, T)>| {
            chunk.retain(|(time_ms, record)| due.admits("a row", (self.bytes)(record), *time_ms, &|| None));
            if chunk.is_empty() { Ok(()) } else { out(chunk) }
        })
    }
}
