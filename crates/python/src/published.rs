//! Turns the form in which a value is stored into the form that the readers of a sink get.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use millpond::datum::{DEPTH_LIMIT, Reader, Token, Writer};
use millpond::{Datum, Error, ErrorKind, Result};
use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::json::{check_nan, may_have_nan};
use millpond_connector::rules::Rules;
use pyo3::prelude::*;
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use crate::convert::{self, Encoder};
use crate::function::{failed, raised};
use crate::gil::attach;
use crate::{details, doubts, graph};

/// The name of a record with the JSON that a class has written for itself.
const OWN_JSON: &str = "json";

pub(crate) struct Publisher {
    /// The name of a table in `millpond._publish`.
    writers: &'static str,
    /// By the names of a record.
    classes: RwLock<HashMap<String, Arc<Class>>>,
    target: Target,
}

/// What decides the types of a sink's values.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Target {
    Values,
    /// The parser of a source, which takes the names of members.
    Parser,
    /// Annotations, by which an enum is text.
    Columns,
    /// A schema, which gets both forms of a member, and both names of a field.
    Schema,
}

/// `millpond._publish.Class`.
#[derive(FromPyObject)]
struct Class {
    has_say: bool,
    needs_own_json: bool,
    values: HashMap<String, Vec<u8>>,
    is_int_enum: bool,
    reads_seconds: bool,
    needs_own_json_in_cell: bool,
    writes_itself: bool,
    aliases: Option<String>,
}

impl Publisher {
    pub(crate) fn new(writers: &'static str, target: Target) -> Self {
        Publisher { writers, target, classes: RwLock::default() }
    }

