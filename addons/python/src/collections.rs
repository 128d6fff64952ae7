//! Lends the collection of a key to a Python function. `millpond.collections` has the classes that the function sees.

use std::sync::{Mutex, PoisonError};
use std::thread::{self, ThreadId};

use millpond::collections::{Collection, List, Map, SortedMap};
use millpond::datum::Token;
use millpond::extend::guard::{self, Place};
use millpond::{Datum, Error, Result};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::convert::{self, Encoder};
use crate::events::{Events, KeyedEvents};
use crate::function::{Function, failed, or_fail, raised, result_of};
use crate::gil::attach;
use crate::graph::{self, Records, Stream, count};
use crate::keyed::with_access;
use crate::keys::{Keyed, Pairs};
use crate::migrations;

/// A key as the program has given it, and its value. Maps find it by bytes that are in the order of Python's values.
pub(crate) type Pair = (Datum, Datum);
pub(crate) type HashedPairs = Map<Vec<u8>, Pair>;
pub(crate) type SortedPairs = SortedMap<Vec<u8>, Pair>;

/// What Python asks of a collection. Each operation uses only some of the fields.
pub(crate) struct Request<'a> {
    pub(crate) operation: &'a str,
    order: &'a [u8],
    pub(crate) index: usize,
    pub(crate) pair: Pair,
    pub(crate) until_ms: Option<u64>,
    /// Which part of an entity it is for.
    pub(crate) part: usize,
}

pub(crate) trait Entries {
    /// Returns a number, or the pair that was found.
    fn answer(&mut self, request: Request<'_>) -> Option<Datum>;
}

fn shown((key, value): &Pair) -> Datum {
    Datum::pair(key, value)
}

macro_rules! answer_of_map {
    ($map:ident, $request:ident) => {{
        let Request { operation, order, index, pair, until_ms, .. } = $request;
        match (operation, until_ms) {
            ("len", _) => return Some(count($map.len() as u64)),
            ("get", _) => return $map.get(order).map(shown),
            ("key", _) => return $map.get(order).map(|(key, _)| Datum::pair(key, &Datum::default())),
            ("nth", _) => return $map.nth(index).map(|(_, pair)| shown(&pair)),
            ("remove", _) => return $map.remove(order).as_ref().map(shown),
            ("insert", None) => _ = $map.insert(order.to_vec(), pair),
            ("insert", Some(at_ms)) => _ = $map.insert_until(order.to_vec(), pair, at_ms),
            ("replace", _) => $map.get_mut(order)?.1 = pair.1,
            ("clear", _) => $map.clear(),
            (other, _) => guard::fail(unknown(other)),
        }
        None
    }};
}

impl Entries for HashedPairs {
    fn answer(&mut self, request: Request<'_>) -> Option<Datum> {
        answer_of_map!(self, request)
    }
}

impl Entries for SortedPairs {
    fn answer(&mut self, request: Request<'_>) -> Option<Datum> {
        if request.operation == "rank" {
            Some(count(self.rank(request.order) as u64))
        } else {
            answer_of_map!(self, request)
        }
    }
}

impl Entries for List<Datum> {
    fn answer(
        &mut self,
        Request { operation, index, pair: (none, value), until_ms, .. }: Request<'_>,
    ) -> Option<Datum> {
        match (operation, until_ms) {
            ("len", _) => return Some(count(self.len() as u64)),
            ("get", _) => return self.get(index).map(|value| Datum::pair(&none, value)),
            ("remove", _) => _ = self.remove(index),
            ("insert", None) => self.insert(index, value),
            ("insert", Some(at_ms)) => self.push_until(value, at_ms),
            ("replace", _) => *self.get_mut(index)? = value,
            ("clear", _) => self.clear(),
            (other, _) => guard::fail(unknown(other)),
        }
        None
    }
}

struct Loan {
    entries: *mut dyn Entries,
    thread: ThreadId,
    /// The collection may be half changed, so the call fails even if the function catches the exception.
    failure: Option<Error>,
}

// SAFETY: Only `thread` follows the pointer.
unsafe impl Send for Loan {}

/// A collection during one call.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Lent(Mutex<Option<Loan>>);

#[pymethods]
impl Lent {
    /// `place` is the position in a list, or the ordered bytes of a key.
    #[pyo3(signature = (operation, place=None, key=None, value=None, until_ms=None, part=0))]
    fn ask<'py>(
        &self,
        operation: &Bound<'py, pyo3::types::PyString>,
        place: Option<Bound<'py, PyAny>>,
        key: Option<Bound<'py, PyAny>>,
        value: Option<Bound<'py, PyAny>>,
        until_ms: Option<u64>,
        part: usize,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (py, operation) = (operation.py(), operation.to_str()?);
        let [key, value] =
            [key, value].map(|one| one.map_or(Ok(Datum::default()), |one| Encoder::default().datum(&one)));
        let order =
            place.as_ref().and_then(|place| place.cast::<pyo3::types::PyBytes>().ok()).map(|bytes| bytes.as_bytes());
        let index = place.as_ref().filter(|_| order.is_none()).map_or(Ok(0), |place| place.extract())?;
        let request =
            Request { operation, order: order.unwrap_or_default(), index, pair: (key?, value?), until_ms, part };
        let answer = self.answer(request).ok_or_else(|| {
            PyRuntimeError::new_err(
                "a collection or an entity can only be used in the call that has got it. Copy entries with list() or dict()",
            )
        })?;
        convert::object(py, &answer.map_err(|error| raised(py, &error))?.unwrap_or_default())
    }
}

