//! What an add-on has to know to join a table on behalf of a program.

use super::MaterializedTable;
use crate::compute::rdd::{Key, Rdd, Value};
use crate::graph::stream::DStream;

/// Methods of `MaterializedTable` for extensions.
#[easy_ext::ext(TableHandles)]
impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Returns another handle to the same rows.
    pub fn handle(&self) -> Self {
        let MaterializedTable { place, operator, number, has_generations, origin } = self;
        let empty = DStream::new(place.graph(), place.label.clone(), place.as_upstream(), |run| {
            Ok(Rdd::nothing(run.env.clone()))
        });
        MaterializedTable {
            place: empty.in_scope(place.scope.clone()),
            operator: operator.clone(),
            number: *number,
            has_generations: *has_generations,
            origin: origin.clone(),
        }
    }

    /// Returns whether `versioned` was called.
    pub fn is_versioned(&self) -> bool {
        self.operator.times.versioning.get().is_some()
    }
}
