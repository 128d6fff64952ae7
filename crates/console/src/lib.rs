//! The console of a Millpond application: one page that says whether the pipeline keeps up, what is slowest, and what a
//! crash would cost.
//!
//! This crate knows no engine. An [`Application`] gives it a [`Status`], which [`Summary`] condenses into the figures and
//! the sentence that page, `/readyz` and terminal share. [`Console`] turns requests into answers without doing any I/O;
//! [`Console::serve`] adds an HTTP server on the standard library alone.
//!
//! Programs do not depend on this crate. They call `console("127.0.0.1:4040")` on the context's builder.

mod access;
mod cluster;
mod console;
mod framing;
mod http;
mod page;
mod server;
mod status;
mod summary;
mod verdict;
mod words;

pub use access::Access;
pub use cluster::{ClusterMember, Overview};
pub use console::{Application, Console};
pub use http::{Request, Response};
pub use server::Server;
pub use status::{
    Batch, Busy, Checkpoint, Cursors, DeadLetter, Dropped, EventTime, Memory, NotableKey, Partition, PassedOverFiles,
    Phase, Problem, ProblemKind, Role, ShownIncident, Stage, Start, StateOfOperator, Status, Wait,
};
pub use summary::{CrashCost, Delays, Slowest, StageFigures, Summary};
pub use verdict::{ClusterHealth, Level, Verdict};
