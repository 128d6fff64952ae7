//! Counts the records that each key still has in its batch, so that Python can keep a pickled state as an object until the last one.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use millpond::Datum;

use crate::calls::Answer;

/// What `_held.py` says of the state after a call.
const HELD: u8 = 1;
const LOST: u8 = 2;

/// Takes a value, a state, and whether more values follow.
pub(crate) type Call<'a> = &'a dyn Fn(&Datum, &Datum, bool) -> Answer;

#[derive(Default)]
pub(crate) struct Coming(Mutex<HashMap<Vec<u8>, OfKey>>);

#[derive(Default)]
struct OfKey {
    left: usize,
    /// While Python holds the object: the last stored state, and the values since then.
    held: Option<(Datum, Vec<Datum>)>,
}

impl Coming {
    /// Takes the keys of all records of a partition, in place of what a failed attempt has left.
    pub(crate) fn expect(&self, keys: impl Iterator<Item = Datum>) {
        let mut counts = HashMap::<_, OfKey>::new();
        keys.for_each(|key| counts.entry(key.as_bytes().to_vec()).or_default().left += 1);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(counts);
    }

    /// Makes the call for a record. If that loses the object, the earlier calls compute the state again.
    pub(crate) fn call(&self, key: &Datum, value: Datum, state: Datum, call: Call<'_>) -> Answer {
        let keys = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (key, OfKey { left, mut held }) = keys().remove_entry(key.as_bytes()).unwrap_or_default();
        let mut answer = call(&value, &state, left > 1);
        match (answer.place, held.take()) {
            (HELD, before) => held.insert(before.unwrap_or((state, Vec::new()))).1.push(value),
            (LOST, Some((stored, values))) => {
                let after = |state, value| call(value, &state, false).new_state.unwrap_or(state);
                answer.new_state = Some(values.iter().fold(stored, after));
            }
            _ => {}
        }
        if left > 1 {
            keys().insert(key, OfKey { left: left - 1, held });
        }
        answer
    }
}
