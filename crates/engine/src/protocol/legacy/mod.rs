//! Translates what earlier releases have stored (docs/formats.md, "Earlier layouts").

pub(crate) mod inherited;
pub(crate) mod manifest;
pub(crate) mod order;
