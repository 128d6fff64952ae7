//! The engine of Millpond: `Rdd`, `DStream`, planning and recovery. It accesses sources and sinks only through their
//! traits.
//!
//! Programs depend on the `millpond` crate, which re-exports the public items.

pub mod batch;
pub mod engine;
mod exec;
mod fork;
pub mod inspect;
pub mod listen;
mod metrics;
pub mod rate;
pub mod rdd;
#[doc(hidden)]
pub mod simulation;
pub mod stream;
pub mod testing;

/// The types of the console that programs need.
#[cfg(feature = "console")]
pub mod console {
    pub use millpond_console::{Console, Request, Response};
}

pub use batch::{BatchContext, Broadcast};
/// Reading the state of a running context.
pub mod state {
    pub use crate::engine::{AsOf, ClusterState, Get, GetMany, LiveState, Scan};
}

pub use engine::{
    Builder, ClusterContext, ClusterStatus, ContextState, InCluster, MemberStatus, MissedSlides, Progress, Running,
    RunningCluster, StreamingContext, TaskMove, TaskStatus,
};
pub use exec::{Accumulator, Speculation};
pub use millpond_state::StateBackend;
pub use rdd::Rdd;
pub use stream::{DStream, Difference, Epoch, Graph, MaterializedTable, PartInfo, State, Values};
