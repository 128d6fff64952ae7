//! Rewrites the text of a value for the type of its column. Numbers keep their digits: they are copied, not parsed.

use std::borrow::Cow;
use std::slice::Iter;

use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio_postgres::types::Type;

use crate::rows::note::mark;
use crate::rows::{NULL, escape};
use crate::table::Column;
use crate::zones::{has_offset, in_utc};
use Unwritten::{Refused, Stays};

/// Maximum number of dimensions of an array in Postgres.
const DIMENSION_LIMIT: usize = 6;
const SECOND_NS: i128 = 1_000_000_000;
const DAY_US: i128 = 86_400_000_000;

/// The type of a column, or of the elements of an array.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    /// Postgres reads the text as it is.
    Plain,
    Json,
    Bytes,
    Interval,
    /// With or without a time.
    Date {
        /// Postgres would keep the local time of a value, and drop its offset.
        needs_utc: bool,
    },
    Time {
        needs_utc: bool,
    },
    Range,
}

impl Form {
    pub(crate) fn of(type_id: u32) -> Option<Form> {
        Some(match Type::from_oid(type_id)? {
            Type::JSON | Type::JSONB => Form::Json,
            Type::BYTEA => Form::Bytes,
            Type::INTERVAL => Form::Interval,
            Type::DATE | Type::TIMESTAMPTZ => Form::Date { needs_utc: false },
            Type::TIMESTAMP => Form::Date { needs_utc: true },
            Type::TIMETZ => Form::Time { needs_utc: false },
            Type::TIME => Form::Time { needs_utc: true },
            _ => return None,
        })
    }
}

/// Appends a value in the format of `COPY`. One that cannot be rewritten stays as it is, for Postgres to accept or refuse.
/// Returns a reason if Postgres would accept the value with another meaning.
pub(crate) fn write(value: &[u8], marks: &[u8], column: &Column, out: &mut Vec<u8>) -> Result<(), &'static str> {
    let is_nested = marks.contains(&mark::NESTED);
    if marks.contains(&mark::MICROSECONDS) && column.form == Form::Plain {
        return Err("a duration has no unit there. Convert it with total_seconds(), or make the column an interval");
    }
    if marks.contains(&mark::BYTES) && !is_nested && column.form == Form::Plain {
        return Err("it would store bytes as hexadecimal digits. Decode them, or make the column a bytea");
    }
    let count = |mark| Some(marks.iter().filter(|letter| **letter == mark).count()).filter(|count| *count > 0);
    // The mark of a list's type is its first.
    let mut writer = Writer {
        column,
        is_json: column.form == Form::Json && marks.first() == Some(&mark::JSON),
        is_word: marks.first() == Some(&mark::WORD),
        is_nested,
        timedeltas: count(mark::MICROSECONDS),
        deltas: count(mark::DELTA),
        marks: marks.iter(),
    };
    let rewritten = match value {
        NULL if writer.is_json && (column.is_not_null || marks.contains(&mark::JSON_NULL)) => Ok("null".to_owned()),
        NULL => Err(Stays),
        _ if column.is_array => writer.array(&unescape(value), 1),
        _ if column.form == Form::Plain || is_nested && column.form == Form::Json => Err(Stays),
        _ if marks.contains(&mark::LIST) => writer.single(&unescape(value), Shape::List),
        _ => writer.single(&unescape(value), if is_nested { Shape::Other } else { Shape::Text }),
    };
    if column.form == Form::Interval && rewritten.is_ok() && writer.deltas > Some(0) {
        return Err("a duration is no array. Put it into a list, or make the column an interval");
    }
    let start = out.len();
    match rewritten {
        Err(Refused(why)) => return Err(why),
        Ok(text) if escape(&text, out).is_ok() => {}
        _ => {
            out.truncate(start);
            out.extend_from_slice(value);
        }
    }
    Ok(())
}

/// Returns whether JSON has numbers, and nothing else but `null` and the commas and the end of a list.
fn is_numbers(json: &str) -> bool {
    json.bytes().any(|byte| byte.is_ascii_digit()) && json.bytes().all(|byte| b"0123456789+-.e, null]".contains(&byte))
}

/// What the text of a value, or of an element, stands for.
#[derive(Clone, Copy, PartialEq)]
enum Shape {
    Text,
    List,
    /// Any other JSON.
    Other,
}

