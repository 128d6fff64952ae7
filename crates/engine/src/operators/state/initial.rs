//! `initial_state`: states that an operator has before its first batch.

use millpond_connector::codec::{Codec, KeyCodec};
use millpond_state::KeyBytes;
use millpond_state::hash;
use std::any::Any;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Mutex, OnceLock, PoisonError};

use millpond_state::{Partition, Slot};
use serde::Serialize;
use serde_json::Value as Json;

use super::keyed::KeyedState;
use crate::compute::rdd::{Key, RddEnv, Value, as_type};
use crate::graph::fingerprint::CO_PARTITIONED;
use crate::graph::scope::{Scope, task_of_key};
use crate::graph::stream::DStream;
use millpond_connector::error::{Error, Result};

/// The initial states, if any.
pub(crate) struct Initial<K, S> {
    given: OnceLock<Mutex<AnyStates>>,
    /// `None` if the operator takes no initial state, so that the conversion is not compiled for its rows.
    convert: Option<fn(GivenStates) -> Result<AnyStates>>,
    types: PhantomData<fn() -> (K, S)>,
}

/// A `Vec<(K, S)>`.
type AnyStates = Box<dyn Any + Send>;

/// States of any type, with a conversion to other types of the same serde form.
pub(crate) struct GivenStates {
    typed: Box<dyn Any>,
    types: &'static str,
    as_json: fn(&dyn Any) -> serde_json::Result<Pairs>,
    /// This task and the number of tasks, if each has the states of its own keys.
    share: Option<(u32, u32)>,
}

/// Keys and states as JSON.
type Pairs = Vec<(Json, Json)>;

impl GivenStates {
    fn new<K: Serialize + 'static, S: Serialize + 'static>(
        states: impl IntoIterator<Item = (K, S)>,
        share: Option<(u32, u32)>,
    ) -> Self {
        GivenStates {
            share,
            typed: Box::new(states.into_iter().collect::<Vec<(K, S)>>()),
            types: std::any::type_name::<(K, S)>(),
            as_json: |typed| {
                let states = typed.downcast_ref::<Vec<(K, S)>>().map(Vec::as_slice).unwrap_or_default();
                states
                    .iter()
                    .map(|(key, state)| Ok((serde_json::to_value(key)?, serde_json::to_value(state)?)))
                    .collect()
            },
        }
    }
}

impl<K: Key, S: Value> Initial<K, S> {
    pub(super) fn accepted() -> Self {
        Initial { given: OnceLock::new(), convert: Some(Self::convert), types: PhantomData }
    }

    pub(super) fn refused() -> Self {
        Initial { given: OnceLock::new(), convert: None, types: PhantomData }
    }

    pub(super) fn is_given(&self) -> bool {
        self.given.get().is_some()
    }

    /// Sets the states. Can only be called once. The last state of each key wins.
    pub(super) fn give(&self, states: GivenStates) -> Result<()> {
        let Some(convert) = self.convert else { return Err(not_directly()) };
        let outcome = self.given.set(Mutex::new(convert(states)?));
        outcome.map_err(|_| Error::configuration("there is an initial state already"))
    }

    /// Converts and checks the states, and keeps those of this task.
    fn convert(states: GivenStates) -> Result<AnyStates> {
        let share = states.share;
        let states = match states.typed.downcast::<Vec<(K, S)>>() {
            Ok(states) => *states,
            Err(others) => {
                let converted = (states.as_json)(&*others).and_then(|pairs| {
                    let mut states = Vec::new();
                    for (key, state) in pairs {
                        states.push((serde_json::from_value(key)?, serde_json::from_value(state)?));
                    }
                    Ok(states)
                });
                converted.map_err(|error| {
                    let types = std::any::type_name::<(K, S)>();
                    Error::configuration(format!(
                        "keys and states are {types}, and cannot be had from {}",
                        states.types
                    ))
                    .with_source(error)
                })?
            }
        };
        let (keys, values) = (KeyCodec::of::<K>(), Codec::<S>::new());
        let mut kept = Vec::new();
        for (key, state) in states {
            keys.check(&key)?;
            values.check(&state)?;
            if share.is_none_or(|(own, tasks)| task_of_key(&keys, &key, tasks) == Some(own)) {
                kept.push((key, state));
            }
        }
        Ok(Box::new(kept))
    }

