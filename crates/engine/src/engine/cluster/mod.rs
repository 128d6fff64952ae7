//! Applications that several processes share, on any machine.
//!
//! An application is divided into tasks. A task is a context as it is without a cluster, with its share of every input. Its plans are in
//! a task log, and its checkpoints in an object store, so its directory is a cache. The directory is used if the newest record of the
//! task log comes from a run that it knows. Otherwise another process has continued the task, and the directory is made again.
//!
//! For the process:
//! - `open` checks a pipeline, and opens its tasks
//! - `heartbeat` is what a process says of itself, `report` fills it in, and `roster` is what it knows of all others
//! - `placement` decides what to do with each task, `process` is the thread that does it, `slot` the thread of each task
//! - `running` is the handle to the process, `state` reads keys, `status` describes the application, `console` shows it
//!
//! For each task:
//! - `control` carries the wishes of the process to the task, and its progress back
//! - `refusals` are for programs that could not continue on another machine
//! - `record` is the format of a record, and what a start finds in the log
//! - `checkpoints` uploads and fetches checkpoints
//! - `join` decides at a start which state counts, and makes the directory again
//! - `rescale` makes its first state from that of an application with other tasks
//! - `follower` computes the plans of the owner, `handover` chooses the moment, and `ownership` takes the task from it
//! - `member` belongs to the driver: it adds records to batches, and orders uploads
//! - `probation` finds the batch that kills every owner
//! - `uploader` is the thread that uploads

mod checkpoints;
#[cfg(feature = "console")]
mod console;
mod control;
mod follower;
mod handover;
mod heartbeat;
mod join;
mod member;
mod open;
mod ownership;
mod placement;
mod probation;
mod process;
mod record;
mod refusals;
mod report;
mod rescale;
mod roster;
mod running;
mod slot;
mod state;
mod status;
mod uploader;

pub(crate) use control::{Control, Goal};
pub(crate) use follower::Follower;
pub(crate) use join::bring_up_to_date;
pub(crate) use member::Member;
pub use open::{ClusterContext, InCluster};
pub(crate) use record::TaskRecord;
pub(crate) use refusals::{SINK, prepare};
pub(crate) use rescale::{Predecessor, check_no_predecessor};
pub use running::RunningCluster;
pub use state::ClusterState;
pub use status::{ClusterStatus, MemberStatus, TaskMove, TaskStatus};
pub(crate) use uploader::Uploaded;
