//! The values of Python that stand for cells, and the reverse.

use super::{Mismatch, Outcome, Time, TimeKind, Value, deeper};
use crate::datum::{Datum, Reader, Token, Writer};

/// The key under which `millpond._typed` finds the name of a record.
const NAME: &str = "\0";

/// The class that takes a value with its plain forms, and with what they stand for.
const TWOFOLD: &str = "millpond.errors:_Twofold\0plain\0meant";

/// A record becomes a `dict`.
pub fn datum(value: &Value<'_>, with_names: bool) -> Datum {
    let mut to = Output { writer: Writer::default(), with_names, form: 0, is_twofold: false };
    write(value, &mut to);
    let plain = to.writer.finish();
    if !to.is_twofold {
        return plain;
    }
    to.writer.token(Token::Record(TWOFOLD));
    to.writer.datum(&plain);
    to.form = 1;
    write(value, &mut to);
    to.writer.finish()
}

struct Output {
    writer: Writer,
    with_names: bool,
    /// Which of two forms is written.
    form: usize,
    is_twofold: bool,
}

fn write(value: &Value<'_>, to: &mut Output) {
    let mut of_class = |name, text: &str| {
        [Token::Record(name), Token::Text(text)].into_iter().for_each(|token| to.writer.token(token))
    };
    match value {
        Value::Null => to.writer.token(Token::Null),
        Value::Bool(value) => to.writer.token(Token::Bool(*value)),
        Value::Int(number) => match value.int() {
            Some(number) => to.writer.token(Token::Int(number)),
            None => of_class("int", &number.to_string()),
        },
        Value::Float(number) => to.writer.token(Token::Float(*number)),
        Value::Text(text) | Value::Formatted(text) => to.writer.token(Token::Text(text)),
        Value::Bytes(bytes) => to.writer.token(Token::Bytes(bytes)),
        Value::Decimal(digits) => of_class("decimal", digits),
        Value::Uuid(id) => of_class("uuid", &id.to_string()),
        Value::Time(time) => match time_of(time) {
            Some((name, text)) => of_class(name, &text),
            // A field that the class lacks must not fail the record.
            None => write(&Value::Int(time.count), to),
        },
        Value::List(parts) => {
            to.writer.token(Token::List(parts.len()));
            parts.iter().for_each(|part| write(part, to));
        }
        Value::Map(fields) | Value::Record(_, fields) => {
            let name = if let Value::Record(name, _) = value {
                to.with_names.then(|| (NAME.into(), Value::Text((*name).into())))
            } else {
                None
            };
            to.writer.token(Token::Map(fields.len() + name.iter().len()));
            for (name, part) in fields.iter().chain(&name) {
                to.writer.token(Token::Text(name));
                write(part, to);
            }
        }
        Value::Variant(_, inner) => write(inner, to),
        Value::Float32(number) => write(&Value::Float((*number).into()), to),
        Value::Duration(ns) => {
            to.writer.token(Token::Record("timedelta"));
            write(&Value::Int(ns.div_euclid(1000)), to);
        }
        Value::Twofold(forms) => {
            to.is_twofold = true;
            write(&forms[to.form], to);
        }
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
pub fn value<'a>(from: &mut Reader<'a>, depth: usize) -> Outcome<Value<'a>> {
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
            // The details are the other form of a member, or the other names of fields.
            Some(("detailed", _)) => match (part()?, part()?) {
                (Value::Text(aliases), Value::Record(name, fields)) => {
                    let renamed = aliases
                        .split('\0')
                        .zip(&fields)
                        .map(|(alias, (_, part))| (alias.to_owned().into(), part.clone()))
                        .collect();
                    Value::Record(name, fields).meaning(Value::Record(name, renamed))
                }
                (other, plain) => plain.meaning(other),
            },
            Some((class, fields)) => {
                let fields = fields.split('\0').map(|name| Ok((name.into(), part()?)));
                Value::Record(class.rsplit([':', '.']).next().unwrap_or(class), fields.collect::<Outcome<_>>()?)
            }
            None => match (names, part()?) {
                ("int", Value::Text(digits)) => digits.parse().map_or(Value::Text(digits), Value::Int),
                ("decimal", Value::Text(digits)) => Value::Decimal(digits.into()),
                ("datetime" | "date" | "time" | "uuid", Value::Text(text)) => Value::Formatted(text),
                ("timedelta", Value::Int(us)) => Value::Int(us).lasting(us * 1000),
                (_, plain) => plain,
            },
        },
    })
}