    /// Stores the initial states of a partition, each converted by `make`, and returns their slots.
    pub(crate) fn put<V: Value>(
        &self,
        state: &mut Partition<V>,
        partition: usize,
        env: &RddEnv,
        make: impl Fn(S) -> V,
    ) -> Result<Vec<Slot>> {
        let Some(given) = self.given.get() else { return Ok(Vec::new()) };
        let mut given = given.lock().unwrap_or_else(PoisonError::into_inner);
        let given = as_type::<Vec<(K, S)>>(&mut **given);
        let mut mine = BTreeMap::new();
        for (number, (key, _)) in given.iter().enumerate() {
            let key = KeyBytes::encode_with(state.key_codec(), key)?;
            if hash::partition_of(hash::key_hash(key.as_bytes()), env.shards, env.partitions) == partition {
                mine.insert(key.as_bytes().to_vec(), number);
            }
        }
        let slots = super::look_up_encoded(state, mine.keys().map(Vec::as_slice))?;
        for (number, slot) in mine.into_values().zip(&slots) {
            state.put(*slot, Some(make(given[number].1.clone())));
        }
        Ok(slots)
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Sets the states that the preceding keyed operator has before its first batch, with the time of that batch as
    /// their last use. They are applied only once: an operator that has already processed a batch or has state keeps
    /// its state. If a key occurs twice, the last state wins.
    ///
    /// Must be called directly on the operator's result; otherwise opening the context fails. The types may differ from
    /// the operator's if they have the same serde form, for example `"apple"` for a `String`. If the conversion fails,
    /// opening the context fails.
    ///
    /// ```
    /// # use millpond::stream::DStream;
    /// # fn f<'g>(words: DStream<'g, (String, u64)>) -> DStream<'g, (String, u64)> {
    /// words
    ///     .update_state_by_key("counts", |ones, total: Option<u64>| Some(total.unwrap_or(0) + ones.sum()))
    ///     .initial_state([("apple", 5), ("pear", 0)])
    /// # }
    /// ```
    pub fn initial_state<K, S>(self, states: impl IntoIterator<Item = (K, S)>) -> DStream<'g, T>
    where
        K: Serialize + 'static,
        S: Serialize + 'static,
    {
        if self.graph.tasks().is_some() && self.scope == Scope::Own {
            self.graph
                .fail(format!("initial_state(..) of `{}`: after per_task(), no task has a key for itself", self.label));
        }
        if self.operator().is_some_and(|operator| self.graph.placement(operator.name()) == Some(CO_PARTITIONED)) {
            self.graph.fail(format!("initial_state(..) of `{}` does not work after co_partitioned(). Add .shuffle(\"by-key\") before the operator", self.label));
        }
        let share =
            self.graph.tasks().filter(|_| self.scope != Scope::Gathered).map(|tasks| (self.graph.task_number(), tasks));
        let states = states.into_iter().filter(|_| !self.graph.is_elsewhere(&self.scope));
        let outcome = match self.operator() {
            Some(operator) => operator.give_initial(GivenStates::new(states, share)),
            None => Err(not_directly()),
        };
        if let Err(error) = outcome {
            self.graph.fail(format!("initial_state(..) of `{}`: {error}", self.label));
        }
        self
    }

    /// Returns the operator of this stream with its concrete type.
    pub(super) fn keyed_state<K: Key, S: Value>(&self) -> Result<&KeyedState<K, S>> {
        let operator = self.operator().ok_or_else(not_directly)?;
        operator.keyed().and_then(|keyed| keyed.downcast_ref()).ok_or_else(|| {
            Error::configuration(format!(
                "its keys and states are {}, not {}",
                operator.types(),
                std::any::type_name::<(K, S)>()
            ))
        })
    }
}

fn not_directly() -> Error {
    Error::configuration("it has to be called directly on what an operator with keyed state returned")
}
