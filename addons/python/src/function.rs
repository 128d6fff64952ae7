//! Calls Python functions for the engine, and carries errors between the two languages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond::extend::guard;
use millpond::{Datum, Error, ErrorKind, Result};
use pyo3::prelude::*;
use pyo3::types::{PyIterator, PyList};

use crate::convert::{self, Encoder};
use crate::gil::{attach, busy};

const ERRORS: &str = "millpond.errors";
/// Size at which the results of a chunk are passed on before it is done.
const PIECE_BYTES: usize = 1 << 20;
/// Time after which a slow function gives a sign of life between two records.
const SIGN_EVERY: Duration = Duration::from_millis(100);

/// A Python function that any thread can hold and call.
#[derive(Clone)]
pub(crate) struct Function(Arc<Py<PyAny>>);

impl Function {
    pub(crate) fn new(function: Py<PyAny>) -> Self {
        Function(Arc::new(function))
    }

    pub(crate) fn bind<'py>(&self, py: Python<'py>) -> &Bound<'py, PyAny> {
        self.0.bind(py)
    }

    /// Calls a function from a list of records to a list of records.
    pub(crate) fn of_chunk(&self, chunk: &[Datum]) -> Result<Vec<Datum>> {
        attach(|py| {
            let mut data = Vec::new();
            encode_all(
                py,
                convert::list(py, chunk).and_then(|records| self.bind(py).call1((records,))),
                None,
                &mut data,
            )
            .map(|()| data)
        })
    }

    /// Calls a generator that yields the results of a list of records in several lists.
    pub(crate) fn in_pieces(&self, chunk: Vec<Datum>, rescue: Option<Function>) -> Pieces {
        Pieces { start: Some((self.clone(), chunk)), generator: None, rescue, data: Vec::new(), bytes: 0 }
    }

    /// Calls a function of a few values. `names` are what an error calls them.
    pub(crate) fn of_values<const N: usize>(&self, names: [&str; N], values: [&Datum; N]) -> Result<Datum> {
        attach(|py| {
            let call = || match values[..] {
                [one, other] => self.bind(py).call1((convert::object(py, one)?, convert::object(py, other)?)),
                _ => self.bind(py).call1(convert::list(py, values)?.to_tuple()),
            };
            let named = || names.into_iter().zip(values).collect::<Vec<_>>();
            result_of(&mut Encoder::default(), &call().map_err(|error| failed(py, error, &named()))?)
        })
    }
}

/// Appends a list of results. `rescue` replaces one that cannot be encoded, and also gets the exception.
fn encode_all(
    py: Python<'_>,
    results: PyResult<Bound<'_, PyAny>>,
    rescue: Option<&Function>,
    data: &mut Vec<Datum>,
) -> Result<()> {
    let results = results.and_then(|results| Ok(results.cast_into::<PyList>()?));
    let (results, mut encoder) = (results.map_err(|error| failed(py, error, &[]))?, Encoder::default());
    data.reserve(results.len());
    for result in results {
        let encoded = encoder.datum(&result).or_else(|error| {
            let Some(rescue) = rescue else { return Err(error) };
            encoder = Encoder::default();
            encoder.datum(&rescue.bind(py).call1((&result, error))?)
        });
        data.push(encoded.map_err(|error| explained(py, error, vec![("result", result.clone())]))?);
    }
    Ok(())
}

/// The results of a chunk. Later operators get each piece while the thread is detached from the interpreter.
pub(crate) struct Pieces {
    start: Option<(Function, Vec<Datum>)>,
    generator: Option<Py<PyIterator>>,
    rescue: Option<Function>,
    data: Vec<Datum>,
    bytes: usize,
}

impl Pieces {
    fn piece(&mut self, py: Python<'_>) -> Result<Vec<Datum>> {
        let began = Instant::now();
        if let Some((function, chunk)) = self.start.take() {
            let generator =
                convert::list(py, &chunk[..]).and_then(|records| function.bind(py).call1((records,))?.try_iter());
            self.generator = Some(generator.map_err(|error| failed(py, error, &[]))?.unbind());
        }
        while self.bytes < PIECE_BYTES
            && let Some(mut generator) = self.generator.take().map(|generator| generator.into_bound(py))
            && let Some(results) = generator.next()
        {
            let known = self.data.len();
            encode_all(py, results, self.rescue.as_ref(), &mut self.data)?;
            self.bytes +=
                self.data[known..].iter().map(|result| size_of::<Datum>() + result.as_bytes().len()).sum::<usize>();
            self.generator = Some(generator.unbind());
            if began.elapsed() > SIGN_EVERY {
                return Ok(Vec::new());
            }
        }
        self.bytes = 0;
        Ok(std::mem::take(&mut self.data))
    }
}

