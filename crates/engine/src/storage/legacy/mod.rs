//! TODO

pub(crate) mod answers;
pub(crate) mod task_record;
