//! What a context shows of itself. The protocol does not depend on any of it.
//!
//! The driver tells `reporting` what has happened. That updates `status`, which the handles, the console and the status file read,
//! and has `batches` send events to the listeners (`listen`) and to `metrics`. About once a second, `samples` looks at what no event
//! reports, such as the `lag` of the sources. `stall_detector` says what a context waits for, by way of `at_work`.

pub(crate) mod at_work;
pub(crate) mod batches;
pub(crate) mod lag;
pub mod listen;
pub(crate) mod metrics;
pub(crate) mod reporting;
pub(crate) mod samples;
pub(crate) mod stall_detector;
pub(crate) mod status;
