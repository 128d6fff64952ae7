//! Converts Python objects to data and back. Built-in types are handled here, all others by `millpond._codec`.

use millpond::Datum;
use millpond::datum::{DEPTH_LIMIT, Reader, Token, Writer};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PySet, PyString, PyTuple};

use crate::classes::{Constructor, Finder};
use crate::details::{self, DETAILED};
use crate::documents::{READ, Read};
use crate::moments;

pub(crate) type Object<'py> = Bound<'py, PyAny>;

/// By type: the names of its records, or `None` if its objects are replaced; a function that returns their parts; and
/// perhaps one that returns their details.
static ENCODERS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
/// By the names of a record: a function that makes the object from its parts.
static DECODERS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
/// The same for states that are being migrated, whose classes have changed.
static OLD_DECODERS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
const CODEC: &str = "millpond._codec";
const DATETIME: Token<'_> = Token::Record("datetime");

/// Converts objects, and reuses its buffer. It may have a table that takes the place of `ENCODERS`.
#[derive(Default)]
pub(crate) struct Encoder(Writer, Option<Py<PyAny>>);

impl Encoder {
    pub(crate) fn with(encoders: Object<'_>) -> Self {
        Encoder(Writer::default(), Some(encoders.unbind()))
    }

    /// Also takes the objects that [`old_object`] makes, which one migration may pass to the next.
    pub(crate) fn between_migrations(py: Python<'_>) -> PyResult<Self> {
        py.import(CODEC)?.getattr("OLD_ENCODERS").map(Encoder::with)
    }

    #[inline]
    pub(crate) fn datum(&mut self, object: &Object<'_>) -> PyResult<Datum> {
        if let Ok(text) = object.cast_exact::<PyString>() {
            return Ok(text.to_str()?.into());
        }
        let outcome = self.write(object, 0);
        let datum = self.0.finish();
        outcome.map(|()| datum)
    }

    fn write(&mut self, object: &Object<'_>, depth: usize) -> PyResult<()> {
        if let Ok(text) = object.cast_exact::<PyString>() {
            self.0.token(Token::Text(text.to_str()?));
        } else if object.is_exact_instance_of::<PyInt>() {
            match object.extract() {
                Ok(number) => self.0.token(Token::Int(number)),
                Err(_) => self.write_other(object, depth)?,
            }
        } else if let Ok(tuple) = object.cast_exact::<PyTuple>() {
            self.write_all(Token::Tuple(tuple.len()), tuple.iter(), depth)?;
        } else if let Ok(number) = object.cast_exact::<PyFloat>() {
            self.0.token(Token::Float(number.value()));
        } else if object.is_none() {
            self.0.token(Token::Null);
        } else if let Ok(value) = object.cast_exact::<PyBool>() {
            self.0.token(Token::Bool(value.is_true()));
        } else if let Ok(list) = object.cast_exact::<PyList>() {
            self.write_all(Token::List(list.len()), list.iter(), depth)?;
        } else if let Ok(map) = object.cast_exact::<PyDict>() {
            // The iterator of PyO3 panics if an encoder changes the dictionary.
            let parts: Vec<_> = map.iter().flat_map(<[_; 2]>::from).collect();
            self.write_all(Token::Map(parts.len() / 2), parts.into_iter(), depth)?;
        } else if let Ok(bytes) = object.cast_exact::<PyBytes>() {
            self.0.token(Token::Bytes(bytes.as_bytes()));
        } else if object.is_exact_instance_of::<PySet>() {
            self.write_set(object, depth)?;
        } else if let Some(text) = moments::text(object, &mut [0; 32])? {
            self.0.token(DATETIME);
            self.0.token(Token::Text(text));
        } else {
            self.write_other(object, depth)?;
        }
        Ok(())
    }

    fn write_all<'py>(
        &mut self,
        first: Token<'_>,
        parts: impl Iterator<Item = Object<'py>>,
        depth: usize,
    ) -> PyResult<()> {
        self.0.token(first);
        let mut missing = first.parts();
        for part in parts.take(missing) {
            self.write(&part, deeper(depth)?)?;
            missing -= 1;
        }
        if missing == 0 { Ok(()) } else { Err(PyValueError::new_err("a collection changed while it was encoded")) }
    }

    /// The order of a set differs from process to process.
    fn write_set(&mut self, set: &Object<'_>, depth: usize) -> PyResult<()> {
        let encoders = self.1.as_ref().map(|encoders| encoders.clone_ref(set.py()));
        let (mut members, mut alone) = (Vec::new(), Encoder(Writer::default(), encoders));
        for member in set.try_iter()? {
            alone.write(&member?, deeper(depth)?)?;
            members.push(alone.0.finish());
        }
        members.sort_unstable_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
        if members.iter().any(|member| member.records().any(|names| Token::Record(names) == DETAILED)) {
            // A key has no details, and must still be sorted.
            members.sort_by_cached_key(|member| details::without(member).as_bytes().to_vec());
        }
        self.0.token(Token::Set(members.len()));
        members.iter().for_each(|member| self.0.datum(member));
        Ok(())
    }

    fn write_other<'py>(&mut self, object: &Object<'py>, mut depth: usize) -> PyResult<()> {
        let encoders = match &self.1 {
            Some(encoders) => encoders.bind(object.py()),
            None => ENCODERS.import(object.py(), CODEC, "ENCODERS")?,
        };
        let (names, take_apart, details_of): (Option<Bound<'_, PyString>>, Object<'_>, Option<Object<'_>>) =
            encoders.get_item(object.get_type())?.extract()?;
        let find = |of: Object<'py>| {
            of.cast_exact::<Finder>().map_or_else(|_| of.call1((object,)), |of| of.get().__call__(object))
        };
        if let Some(details) = details_of.map(find).transpose()?.filter(|found| !found.is_none()) {
            depth = deeper(depth)?;
            self.0.token(DETAILED);
            self.write(&details, depth)?;
        }
        let parts = take_apart.call1((object,))?;
        match names {
            Some(names) => self.write_all(Token::Record(names.to_str()?), parts.cast::<PyTuple>()?.iter(), depth),
            None => self.write(&parts, deeper(depth)?),
        }
    }
}

