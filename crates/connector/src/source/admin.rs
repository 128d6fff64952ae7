//! What the engine asks of a source outside of the flow of batches.

use std::sync::Arc;

use super::{Origin, PartitionPosition, PassedOver, Plan, SeekTo};
use crate::error::{Error, Result};

/// Serves the checks before a start, changed programs, and commands such as `millpond seek`. Return it from
/// [`Source::admin`](super::Source::admin).
pub trait Admin {
    /// Asks the server for all that the source needs there, such as topics and rights, and changes nothing. Default: nothing.
    ///
    /// # Errors
    /// The server cannot be reached, or refuses the login.
    fn needs(&self, _application: &str) -> Result<Vec<crate::Need>> {
        Ok(Vec::new())
    }

    /// Notes that the application runs in a cluster, with any number of tasks, so other machines may read its plans again. Called
    /// before the source starts. Default: does nothing.
    fn join_cluster(&mut self) {}

    /// Fails if a start at these positions would. A new version calls this while the old one runs, so it must disturb nothing.
    fn check_start(&self, _positions: &[PartitionPosition]) -> Result<()> {
        Ok(())
    }

    /// Returns the position with which a partition continues elsewhere. [`start`](super::Source::start) then gets it in place of `position`.
    ///
    /// # Errors
    /// The source cannot seek, which is the default.
    fn seek(&self, position: &[u8], to: SeekTo) -> Result<Vec<u8>> {
        let _ = (position, to);
        Err(Error::configuration("a source of this kind cannot seek"))
    }

    /// Returns whether a source of several tables has yet to copy this one after `positions`. A program may then add it.
    fn lacks_table(&self, _table: &str, _positions: &[PartitionPosition]) -> bool {
        false
    }

    /// Returns the database whose changes the source reads, if it can describe its tables.
    fn origin(&self) -> Option<Arc<dyn Origin>> {
        None
    }

    /// Returns whether a start without this plan would still find its records. A first plan may also fix where the source begins.
    fn can_plan_again(&self, plan: &Plan, is_first: bool) -> bool {
        let _ = plan;
        !is_first
    }

    /// Gets each plan that the last process has withdrawn, after the start.
    fn was_withdrawn(&mut self, _plan: &Plan) {}

    /// Returns the files that the source does not read, for metrics and the console. Called like
    /// [`status`](super::Source::status), so it must be fast. By default, there are none.
    fn passed_over(&self) -> PassedOver {
        PassedOver::default()
    }
}
