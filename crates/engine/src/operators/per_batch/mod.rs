//! Operators without state. Most apply the operator of the same name to the `Rdd` of each batch.

pub(crate) mod join;
pub(crate) mod keyed;
pub(crate) mod narrow;
pub(crate) mod remember;
pub(crate) mod transform;
