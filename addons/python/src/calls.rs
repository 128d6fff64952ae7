//! Calls the function of `map_with_state`, and applies what it has done with its `millpond.State`.

use millpond::extend::Interpreter;
use millpond::{Datum, Result, State};
use pyo3::intern;
use pyo3::prelude::*;

use crate::arguments::Arguments;
use crate::coming::Coming;
use crate::convert::{self, Encoder};
use crate::function::{Function, failed, or_fail, result_of};
use crate::gil::attach;
use crate::keys::KeyType;

/// The outcome of a call.
pub(crate) struct Answer {
    result: Datum,
    /// It is null if the function has removed the state.
    pub(crate) new_state: Option<Datum>,
    /// Each with 1 if it is set, and 0 if it is cancelled.
    timers: Vec<(u64, u8)>,
    /// What `millpond._held` says of the state.
    pub(crate) place: u8,
}

/// The time of a call, its timer, and whether the key is timing out.
type Occasion = (u64, Option<u64>, bool);

pub(crate) struct WithState {
    function: Function,
    /// Makes a `millpond.State` of a state and an [`Occasion`].
    handle: Function,
    /// Set if `millpond._held` has wrapped the function.
    coming: Option<Coming>,
}

impl<K: KeyType> Interpreter<K> for WithState {
    fn expect(&self, keys: &mut dyn Iterator<Item = &K>) {
        self.coming.iter().for_each(|coming| coming.expect(keys.map(K::datum)));
    }

    fn hold(&self, calls: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        attach(|_| calls())
    }
}

impl WithState {
    pub(crate) fn of(node: &Arguments<'_>) -> Result<Self> {
        let coming = node.flag("may_hold")?.then(Coming::default);
        Ok(WithState { function: node.function("function")?, handle: node.function("handle")?, coming })
    }

    pub(crate) fn call(
        &self,
        time_ms: u64,
        key: &Datum,
        value: Option<Datum>,
        state: &mut State<'_, Datum>,
    ) -> Option<Datum> {
        let (occasion, none) = ((time_ms, state.timer_ms(), state.is_timing_out()), Datum::default());
        let call = |value: &Datum, old: &Datum, has_more: bool| {
            or_fail(attach(|py| self.answer(py, [key, value, old], occasion, has_more)))
        };
        let old = state.get().unwrap_or(&none);
        let Answer { result, new_state, timers, .. } = match (&self.coming, value) {
            (Some(coming), Some(value)) => coming.call(key, value, old.clone(), &call),
            (_, value) => call(&value.unwrap_or_default(), old, false),
        };
        match new_state {
            Some(new) if new.is_null() => state.remove(),
            Some(new) => state.update(new),
            None => {}
        }
        for (at_ms, is_set) in timers {
            if is_set == 1 { state.set_timer(at_ms) } else { state.cancel_timer(at_ms) }
        }
        (!result.is_null()).then_some(result)
    }

    fn answer(
        &self,
        py: Python<'_>,
        [key, value, state]: [&Datum; 3],
        occasion: Occasion,
        has_more: bool,
    ) -> Result<Answer> {
        let call = || {
            let (key, value) = (convert::object(py, key)?, convert::object(py, value)?);
            let handle =
                self.handle.bind(py).call1((convert::object(py, state)?, occasion.0, occasion.1, occasion.2))?;
            let (result, place) = match self.coming {
                Some(_) => self.function.bind(py).call1((key, value, &handle, has_more))?.extract()?,
                None => (self.function.bind(py).call1((key, value, &handle))?, 0),
            };
            let is_changed = handle.getattr(intern!(py, "_changed"))?.is_truthy()?;
            let new_state = is_changed.then(|| handle.getattr(intern!(py, "_state"))).transpose()?;
            let timers = handle.getattr(intern!(py, "_timers"))?;
            Ok((result, new_state, if timers.is_truthy()? { timers.extract()? } else { Vec::new() }, place))
        };
        let (result, new_state, timers, place) =
            call().map_err(|error| failed(py, error, &[("key", key), ("value", value), ("state", state)]))?;
        let mut encoder = Encoder::default();
        let result = result_of(&mut encoder, &result)?;
        Ok(Answer {
            result,
            new_state: new_state.map(|state| result_of(&mut encoder, &state)).transpose()?,
            timers,
            place,
        })
    }
}
