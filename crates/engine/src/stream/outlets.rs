//! The operators that can drop something, and whether the program takes it. That is known only when the graph is complete.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use millpond_connector::doubt::{Doubt, Doubts};

#[derive(Default)]
pub(crate) struct Outlets {
    /// The places that drop records, each with its doubt and what it drops.
    dropping: Vec<(Arc<str>, Doubt, &'static str)>,
    /// The places whose drops have a stream. Its token lives on only if an output reads it.
    split: Vec<(Arc<str>, Weak<()>)>,
    /// The operators whose output lacks removed keys. The flag is set if a sink with tombstones reads them.
    removing: Vec<(Arc<str>, Arc<AtomicBool>)>,
}

impl Outlets {
    pub(super) fn drops(&mut self, place: Arc<str>, doubt: Doubt, detail: &'static str) {
        self.dropping.push((place, doubt, detail));
    }

    /// Notes that a stream has what a place would drop. It must own `token`.
    pub(super) fn splits(&mut self, place: &Arc<str>, token: &Arc<()>) {
        self.split.push((place.clone(), Arc::downgrade(token)));
    }

    /// Returns a flag that says whether a sink needs the removals of this operator.
    pub(super) fn omits_removals(&mut self, operator: &str) -> Arc<AtomicBool> {
        let is_needed = Arc::<AtomicBool>::default();
        self.removing.push((operator.into(), is_needed.clone()));
        is_needed
    }

    pub(super) fn needs_removals(&self, upstream: &[Arc<str>]) {
        let read = self.removing.iter().filter(|(operator, _)| upstream.contains(operator));
        read.for_each(|(_, is_needed)| is_needed.store(true, Ordering::Relaxed));
    }

    /// Refuses the drops that the edition prevents. Dead letters are no outlet, because their search cannot take a burst.
    pub(super) fn demand_choices(&self) {
        let is_read = |place| self.split.iter().any(|(split, token)| split == place && token.strong_count() > 0);
        for (place, doubt, detail) in self.dropping.iter().filter(|(place, ..)| !is_read(place)) {
            Doubts::here().at(place.clone()).foresee(*doubt, detail);
        }
    }
}
