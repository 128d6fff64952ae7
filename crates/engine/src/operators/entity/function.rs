//! The calls of one task: each turns the entity's collections to its key, lends it the value, and stores what is left.

use std::any::Any;
use std::sync::Arc;

use millpond_connector::codec::Codec;
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};

use super::{Call, Entity, Field, Results};
use crate::compute::exec::{Effect, Stage, Task};
use crate::compute::rdd::{Key, RddEnv, Value};
use crate::operators::collections::{Collections, Tables, Upkeep};
use crate::operators::state::map_with_state::{Function, State, TimerChange};
use crate::operators::state::{ComputeOnce, or_fail};
use crate::operators::tables::OpenTable;

/// A record, with the number of its input.
pub(super) type Message = (usize, Box<dyn Any + Send>);

/// A function of the program. One for timers or timeouts gets `()` as its record.
pub(super) type Handler<K, E, R> =
    Box<dyn Fn(&mut Call<'_, K, R>, Box<dyn Any + Send>, &mut E) -> Result<(), BoxError> + Send + Sync>;

/// What the program has said about its entities.
pub(super) struct Handlers<K, E: Entity, R: Results> {
    pub(super) name: String,
    pub(super) of_inputs: Vec<Handler<K, E, R>>,
    pub(super) of_timers: Option<Handler<K, E, R>>,
    pub(super) of_timeouts: Option<Handler<K, E, R>>,
    /// Returns the value of a new key.
    pub(super) first: Box<dyn Fn() -> E::Value + Send + Sync>,
}

pub(super) struct OfEntity<K, E: Entity, R: Results> {
    pub(super) handlers: Arc<Handlers<K, E, R>>,
    pub(super) collections: Vec<Arc<Tables>>,
    pub(super) tables: Vec<OpenTable>,
    pub(super) env: Arc<RddEnv>,
}

pub(super) struct Locked<E> {
    /// Between two calls, its value is of no key.
    entity: E,
    upkeep: Vec<Upkeep>,
}

impl<K: Key, E: Entity, R: Results> Function<K, Message, E::Value, R::Any> for OfEntity<K, E, R> {
    type Locked = Locked<E>;

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.tables.iter().map(|table| table.stage.clone()).collect()
    }

    fn has_nothing_due(&self, partition: usize) -> bool {
        self.collections.iter().all(|tables| tables.has_nothing_due(partition, &self.env))
    }

    fn lock(&self, partition: usize) -> Result<Locked<E>> {
        let locked = self.collections.iter().map(|tables| tables.begin(partition, &self.env));
        let (upkeep, collections) = locked.collect::<Result<(Vec<_>, Vec<_>)>>()?;
        Ok(Locked { entity: E::assemble(E::Value::default(), &mut Collections::new(collections)), upkeep })
    }

    fn call<'k>(
        &self,
        locked: &mut Locked<E>,
        key: &K,
        encoded: impl FnOnce() -> &'k [u8],
        message: Option<Message>,
        state: &mut State<'_, E::Value>,
        made: &mut Vec<R::Any>,
    ) {
        let Handlers { name, of_inputs, of_timers, of_timeouts, first } = &*self.handlers;
        let (handler, record) = match message {
            Some((input, record)) => (of_inputs.get(input), record),
            None => (if state.is_timing_out() { of_timeouts } else { of_timers }.as_ref(), Box::new(()) as _),
        };
        // A timer can be from an earlier program.
        let Some(handler) = handler else { return };
        let (encoded, exists, timer_ms) = (encoded(), state.exists(), state.timer_ms());
        locked.turn_to(encoded, state.take().unwrap_or_else(first));
        let (time, tables) = (self.env.batch, &self.tables[..]);
        let mut call = Call { key, time, timer_ms, exists, is_removed: false, timers: Vec::new(), made, tables };
        or_fail(
            handler(&mut call, record, &mut locked.entity)
                .map_err(|error| Error::of_function("a function failed", error)),
        );
        if state.is_timing_out() {
            return;
        }
        let (value, has_entries) = or_fail(locked.finish(encoded, call.is_removed));
        if call.is_removed {
            return state.remove();
        }
        let has_timer = call.timers.iter().any(|change| matches!(change, TimerChange::Set(_)));
        if has_timer && of_timers.is_none() {
            let what = format!("`{name}` sets a timer, and has no function for it. Add on_timer(..)");
            or_fail(Err::<(), _>(Error::new(ErrorKind::Configuration, what)));
        }
        // A record for an unknown key, such as a question about it, leaves no trace.
        if exists || has_entries || has_timer || or_fail(differ(&value, &first())) {
            state.update(value);
            state.timer_changes = call.timers;
        }
    }

    fn forget(&self, locked: &mut Locked<E>, encoded: &[u8]) {
        locked.turn_to(encoded, E::Value::default());
        or_fail(locked.finish(encoded, true));
    }

    fn stage(&self, Locked { entity, upkeep }: Locked<E>, task: &Task) -> Result<()> {
        task.stage(Changed(entity));
        upkeep
            .into_iter()
            .try_for_each(|upkeep| upkeep.stage(task, ComputeOnce::begin(&Arc::default(), &self.handlers.name)?))
    }
}

impl<E: Entity> Locked<E> {
    fn turn_to(&mut self, key: &[u8], value: E::Value) {
        let (place, collections) = self.entity.parts();
        *place = value;
        collections.into_iter().for_each(|Field(collection)| collection.select(key));
    }

    /// Notes the sizes of the changed collections. Returns the value, and whether one of those has entries.
    fn finish(&mut self, key: &[u8], is_removed: bool) -> Result<(E::Value, bool)> {
        let ((value, collections), mut has_entries) = (self.entity.parts(), false);
        for (Field(collection), upkeep) in collections.into_iter().zip(&mut self.upkeep) {
            if is_removed {
                collection.remove_all();
            }
            if collection.has_changed() {
                upkeep.note_key(key, collection)?;
                has_entries |= collection.extent().0 > 0;
            }
        }
        Ok((std::mem::take(value), has_entries))
    }
}

fn differ<V: Value>(one: &V, other: &V) -> Result<bool> {
    let (codec, mut bytes) = (Codec::new(), Vec::new());
    codec.encode_stable(one, &mut bytes)?;
    let middle = bytes.len();
    codec.encode_stable(other, &mut bytes)?;
    Ok(bytes[..middle] != bytes[middle..])
}

struct Changed<E>(E);

impl<E: Entity> Effect for Changed<E> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.0.parts().1.into_iter().try_for_each(|Field(collection)| collection.end_task())
    }

    /// Dropping the rows rolls them back.
    fn undo(self: Box<Self>) {}
}
