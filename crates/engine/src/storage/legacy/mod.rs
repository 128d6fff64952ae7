//! Translates what earlier releases have logged (crates/engine/FORMAT.md, "Earlier layouts").

pub(crate) mod answers;
pub(crate) mod task_record;
