//! Operators without state.

pub(crate) mod edges;
pub(crate) mod joins;
pub(crate) mod slices;
pub(crate) mod stateless;
