//! What makes a context a task of a cluster.
//!
//! - `control` carries the wishes of the process to the task, and its progress back; `heartbeat` is what a process says of itself
//! - `join` decides at a start which state counts, and makes the directory again
//! - `member` carries out what `protocol::role` decides, with `ownership` for the claim, and with the threads in `tail` and `uploader`
//! - `lease` keeps an owner that was replaced from serving reads
//! - `alone` does that for one process whose log is in a store
//! - `crash_loop` finds the batch that kills every owner

pub(crate) mod alone;
pub(crate) mod control;
pub(crate) mod crash_loop;
pub(crate) mod heartbeat;
pub(crate) mod join;
mod lease;
pub(crate) mod member;
pub(crate) mod ownership;
pub(crate) mod tail;
pub(crate) mod throttle;
pub(crate) mod uploader;
