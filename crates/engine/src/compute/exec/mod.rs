//! Runs the tasks of a batch: a thread pool, tasks with staged effects, stages with retries, and the executor that
//! orders them.
//!
//! A *stage* is a set of independent tasks. Stages pass data to each other through an exchange ([`super::rdd`]). A
//! failed task leaves no effects and is recomputed from its lineage.

pub(crate) mod accumulator;
pub(crate) mod blame;
mod executor;
mod pool;
mod reports;
mod speculate;
mod stage;
mod stopwatch;
mod task;
mod waits;
mod watch;

pub use accumulator::Accumulator;
pub(crate) use executor::{Executor, run_stages};
pub(crate) use pool::Pool;
pub(crate) use reports::{EventTime, Reported, TaskReports, Trial};
pub use speculate::Speculation;
pub(crate) use stage::Stage;
pub(crate) use stopwatch::Owners;
pub use stopwatch::enter_function;
pub(crate) use task::{Effect, Task};
pub(crate) use watch::{OVERDUE, Watch, pulsing};
