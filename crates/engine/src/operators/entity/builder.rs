//! [`Entities`]: collects the inputs and the functions of the operator, and then adds it to the graph.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millpond_connector::error::{BoxError, Result};
use serde::Serialize;

use super::function::{Handler, Handlers, Message, OfEntity};
use super::{Call, Entity, Fields, Results};
use crate::compute::rdd::{Key, Value};
use crate::graph::Graph;
use crate::graph::stream::DStream;
use crate::operators::collections::{CollectionSize, Kind, Layout, Tables};
use crate::operators::state::map_with_state::Interpreter;
use crate::operators::state::{KeyedState, Step};

/// The description of an operator with keys of type `K`, entities of type `E`, and the [results](Results) `R`. It ends with
/// [`results`](Self::results).
#[must_use = "the operator exists only after results()"]
pub struct Entities<'g, K, E: Entity, R: Results> {
    graph: Graph<'g>,
    fields: Fields,
    inputs: Vec<DStream<'g, (K, Message)>>,
    handlers: Handlers<K, E, R>,
    interpreter: Option<Arc<dyn Interpreter<K>>>,
    modifiers: Vec<Modifier<'g, R::Any>>,
}

/// Is applied to the operator's stream, and gets its collections.
type Modifier<'g, T> = Box<dyn FnOnce(DStream<'g, T>, &[Arc<Tables>]) -> DStream<'g, T> + 'g>;

impl<'g> Graph<'g> {
    /// Begins an operator that keeps an [entity](crate::stream::entity) for each key. `name` identifies it in checkpoints. Its value
    /// and its timers are stored like those of a [`map_with_state`](DStream::map_with_state), so it can take over from one with this name.
    pub fn entities<K: Key, E: Entity, R: Results>(&self, name: &str) -> Entities<'g, K, E, R> {
        let (mut fields, first) = (Fields::default(), Box::new(E::Value::default));
        E::declare(&mut fields);
        let handlers = Handlers { name: name.into(), of_inputs: Vec::new(), of_timers: None, of_timeouts: None, first };
        Entities { graph: self.clone(), fields, inputs: Vec::new(), handlers, interpreter: None, modifiers: Vec::new() }
    }
}

impl<'g, K: Key, E: Entity, R: Results> Entities<'g, K, E, R> {
    /// Calls `f(call, value, entity)` for each record of an input, in record order per key. Within a batch, the inputs come in the
    /// order of these calls. An error fails the record, as in [`try_map_with_state`](DStream::try_map_with_state).
    ///
    /// In a cluster, [`shuffle`](DStream::shuffle) each input first.
    pub fn on<V: Send + 'static>(
        mut self,
        input: DStream<'g, (K, V)>,
        f: impl Fn(&mut Call<'_, K, R>, V, &mut E) -> Result<(), BoxError> + Send + Sync + 'static,
    ) -> Self {
        let number = self.inputs.len();
        self.inputs.push(input.map_values(move |value| (number, Box::new(value) as _)));
        self.handlers.of_inputs.push(handler(f));
        self
    }

    /// Calls `f(call, entity)` for each [timer](Call::set_timer), after the records of its batch.
    pub fn on_timer(
        mut self,
        f: impl Fn(&mut Call<'_, K, R>, &mut E) -> Result<(), BoxError> + Send + Sync + 'static,
    ) -> Self {
        self.handlers.of_timers = Some(handler(move |call, (), entity| f(call, entity)));
        self
    }

    /// Removes each entity that has had no call for a time, like [`DStream::timeout`]. `f(call, entity)` sees it a last time.
    pub fn on_timeout(
        mut self,
        after: Duration,
        f: impl Fn(&mut Call<'_, K, R>, &mut E) -> Result<(), BoxError> + Send + Sync + 'static,
    ) -> Self {
        self.handlers.of_timeouts = Some(handler(move |call, (), entity| f(call, entity)));
        self.with(move |stream, _| stream.timeout(after))
    }

    /// Sets the schema version of the value, like [`DStream::schema`].
    pub fn schema<Old: Value, New: Value>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + Clone + 'static,
    ) -> Self {
        self.with(move |stream, _| stream.schema(version, migrate))
    }

    /// Sets the schema version of the values in the collection with this name. Each collection has its own versions.
    pub fn schema_of<Old: Value, New: Value>(
        self,
        collection: &str,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + 'static,
    ) -> Self {
        let name = format!("{}.{collection}", self.handlers.name);
        self.with(move |stream, collections| {
            let values = collections.iter().find(|tables| *tables.sizes.name == name).map(|tables| &tables.values);
            stream.graph.add_step(values, &name, Step::new(version.saturating_sub(1), false, migrate));
            stream
        })
    }

    /// Gives keys their values before the first batch, like [`DStream::initial_state`].
    pub fn initial_state<Q: Serialize + 'static>(self, values: impl IntoIterator<Item = (Q, E::Value)>) -> Self {
        let values = Vec::from_iter(values);
        self.with(move |stream, _| stream.initial_state(values))
    }

