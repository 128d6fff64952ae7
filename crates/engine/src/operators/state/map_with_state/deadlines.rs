//! The clock of timers and timeouts. It stays behind the batch time until the batches have all input that the sources had by then.
//!
//! The driver notes in each plan how far that is (`runtime/sources/deadlines.rs`), so each
//! attempt fires the same timers.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::compute::rdd::RddEnv;
use crate::graph::stream::DStream;
use crate::operators::calls::CallBook;
use crate::operators::tables::loads::TableLoad;

/// The input of the operators that share a clock.
pub(crate) struct TimedInput {
    pub(crate) operators: Vec<Arc<str>>,
    pub(crate) sources: BTreeSet<usize>,
    /// What the other tasks of a cluster have reported.
    pub(crate) load: Arc<TableLoad>,
}

/// Returns the name under which a plan has the clock of an operator, for its last batch or for the missed ones before it.
pub(crate) fn clock_name(operator: &str, is_missed: bool) -> String {
    format!("{operator}/{}", if is_missed { "missed" } else { "input" })
}

/// Returns the time up to which deadlines have passed in a batch, if its plan has a clock for the operator.
pub(super) fn passed_ms(outside: &CallBook, operator: &str, env: &RddEnv) -> Option<u64> {
    let occasion = outside.occasion();
    let name = clock_name(operator, env.batch < occasion.batch);
    occasion.tables.iter().find(|(known, _)| *known == name).map(|(_, ms)| env.batch.as_ms().min(*ms))
}

impl<T: Send + 'static> DStream<'_, T> {
    /// Makes the timers and timeouts of this operator wait for its input.
    pub(super) fn follow_input(&self) {
        let Some(operator) = self.operator().cloned() else { return };
        let (name, outside) = (self.label.clone(), self.graph.outside());
        self.graph.schedule_by_arrival(Box::new(move |env| {
            let (due_ms, last) = (operator.due_ms(env)?, outside.occasion().batch);
            // A deadline that waits in one missed batch waits in all of them.
            let waits = env.batch < last && passed_ms(&outside, &name, env).is_some_and(|ms| ms < env.batch.as_ms());
            Ok(if waits { due_ms.max(last.as_ms()) } else { due_ms })
        }));
        let (lineage, tasks) = (&self.lineage, self.graph.tasks().unwrap_or(0));
        self.graph.with_program(|parts| {
            let inputs = &mut parts.state.timed_inputs;
            let reports = || lineage.nearest.iter().rev().map(|shuffle| &parts.shuffles.inboxes[*shuffle].table);
            let is_shared = |input: &&mut TimedInput| {
                reports().any(|load| load.get().is_some_and(|load| Arc::ptr_eq(load, &input.load)))
            };
            if let Some(input) = inputs.iter_mut().find(is_shared) {
                input.operators.push(self.label.clone());
                return input.sources.extend(&lineage.sources);
            }
            // A shuffle carries the reports for one clock or one table.
            let load = match reports().find(|load| load.get().is_none()) {
                Some(free) => free.get_or_init(|| TableLoad::new(tasks, lineage.hops - 1)).clone(),
                None => TableLoad::new(0, 0),
            };
            inputs.push(TimedInput { operators: vec![self.label.clone()], sources: lineage.sources.clone(), load });
        });
    }
}
