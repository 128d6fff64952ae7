//! The operator of `millpond.Entities`. It lends the collections and the call to Python, which returns the new value.

use std::sync::Arc;

use millpond::collections::List;
use millpond::datum::Token;
use millpond::entity::{Call, Collections, Entities, Entity, Field, Fields, Lookup};
use millpond::extend::{InterpretedEntities, Interpreter, guard};
use millpond::{BoxError, Datum, Result};
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::collections::{Entries, HashedPairs, Request, SortedPairs, lend};
use crate::convert::Encoder;
use crate::function::{Function, result_of};
use crate::gil::attach;
use crate::graph::{self, Stream, Streams, count};
use crate::keys::{self, Keyed};
use crate::migrations::{Migration, Stored};

/// Each result comes with the place of its stream.
type Results = ((usize, Datum),);
type Described<'g> = Entities<'g, Datum, AnyEntity, Results>;

/// An entity whose collections are known only at run time.
pub(crate) struct AnyEntity {
    pub(crate) value: Datum,
    collections: Vec<AnyCollection>,
}

enum AnyCollection {
    Map(HashedPairs),
    Sorted(SortedPairs),
    List(List<Datum>),
}

impl Entity for AnyEntity {
    type Value = Datum;

    fn declare(_: &mut Fields) {}

    fn assemble(value: Datum, all: &mut Collections) -> Self {
        let next = || match () {
            () if all.is_next::<HashedPairs>() => Some(AnyCollection::Map(all.take())),
            () if all.is_next::<SortedPairs>() => Some(AnyCollection::Sorted(all.take())),
            () => all.is_next::<List<Datum>>().then(|| AnyCollection::List(all.take())),
        };
        AnyEntity { value, collections: std::iter::from_fn(next).collect() }
    }

    fn parts(&mut self) -> (&mut Datum, impl IntoIterator<Item = Field<'_>>) {
        let fields = self.collections.iter_mut().map(|collection| match collection {
            AnyCollection::Map(map) => Field::from(map),
            AnyCollection::Sorted(map) => Field::from(map),
            AnyCollection::List(list) => Field::from(list),
        });
        (&mut self.value, fields)
    }
}

/// The parts from 1 on are the collections.
impl Entries for AnyEntity {
    fn answer(&mut self, request: Request<'_>) -> Option<Datum> {
        match self.collections.get_mut(request.part.wrapping_sub(1)) {
            Some(AnyCollection::Map(map)) => map.answer(request),
            Some(AnyCollection::Sorted(map)) => map.answer(request),
            Some(AnyCollection::List(list)) => list.answer(request),
            None => guard::fail(unknown(request.operation)),
        }
    }
}

/// An entity during a call, which is its part 0.
struct Called<'a, 'c> {
    call: &'a mut Call<'c, Datum, Results>,
    entity: &'a mut AnyEntity,
    tables: &'a [Lookup<Datum, Datum>],
}

impl Entries for Called<'_, '_> {
    fn answer(&mut self, request: Request<'_>) -> Option<Datum> {
        match (request.part, request.operation, request.until_ms) {
            (0, "emit", _) => self.call.emit((request.index, request.pair.1)),
            (0, "set_timer", Some(at_ms)) => self.call.set_timer(at_ms),
            (0, "cancel_timer", Some(at_ms)) => self.call.cancel_timer(at_ms),
            (0, "remove", _) => self.call.remove(),
            (0, "row", _) => {
                let late = || millpond::Error::configuration("call lookup() on a table before results() of its reader");
                let table = self.tables.get(request.index).unwrap_or_else(|| guard::fail(late()));
                return self.call.row(*table, &request.pair.0);
            }
            _ => return self.entity.answer(request),
        }
        None
    }
}

/// A function of Python, with the tables that it can read.
struct Handler(Function, Arc<[Lookup<Datum, Datum>]>);

