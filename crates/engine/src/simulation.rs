//! Runs an engine in a single thread with a simulated clock and random numbers, for internal tests.
//!
//! The engine passes its actors (driver, compute thread, committer, checkpoint writer) to a [`Simulator`] instead of
//! starting threads, and calls it wherever it would block. The actors run the engine's real code. The log's file
//! system, the clock and the sinks are traits and can be replaced separately.

use std::sync::Arc;

use crate::context::builder::Builder;
use crate::handles::{Either, Running, StreamingContext};
pub use crate::threads::actor::{Actor, Simulator};
use millpond_connector::error::Result;
pub use millpond_connector::guard::Death;

/// Makes the builder's context run in a simulation, with a single thread.
pub fn simulate(builder: Builder, simulator: Arc<dyn Simulator>) -> Builder {
    builder.simulated(simulator)
}

/// Passes the context to its simulator, as [`StreamingContext::start`] passes it to a thread. Does not wait for the
/// recovery.
///
/// # Errors
/// Never fails in a simulation.
pub fn begin(context: StreamingContext) -> Result<Running> {
    match context.0 {
        Either::Alone(context) => Ok(Running(Either::Alone(context.spawn()?))),
        cluster => StreamingContext(cluster).start(),
    }
}

/// Requests a graceful stop without waiting for it.
pub fn begin_graceful_stop(running: &Running) {
    match &running.0 {
        Either::Alone(context) => context.ask_to_stop(),
        Either::Cluster(process) => process.ask_to_stop(),
    }
}
