//! Applications that several processes share, on any machine.
//!
//! An application is divided into tasks. A task is a context as it is without a cluster, with its share of every input. Its plans are in
//! a task log, and its checkpoints in an object store, so its directory is a cache. The directory is used if the newest record of the
//! task log comes from a run that it knows. Otherwise another process has continued the task, and the directory is made again.
//!
//! - `open` checks a pipeline, and opens its tasks; `context` starts it; `shuffles` sees that a changed program leaves no record behind
//! - `check` lists the topics and rights that it needs
//! - `report` fills in what a process says of itself, and `roster` is what it knows of all others
//! - `placement` decides what to do with each task, `process` is the thread that does it, `slot` the thread of each task
//! - `verdict` decides what the error of a task means for the process, and `ready` when the process is ready
//! - `questions` asks any task, through `peers` if another process has it; `listener` hears all tasks
//! - `running` is the handle of the process, `state` reads keys and `saved` checkpoints, `status` describes the application, `console` shows it

mod check;
#[cfg(feature = "console")]
mod console;
mod context;
mod futures;
mod listener;
pub(crate) mod open;
mod peers;
mod placement;
mod process;
mod questions;
mod ready;
mod report;
mod roster;
mod running;
mod saved;
mod shuffles;
mod slot;
mod state;
pub(crate) mod status;
mod verdict;

pub(crate) use context::ClusterContext;
pub use open::InCluster;
pub(crate) use running::RunningCluster;
pub(crate) use state::ClusterState;
pub use status::{ClusterStatus, MemberStatus, TaskMove, TaskStatus};