impl Handler {
    fn call(
        &self,
        call: &mut Call<'_, Datum, Results>,
        record: Option<Datum>,
        entity: &mut AnyEntity,
    ) -> Result<(), BoxError> {
        let times = [
            count(call.time().as_ms()),
            call.timer_ms().map(count).unwrap_or_default(),
            Token::Bool(call.exists()).into(),
        ];
        let (value, occasion) = (std::mem::take(&mut entity.value), graph::compose(Token::Tuple(3), &times));
        let known = [("key", call.key()), ("state", &value), ("", &occasion)];
        let arguments = Vec::from_iter(known.into_iter().chain(record.as_ref().map(|record| ("value", record))));
        let value = lend(&mut Called { call, entity, tables: &self.1 }, &self.0, &arguments);
        entity.value = value.unwrap_or_else(|error| guard::fail(error));
        Ok(())
    }
}

struct Attached;

impl Interpreter<Datum> for Attached {
    fn expect(&self, _: &mut dyn Iterator<Item = &Datum>) {}

    fn hold(&self, calls: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        attach(|_| calls())
    }
}

pub(crate) fn add<'g>(
    graph: &millpond::Graph<'g>,
    node: &Arguments<'_>,
    streams: &mut Streams<'g>,
) -> Result<Stream<'g>> {
    let (functions, lookups) = (node.get::<Vec<Bound<'_, PyAny>>>("functions")?, node.get::<usize>("lookups")?);
    let mut read =
        |at: usize| streams.take(node, &at.checked_sub(1).map_or("input".into(), |more| format!("input_{more}")));
    let lookup = |at| if let Stream::Table(table) = read(at)? { Ok(table.lookup()) } else { Err(unknown("lookup")) };
    let tables: Arc<[_]> = (functions.len()..functions.len() + lookups).map(lookup).collect::<Result<_>>()?;
    let mut entities = with_options(graph.entities(&node.text("name")?), node)?;
    for (at, function) in functions.into_iter().enumerate() {
        let Stream::Keyed(Keyed::Any(pairs)) = read(at)? else { return Err(unknown("on")) };
        let handler = Handler(Function::new(function.unbind()), tables.clone());
        entities = entities.on(pairs, move |call, record, entity| handler.call(call, Some(record), entity));
    }
    let handler = |name| node.function(name).ok().map(|function| Handler(function, tables.clone()));
    if let Some(handler) = handler("on_timer") {
        entities = entities.on_timer(move |call, entity| handler.call(call, None, entity));
    }
    if let Some(handler) = handler("on_timeout") {
        entities = entities.on_timeout(node.duration("timeout")?, move |call, entity| handler.call(call, None, entity));
    }
    Ok(Stream::Placed(entities.results()))
}

/// Adds the collections, the migrations and the modifiers.
fn with_options<'g>(mut entities: Described<'g>, node: &Arguments<'_>) -> Result<Described<'g>> {
    fn migrated<'g, S: Stored>(entities: Described<'g>, node: &Arguments<'_>, field: &str) -> Result<Described<'g>> {
        let steps = Migration::all_of(node, &format!("migrations.{field}"))?.into_iter();
        Ok(steps.fold(entities, |entities, step| {
            entities.schema_of(field, step.version, move |old: S| old.migrated(&step))
        }))
    }
    let mut fields = Fields::default();
    for (field, kind) in node.get::<Vec<(String, String)>>("collections")? {
        match kind.as_str() {
            "Map" => fields.add::<HashedPairs>(&field),
            "SortedMap" => fields.add::<SortedPairs>(&field),
            _ => fields.add::<List<Datum>>(&field),
        }
        entities = if kind == "List" { migrated::<Datum> } else { migrated::<(Datum, Datum)> }(entities, node, &field)?;
    }
    for step in Migration::all_of(node, Datum::ARGUMENT)? {
        entities = entities.schema(step.version, move |old: Datum| old.migrated(&step));
    }
    let datum = |object: &Bound<'_, PyAny>| result_of(&mut Encoder::default(), object);
    if let Some(pairs) = node.optional::<Vec<Bound<'_, PyAny>>>("initial_state")? {
        let pairs = pairs.iter().map(|pair| keys::split::<Datum>(&datum(pair)?));
        entities = entities.initial_state(pairs.collect::<Result<Vec<_>>>()?);
    }
    let first = node.optional("first")?.as_ref().map(datum).transpose()?.unwrap_or_default();
    let entities = entities.interpreted(Arc::new(Attached), fields, first, node.optional("state_type")?);
    node.set_flag(node.set_flag(entities, "served", Entities::served)?, "hidden", Entities::hidden)
}