impl Iterator for Pieces {
    type Item = Result<Vec<Datum>>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.size_hint().0 > 0).then(|| attach(|py| self.piece(py)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        if self.start.is_some() || self.generator.is_some() { (1, None) } else { (0, Some(0)) }
    }
}

/// An object of a connector that is written in Python. Dropping it calls its method `close`.
pub(crate) struct Connector(Py<PyAny>);

impl Connector {
    pub(crate) fn open(open: &Function) -> Result<Self> {
        attach(|py| {
            open.bind(py).call0().map(|object| Connector(object.unbind())).map_err(|error| failed(py, error, &[]))
        })
    }

    pub(crate) fn call<R>(&self, call: impl FnOnce(&Bound<'_, PyAny>) -> PyResult<R>) -> Result<R> {
        attach(|py| call(self.0.bind(py)).map_err(|error| failed(py, error, &[])))
    }
}

impl Drop for Connector {
    fn drop(&mut self) {
        // The connection may be broken, or the interpreter may have ended.
        let _ = attach(|py| Ok(self.0.call_method0(py, "close").is_ok()));
    }
}

/// Converts what a function has returned.
#[inline]
pub(crate) fn result_of(encoder: &mut Encoder, result: &Bound<'_, PyAny>) -> Result<Datum> {
    encoder.datum(result).map_err(|error| explained(result.py(), error, vec![("result", result.clone())]))
}

/// Turns an exception into an error of the engine, which shows the user's line.
///
/// It does not show the arguments of the call. They tell which excluded fields the exception's message may quote.
#[cold]
pub(crate) fn failed(py: Python<'_>, error: PyErr, arguments: &[(&str, &Datum)]) -> Error {
    let object = |datum| convert::shown_object(py, datum);
    explained(py, error, arguments.iter().filter_map(|(name, datum)| Some((*name, object(datum)?))).collect())
}

/// The engine passes on only text, so `millpond.errors` keeps the exception, and finds it again by this text.
#[cold]
pub(crate) fn explained(py: Python<'_>, error: PyErr, shown: Vec<(&str, Bound<'_, PyAny>)>) -> Error {
    let reason_to_stop = || py.import(ERRORS)?.call_method1("_reason_to_stop", (error.value(py),))?.extract();
    if let Ok(Some::<String>(reason)) = reason_to_stop() {
        return Error::configuration(reason);
    }
    let plain = error.to_string();
    let is_later =
        py.import(ERRORS).and_then(|errors| errors.call_method1("_says_later", (error.value(py),))?.extract());
    let kind = if is_later.unwrap_or(false) { ErrorKind::Retry } else { ErrorKind::Program };
    let explain = || py.import(ERRORS)?.call_method1("_explain", (error.into_value(py), shown))?.extract::<String>();
    Error::new(kind, explain().unwrap_or(plain)).or_later()
}

/// Fails the task, for operators whose functions cannot return an error.
#[inline]
pub(crate) fn or_fail<T>(outcome: Result<T>) -> T {
    outcome.unwrap_or_else(|error| guard::fail(error))
}

/// Runs a call that may wait for the engine, and raises its error.
pub(crate) fn detached<T: Send>(py: Python<'_>, call: impl FnOnce() -> Result<T> + Send) -> PyResult<T> {
    py.detach(|| busy(call)).map_err(|error| raised(py, &error))
}

/// Turns an error of the engine into the exception of its kind.
pub(crate) fn raised(py: Python<'_>, error: &Error) -> PyErr {
    let arguments = (format!("{:?}", error.kind()), error.to_string());
    let exception = py.import(ERRORS).and_then(|errors| errors.call_method1("_of_engine", arguments));
    exception.map_or_else(|failure| failure, PyErr::from_value)
}
