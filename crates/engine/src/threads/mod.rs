//! The means by which the engine's threads meet, so that a context needs no async runtime.
//!
//! - `actor` runs a part on a thread, or hands it to a simulator. Only it knows which, so simulations run the real code.
//! - `aside` runs work beside other work, or with a lower priority.
//! - `reply` is where an answer arrives, and `pending` the future of one.
//! - `fork` is a lock that a forked process can still take.

pub(crate) mod actor;
pub(crate) mod aside;
pub(crate) mod fork;
pub(crate) mod pending;
pub(crate) mod reply;
