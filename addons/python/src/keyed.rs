//! Operators on pairs of key and value: within a batch, over windows, and with state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond::rdd::Value;
use millpond::stream::{Updated, Updates};
use millpond::{DStream, Datum, Error, Result, Values};
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::calls::WithState;
use crate::convert::{self, Encoder};
use crate::function::{Function, explained, failed, or_fail, result_of};
use crate::gil::attach;
use crate::graph::{self, Stream, Streams};
use crate::keys::{self, KeyType, Pairs};
use crate::migrations;
use crate::reducer::Reducer;
use millpond::extend::ChunkUpdates;
use millpond::extend::GraphKeyForms;
use millpond::extend::InterpretedState;
use millpond::extend::InterruptibleValues;
use millpond::extend::PairPieces;
use millpond::extend::StreamKeyForms;

/// A fold gets the values of a key in pieces, because taking one is a sign of life. They double while they take less than this time.
const PIECE_TIME: Duration = Duration::from_millis(100);
const FIRST_PIECE: usize = 8;

pub(crate) fn apply<'g, K: KeyType>(
    operator: &str,
    pairs: Pairs<'g, K>,
    node: &Arguments<'_>,
    streams: &mut Streams<'g>,
) -> Result<Stream<'g>> {
    let name = || node.text("name");
    Ok(Stream::Keyed(K::wrap(match operator {
        "functions" => {
            let functions = node.function("function")?;
            crate::steps::declare(&pairs.graph(), node)?;
            pairs.try_map_value_pieces(move |values| functions.in_pieces(values, None))
        }
        "shuffle" if node.optional::<Bound<'_, PyAny>>("merge")?.is_some() => {
            let reducer = Reducer::of(node, "merge")?;
            pairs.merged_by(move |one, other| reducer.reduce(one, other)).shuffle(&name()?)
        }
        "shuffle" => pairs.shuffle(&name()?),
        "call_after_commit" => return crate::outside::call_after_commit(pairs, node).map(Stream::Records),
        "group_by_key" => pairs.group_by_key().map_values(|values| graph::list(&values)),
        "reduce_by_key" => {
            let (pairs, reducer) = reducible(pairs, node)?;
            pairs.reduce_by_key(move |one, other| reducer.reduce(one, other))
        }
        "cogroup" | "join" => {
            let Stream::Keyed(other) = streams.take(node, "other")? else { return Err(unknown(operator)) };
            let other = K::unwrap(other).ok_or_else(|| unknown(operator))?;
            if let Some(place) = node.optional::<String>("place")? {
                pairs.graph().joins_keys(&place, [&pairs, &other].map(|side| side.key_forms(|(key, _)| key)));
            }
            let keeps = [node.flag("keeps_left")?, node.flag("keeps_right")?];
            match (operator, keeps) {
                ("join", [false, false]) => pairs.join(other).map_values(|(left, right)| Datum::pair(&left, &right)),
                ("join", _) => pairs.cogroup(other).flat_map_values(move |(left, right)| joined(left, right, keeps)),
                _ => pairs
                    .cogroup(other)
                    .map_values(|(left, right)| Datum::pair(&graph::list(&left), &graph::list(&right))),
            }
        }
        "reduce_by_key_and_window" => reduce_window(pairs, node)?,
        "reduce_state" => reduce_state(pairs, node)?,
        "update_active_by_key" if node.flag("with_removals")? => {
            let function = node.function("function")?;
            let updated =
                pairs.update_chunks_with_removals(&name()?, move |_, updates| update_all(&function, false, updates));
            with_options(seeded::<K, _, _>(updated, node, Ok)?, node)?.map_values(Option::unwrap_or_default)
        }
        "update_active_by_key" => {
            let (function, folds) = (node.function("function")?, node.flag("accumulates")?);
            let updated =
                pairs.update_active_by_key_in_chunks(&name()?, move |_, updates| update_all(&function, folds, updates));
            with_options(seeded::<K, _, _>(updated, node, Ok)?, node)?
        }
        "update_state_by_key" => {
            let function = node.function("function")?;
            let updated = pairs.update_state_by_key_with(&name()?, move |_, key: &K, values, state| {
                or_fail(attach(|py| {
                    update(function.bind(py), usize::MAX, &mut Encoder::default(), &|| key.datum(), values, state)
                }))
            });
            with_options(seeded::<K, _, _>(updated, node, Ok)?, node)?
        }
        "map_with_state" => {
            let function = Arc::new(WithState::of(node)?);
            let results =
                pairs.map_with_state_in(&name()?, Some(function.clone()), move |time, key: &K, value, state| {
                    function.call(time.into(), &key.datum(), value, state)
                });
            let results = node.set_duration(seeded::<K, _, _>(results, node, Ok)?, "timeout", DStream::timeout)?;
            return Ok(Stream::Records(with_options(node.set_flag(results, "timers", DStream::timers)?, node)?));
        }
        other => return Err(unknown(other)),
    })))
}

