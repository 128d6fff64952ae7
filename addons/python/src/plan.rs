//! Checks a value against an annotation, and converts it. `millpond._parse` reads the annotation once, and makes a plan for each part.
//!
//! A plan reads a document from its tokens, without a dict for a record. What has none of its usual forms goes to its function
//! `otherwise`, which converts it or raises the error. A part can be any function, such as the parser of a library.

use std::collections::HashMap;

use millpond::datum::{Reader, Token};
use pyo3::exceptions::{PyArithmeticError, PyLookupError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString};
use pyo3::{PyTraverseError, PyVisit};

use crate::classes::Constructor;
use crate::convert::{self, Object};
use crate::documents::{DOCUMENT, Read};

/// A value that is to be parsed once.
enum Input<'r, 'a, 'py> {
    /// Parsing moves the reader to the next value.
    Tokens(Python<'py>, &'r mut Reader<'a>),
    Object(Object<'py>),
}

impl<'a, 'py> Input<'_, 'a, 'py> {
    fn py(&self) -> Python<'py> {
        match self {
            Input::Tokens(py, _) => *py,
            Input::Object(object) => object.py(),
        }
    }

    fn object(self) -> PyResult<Object<'py>> {
        match self {
            Input::Tokens(py, reader) => convert::next_object(py, reader),
            Input::Object(object) => Ok(object),
        }
    }

    /// Reads the first token if `accept` takes it.
    #[inline]
    fn begin<T>(&mut self, accept: impl FnOnce(Token<'a>) -> Option<T>) -> Option<T> {
        let Input::Tokens(_, reader) = self else { return None };
        let mut after = reader.clone();
        let accepted = accept(after.token().ok()?)?;
        **reader = after;
        Some(accepted)
    }

    /// Passes on the parts of a list. Returns the value if it is none, or lacks the wanted length.
    fn elements(
        mut self,
        length: Option<usize>,
        each: &mut dyn FnMut(usize, Input<'_, '_, 'py>) -> PyResult<()>,
    ) -> PyResult<Option<Object<'py>>> {
        let fits = |count: usize| length.is_none_or(|length| length == count);
        let count =
            self.begin(|token| if let Token::List(count) = token { fits(count).then_some(count) } else { None });
        if let (Some(count), Input::Tokens(py, reader)) = (count, &mut self) {
            return (0..count).try_for_each(|at| each(at, Input::Tokens(*py, reader))).map(|()| None);
        }
        let value = self.object()?;
        let Some(list) = value.cast_exact::<PyList>().ok().filter(|list| fits(list.len())) else {
            return Ok(Some(value));
        };
        list.iter().enumerate().try_for_each(|(at, part)| each(at, Input::Object(part))).map(|()| None)
    }

    /// Passes on the entries of a dict. Returns the value if it is none.
    fn entries(
        mut self,
        each: &mut dyn FnMut(Name<'_, 'py>, Input<'_, '_, 'py>) -> PyResult<()>,
    ) -> PyResult<Option<Object<'py>>> {
        if let Some(count) = self.begin(|token| if let Token::Map(count) = token { Some(count) } else { None })
            && let Input::Tokens(py, reader) = self
        {
            for _ in 0..count {
                let mut key = Input::Tokens(py, reader);
                let name = match key.begin(|token| if let Token::Text(text) = token { Some(text) } else { None }) {
                    Some(text) => Name::Text(text),
                    None => Name::Object(key.object()?),
                };
                each(name, Input::Tokens(py, reader))?;
            }
            return Ok(None);
        }
        let value = self.object()?;
        let Ok(entries) = value.cast_exact::<PyDict>() else { return Ok(Some(value)) };
        // The iterator of PyO3 panics if a class changes the dictionary.
        entries.copy()?.iter().try_for_each(|(name, part)| each(Name::Object(name), Input::Object(part))).map(|()| None)
    }

    fn skip(self) -> PyResult<()> {
        let Input::Tokens(_, reader) = self else { return Ok(()) };
        reader.skip(1).map(drop).map_err(|error| PyValueError::new_err(error.to_string()))
    }

    /// Applies a plan, or any other function.
    #[inline]
    fn parse(self, part: &Py<PyAny>) -> PyResult<Object<'py>> {
        let part = part.bind(self.py());
        match part.cast_exact::<Plan>() {
            Ok(plan) => plan.get().parse(self),
            Err(_) => part.call1((self.object()?,)),
        }
    }
}

