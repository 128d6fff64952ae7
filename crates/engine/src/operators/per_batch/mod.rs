//! TODO

pub(crate) mod join;
pub(crate) mod keyed;
pub(crate) mod narrow;
pub(crate) mod remember;
pub(crate) mod transform;