impl Lent {
    /// Runs no Python code, which could wait for the lock.
    fn answer(&self, request: Request<'_>) -> Option<Result<Option<Datum>>> {
        let mut loan = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let loan = loan.as_mut().filter(|loan| loan.thread == thread::current().id() && loan.failure.is_none())?;
        // SAFETY: `lend` does not use its exclusive reference before it has taken the loan back, and the lock excludes other uses.
        let entries = unsafe { &mut *loan.entries };
        let answer = guard::call(Place::Task, || entries.answer(request));
        Some(answer.inspect_err(|error| loan.failure = Some(Error::new(error.kind(), error.to_string()))))
    }
}

/// Calls `function(lent, [arguments])`. Errors show the arguments that have a name.
pub(crate) fn lend(entries: &mut dyn Entries, function: &Function, arguments: &[(&str, &Datum)]) -> Result<Datum> {
    // SAFETY: This changes only the lifetime. The loan is taken back before the function returns.
    let entries = unsafe { std::mem::transmute::<*mut (dyn Entries + '_), *mut (dyn Entries + 'static)>(entries) };
    attach(|py| {
        let (loan, failed) =
            (Loan { entries, thread: thread::current().id(), failure: None }, |error| failed(py, error, arguments));
        let lent = Bound::new(py, Lent(Mutex::new(Some(loan)))).map_err(failed)?;
        let values = convert::list(py, arguments.iter().map(|(_, value)| *value));
        // A panic must not leave the loan open.
        let result = guard::call(Place::Task, || function.bind(py).call1((&lent, values?)));
        let loan = lent.get().0.lock().unwrap_or_else(PoisonError::into_inner).take();
        loan.and_then(|loan| loan.failure).map_or(Ok(()), Err)?;
        result_of(&mut Encoder::default(), &result?.map_err(failed)?)
    })
}

pub(crate) fn apply<'g>(operator: &str, input: Stream<'g>, node: &Arguments<'_>) -> Result<Stream<'g>> {
    let (Stream::Keyed(Keyed::Any(pairs)), name) = (input, node.text("name")?) else { return Err(unknown(operator)) };
    Ok(match operator {
        "count_distinct_by_key" => Stream::Keyed(Keyed::Any(
            with_access(pairs.filter(is_counted).count_distinct_by_key(&name), node)?.map_values(count),
        )),
        "count_window" => {
            let windows = with_access(pairs.count_window(&name, node.get("size")?, node.get("slide")?), node)?;
            Stream::Keyed(Keyed::Any(migrations::add(windows, node)?.map_values(|values| graph::list(&values))))
        }
        _ => Stream::Records(match node.text("kind")?.as_str() {
            "Map" => migrations::add_for::<Pair, _>(mapped::<HashedPairs>(pairs, node)?, node)?,
            "SortedMap" => migrations::add_for::<Pair, _>(mapped::<SortedPairs>(pairs, node)?, node)?,
            _ => migrations::add(mapped::<List<Datum>>(pairs, node)?, node)?,
        }),
    })
}

fn mapped<'g, C: Collection + Entries>(pairs: Pairs<'g, Datum>, node: &Arguments<'_>) -> Result<Records<'g>> {
    let function = node.function("function")?;
    let results = pairs.map_with_collection(&node.text("name")?, move |time, key, value, collection: &mut C| {
        results_of(&function, time.as_ms(), key, &value, collection)
    });
    with_access(results, node)
}

fn results_of(function: &Function, time_ms: u64, key: &Datum, value: &Datum, entries: &mut dyn Entries) -> Vec<Datum> {
    graph::parts(&or_fail(lend(entries, function, &[("key", key), ("value", value), ("", &count(time_ms))])))
}

pub(crate) fn of_events<'g>(pairs: KeyedEvents<'g>, node: &Arguments<'_>) -> Result<Events<'g>> {
    match node.text("kind")?.as_str() {
        "Map" => migrations::migrated::<Pair, _>(in_order::<HashedPairs>(pairs, node)?, node),
        "SortedMap" => migrations::migrated::<Pair, _>(in_order::<SortedPairs>(pairs, node)?, node),
        _ => migrations::migrated::<Datum, _>(in_order::<List<Datum>>(pairs, node)?, node),
    }
}

fn in_order<'g, C: Collection + Entries>(pairs: KeyedEvents<'g>, node: &Arguments<'_>) -> Result<Events<'g>> {
    let function = node.function("function")?;
    Ok(pairs.map_with_collection(&node.text("name")?, move |time_ms, key, value, collection: &mut C| {
        results_of(&function, time_ms, key, &value, collection)
    }))
}

/// Returns whether a distinct count takes a pair, whose value is a result of `millpond._distinct.distinct`.
pub(crate) fn is_counted((_, value): &Pair) -> bool {
    // As in SQL, None is no value.
    !matches!(value.reader().token(), Ok(Token::Bytes([1])))
}
