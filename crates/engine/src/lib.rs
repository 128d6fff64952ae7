//! The engine of Millpond: `Rdd`, `DStream`, planning and recovery. It accesses sources and sinks only through their
//! traits.
//!
//! Programs depend on the `millpond` crate, which re-exports the public items.

mod answers;
pub mod batch;
pub mod calls;
pub mod engine;
mod exec;
mod fork;
pub mod inspect;
pub mod listen;
mod metrics;
pub mod orders;
mod pending;
pub mod rate;
pub mod rdd;
mod reply;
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

#[doc(hidden)]
pub use engine::notify_systemd;
pub use engine::{
    Builder, ClusterContext, ClusterStatus, ContextState, InCluster, MemberStatus, MissedSlides, Progress, Running,
    RunningCluster, StreamingContext, TaskMove, TaskStatus,
};
pub use exec::{Accumulator, Speculation};
pub use millpond_state::StateBackend;
pub use pending::Pending;
pub use rdd::Rdd;
pub use stream::{
    DStream, Difference, Epoch, Feed, Graph, Grouped, Lagged, MaterializedTable, PartInfo, State, Subscription,
    Summand, Values, VersionedTable,
};
