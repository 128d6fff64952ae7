//! [`State`]: what a call of the function sees of its key, and what it changes.

#[cfg(doc)]
use crate::graph::stream::DStream;

/// The state of one key during a call of the `map_with_state` function.
#[derive(Debug)]
pub struct State<'a, S> {
    /// The state that is timing out.
    stored: Option<&'a S>,
    pub(crate) change: Change<S>,
    pub(super) is_timing_out: bool,
    /// The timer that this call is for.
    pub(crate) timer_ms: Option<u64>,
    pub(crate) timer_changes: Vec<TimerChange>,
    pub(crate) is_past_input: bool,
}

/// A call of `set_timer` or `cancel_timer`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum TimerChange {
    Set(u64),
    Cancelled(u64),
}

#[derive(Debug)]
pub(crate) enum Change<S> {
    None,
    /// The partition has lent this state, and must get it back.
    Lent(S),
    Updated(S),
    Removed,
    /// `update` or `remove` was called while timing out; holds the method's name.
    Refused(&'static str),
}

/// Methods of `State` for extensions.
#[easy_ext::ext(StateEnd)]
impl<S> State<'_, S> {
    /// Returns whether this call is for a timer over event time after the last record of its key, in a run to the end.
    pub fn is_past_input(&self) -> bool {
        self.is_past_input
    }
}

impl<'a, S> State<'a, S> {
    pub(crate) fn lent(state: Option<S>) -> Self {
        let change = state.map_or(Change::None, Change::Lent);
        State {
            stored: None,
            change,
            is_timing_out: false,
            timer_ms: None,
            timer_changes: Vec::new(),
            is_past_input: false,
        }
    }

    pub(super) fn timing_out(stored: &'a S) -> Self {
        State { stored: Some(stored), is_timing_out: true, ..State::lent(None) }
    }

    /// Takes the state for a call that puts it back with `update`. One that is timing out is copied.
    pub(crate) fn take(&mut self) -> Option<S>
    where
        S: Clone,
    {
        match std::mem::replace(&mut self.change, Change::None) {
            Change::Lent(state) | Change::Updated(state) => Some(state),
            _ => self.stored.cloned(),
        }
    }

    /// Returns whether the key has state.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, String> {
    /// // Each user once.
    /// logins.map_with_state("users", |_time, user, _login, seen: &mut State<()>| {
    ///     let is_new = !seen.exists();
    ///     seen.update(());
    ///     is_new.then(|| user.clone())
    /// })
    /// # }
    /// ```
    pub fn exists(&self) -> bool {
        self.get().is_some()
    }

    /// Returns the key's state, including changes made earlier in this call.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, u64> {
    /// // The time since the last login.
    /// logins.map_with_state("logins", |_time, _user, at: Option<u64>, last: &mut State<u64>| {
    ///     let before = last.get().copied();
    ///     last.update(at?);
    ///     Some(at? - before?)
    /// })
    /// # }
    /// ```
    pub fn get(&self) -> Option<&S> {
        match &self.change {
            Change::None | Change::Refused(_) => self.stored,
            Change::Lent(state) | Change::Updated(state) => Some(state),
            Change::Removed => None,
        }
    }

    /// Returns the key's state for a change in place. Calling this while the key is timing out fails the batch.
    ///
    /// Each batch that changes a state stores all of it. Keep many values in a
    /// [collection](DStream::map_with_collection) instead.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(pages: &mut State<'_, Vec<u64>>, page: u64) {
    /// match pages.get_mut() {
    ///     Some(pages) => pages.push(page),
    ///     None => pages.update(vec![page]),
    /// }
    /// # }
    /// ```
    pub fn get_mut(&mut self) -> Option<&mut S> {
        self.change = match std::mem::replace(&mut self.change, Change::None) {
            _ if self.is_timing_out => Change::Refused("get_mut"),
            Change::Lent(state) => Change::Updated(state),
            other => other,
        };
        if let Change::Updated(state) = &mut self.change { Some(state) } else { None }
    }

