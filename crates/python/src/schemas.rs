//! Schemas and their registry, and the values of Python that stand for theirs.

use millpond::datum::{Reader, Token, Writer};
use millpond::schemas::value::{Mismatch, Outcome, Time, TimeKind, Value, deeper};
use millpond::schemas::{Schema, SchemaFormat, SchemaRegistry, Subject};
use millpond::{Datum, Result};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::arguments::Arguments;

/// The key under which `millpond._typed` finds the name of a record.
const NAME: &str = "\0";

pub(crate) fn registry(arguments: &Arguments<'_>) -> Result<SchemaRegistry> {
    let registry = arguments.set_settings(SchemaRegistry::at(arguments.text("url")?), SchemaRegistry::header)?;
    let registry = arguments.set(registry, "basic_auth", |registry, (user, password): (String, String)| {
        registry.basic_auth(user, password)
    })?;
    let registry = arguments.set(registry, "bearer_token", |registry, token: Py<PyAny>| {
        registry.bearer_token(move || {
            crate::gil::attach(|py| {
                token
                    .call0(py)
                    .and_then(|text| text.extract(py))
                    .map_err(|error| millpond::Error::configuration(error.to_string()))
            })
        })
    })?;
    arguments.set::<_, String>(registry, "root_certificate", SchemaRegistry::root_certificate)
}

pub(crate) fn schema(arguments: &Arguments<'_>) -> Result<Schema> {
    let mut made = match &*arguments.text("kind")? {
        "avro" => Schema::avro,
        "protobuf" => Schema::protobuf,
        _ => Schema::json,
    }(arguments.text("text")?);
    for (name, subject, other) in arguments.get::<Vec<(String, String, Bound<'_, PyDict>)>>("references")? {
        made = made.reference(name, subject, schema(&Arguments(other))?);
    }
    arguments.set::<_, String>(made, "message", Schema::message)
}

/// The arguments are those of the registry, of the schema and of the format together.
pub(crate) fn format(arguments: &Arguments<'_>) -> Result<SchemaFormat> {
    let format = registry(arguments)?.format(schema(arguments)?)?.subject(match &*arguments.text("subject")? {
        "topic" => Subject::Topic,
        "record" => Subject::Record,
        "topic_and_record" => Subject::TopicAndRecord,
        name => Subject::Named(name.into()),
    });
    arguments.set_flag(format, "registered_only", SchemaFormat::registered_only)
}

/// A record becomes a `dict`.
pub(crate) fn datum(value: &Value<'_>, with_names: bool) -> Datum {
    let mut writer = Writer::default();
    write(value, with_names, &mut writer);
    writer.finish()
}

fn write(value: &Value<'_>, with_names: bool, to: &mut Writer) {
    let mut of_class =
        |name, text: &str| [Token::Record(name), Token::Text(text)].into_iter().for_each(|token| to.token(token));
    match value {
        Value::Null => to.token(Token::Null),
        Value::Bool(value) => to.token(Token::Bool(*value)),
        Value::Int(number) => match value.int() {
            Some(number) => to.token(Token::Int(number)),
            None => of_class("int", &number.to_string()),
        },
        Value::Float(number) => to.token(Token::Float(*number)),
        Value::Text(text) | Value::Formatted(text) => to.token(Token::Text(text)),
        Value::Bytes(bytes) => to.token(Token::Bytes(bytes)),
        Value::Decimal(digits) => of_class("decimal", digits),
        Value::Uuid(id) => of_class("uuid", &id.to_string()),
        Value::Time(time) => match time_of(time) {
            Some((name, text)) => of_class(name, &text),
            // A field that the class lacks must not fail the record.
            None => write(&Value::Int(time.count), with_names, to),
        },
        Value::List(parts) => {
            to.token(Token::List(parts.len()));
            parts.iter().for_each(|part| write(part, with_names, to));
        }
        Value::Map(fields) | Value::Record(_, fields) => {
            let name = if let Value::Record(name, _) = value {
                with_names.then(|| (NAME.into(), Value::Text((*name).into())))
            } else {
                None
            };
            to.token(Token::Map(fields.len() + name.iter().len()));
            for (name, part) in fields.iter().chain(&name) {
                to.token(Token::Text(name));
                write(part, with_names, to);
            }
        }
        Value::Variant(_, inner) => write(inner, with_names, to),
    }
}

/// Returns the class and the text of a time, if Python has its year.
fn time_of(time: &Time) -> Option<(&'static str, String)> {
    let naive = time.naive().filter(|naive| (1..=9999).contains(&chrono::Datelike::year(naive)))?;
    let (name, format) = match time.kind {
        TimeKind::Date => ("date", "%F"),
        TimeKind::OfDay => ("time", "%T%.6f"),
        TimeKind::Local => ("datetime", "%FT%T%.6f"),
        TimeKind::Instant => ("datetime", "%FT%T%.6f+00:00"),
    };
    Some((name, naive.format(format).to_string()))
}

/// Unlike serde, this keeps the name of a class, which chooses the branch of a union.
pub(crate) fn value<'a>(from: &mut Reader<'a>, depth: usize) -> Outcome<Value<'a>> {
    let token = from.token().map_err(Mismatch::new)?;
    let mut part = || value(from, deeper(depth)?);
    Ok(match token {
        Token::Null => Value::Null,
        Token::Bool(value) => Value::Bool(value),
        Token::Int(number) => Value::Int(number.into()),
        Token::Float(number) => Value::Float(number),
        Token::Text(text) => Value::Text(text.into()),
        Token::Bytes(bytes) => Value::Bytes(bytes.into()),
        Token::Tuple(count) | Token::List(count) | Token::Set(count) => {
            Value::List((0..count).map(|_| part()).collect::<Outcome<_>>()?)
        }
        Token::Map(count) => {
            Value::Map((0..count).map(|_| Ok((part()?.into_name()?, part()?))).collect::<Outcome<_>>()?)
        }
        Token::Record(names) => match names.split_once('\0') {
            Some((class, fields)) => {
                let fields = fields.split('\0').map(|name| Ok((name.into(), part()?)));
                Value::Record(class.rsplit([':', '.']).next().unwrap_or(class), fields.collect::<Outcome<_>>()?)
            }
            None => match (names, part()?) {
                ("int", Value::Text(digits)) => digits.parse().map_or(Value::Text(digits), Value::Int),
                ("decimal", Value::Text(digits)) => Value::Decimal(digits.into()),
                ("datetime" | "date" | "time" | "uuid", Value::Text(text)) => Value::Formatted(text),
                (_, plain) => plain,
            },
        },
    })
}
