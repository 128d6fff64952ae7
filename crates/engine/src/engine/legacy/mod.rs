//! Translates what earlier releases have stored (docs/formats.md, "Earlier layouts").

pub(crate) mod answers;
pub(crate) mod heritage;
pub(crate) mod manifest;
pub(crate) mod order;
pub(crate) mod task_record;