    /// Sets the key's state. Calling this while the key is timing out fails the batch.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, (String, u32)> {
    /// logins.map_with_state("logins", |_time, user, _login, count: &mut State<u32>| {
    ///     let logins = count.get().unwrap_or(&0) + 1;
    ///     count.update(logins);
    ///     Some((user.clone(), logins))
    /// })
    /// # }
    /// ```
    pub fn update(&mut self, state: S) {
        self.change = if self.is_timing_out { Change::Refused("update") } else { Change::Updated(state) };
    }

    /// Removes the key's state, if any. Calling this while the key is timing out fails the batch; the state is removed
    /// after that call anyway.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, String> {
    /// // Every second login of a user.
    /// logins.map_with_state("logins", |_time, user, _login, waits: &mut State<()>| {
    ///     if waits.exists() {
    ///         waits.remove();
    ///         return Some(user.clone());
    ///     }
    ///     waits.update(());
    ///     None
    /// })
    /// # }
    /// ```
    pub fn remove(&mut self) {
        self.change = if self.is_timing_out { Change::Refused("remove") } else { Change::Removed };
    }

    /// Returns whether this is the timeout call, which has no record. The state is removed after it.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, String> {
    /// // The users without a login for an hour.
    /// let last = logins.map_with_state("last", |_time, user, _login, last: &mut State<()>| {
    ///     if last.is_timing_out() {
    ///         return Some(user.clone());
    ///     }
    ///     last.update(());
    ///     None
    /// });
    /// last.timeout(minutes(60))
    /// # }
    /// ```
    pub fn is_timing_out(&self) -> bool {
        self.is_timing_out
    }

    /// Sets a timer: the function is called for this key, without a record, in the first batch at or after `at_ms`.
    /// [`timer_ms`](State::timer_ms) then returns this time.
    ///
    /// `at_ms` is a batch time, or milliseconds since the Unix epoch. A key can have many timers, but only one for each
    /// time. They belong to its state, and go with it. A time that has passed is due at the end of the current batch, or in the
    /// next batch if a timer's own call sets it. Due timers come after the records of their batch, in the order of their times.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(orders: DStream<'g, (u64, bool)>) -> DStream<'g, u64> {
    /// // The orders that are not paid within half an hour.
    /// orders
    ///     .map_with_state("unpaid", |time, order, is_paid: Option<bool>, placed: &mut State<()>| {
    ///         match is_paid {
    ///             Some(false) => {
    ///                 placed.update(());
    ///                 placed.set_timer(time + minutes(30));
    ///             }
    ///             Some(true) => placed.remove(),
    ///             None => return Some(*order),
    ///         }
    ///         None
    ///     })
    /// # }
    /// ```
    pub fn set_timer(&mut self, at_ms: impl Into<u64>) {
        self.timer_changes.push(TimerChange::Set(at_ms.into()));
    }

    /// Removes the timer for this time, if there is one.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(beats: DStream<'g, (String, ())>) -> DStream<'g, String> {
    /// // The machines that are silent for a minute.
    /// beats
    ///     .map_with_state("silent", |time, machine, beat: Option<()>, alarm_ms: &mut State<u64>| {
    ///         if beat.is_none() {
    ///             return Some(machine.clone());
    ///         }
    ///         if let Some(before) = alarm_ms.get().copied() {
    ///             alarm_ms.cancel_timer(before);
    ///         }
    ///         let next = time + minutes(1);
    ///         alarm_ms.set_timer(next);
    ///         alarm_ms.update(next.as_ms());
    ///         None
    ///     })
    /// # }
    /// ```
    pub fn cancel_timer(&mut self, at_ms: impl Into<u64>) {
        self.timer_changes.push(TimerChange::Cancelled(at_ms.into()));
    }

    /// Returns the time of the timer that this call is for; `None` if it is for a record.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(steps: DStream<'g, (String, u64)>) -> DStream<'g, (String, u64)> {
    /// // Reminds each user at the times that they have chosen.
    /// steps
    ///     .map_with_state("reminders", |_time, user, at_ms: Option<u64>, chosen: &mut State<()>| {
    ///         if let Some(at_ms) = at_ms {
    ///             chosen.update(());
    ///             chosen.set_timer(at_ms);
    ///         }
    ///         chosen.timer_ms().map(|at_ms| (user.clone(), at_ms))
    ///     })
    /// # }
    /// ```
    pub fn timer_ms(&self) -> Option<u64> {
        self.timer_ms
    }
}
