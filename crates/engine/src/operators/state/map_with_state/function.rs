//! [`Function`]: what the operator calls for a record, a timer or a timeout.

use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

use super::State;
use crate::compute::exec::{Stage, Task};

/// The program's function in one batch, with all that a key has beside its state.
pub(crate) trait Function<K, V, S, U>: Send + Sync + 'static {
    /// What a task holds for its calls.
    type Locked;

    /// Returns the stages that must run before any call.
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        Vec::new()
    }

    /// Returns whether a task without calls can be left out.
    fn has_nothing_due(&self, _partition: usize) -> bool {
        true
    }

    fn lock(&self, partition: usize) -> Result<Self::Locked>;

    /// `encoded` returns the stored form of the key. A failure unwinds.
    fn call<'k>(
        &self,
        locked: &mut Self::Locked,
        key: &K,
        encoded: impl FnOnce() -> &'k [u8],
        value: Option<V>,
        state: &mut State<'_, S>,
        made: &mut Vec<U>,
    );

    /// Drops the rest of an encoded key that has timed out.
    fn forget(&self, _: &mut Self::Locked, _: &[u8]) {}

    /// Stages what the calls have changed.
    fn stage(&self, _: Self::Locked, _: &Task) -> Result<()> {
        Ok(())
    }
}

/// The function of `map_with_state`, whose keys have only their state.
pub(super) struct OfState<F>(pub(super) Arc<F>, pub(super) BatchTime);

impl<K, V, S, U, F> Function<K, V, S, U> for OfState<F>
where
    F: Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync + 'static,
{
    type Locked = ();

    fn lock(&self, _: usize) -> Result<()> {
        Ok(())
    }

    #[inline]
    fn call<'k>(
        &self,
        (): &mut (),
        key: &K,
        _: impl FnOnce() -> &'k [u8],
        value: Option<V>,
        state: &mut State<'_, S>,
        made: &mut Vec<U>,
    ) {
        made.extend(self.0(self.1, key, value, state));
    }
}

/// Runs a function that is written in another language.
pub trait Interpreter<K>: Send + Sync {
    /// Gets the keys of all records of a partition, at the beginning of each attempt.
    fn expect(&self, keys: &mut dyn Iterator<Item = &K>);
    /// Keeps the interpreter's lock during the calls for many records. They wait for nothing else.
    fn hold(&self, calls: &mut dyn FnMut() -> Result<()>) -> Result<()>;
}
