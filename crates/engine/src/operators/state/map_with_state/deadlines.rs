//! The clock of timers and timeouts. It stays behind the batch time until the batches have all input that the sources had by then.
//!
//! The driver notes in each plan how far that is (`runtime/sources/deadlines.rs`), so each
//! attempt fires the same timers. It has to ask the sources for that, so it begins only when an operator has its first timer.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::compute::rdd::RddEnv;
use crate::graph::stream::DStream;
use crate::operators::calls::CallBook;
use crate::operators::state::keyed::AnyKeyed;
use crate::operators::tables::loads::TableLoad;

/// The input of the operators that share a clock.
pub(crate) struct TimedInput {
    operators: Vec<Arc<AnyKeyed>>,
    pub(crate) sources: BTreeSet<usize>,
    /// What the other tasks of a cluster have reported.
    pub(crate) load: Arc<TableLoad>,
}

impl TimedInput {
    pub(crate) fn operators(&self) -> impl Iterator<Item = &Arc<str>> {
        self.operators.iter().map(|operator| &operator.name)
    }

    /// Returns whether an operator needs the clock, in this task or in another one.
    pub(crate) fn is_needed(&self) -> bool {
        self.operators.iter().any(|operator| operator.has_deadlines()) || self.load.has_reports()
    }
}

/// Returns the name under which a plan has the clock of an operator, for its last batch or for the missed ones before it.
pub(crate) fn clock_name(operator: &str, is_missed: bool) -> String {
    format!("{operator}/{}", if is_missed { "missed" } else { "input" })
}

/// Returns the time up to which deadlines have passed in a batch. An operator that expects deadlines has none in a plan without
/// its clock.
pub(super) fn passed_ms(outside: &CallBook, operator: &AnyKeyed, env: &RddEnv) -> Option<u64> {
    let occasion = outside.occasion();
    if occasion.is_partial() {
        return Some(0);
    }
    let name = clock_name(&operator.name, env.batch < occasion.batch);
    let planned = occasion.tables.iter().find(|(known, _)| *known == name).map(|(_, ms)| env.batch.as_ms().min(*ms));
    planned.or(operator.expects_deadlines.get().is_none().then_some(0))
}

impl<T: Send + 'static> DStream<'_, T> {
    /// Gives each timer and timeout its own batch, also after downtime or a silence, unless it has to wait for input.
    pub(crate) fn expect_deadlines(&self) -> Result<(), String> {
        self.operator().ok_or("it has to be called directly on what map_with_state returned")?.expect_deadlines()?;
        self.graph.with_parts(|parts| (parts.needs_every_batch, parts.batch_needs.goes_by_arrival) = (true, true));
        Ok(())
    }

    /// Makes the timers and timeouts of this operator wait for its input.
    pub(super) fn follow_input(&self, operator: &Arc<AnyKeyed>) {
        // A test lets time pass at once, where a service would have had a batch for each timer.
        if self.graph.is_under_test() {
            self.expect_deadlines().expect("the operator has timers");
        }
        let (keyed, outside) = (operator.clone(), self.graph.outside());
        self.graph.wake(Box::new(move |env| {
            let (due_ms, last) = (keyed.due_ms(env)?, outside.occasion().batch);
            // A deadline that waits in one missed batch waits in all of them.
            let waits = env.batch < last && passed_ms(&outside, &keyed, env).is_some_and(|ms| ms < env.batch.as_ms());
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
                input.operators.push(operator.clone());
                return input.sources.extend(&lineage.sources);
            }
            // A shuffle carries the reports for one clock or one table.
            let load = match reports().find(|load| load.get().is_none()) {
                Some(free) => free.get_or_init(|| TableLoad::new(tasks, lineage.hops - 1)).clone(),
                None => TableLoad::new(0, 0),
            };
            inputs.push(TimedInput { operators: vec![operator.clone()], sources: lineage.sources.clone(), load });
        });
    }
}
