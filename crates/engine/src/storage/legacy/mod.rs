//! Translates what earlier releases have logged (docs/formats.md, "Earlier layouts").

pub(crate) mod answers;
pub(crate) mod task_record;
