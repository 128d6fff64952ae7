//! Turns the form in which a value is stored into the form that the readers of a sink get.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use millpond::datum::{DEPTH_LIMIT, Reader, Token, Writer};
use millpond::{Datum, Error, ErrorKind, Result};
use pyo3::prelude::*;
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use crate::convert::{self, Encoder};
use crate::details;
use crate::function::{failed, raised};
use crate::gil::attach;

/// The name of a record with the JSON that a class has written for itself.
const OWN_JSON: &str = "json";
const DURATION: Token<'_> = Token::Record("timedelta");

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
    /// Annotations. A column of text keeps the names of an `IntEnum`.
    Columns,
    /// A schema, which gets both forms of a member, and both names of a field.
    Schema,
}

/// `millpond._publish.Class`.
#[derive(FromPyObject)]
struct Class {
    has_say: bool,
    has_new_form: bool,
    values: HashMap<String, Vec<u8>>,
    is_int_enum: bool,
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
        let mut writer = Writer::default();
        for_readers(&mut value.reader(), &mut writer, 0, self.objects_around_text())?;
        Ok(writer.finish())
    }

    /// Returns in how many objects a duration must be to become text. Columns and schemas have types for durations.
    fn objects_around_text(&self) -> usize {
        match self.writers {
            "ROWS" => usize::MAX,
            // The row, and a document in one of its cells.
            "COLUMNS" => 2,
            _ => 0,
        }
    }

    /// Returns whether a member is written as its value instead of its name.
    fn takes_value(&self, class: &Class, value: &[u8]) -> bool {
        self.target != Target::Parser && (str::from_utf8(value).is_ok() || class.is_int_enum)
    }

    fn changes_members(&self, class: &Class) -> bool {
        !(class.is_int_enum && self.target == Target::Columns)
            && class.values.values().any(|value| self.takes_value(class, value))
    }

    /// Replaces the members of enums by their names or their values. For a schema, the other one becomes the details.
    fn with_members(&self, value: &Datum) -> Result<Datum> {
        let (mut from, mut to) = (value.reader(), Writer::default());
        while let Ok(token) = from.token() {
            let class = match token {
                Token::Record(names) if names.contains(':') => self.class(names)?,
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
                if self.takes_value(&class, value) {
                    std::mem::swap(&mut written, &mut other);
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

    /// Refuses a key that the sink may have stored in another form, because its rows would no longer be replaced.
    ///
    /// Call it for a directory that an earlier release has run. With `has_names`, that release wrote the names of members.
    pub(crate) fn check_key(&self, key: &Datum, has_names: bool) -> Result<()> {
        for names in key.records() {
            let name = names.split([':', '\0']).nth(1).filter(|_| names.contains(':'));
            let (before, now, way_out) = match (name, name.map(|_| self.class(names)).transpose()?) {
                (_, None) if names == "timedelta" && self.objects_around_text() == 0 => {
                    ("microseconds", "ISO 8601", "`span // timedelta(microseconds=1)`")
                }
                (_, Some(class)) if has_names && self.changes_members(&class) => {
                    ("the name of a member", "its value", "`.name` or `.value`")
                }
                (_, Some(class)) if class.has_new_form => ("its plain fields", "the form of its class", "a dict"),
                _ => continue,
            };
            return Err(Error::configuration(format!(
                "a key of the sink has a {}. Existing rows may have {before}, but new ones would get {now}, and so would not \
                 replace them. Put {way_out} into the key",
                name.unwrap_or(names)
            )));
        }
        Ok(())
    }

    fn ask_classes<'a>(&self, value: &'a Datum) -> Result<Cow<'a, Datum>> {
        let mut has_say = false;
        for names in value.records().filter(|names| names.contains(':')) {
            has_say |= self.class(names)?.has_say;
        }
        if !has_say {
            return Ok(Cow::Borrowed(value));
        }
        self.with_writers(|writers| {
            let row = writers.call_method1("row", (convert::object(writers.py(), value)?,))?;
            Encoder::with(writers).datum(&row).map(Cow::Owned)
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

/// Copies a value. A time loses the name of its zone, which RFC 3339 lacks, and keys such as dates become names. A duration becomes
/// text if at least `objects` records and maps are around it.
fn for_readers(from: &mut Reader<'_>, to: &mut Writer, depth: usize, objects: usize) -> Result<()> {
    // A key may be next to the value.
    if depth > DEPTH_LIMIT + 1 {
        return Err(Error::new(ErrorKind::Program, format!("a record has more than {DEPTH_LIMIT} levels")));
    }
    let token = from.token()?;
    if token == DURATION && objects == 0 {
        to.token(Token::Text(&duration_text(micros(from)?)));
        return Ok(());
    }
    to.token(token);
    let objects = objects.saturating_sub(matches!(token, Token::Map(_) | Token::Record(_)).into());
    for part in 0..token.parts() {
        let mut ahead = from.clone();
        let plain = match token {
            Token::Map(_) if part % 2 == 0 => match ahead.token()? {
                key if key == DURATION && objects == 0 => None,
                key => plain_form(key, &mut ahead),
            },
            Token::Record("datetime") => plain_form(token, &mut ahead),
            _ => None,
        };
        match plain {
            Some(plain) => {
                to.token(plain);
                *from = ahead;
            }
            None => for_readers(from, to, depth + 1, objects)?,
        }
    }
    Ok(())
}

/// Reads the part of a duration. One of more than 292,000 years has a long integer.
fn micros(from: &mut Reader<'_>) -> Result<i128> {
    Ok(match from.token()? {
        Token::Int(micros) => micros.into(),
        _ => from.datum()?.as_str().and_then(|digits| digits.parse().ok()).unwrap_or_default(),
    })
}

/// Returns a duration in ISO 8601, such as `P1DT1.5S`.
fn duration_text(micros: i128) -> String {
    const DAY: u128 = 86_400_000_000;
    let (sign, days, rest) =
        (if micros < 0 { "-" } else { "" }, micros.unsigned_abs() / DAY, micros.unsigned_abs() % DAY);
    let seconds = format!("{}.{:06}", rest / 1_000_000, rest % 1_000_000);
    let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
    match (days, rest) {
        (0, _) => format!("{sign}PT{seconds}S"),
        (_, 0) => format!("{sign}P{days}D"),
        _ => format!("{sign}P{days}DT{seconds}S"),
    }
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
    let is_verbatim = |names: &str| names == OWN_JSON || names == "int";
    let refused = |error| Error::new(ErrorKind::Program, "cannot encode a record as JSON").with_source(error);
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

/// Returns a value as the sinks write it in JSON, or as a test feeds it to a source.
#[pyfunction]
#[pyo3(signature = (value, is_fed = false))]
pub(crate) fn json(value: &Bound<'_, PyAny>, is_fed: bool) -> PyResult<String> {
    let (publisher, stored) =
        (Publisher::new(if is_fed { "FED" } else { "FIELDS" }, Target::Values), Encoder::default().datum(value)?);
    let json = publisher.form_of(&stored).and_then(|value| to_json(&value));
    Ok(String::from_utf8(json.map_err(|error| raised(value.py(), &error))?)?)
}

/// Returns whether a record can be the member of an enum: it has a class, and no fields.
pub(crate) fn is_member(names: &str) -> bool {
    names.contains(':') && !names.contains('\0')
}