enum Name<'a, 'py> {
    Text(&'a str),
    Object(Object<'py>),
}

impl<'py> Name<'_, 'py> {
    fn text(&self) -> Option<&str> {
        match self {
            Name::Text(text) => Some(text),
            Name::Object(name) => name.cast::<PyString>().ok()?.to_str().ok(),
        }
    }

    fn object(self, py: Python<'py>) -> Object<'py> {
        match self {
            Name::Text(text) => PyString::new(py, text).into_any(),
            Name::Object(name) => name,
        }
    }
}

/// The constructors of [`Plan`] describe the kinds.
enum Kind {
    Any,
    Scalar { class: Py<PyAny>, conversions: Py<PyDict>, what: String },
    Text { convert: Py<PyAny>, then: Option<Py<PyAny>> },
    Choice(Py<PyDict>),
    Optional(Py<PyAny>),
    List { class: Py<PyAny>, parts: Vec<Py<PyAny>>, is_fixed: bool },
    Entries(Entries),
    Document { value: Py<PyAny>, text: Py<PyAny> },
}

struct Entries {
    fields: Vec<(String, Py<PyString>, Py<PyAny>)>,
    positions: HashMap<String, usize>,
    key: Option<Py<PyAny>>,
    others: Option<Py<PyAny>>,
    finish: Option<Py<PyAny>>,
    constructor: Option<Py<Constructor>>,
}

impl Entries {
    fn parse<'py>(&self, input: Input<'_, '_, 'py>, otherwise: &Object<'py>) -> PyResult<Object<'py>> {
        let (py, mut next) = (input.py(), 0);
        let (named, mut values) = (PyDict::new(py), Vec::new());
        values.resize(if self.constructor.is_some() { self.fields.len() } else { 0 }, None);
        let refused = input.entries(&mut |name, part| {
            // Most documents have the order of the class.
            let is_next = |name: &str| self.fields.get(next).is_some_and(|field| field.0 == name);
            let at =
                name.text().and_then(|name| if is_next(name) { Some(next) } else { self.positions.get(name).copied() });
            match (at, &self.others) {
                (Some(at), _) => {
                    let ((_, name, plan), place) = (&self.fields[at], values.get_mut(at));
                    let value = part.parse(plan)?;
                    next = at + 1;
                    let Some(place) = place else { return named.set_item(name, value) };
                    *place = Some(value);
                    Ok(())
                }
                (None, Some(plan)) => match &self.key {
                    Some(key) => named.set_item(Input::Object(name.object(py)).parse(key)?, part.parse(plan)?),
                    None => named.set_item(name.object(py), part.parse(plan)?),
                },
                (None, None) => part.skip(),
            }
        })?;
        if let Some(value) = refused {
            return otherwise.call1((value,));
        }
        if let Some(constructor) = self.constructor.as_ref().filter(|_| values.iter().all(Option::is_some)) {
            return constructor.get().make(py, &Vec::from_iter(values.into_iter().map_while(|value| value)));
        }
        for ((_, name, _), value) in self.fields.iter().zip(values) {
            value.map_or(Ok(()), |value| named.set_item(name, value))?;
        }
        self.finish.as_ref().map_or_else(|| Ok(named.as_any().clone()), |finish| finish.bind(py).call1((&named,)))
    }
}

/// The parser of an annotation.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Plan {
    kind: Kind,
    otherwise: Py<PyAny>,
}

impl Plan {
    fn parse<'py>(&self, mut input: Input<'_, '_, 'py>) -> PyResult<Object<'py>> {
        let (py, otherwise) = (input.py(), self.otherwise.bind(input.py()));
        match &self.kind {
            Kind::Any => match input {
                Input::Tokens(..) => input.object(),
                Input::Object(value) => otherwise.call1((value,)),
            },
            Kind::Scalar { class, conversions, what } => {
                let value = input.object()?;
                if value.get_type().is(class) {
                    return Ok(value);
                }
                let Some(convert) = conversions.bind(py).get_item(value.get_type())? else {
                    return otherwise.call1((value,));
                };
                convert.call1((&value,)).map_err(|error| without_value(error, what, &value))
            }
            Kind::Text { convert, then } => {
                let text = input.object()?;
                let value = match (!text.is_none()).then(|| convert.bind(py).call1((&text,))) {
                    Some(Err(error)) if !has_other_form(py, &error) => return Err(error),
                    Some(Ok(value)) => value,
                    _ => text,
                };
                let Some(then) = then else { return Ok(value) };
                Input::Object(value).parse(then)
            }
            Kind::Choice(choices) => {
                let value = input.object()?;
                let found =
                    if value.is_exact_instance_of::<PyString>() { choices.bind(py).get_item(&value)? } else { None };
                found.map_or_else(|| otherwise.call1((value,)), Ok)
            }
            Kind::Optional(plan) => {
                let is_none = input.begin(|token| (token == Token::Null).then_some(())).is_some()
                    || matches!(&input, Input::Object(value) if value.is_none());
                if is_none { Ok(py.None().into_bound(py)) } else { input.parse(plan) }
            }
            Kind::List { class, parts, is_fixed } => {
                let (list, class) = (PyList::empty(py), class.bind(py));
                let mut add = |at: usize, part: Input<'_, '_, 'py>| list.append(part.parse(&parts[at % parts.len()])?);
                match input.elements(is_fixed.then_some(parts.len()), &mut add)? {
                    Some(value) => otherwise.call1((value,)),
                    None if list.get_type().is(class) => Ok(list.into_any()),
                    None => class.call1((list,)),
                }
            }
            Kind::Entries(entries) => entries.parse(input, otherwise),
            Kind::Document { value, text } => {
                if input.begin(|token| (token == DOCUMENT).then_some(())).is_some() {
                    return input.parse(text);
                }
                match &input {
                    Input::Tokens(_, reader) if !matches!((**reader).clone().token(), Ok(Token::Record(_))) => {
                        input.parse(value)
                    }
                    _ => otherwise.call1((input.object()?,)),
                }
            }
        }
    }
}

