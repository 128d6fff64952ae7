//! When the driver plans: `batch_clock` has the time of batches, `alarm` wakes an idle driver, and with `fair_scheduling` the tasks of
//! a process take turns.

pub(crate) mod alarm;
pub(crate) mod batch_clock;
pub(crate) mod bell;
pub(crate) mod fair_scheduling;