fn deeper(depth: usize) -> PyResult<usize> {
    match depth < DEPTH_LIMIT {
        true => Ok(depth + 1),
        false => Err(PyValueError::new_err(format!("a value contains itself, or has more than {DEPTH_LIMIT} levels"))),
    }
}

#[inline]
pub(crate) fn object<'py>(py: Python<'py>, datum: &Datum) -> PyResult<Object<'py>> {
    next_object(py, &mut datum.reader())
}

/// Like [`object`], for the next value of a reader.
#[inline]
pub(crate) fn next_object<'py>(py: Python<'py>, reader: &mut Reader<'_>) -> PyResult<Object<'py>> {
    Decoder { py, reader, is_old: false }.read(0)
}

/// Like [`object`], but a record whose class has changed becomes a namespace with its stored fields.
pub(crate) fn old_object<'py>(py: Python<'py>, datum: &Datum) -> PyResult<Object<'py>> {
    Decoder { py, reader: &mut datum.reader(), is_old: true }.read(0)
}

/// Like [`old_object`], while another error is being explained.
pub(crate) fn shown_object<'py>(py: Python<'py>, datum: &Datum) -> Option<Object<'py>> {
    old_object(py, datum).ok()
}

pub(crate) fn list<'py, D: std::borrow::Borrow<Datum>>(
    py: Python<'py>,
    data: impl IntoIterator<Item = D>,
) -> PyResult<Bound<'py, PyList>> {
    let list = PyList::empty(py);
    data.into_iter().try_for_each(|datum| list.append(object(py, datum.borrow())?))?;
    Ok(list)
}

struct Decoder<'py, 'r, 'a> {
    py: Python<'py>,
    reader: &'r mut Reader<'a>,
    is_old: bool,
}

impl<'py> Decoder<'py, '_, '_> {
    fn read(&mut self, depth: usize) -> PyResult<Object<'py>> {
        let damaged = |error: millpond::Error| PyValueError::new_err(error.to_string());
        let (py, token) = (self.py, self.reader.token().map_err(damaged)?);
        Ok(match token {
            Token::Null => py.None().into_bound(py),
            Token::Bool(value) => value.into_bound_py_any(py)?,
            Token::Int(number) => number.into_bound_py_any(py)?,
            Token::Float(number) => number.into_bound_py_any(py)?,
            Token::Text(text) => PyString::new(py, text).into_any(),
            Token::Bytes(bytes) => PyBytes::new(py, bytes).into_any(),
            // Most tuples are pairs, which need no buffer.
            Token::Tuple(2) => (self.read(deeper(depth)?)?, self.read(depth + 1)?).into_bound_py_any(py)?,
            Token::Tuple(_) => PyTuple::new(py, self.parts(token, depth)?)?.into_any(),
            Token::List(_) => PyList::new(py, self.parts(token, depth)?)?.into_any(),
            Token::Set(_) => PySet::new(py, self.parts(token, depth)?)?.into_any(),
            Token::Map(entries) => {
                let map = PyDict::new(py);
                for _ in 0..entries {
                    map.set_item(self.read(deeper(depth)?)?, self.read(depth + 1)?)?;
                }
                map.into_any()
            }
            READ => Read::new(self.reader).map_err(damaged)?.into_bound_py_any(py)?,
            // The missing time of pandas has a text without digits.
            DATETIME if matches!(self.reader.clone().token(), Ok(Token::Text(text)) if text.ends_with(char::is_numeric)) => {
                moments::datetime_of(self.read(depth)?.cast()?)?
            }
            Token::Record(names) => {
                let (decoders, name) =
                    if self.is_old { (&OLD_DECODERS, "OLD_DECODERS") } else { (&DECODERS, "DECODERS") };
                let make = decoders.import(py, CODEC, name)?.get_item(names)?;
                let parts = self.parts(token, depth)?;
                match make.cast_exact::<Constructor>() {
                    Ok(constructor) => constructor.get().make(py, &parts)?,
                    Err(_) => make.call1(PyTuple::new(py, parts)?)?,
                }
            }
        })
    }

    fn parts(&mut self, of: Token<'_>, depth: usize) -> PyResult<Vec<Object<'py>>> {
        let count = of.parts();
        let mut parts = Vec::with_capacity(count);
        for _ in 0..count {
            parts.push(self.read(deeper(depth)?)?);
        }
        Ok(parts)
    }
}

/// Returns the canonical bytes of a value.
#[pyfunction]
pub(crate) fn encode<'py>(value: &Object<'py>) -> PyResult<Bound<'py, PyBytes>> {
    Ok(PyBytes::new(value.py(), Encoder::default().datum(value)?.as_bytes()))
}

/// Returns the value that has these canonical bytes. With `is_old`, its classes may have changed.
#[pyfunction]
#[pyo3(signature = (data, is_old = false))]
pub(crate) fn decode<'py>(py: Python<'py>, data: &[u8], is_old: bool) -> PyResult<Object<'py>> {
    Decoder { py, reader: &mut Datum::from_bytes(data).reader(), is_old }.read(0)
}
