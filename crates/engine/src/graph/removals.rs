//! Which updates feed a sink or a table that needs their removed keys. That is known only when the graph is complete.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The operators whose output can lack removed keys. The flag is set if a table or a sink with tombstones reads them.
#[derive(Default)]
pub(crate) struct Removals(Vec<(Arc<str>, Arc<AtomicBool>)>);

impl Removals {
    /// Returns a flag that says whether a reader needs the removals of this operator.
    pub(crate) fn omits_removals(&mut self, operator: &str) -> Arc<AtomicBool> {
        let is_needed = Arc::<AtomicBool>::default();
        self.0.push((operator.into(), is_needed.clone()));
        is_needed
    }

    pub(crate) fn needs_removals(&self, upstream: &[Arc<str>]) {
        let read = self.0.iter().filter(|(operator, _)| upstream.contains(operator));
        read.for_each(|(_, is_needed)| is_needed.store(true, Ordering::Relaxed));
    }
}