/// Why a value gets no new text.
enum Unwritten {
    Stays,
    Refused(&'static str),
}

struct Writer<'a> {
    column: &'a Column,
    is_json: bool,
    is_word: bool,
    is_nested: bool,
    /// How many numbers of microseconds are still to come, if the value has any.
    timedeltas: Option<usize>,
    /// The same for pairs of seconds and nanoseconds.
    deltas: Option<usize>,
    /// The marks after that of the last `null`.
    marks: Iter<'a, u8>,
}

/// A `TimeDelta` is a list of these, and a `Duration` a struct.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Seconds {
    secs: i64,
    nanos: i32,
}

impl Writer<'_> {
    fn single(&mut self, text: &str, shape: Shape) -> Result<String, Unwritten> {
        match self.column.form {
            Form::Json if shape == Shape::Text && (self.is_json || self.is_word) => {
                serde_json::to_string(text).or(Err(Stays))
            }
            Form::Bytes => self.bytes(text, shape),
            Form::Interval => self.interval(text, shape == Shape::List),
            // The list is another dimension.
            _ if shape == Shape::List && self.column.is_array => Err(Stays),
            Form::Date { needs_utc } | Form::Time { needs_utc } => self.moment(text, needs_utc),
            Form::Range if shape == Shape::List && text.ends_with(']') => {
                Err(Refused("a pair does not say whether the range includes its ends. Write a text such as `[1,5)`"))
            }
            Form::Json | Form::Plain | Form::Range => Err(Stays),
        }
    }

    fn bytes(&self, text: &str, shape: Shape) -> Result<String, Unwritten> {
        match shape {
            Shape::List => match serde_json::from_str::<Vec<u8>>(text) {
                Ok(bytes) => Ok(hex(&bytes)),
                Err(_) if text.strip_prefix('[').is_some_and(is_numbers) => Err(Refused(
                    "a list for a bytea needs numbers from 0 to 255. Convert it to bytes, or make the column an array",
                )),
                Err(_) if self.column.is_array || !self.is_nested => Err(Stays),
                Err(_) => Err(Refused("the elements of a list are no bytes. Make the column an array or a jsonb")),
            },
            Shape::Other if is_numbers(text) => Err(Refused(
                "a number is no element of a bytea[]. Put the bytes into a list, or make the column a bytea",
            )),
            // Postgres would read the backslashes of JSON as its own escapes.
            Shape::Other => Ok(hex(text.as_bytes())),
            Shape::Text => Err(Stays),
        }
    }

    /// Postgres skips brackets in a date or a time, and guesses what its numbers mean.
    fn moment(&self, text: &str, needs_utc: bool) -> Result<String, Unwritten> {
        if self.timedeltas.or(self.deltas).is_some() || text.starts_with(r#"{"secs":"#) {
            return Err(Refused("a duration is no date or time. Add it to one, or make the column an interval"));
        }
        if matches!(self.column.form, Form::Date { .. }) {
            let date = text.trim().trim_start_matches('[').as_bytes();
            let digits = date.iter().take_while(|byte| byte.is_ascii_digit()).count();
            match (digits, &date[digits..]) {
                (9.., [] | [b'.' | b']', ..]) => {
                    return Err(Refused(
                        "a number that counts from an epoch has no unit. Convert it to a date or a time",
                    ));
                }
                (1..=2, [b',', ..] | [_, b'0'..=b'9', ..]) => {
                    return Err(Refused(
                        "a date must begin with the year, or Postgres guesses which number is the month. Convert it to a date",
                    ));
                }
                _ => {}
            }
        } else if is_numbers(text) {
            return Err(Refused("a number has no unit. Convert it to a time"));
        }
        // The name of a zone follows the offset: `+01:00[Europe/Berlin]`.
        let named = text.split_once('[').filter(|(time, zone)| !time.is_empty() && zone.ends_with(']'));
        let time = named.map_or(text, |(time, _)| time);
        if !(needs_utc && has_offset(time)) {
            return named.map(|_| time.into()).ok_or(Stays);
        }
        if self.column.has_local_keys {
            return Err(Refused(
                "a time in the key has an offset. Existing rows may have its local time, and would be missed by its time in UTC. \
                 Remove the offset to keep these keys, or convert the time to UTC",
            ));
        }
        in_utc(time).ok_or(Refused(
            "it has no zone, and a time cannot be converted to UTC. Write it like `2026-12-31T10:00:00+01:00`, or give the column a zone",
        ))
    }

    fn interval(&mut self, text: &str, is_list: bool) -> Result<String, Unwritten> {
        const MIXED: Unwritten = Refused("a list has numbers without a unit beside a duration. Make each a duration");
        if let (Some(left), Ok(us)) = (&mut self.timedeltas, text.parse::<i128>()) {
            *left = left.checked_sub(1).ok_or(MIXED)?;
            // With days, as Python counts them.
            return Ok(format!("{} days {}", us.div_euclid(DAY_US), hours(us.rem_euclid(DAY_US) * 1000)));
        }
        let seconds = serde_json::from_str(text);
        let ns = seconds.map(|Seconds { secs, nanos }| i128::from(secs) * SECOND_NS + i128::from(nanos));
        match (ns, &mut self.deltas) {
            (Ok(ns), _) if text.starts_with('{') => Ok(hours(ns)),
            (Ok(ns), Some(left)) if is_list => {
                *left = left.checked_sub(1).ok_or(MIXED)?;
                Ok(hours(ns))
            }
            _ if is_list && self.column.is_array || !is_document(text) => Err(Stays),
            // Postgres would skip the brackets, and read a number as seconds.
            _ => Err(Refused("a list or a map is no interval. Write a duration, or a text such as `5 days`")),
        }
    }

    /// Returns the literal of an array, if `json` is a list.
    fn array(&mut self, json: &str, dimension: usize) -> Result<String, Unwritten> {
        let mut rest = json.strip_prefix('[').filter(|_| dimension <= DIMENSION_LIMIT).ok_or(Stays)?.trim();
        let mut out = String::from("{");
        while rest != "]" {
            if out.len() > 1 {
                rest = rest.strip_prefix(',').ok_or(Stays)?.trim_start();
                out.push(',');
            }
            let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
            values.next().and_then(Result::ok).ok_or(Stays)?;
            let (element, after) = rest.split_at(values.byte_offset());
            out += &self.element(element, dimension)?;
            rest = after.trim_start();
        }
        Ok(out + "}")
    }

    fn element(&mut self, json: &str, dimension: usize) -> Result<String, Unwritten> {
        if json == "null" {
            return Ok(self.marks.find_map(|letter| instead_of_null(*letter, self.is_json)).unwrap_or("NULL").into());
        }
        let shape = match json.as_bytes() {
            [b'"', ..] if !self.is_json => Shape::Text,
            [b'[', ..] if !self.is_json => Shape::List,
            _ => Shape::Other,
        };
        let text: String = if shape == Shape::Text { serde_json::from_str(json).or(Err(Stays))? } else { json.into() };
        let text = match self.single(&text, shape) {
            Err(Stays) if shape == Shape::List => return self.array(json, dimension + 1),
            Err(Stays) => text,
            other => other?,
        };
        Ok(format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")))
    }
}