/// Returns the reducer of a node, and the values as results of it.
fn reducible<'g, K: KeyType>(pairs: Pairs<'g, K>, node: &Arguments<'_>) -> Result<(Pairs<'g, K>, Reducer)> {
    let reducer = Reducer::of(node, "function")?;
    let first = reducer.clone();
    Ok((pairs.map_values(move |value| first.first(value)), reducer))
}

/// Returns all pairs of the values of a key. `keeps` says for each side whether its values appear without a partner.
fn joined(mut left: Vec<Datum>, mut right: Vec<Datum>, keeps: [bool; 2]) -> Vec<Datum> {
    if right.is_empty() && keeps[0] {
        right.push(Datum::default());
    } else if left.is_empty() && keeps[1] {
        left.push(Datum::default());
    }
    left.iter().flat_map(|left| right.iter().map(move |right| Datum::pair(left, right))).collect()
}

fn reduce_window<'g, K: KeyType>(pairs: Pairs<'g, K>, node: &Arguments<'_>) -> Result<Pairs<'g, K>> {
    let (name, length, slide) = (node.text("name")?, node.duration("length")?, node.duration("slide")?);
    let (pairs, reducer) = reducible(pairs, node)?;
    let reduce = move |one, other| reducer.reduce(one, other);
    let windows = match node.optional::<Bound<'_, PyAny>>("inverse")? {
        None => pairs.reduce_by_key_and_window(&name, reduce, length, slide),
        Some(_) => {
            let inverse = Reducer::of(node, "inverse")?;
            let inverse = move |total, leaving| inverse.reduce(total, leaving);
            pairs.reduce_by_key_and_window_incremental(&name, reduce, inverse, length, slide)
        }
    };
    with_options(windows, node)
}

fn reduce_state<'g, K: KeyType>(pairs: Pairs<'g, K>, node: &Arguments<'_>) -> Result<Pairs<'g, K>> {
    let name = node.text("name")?;
    match Reducer::of(node, "function")? {
        // The state is that of a count in Rust, so either program can continue the other.
        Reducer::Count => {
            let counts = pairs.map_values(drop).fold_state(&name, 0_u64, |count, ()| count + 1);
            let count = |count: Datum| {
                let number = count.as_i64().and_then(|count| u64::try_from(count).ok());
                number.ok_or_else(|| Error::configuration(format!("the initial state {count:?} is no count")))
            };
            Ok(with_options(seeded::<K, _, _>(counts, node, count)?, node)?.map_values(graph::count))
        }
        Reducer::Python(function) => {
            let totals = pairs.update_active_by_key(&name, move |values, total: Option<Datum>| {
                or_fail(attach(|py| fold(function.bind(py), total.into_iter().chain(values.interruptible()))))
            });
            with_options(seeded::<K, _, _>(totals, node, Ok)?, node)
        }
        reducer => {
            let totals = pairs.update_active_by_key(&name, move |values, total: Option<Datum>| {
                let values = values.map(|value| reducer.first(value));
                total.into_iter().chain(values).reduce(|total, value| reducer.reduce(total, value))
            });
            with_options(seeded::<K, _, _>(totals, node, Ok)?, node)
        }
    }
}