    #[inline]
    pub(crate) fn form_of<'a>(&self, value: &'a Datum) -> Result<Cow<'a, Datum>> {
        if value.records().next().is_none() { Ok(Cow::Borrowed(value)) } else { self.rewrite(value).map(Cow::Owned) }
    }

    fn rewrite(&self, value: &Datum) -> Result<Datum> {
        let mut value = details::without(&*self.ask_classes(value)?).into_owned();
        if value.records().any(|names| names.contains(':') && (self.target == Target::Schema || !names.contains('\0')))
        {
            value = self.with_members(&value)?;
        }
        if Rules::of_batch() > Rules::First {
            let mut writer = Writer::default();
            for_readers(&mut value.reader(), &mut writer, 0)?;
            value = writer.finish();
        }
        Ok(value)
    }

    /// Returns whether a member could be written as its value instead of its name.
    fn takes_value(&self, class: &Class, value: &[u8]) -> bool {
        match self.target {
            Target::Parser => false,
            Target::Columns => str::from_utf8(value).is_ok(),
            Target::Values | Target::Schema => str::from_utf8(value).is_ok() || class.is_int_enum,
        }
    }

    /// Replaces the members of enums by their names or their values. For a schema, the other one becomes the details.
    fn with_members(&self, value: &Datum) -> Result<Datum> {
        let (mut from, mut to) = (value.reader(), Writer::default());
        while let Ok(token) = from.token() {
            let (names, class) = match token {
                Token::Record(names) if names.contains(':') => (names, self.class(names)?),
                _ => {
                    to.token(token);
                    continue;
                }
            };
            let (mut written, mut other) = (None, class.aliases.as_deref().map(Datum::from));
            if let Ok(Token::Text(name)) = from.clone().token()
                && let Some(value) = class.values.get(name)
            {
                (written, other) = (Some(from.datum()?), Some(Datum::from_bytes(value)));
                match of_class(names) {
                    _ if !self.takes_value(&class, value) => {}
                    (doubts, _) if doubts.prevents(Doubt::ENUM_BY_NAME) => std::mem::swap(&mut written, &mut other),
                    (doubts, class) => {
                        doubts.note(Doubt::ENUM_BY_NAME, 1, format_args!("a member of {class} is written as its name"))
                    }
                }
            }
            if let Some(other) = other.filter(|_| self.target == Target::Schema) {
                to.token(details::DETAILED);
                to.datum(&other);
            }
            match written {
                Some(member) => to.datum(&member),
                None => to.token(token),
            }
        }
        Ok(to.finish())
    }

    /// Keeps the edition from changing a key of the sink.
    pub(crate) fn check_key(&self, key: &Datum) -> Result<()> {
        for names in key.records().filter(|names| is_member(names)) {
            let (class, (doubts, name)) = (self.class(names)?, of_class(names));
            if class.values.values().any(|value| self.takes_value(&class, value))
                && (doubts.prevents(Doubt::ENUM_BY_NAME) || !doubts.prevents(Doubt::ENUM_IN_KEY))
            {
                doubts.raise(Doubt::ENUM_IN_KEY, 1, format_args!("a member of {name} may be part of a key"))?;
            }
        }
        Ok(())
    }

    fn ask_classes<'a>(&self, value: &'a Datum) -> Result<Cow<'a, Datum>> {
        let (mut has_say, mut in_cells) = (false, HashMap::new());
        for names in value.records().filter(|names| names.contains(':')) {
            let class = self.class(names)?;
            has_say |= class.has_say;
            if class.reads_seconds {
                let (doubts, name) = of_class(names);
                doubts.raise(
                    Doubt::DURATION_AS_NUMBER,
                    1,
                    format_args!("{name} would read its microseconds as seconds"),
                )?;
            }
            let mut is_in_cell = || *in_cells.entry(names).or_insert_with(|| is_in_cell(value, names));
            if class.needs_own_json || class.needs_own_json_in_cell && is_in_cell() {
                let (doubts, name) = of_class(names);
                let detail = "cannot read the JSON that the sink writes for it, because it has its own form for fields, tags, \
                              values, durations or bytes";
                doubts.raise(Doubt::NEEDS_OWN_JSON, 1, format_args!("{name} {detail}"))?;
            } else if class.writes_itself {
                let (doubts, name) = of_class(names);
                doubts.raise(Doubt::IGNORED_SERIALIZER, 1, format_args!("{name} has a tag or a serializer"))?;
            }
        }
        if !has_say {
            return Ok(Cow::Borrowed(value));
        }
        self.with_writers(|writers| {
            let object = convert::object(writers.py(), value)?;
            Encoder::with(writers).datum(&object).map(Cow::Owned)
        })
    }

    fn class(&self, names: &str) -> Result<Arc<Class>> {
        if let Some(known) = self.classes.read().unwrap_or_else(PoisonError::into_inner).get(names) {
            return Ok(known.clone());
        }
        let class =
            self.with_writers(|writers| writers.call_method1("class_of", (names,))?.extract().map(Arc::<Class>::new))?;
        self.classes.write().unwrap_or_else(PoisonError::into_inner).insert(names.to_owned(), class.clone());
        Ok(class)
    }

    fn with_writers<R>(&self, call: impl FnOnce(Bound<'_, PyAny>) -> PyResult<R>) -> Result<R> {
        attach(|py| {
            let writers = py.import("millpond._publish").and_then(|module| module.getattr(self.writers));
            writers.and_then(call).map_err(|error| failed(py, error, &[]))
        })
    }
}

/// Returns whether a row has a record with these names inside one of its cells.
fn is_in_cell(row: &Datum, names: &str) -> bool {
    let parts = graph::parts(row);
    match row.reader().token() {
        Ok(details::DETAILED) => parts.last().is_some_and(|row| is_in_cell(row, names)),
        Ok(Token::Tuple(_)) => parts.iter().any(|part| is_in_cell(part, names)),
        _ => parts.iter().any(|cell| cell.records().any(|other| other == names)),
    }
}

