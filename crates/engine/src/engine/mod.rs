//! The engine: planning, cursors, recovery, and the threads that carry them out.
//!
//! Each folder imports only those that come after it here:
//!
//! - `cluster` is a process that shares an application with others
//! - `context` opens a context, and has the handles to it
//! - `driver` is the thread that executes the commands of the state machines
//! - `task` makes a context a task of a cluster
//! - `parts` has the owners of the driver's data, and their threads
//! - `stored` is what outlives a process
//! - `base` has the settings, and the decisions about batches
//!
//! `legacy` translates what earlier releases have stored. Only decoders and `open` import it.

pub(crate) mod base;
mod cluster;
mod context;
mod driver;
#[cfg(test)]
mod formats_tests;
pub(crate) mod legacy;
mod parts;
pub(crate) mod stored;
mod task;

pub(crate) use base::settings::SHARDS;

pub use base::actor::{Actor, Simulator};
pub use base::missed::MissedSlides;
pub use cluster::{
    ClusterContext, ClusterState, ClusterStatus, InCluster, MemberStatus, RunningCluster, TaskMove, TaskStatus,
};
pub use context::StreamingContext;
pub use context::builder::Builder;
pub use context::live_state::{AsOf, Get, GetMany, LiveState, Scan};
pub use context::running::Running;
pub use context::supervisor::notify_systemd;
pub use parts::status::{ContextState, Progress};
#[doc(hidden)]
pub use stored::rescale::saved::save_cluster;