    /// Lets your service read the values without waiting for a batch, like [`DStream::served`].
    pub fn served(self) -> Self {
        self.with(|stream, _| stream.served())
    }

    /// Keeps tools from showing keys, values and entries, like [`DStream::hidden`].
    pub fn hidden(self) -> Self {
        self.with(|stream, collections| {
            collections
                .iter()
                .filter_map(|tables| stream.graph.readable(&tables.sizes.name))
                .for_each(|sizes| sizes.hide());
            stream.hidden()
        })
    }

    fn with(mut self, modifier: impl FnOnce(DStream<'g, R::Any>, &[Arc<Tables>]) -> DStream<'g, R::Any> + 'g) -> Self {
        self.modifiers.push(Box::new(modifier));
        self
    }

    /// Adds the operator, and returns a stream for each type of results.
    pub fn results(self) -> R::Streams<'g> {
        let Entities { graph, fields, inputs, handlers, interpreter, modifiers } = self;
        let (name, has_timers, handlers) = (handlers.name.clone(), handlers.of_timers.is_some(), Arc::new(handlers));
        if inputs.is_empty() {
            graph.fail(format!("`{name}` has no input. Add on(..)"));
        }
        let mut input = graph.union(inputs);
        let names = Vec::from_iter(fields.0.iter().map(|(field, _)| format!("{name}.{field}")));
        names.iter().for_each(|name| input.combines_whole_keys(name));
        // They need the keys of the operator, which needs them in its batches.
        let (offered, added) = (input.await_offered_tables(), Arc::new(OnceLock::<Vec<_>>::new()));
        let of_batches = added.clone();
        let stream = input.call_with_state(&name, interpreter, move |run| {
            let tables = offered.iter().map(|table| table.open(run)).collect::<Result<_>>()?;
            let collections = of_batches.get().cloned().unwrap_or_default();
            Ok(OfEntity { handlers: handlers.clone(), collections, tables, env: run.env.clone() })
        });
        let values = KeyedState::<K, E::Value>::of(&**stream.operator().expect("it has state")).any.clone();
        let add = |((field, kind), full): (&(String, Kind), &String)| {
            graph.with_program(|parts| parts.state.companions.push((name.clone(), format!(".{field}"))));
            let full = graph.name(full, kind.stored, "", &stream.upstream);
            let sizes =
                KeyedState::<K, CollectionSize>::add_rows_of(&graph, &full, kind.stored, values.types.keys.clone());
            Tables::declare(&graph, sizes.any.clone(), *kind, stream.slide_ms)
        };
        let collections = added.get_or_init(|| fields.0.iter().zip(&names).map(add).collect());
        values.beside.get_or_init(|| collections.iter().map(|tables| tables.clone() as _).collect());
        Layout::of_entity::<E>(collections.clone()).offer(&graph, &name);
        let stream = if has_timers { stream.timers() } else { stream };
        R::divide(modifiers.into_iter().fold(stream, |stream, modifier| modifier(stream, collections)))
    }
}

/// Methods of `Entities` for extensions.
#[easy_ext::ext(InterpretedEntities)]
impl<'g, K: Key, E: Entity, R: Results> Entities<'g, K, E, R> {
    /// Takes what another language knows only at run time: the collections, the value of a new key, and the description of its type.
    pub fn interpreted(
        mut self,
        interpreter: Arc<dyn Interpreter<K>>,
        fields: Fields,
        first: E::Value,
        declared_type: Option<String>,
    ) -> Self
    where
        E::Value: Sync,
    {
        (self.interpreter, self.fields) = (Some(interpreter), fields);
        self.handlers.first = Box::new(move || first.clone());
        self.with(|stream, _| declared_type.into_iter().fold(stream, |stream, text| stream.declared_type(&text)))
    }
}

fn handler<K, V: 'static, E, R: Results>(
    f: impl Fn(&mut Call<'_, K, R>, V, &mut E) -> Result<(), BoxError> + Send + Sync + 'static,
) -> Handler<K, E, R> {
    Box::new(move |call, record, entity| f(call, *record.downcast().expect("the record is of its input"), entity))
}