/// Reduces the values of a key, and encodes only the last result.
fn fold(function: &Bound<'_, PyAny>, values: impl Iterator<Item = Datum>) -> Result<Option<Datum>> {
    let (py, mut values) = (function.py(), values.peekable());
    let first = values.next();
    let (Some(total), Some(_)) = (&first, values.peek()) else { return Ok(first) };
    let object = |datum: &Datum| convert::object(py, datum).map_err(|error| failed(py, error, &[]));
    let total = values.try_fold(object(total)?, |total, value| {
        let value = object(&value)?;
        function
            .call1((&total, &value))
            .map_err(|error| explained(py, error, vec![("first", total), ("second", value)]))
    })?;
    result_of(&mut Encoder::default(), &total).map(Some)
}

/// Gives an operator its initial states, which `state` converts to its type.
fn seeded<'g, K: KeyType, S: Value, T: Send + 'static>(
    stream: DStream<'g, T>,
    node: &Arguments<'_>,
    state: impl Fn(Datum) -> Result<S>,
) -> Result<DStream<'g, T>> {
    let Some(pairs) = node.optional::<Vec<Bound<'_, PyAny>>>("initial_state")? else { return Ok(stream) };
    let (mut states, mut encoder) = (Vec::new(), Encoder::default());
    for pair in pairs {
        let (key, value) = keys::split::<K>(&result_of(&mut encoder, &pair)?)?;
        states.push((key, state(value)?));
    }
    Ok(stream.initial_state(states))
}

/// Applies what every operator with state can be told.
fn with_options<'g, T: Send + 'static>(stream: DStream<'g, T>, node: &Arguments<'_>) -> Result<DStream<'g, T>> {
    let stream =
        node.set(with_access(stream, node)?, "state_type", |stream, text: String| stream.declared_type(&text))?;
    migrations::add(stream, node)
}

pub(crate) fn with_access<'g, T: Send + 'static>(
    stream: DStream<'g, T>,
    node: &Arguments<'_>,
) -> Result<DStream<'g, T>> {
    node.set_flag(node.set_flag(stream, "served", DStream::served)?, "hidden", DStream::hidden)
}

/// Attaches once for a chunk of keys.
fn update_all<K: KeyType>(
    function: &Function,
    folds: bool,
    updates: Updates<'_, K, Datum, Datum>,
) -> Result<Updated<K, Datum>> {
    let piece = if folds { FIRST_PIECE } else { usize::MAX };
    attach(|py| {
        let (function, mut encoder) = (function.bind(py), Encoder::default());
        updates.apply(|key, values, state| {
            update(function, piece, &mut encoder, &|| key.datum(), values.interruptible(), state)
        })
    })
}

/// Calls `function(new values, old state)`, at first with up to `piece` values.
fn update(
    function: &Bound<'_, PyAny>,
    mut piece: usize,
    encoder: &mut Encoder,
    key: &dyn Fn() -> Datum,
    mut rest: Values<'_, Datum>,
    state: Option<Datum>,
) -> Result<Option<Datum>> {
    let (py, state) = (function.py(), state.unwrap_or_default());
    let values = convert::list(py, rest.by_ref().take(piece)).map_err(|error| failed(py, error, &[("key", &key())]))?;
    let updated = convert::object(py, &state).and_then(|state| {
        let mut state = function.call1((&values, state))?;
        while !rest.is_empty() {
            let (began, more) = (Instant::now(), convert::list(py, rest.by_ref().take(piece))?);
            values.as_sequence().in_place_concat(more.as_sequence())?;
            state = function.call1((more, state))?;
            piece <<= usize::from(began.elapsed() < PIECE_TIME);
        }
        Ok(state)
    });
    let updated = updated.map_err(|error| {
        let [key, state] = [&key(), &state].map(|datum| convert::shown_object(py, datum));
        let shown = [("key", key), ("values", Some(values.into_any())), ("state", state)];
        explained(py, error, shown.into_iter().filter_map(|(name, object)| Some((name, object?))).collect())
    })?;
    if updated.is_none() { Ok(None) } else { result_of(encoder, &updated).map(Some) }
}
