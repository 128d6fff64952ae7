//! What users hold: [`StreamingContext`] before the start, and then [`Running`] and [`LiveState`].
//!
//! Each of them stands either for one context or for a process of a cluster, so the types of a service stay the same when it
//! grows. They only choose between the two: `context` and `cluster` do the work.

/// Evaluates the same code for both kinds of a handle.
macro_rules! either {
    ($either:expr, $name:ident => $code:expr) => {
        match $either {
            Either::Alone($name) => $code,
            Either::Cluster($name) => $code,
        }
    };
}

pub(crate) mod end;
pub(crate) mod running;
mod start;
mod state;
pub(crate) mod watch;

pub use running::Running;
pub use start::StreamingContext;
pub use state::LiveState;

#[derive(Clone)]
pub(crate) enum Either<A, C> {
    Alone(A),
    Cluster(C),
}
