//! Drops the stored answers of a source once, if the program has called `removed` for them. Their ids are state of their own.
//!
//! The call stays in the program for some starts, and the answers of those must be kept. So an empty table marks that the drop is
//! done. It goes with the call, and its name has a hash of the answers' type, so that each further type can begin anew.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millpond_connector::error::Result;
use millpond_state::{OperatorSpec, StateStore};
use xxhash_rust::xxh3::xxh3_64;

use crate::graph::Graph;
use crate::operators::state::{AnyOperator, REMOVALS};

pub(crate) struct DroppedAnswers {
    /// How the program names the answers.
    of_program: String,
    /// The operator that keeps them.
    stored: String,
    mark: String,
    is_asked_for: AtomicBool,
}

impl DroppedAnswers {
    pub(super) fn add(graph: &Graph<'_>, name: String, stored: &str, shape: &str) {
        let mark = format!("{stored}/{:016x}{REMOVALS}", xxh3_64(shape.as_bytes()));
        let dropped =
            Arc::new(DroppedAnswers { of_program: name, stored: stored.into(), mark, is_asked_for: false.into() });
        graph.with_program(|parts| {
            // It is opened before the answers.
            parts.state.operators.insert(0, dropped.clone());
            parts.calls.dropped.push(dropped);
        });
    }

    /// Notes the names for which the program has called `removed`.
    pub(crate) fn look_in(&self, removed: &[String]) {
        self.is_asked_for.store(removed.contains(&self.of_program), Ordering::Relaxed);
    }
}

impl AnyOperator for DroppedAnswers {
    fn name(&self) -> &str {
        &self.mark
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        let own = store.unopened_operators().into_iter().map(|table| table.name);
        let own = Vec::from_iter(own.filter(|table| table.split('/').next() == Some(&self.stored)));
        if !self.is_asked_for.load(Ordering::Relaxed) {
            return Ok(own
                .iter()
                .filter(|table| table.ends_with(REMOVALS))
                .try_for_each(|mark| store.remove_operator(mark))?);
        }
        if !own.contains(&self.mark) {
            own.iter().try_for_each(|table| store.remove_operator(table))?;
        }
        Ok(store.operator(OperatorSpec::<u8>::new(&self.mark, "dropped answers")).map(drop)?)
    }

    fn close(&self) {}

    fn tables(&self) -> Vec<&str> {
        Vec::new()
    }
}