/// Returns whether a conversion has failed for the form of its value.
fn has_other_form(py: Python<'_>, error: &PyErr) -> bool {
    error.is_instance_of::<PyValueError>(py)
        || error.is_instance_of::<PyArithmeticError>(py)
        || error.is_instance_of::<PyLookupError>(py)
}

/// Replaces the error of a conversion, which would quote the value.
#[cold]
fn without_value(error: PyErr, what: &str, value: &Object<'_>) -> PyErr {
    let py = value.py();
    let is_of_value = has_other_form(py, &error) || error.is_instance_of::<PyTypeError>(py);
    match value.get_type().name() {
        Ok(found) if is_of_value => PyValueError::new_err(format!("{what}, but its {found} has another form")),
        _ => error,
    }
}

#[pymethods]
impl Plan {
    /// Takes a part of a document as it is.
    #[staticmethod]
    fn any(otherwise: Py<PyAny>) -> Self {
        Plan { kind: Kind::Any, otherwise }
    }

    /// Takes an object of a class, and converts one whose type has a conversion. `what` begins the error if that fails.
    #[staticmethod]
    fn scalar(of: Py<PyAny>, conversions: Py<PyDict>, what: String, otherwise: Py<PyAny>) -> Self {
        Plan { kind: Kind::Scalar { class: of, conversions, what }, otherwise }
    }

