//! Commits, failures and recoveries.

pub(crate) mod decisions;
pub(crate) mod failures;
pub(crate) mod guarded_code;
pub(crate) mod missed;
pub(crate) mod rate;
pub(crate) mod recovery;
pub(crate) mod results;
pub(crate) mod user_code;