/// Copies a value. A time loses the name of its zone, which RFC 3339 lacks, and keys such as dates become names.
fn for_readers(from: &mut Reader<'_>, to: &mut Writer, depth: usize) -> Result<()> {
    // A key may be next to the value.
    if depth > DEPTH_LIMIT + 1 {
        return Err(Error::new(ErrorKind::Program, format!("a record has more than {DEPTH_LIMIT} levels")));
    }
    let token = from.token()?;
    to.token(token);
    for part in 0..token.parts() {
        let mut ahead = from.clone();
        let plain = match token {
            Token::Map(_) if part % 2 == 0 => plain_form(ahead.token()?, &mut ahead),
            Token::Record("datetime") => plain_form(token, &mut ahead),
            _ => None,
        };
        match plain {
            Some(plain) => {
                to.token(plain);
                *from = ahead;
            }
            None => for_readers(from, to, depth + 1)?,
        }
    }
    Ok(())
}

/// Returns the text or the integer that stands for a record, if there is one.
fn plain_form<'a>(record: Token<'_>, parts: &mut Reader<'a>) -> Option<Token<'a>> {
    let Token::Record(name) = record else { return None };
    match parts.token().ok()? {
        Token::Text(text) if name == "datetime" => text.split('[').next().map(Token::Text),
        plain @ (Token::Text(_) | Token::Int(_)) if name != OWN_JSON && !name.contains('\0') => Some(plain),
        _ => None,
    }
}

/// Returns the JSON of a published value.
pub(crate) fn to_json(value: &Datum) -> Result<Vec<u8>> {
    let is_verbatim = |names: &str| names == OWN_JSON || names == "int" && Rules::of_batch() > Rules::First;
    let refused = |error| Error::new(ErrorKind::Program, "cannot encode a record as JSON").with_source(error);
    let mut reader = value.reader();
    let mut tokens = std::iter::from_fn(|| reader.token().ok());
    check_nan(
        may_have_nan(value.as_bytes())
            && tokens.any(|token| matches!(token, Token::Float(number) if !number.is_finite())),
    )?;
    if !value.records().any(is_verbatim) {
        return serde_json::to_vec(value).map_err(refused);
    }
    // Serde has no type for finished JSON, so that travels as bytes, and real bytes as the list that JSON shows anyway.
    let (mut reader, mut writer, mut json) = (value.reader(), Writer::default(), Vec::new());
    while let Ok(token) = reader.token() {
        match token {
            Token::Record(names) if is_verbatim(names) => writer.token(Token::Bytes(reader.datum()?.as_bytes())),
            Token::Bytes(bytes) => {
                writer.token(Token::List(bytes.len()));
                bytes.iter().for_each(|byte| writer.token(Token::Int((*byte).into())));
            }
            other => writer.token(other),
        }
    }
    writer.finish().serialize(&mut Serializer::with_formatter(&mut json, VerbatimBytes)).map_err(refused)?;
    Ok(json)
}

struct VerbatimBytes;

impl Formatter for VerbatimBytes {
    fn write_byte_array<W: io::Write + ?Sized>(&mut self, to: &mut W, json: &[u8]) -> io::Result<()> {
        to.write_all(json)
    }
}

/// Returns a value as the sinks write it in JSON, or as a test feeds it to a source. It raises no doubt.
#[pyfunction]
#[pyo3(signature = (value, is_fed = false))]
pub(crate) fn json(value: &Bound<'_, PyAny>, is_fed: bool) -> PyResult<String> {
    let json = || {
        let (publisher, stored) =
            (Publisher::new(if is_fed { "FED" } else { "FIELDS" }, Target::Values), Encoder::default().datum(value)?);
        let json = publisher.form_of(&stored).and_then(|value| to_json(&value));
        Ok(String::from_utf8(json.map_err(|error| raised(value.py(), &error))?)?)
    };
    doubts::deferred(json).0
}

/// Returns the doubts of a class at this place, and its name.
fn of_class(names: &str) -> (Doubts, &str) {
    let name = names.split([':', '\0']).nth(1).unwrap_or(names);
    (Doubts::here().part(name), name)
}

/// Returns whether a record can be the member of an enum: it has a class, and no fields.
pub(crate) fn is_member(names: &str) -> bool {
    names.contains(':') && !names.contains('\0')
}