    /// Converts the text of a cell, and passes the result or None on. A value that Python lacks, such as the date `infinity`, stays text.
    #[staticmethod]
    #[pyo3(signature = (convert, then = None))]
    fn text(py: Python<'_>, convert: Py<PyAny>, then: Option<Py<PyAny>>) -> Self {
        Plan { kind: Kind::Text { convert, then }, otherwise: py.None() }
    }

    /// Looks up a text, such as the name of a member.
    #[staticmethod]
    fn choice(choices: Py<PyDict>, otherwise: Py<PyAny>) -> Self {
        Plan { kind: Kind::Choice(choices), otherwise }
    }

    #[staticmethod]
    fn optional(py: Python<'_>, plan: Py<PyAny>) -> Self {
        Plan { kind: Kind::Optional(plan), otherwise: py.None() }
    }

    /// Makes a collection of a list. `parts` has one plan for all elements, or with `is_fixed` one for each.
    #[staticmethod]
    fn sequence(of: Py<PyAny>, parts: Vec<Py<PyAny>>, is_fixed: bool, otherwise: Py<PyAny>) -> Self {
        Plan { kind: Kind::List { class: of, parts, is_fixed }, otherwise }
    }

    /// Parses the entries of a dict, and passes them to `finish`. Those that are no fields go to `key` and `others`, or else are
    /// ignored. If all fields are there, `constructor` takes the place of `finish`.
    #[staticmethod]
    #[pyo3(signature = (fields, otherwise, *, key = None, others = None, finish = None, constructor = None))]
    fn entries(
        fields: &Bound<'_, PyDict>,
        otherwise: Py<PyAny>,
        key: Option<Py<PyAny>>,
        others: Option<Py<PyAny>>,
        finish: Option<Py<PyAny>>,
        constructor: Option<Py<Constructor>>,
    ) -> PyResult<Self> {
        let field = |(name, plan): (Object<'_>, Object<'_>)| {
            let name: String = name.extract()?;
            Ok((name.clone(), PyString::intern(plan.py(), &name).unbind(), plan.unbind()))
        };
        let fields: Vec<_> = fields.iter().map(field).collect::<PyResult<_>>()?;
        let positions = fields.iter().map(|field| field.0.clone()).zip(0..).collect();
        Ok(Plan { kind: Kind::Entries(Entries { fields, positions, key, others, finish, constructor }), otherwise })
    }

    /// Parses what a source has read: a document by `value`, or by `text` if the source has kept its digits. `otherwise` gets what the
    /// source has marked in another way.
    #[staticmethod]
    fn document(value: Py<PyAny>, text: Py<PyAny>, otherwise: Py<PyAny>) -> Self {
        Plan { kind: Kind::Document { value, text }, otherwise }
    }

    fn __call__<'py>(&self, value: Object<'py>) -> PyResult<Object<'py>> {
        self.parse(Input::Object(value))
    }

    /// Parses the value of a pair of a value and its origin.
    fn read<'py>(&self, record: &Object<'py>) -> PyResult<Object<'py>> {
        match record.cast_exact::<Read>() {
            Ok(read) => self.parse(Input::Tokens(record.py(), &mut read.get().reader())),
            Err(_) => self.parse(Input::Object(record.get_item(0)?)),
        }
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        let mut parts = vec![&self.otherwise];
        match &self.kind {
            Kind::Any => {}
            Kind::Scalar { class, conversions, .. } => parts.extend([class, conversions.as_any()]),
            Kind::Text { convert, then } => parts.extend(then.iter().chain([convert])),
            Kind::Choice(choices) => parts.push(choices.as_any()),
            Kind::Optional(plan) => parts.push(plan),
            Kind::List { class, parts: plans, .. } => parts.extend(plans.iter().chain([class])),
            Kind::Entries(Entries { fields, key, others, finish, constructor, .. }) => {
                parts.extend(fields.iter().map(|field| &field.2).chain([key, others, finish].into_iter().flatten()));
                parts.extend(constructor.as_ref().map(Py::as_any));
            }
            Kind::Document { value, text } => parts.extend([value, text]),
        }
        parts.into_iter().try_for_each(|part| visit.call(part))
    }
}
