//! The life of a context in its process.

mod end;
pub(crate) mod forks;
pub(crate) mod guards;
pub(crate) mod lifecycle;
pub(crate) mod live_state;
pub(crate) mod process_end;
pub(crate) mod signals;
pub(crate) mod test_pond;
