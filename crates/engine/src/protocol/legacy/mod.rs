//! Translates what earlier releases have stored (crates/engine/FORMAT.md, "Earlier layouts").

pub(crate) mod inherited;
pub(crate) mod manifest;
pub(crate) mod order;
