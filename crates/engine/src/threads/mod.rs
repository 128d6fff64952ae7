//! TODO

pub(crate) mod actor;
pub(crate) mod aside;
pub(crate) mod fork;
pub(crate) mod pending;
pub(crate) mod reply;