fn is_document(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fn instead_of_null(letter: u8, is_json: bool) -> Option<&'static str> {
    match letter {
        mark::JSON_NULL if is_json => Some("\"null\""),
        mark::NULL | mark::JSON_NULL => Some("NULL"),
        mark::NAN => Some("NaN"),
        mark::INFINITY => Some("Infinity"),
        mark::NEGATIVE_INFINITY => Some("-Infinity"),
        _ => None,
    }
}

/// Returns an interval without days, whose length depends on the time zone. The sign makes every `IntervalStyle` read it alike.
fn hours(ns: i128) -> String {
    let (sign, seconds, rest_ns) = (if ns < 0 { '-' } else { '+' }, ns.abs() / SECOND_NS, ns.abs() % SECOND_NS);
    format!("{sign}{}:{:02}:{:02}.{rest_ns:09}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Returns the text form of `bytea`.
pub(crate) fn hex(bytes: &[u8]) -> String {
    let digits =
        bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|digit| b"0123456789abcdef"[usize::from(digit)]);
    "\\x".chars().chain(digits.map(char::from)).collect()
}

fn unescape(value: &[u8]) -> Cow<'_, str> {
    let text = String::from_utf8_lossy(value);
    if !text.contains('\\') {
        return text;
    }
    let parts = text.split("\\\\").map(|part| part.replace("\\n", "\n").replace("\\r", "\r").replace("\\t", "\t"));
    parts.collect::<Vec<_>>().join("\\").into()
}
