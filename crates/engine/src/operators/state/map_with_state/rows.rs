//! How the states of a partition are lent to a call and stored after it.

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_state::{Partition, Slot};

use super::{Change, State, TimerChange};
use crate::compute::rdd::Value;

/// The states of a partition during a task. A row is a state, or one with its last use.
pub(super) trait Rows<S> {
    type Row: Value;

    fn rows(&mut self) -> &mut Partition<Self::Row>;

    /// Lends the state of a loaded slot to a call, and stores what that has changed.
    fn change(&mut self, slot: Slot, call: impl FnOnce(&mut State<'_, S>, &Partition<Self::Row>)) -> Result<Called>;

    /// Does what needs the slots of the batch's records.
    fn after_records(&mut self) {}
}

/// What a call has left of its key.
pub(super) struct Called {
    pub(super) timers: Vec<TimerChange>,
    pub(super) had_state: bool,
    pub(super) has_state: bool,
}

impl<S: Value> Rows<S> for Partition<S> {
    type Row = S;

    #[inline]
    fn rows(&mut self) -> &mut Partition<S> {
        self
    }

    #[inline]
    fn change(&mut self, slot: Slot, call: impl FnOnce(&mut State<'_, S>, &Partition<S>)) -> Result<Called> {
        let mut state = State::lent(self.lend(slot));
        let had_state = state.exists();
        call(&mut state, self);
        let has_state = state.exists();
        match state.change {
            Change::None => {}
            Change::Lent(lent) => self.give_back(slot, Some(lent)),
            Change::Updated(updated) => self.put(slot, Some(updated)),
            Change::Removed => self.put(slot, None),
            Change::Refused(call) => return Err(refused(call)),
        }
        Ok(Called { timers: state.timer_changes, had_state, has_state })
    }
}

pub(super) fn refused(call: &str) -> Error {
    Error::new(
        ErrorKind::Program,
        format!(
            "State::{call} was called for a key that is timing out, which is removed after the call: ask is_timing_out() before"
        ),
    )
}
