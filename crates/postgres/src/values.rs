//! Rewrites the text of a value for the type of its column. Numbers keep their digits: they are copied, not parsed.

use std::borrow::Cow;
use std::slice::Iter;

use millpond_connector::Doubt;
use millpond_connector::doubt::Doubts;
use millpond_connector::texts::{is_finer, is_rounded, loses_digits};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio_postgres::types::Type;

use crate::rows::note::mark;
use crate::rows::{NULL, escape};
use crate::source::interval::seconds_and_nanos;
use crate::table::Column;
use Unwritten::{Refused, Stays};

/// Maximum number of dimensions of an array in Postgres.
const DIMENSION_LIMIT: usize = 6;
const SECOND_NS: i128 = 1_000_000_000;
const DAY_US: i128 = 86_400_000_000;
/// The bits of days, hours, minutes and seconds among the fields of an interval.
const INTERVAL_FIELDS: [i32; 4] = [1 << 3, 1 << 10, 1 << 11, 1 << 12];

/// The type of a column, or of the elements of an array.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    /// Postgres reads the text as it is.
    Plain,
    /// With the bits of its mantissa.
    Float(u32),
    Json,
    Bytes,
    /// The type `"char"`, with quotes.
    Byte,
    Interval,
    /// With or without a time.
    Date,
    Time,
    Range,
}

impl Form {
    pub(crate) fn of(type_id: u32) -> Option<Form> {
        Some(match Type::from_oid(type_id)? {
            Type::JSON | Type::JSONB => Form::Json,
            Type::FLOAT4 => Form::Float(f32::MANTISSA_DIGITS),
            Type::FLOAT8 => Form::Float(f64::MANTISSA_DIGITS),
            Type::BYTEA => Form::Bytes,
            Type::CHAR => Form::Byte,
            Type::INTERVAL => Form::Interval,
            Type::DATE | Type::TIMESTAMP | Type::TIMESTAMPTZ => Form::Date,
            Type::TIME | Type::TIMETZ => Form::Time,
            _ => return None,
        })
    }
}

/// Counts the values to which a column gives a meaning that only some programs intend, by what the column is.
#[derive(Clone, Default)]
pub(crate) struct Guesses(Vec<(Doubt, &'static str, u64)>);

impl Guesses {
    fn add(&mut self, doubt: Doubt, surprise: &'static str) {
        match self.0.iter_mut().find(|(known, ..)| *known == doubt) {
            Some((.., count)) => *count += 1,
            None => self.0.push((doubt, surprise, 1)),
        }
    }

    pub(crate) fn raise(&self, doubts: &Doubts, column: &str) -> millpond_connector::Result<()> {
        self.0.iter().try_for_each(|&(doubt, surprise, count)| {
            doubts.part(column).raise(doubt, count, format_args!("column `{column}` is {surprise}"))
        })
    }
}

/// Appends a value in the format of `COPY`. One that cannot be rewritten stays as it is, for Postgres to accept or refuse.
/// Returns a reason if Postgres would accept the value with another meaning.
pub(crate) fn write(
    value: &[u8],
    marks: &[u8],
    column: &Column,
    guesses: &mut Guesses,
    out: &mut Vec<u8>,
) -> Result<(), &'static str> {
    let is_nested = marks.contains(&mark::NESTED);
    if marks.contains(&mark::MICROSECONDS) && matches!(column.form, Form::Plain | Form::Float(_)) {
        guesses.add(Doubt::DURATION_AS_NUMBER, "no interval, and gets microseconds");
    }
    if marks.contains(&mark::BYTES) && !is_nested && column.form == Form::Plain {
        guesses.add(Doubt::BYTES_AS_TEXT, "no bytea, and gets bytes");
    }
    if marks.contains(&mark::LOSSY) && !column.is_array {
        guesses.add(Doubt::NAN_AS_NULL, "given JSON, which has null for NaN and infinity");
    }
    let mut numbers = value.split(|byte| b"[]{},\"".contains(byte));
    if column.scale.is_some_and(|scale| numbers.any(|number| places(number) > Some(scale.into()))) {
        guesses.add(Doubt::CUT_DECIMAL, "a number with a scale, which rounds its values");
    }
    let count = |mark| Some(marks.iter().filter(|letter| **letter == mark).count()).filter(|count| *count > 0);
    // The mark of a list's type is its first.
    let mut writer = Writer {
        column,
        guesses,
        is_json: column.form == Form::Json && marks.first() == Some(&mark::JSON),
        is_word: marks.first() == Some(&mark::WORD),
        is_nested,
        has_digits: column.is_array || marks.contains(&mark::DIGITS),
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

/// Returns how many decimal places a number needs, unless it is zero. Tens need -1.
fn places(number: &[u8]) -> Option<i64> {
    let number = str::from_utf8(number).ok()?.trim();
    let (digits, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let last = digits.rfind(|digit| matches!(digit, '1'..='9'))? as i64;
    let point = digits.find('.').unwrap_or(digits.len()) as i64;
    Some(last - point + i64::from(last < point) - i64::from(exponent.parse::<i32>().ok()?))
}

/// Returns whether JSON has numbers, and nothing else but `null` and the commas and the end of a list.
fn is_numbers(json: &str) -> bool {
    json.bytes().any(|byte| byte.is_ascii_digit()) && json.bytes().all(|byte| b"0123456789+-.e, null]".contains(&byte))
}

/// Returns whether a text has a time whose offset from UTC is not zero.
fn has_offset(text: &str) -> bool {
    let Some((_, time)) = text.split_once(':') else { return false };
    let is_zone = |word: &str| {
        !["", "Z", "UTC", "GMT", "AM", "PM", "AD", "BC"].iter().any(|other| word.eq_ignore_ascii_case(other))
    };
    match time.split_once(['+', '-']) {
        Some((_, offset)) => offset.trim_start_matches(['0', ':']).starts_with(char::is_numeric),
        None => time.split(|letter: char| !letter.is_ascii_alphabetic()).any(is_zone),
    }
}

/// Returns whether a text is a date or a time without any zone.
fn is_local(text: &str) -> bool {
    let time = text.split_once(':').map_or("", |(_, time)| time.trim_end_matches(['A', 'P', 'M']));
    text.starts_with(char::is_numeric) && !time.contains(|letter: char| letter.is_alphabetic() || "+-".contains(letter))
}

/// Returns whether a text has a time of day other than zero.
fn is_after_midnight(text: &str) -> bool {
    let Some(colon) = text.find(':') else { return false };
    let time = text.bytes().skip(colon.saturating_sub(2)).skip_while(|byte| !byte.is_ascii_digit());
    time.take_while(|byte| byte.is_ascii_digit() || b":.".contains(byte)).any(|byte| byte > b'0' && byte != b':')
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
    guesses: &'a mut Guesses,
    is_json: bool,
    is_word: bool,
    is_nested: bool,
    /// What has the shape of a text is no float.
    has_digits: bool,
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
            Form::Json if shape == Shape::Text && (self.is_json || self.is_word && !is_document(text)) => {
                serde_json::to_string(text).or(Err(Stays))
            }
            Form::Json if shape == Shape::Text && self.is_word => {
                self.guesses.add(Doubt::TEXT_AS_DOCUMENT, "JSON, and takes the text of a value as a list or an object");
                Err(Stays)
            }
            Form::Bytes => self.bytes(text, shape),
            Form::Interval => {
                let span = self.interval(text, shape == Shape::List);
                self.check_interval(span.as_deref().unwrap_or(text));
                span
            }
            Form::Json if shape == Shape::List && self.column.is_array => {
                self.guesses
                    .add(Doubt::LIST_AS_DIMENSION, "an array of JSON, which takes a list for another dimension");
                Err(Stays)
            }
            // The list is another dimension.
            _ if shape == Shape::List && self.column.is_array => Err(Stays),
            Form::Date | Form::Time => self.moment(text),
            Form::Range if shape == Shape::List && text.ends_with(']') => {
                self.guesses.add(Doubt::RANGE_BOUNDS, "a range, which includes both ends of a pair");
                Err(Stays)
            }
            Form::Byte if text.len() > 1 => {
                self.guesses.add(Doubt::CUT_CHAR, "a \"char\", which keeps only one byte of each value");
                Err(Stays)
            }
            Form::Float(bits)
                if text.trim_start_matches('-').parse().is_ok_and(|integer| is_rounded(integer, bits)) =>
            {
                self.guesses.add(Doubt::ROUNDED_INTEGER, "a float, which rounds an integer");
                Err(Stays)
            }
            Form::Float(bits) if self.has_digits && shape == Shape::Text && loses_digits(text, bits) => {
                self.guesses.add(Doubt::CUT_DECIMAL, "a float, which rounds a decimal");
                Err(Stays)
            }
            Form::Float(_) | Form::Byte | Form::Json | Form::Plain | Form::Range => Err(Stays),
        }
    }

    fn bytes(&mut self, text: &str, shape: Shape) -> Result<String, Unwritten> {
        match shape {
            Shape::List => match serde_json::from_str::<Vec<u8>>(text) {
                Ok(bytes) => Ok(hex(&bytes)),
                Err(_) if text.strip_prefix('[').is_some_and(is_numbers) => Err(Refused(
                    "a list for a bytea needs numbers from 0 to 255. Convert it to bytes, or make the column an array",
                )),
                Err(_) if self.column.is_array || !self.is_nested => Err(Stays),
                Err(_) => {
                    self.guesses.add(
                        Doubt::LIST_AS_BYTEA,
                        "a bytea, which stores a list of anything but bytes as its JSON text",
                    );
                    Ok(hex(text.as_bytes()))
                }
            },
            Shape::Other if is_numbers(text) => Err(Refused(
                "a number is no element of a bytea[]. Put the bytes into a list, or make the column a bytea",
            )),
            // Postgres would read the backslashes of JSON as its own escapes.
            Shape::Other => Ok(hex(text.as_bytes())),
            Shape::Text => {
                if !text.starts_with("\\x") && text.contains('\\') {
                    self.guesses.add(Doubt::BYTEA_ESCAPES, "a bytea, which reads the backslashes of a text as escapes");
                }
                Err(Stays)
            }
        }
    }

    /// Postgres skips brackets in a date or a time, and guesses what its numbers mean.
    fn moment(&mut self, text: &str) -> Result<String, Unwritten> {
        if self.timedeltas.or(self.deltas).is_some() || text.starts_with(r#"{"secs":"#) {
            return Err(Refused("a duration is no date or time. Add it to one, or make the column an interval"));
        }
        if self.column.form == Form::Date {
            let date = text.trim().trim_start_matches('[').as_bytes();
            let digits = date.iter().take_while(|byte| byte.is_ascii_digit()).count();
            let has_year = || text.split([',', ']']).nth(2).is_some_and(|year| year.trim().len() == 4);
            match (digits, &date[digits..]) {
                (9.., [] | [b'.' | b']', ..]) => {
                    return Err(Refused("a number that counts from an epoch has no unit. Convert it to a date or a time"));
                }
                (1..=2, [b',', ..]) if text.starts_with('[') && !has_year() => {
                    return Err(Refused("a list for a date must begin with the year. Convert it to a date"));
                }
                (1..=2, [b',', ..] | [_, b'0'..=b'9', ..]) => self.guesses.add(Doubt::DAY_OR_MONTH, "given dates that do not begin with the year, so the server's DateStyle decides which number is the \
                     month"),
                _ => {}
            }
        } else if is_numbers(text) {
            self.guesses.add(Doubt::NUMBER_AS_TIME, "a time, which reads the number 1230 as 12:30");
        }
        let drops_offset = |of: Type| self.column.types.contains(&of.oid()) && has_offset(text);
        if drops_offset(Type::TIMESTAMP) {
            self.guesses.add(
                Doubt::DROPPED_OFFSET,
                "a timestamp without a zone, so Postgres keeps the local time of its values and drops their offsets",
            );
        } else if drops_offset(Type::DATE) {
            self.guesses.add(Doubt::DROPPED_OFFSET, "a date, so Postgres keeps the local day of its values");
        } else if drops_offset(Type::TIME) {
            self.guesses
                .add(Doubt::DROPPED_OFFSET, "a time without a zone, so Postgres drops the offsets of its values");
        }
        if [Type::TIMESTAMPTZ, Type::TIMETZ].iter().any(|of| self.column.types.contains(&of.oid())) && is_local(text) {
            self.guesses.add(Doubt::ASSUMED_ZONE, "given times without a zone, which get that of the server");
        }
        if !self.column.types.contains(&Type::DATE.oid()) {
            self.check_seconds(text);
        } else if !has_offset(text) && is_after_midnight(text) {
            self.guesses.add(Doubt::CUT_TIME, "a date, so Postgres drops the time of day");
        }
        // The name of a zone follows the offset: `+01:00[Europe/Berlin]`.
        match text.split_once('[') {
            Some((time, zone)) if !time.is_empty() && zone.ends_with(']') => Ok(time.into()),
            _ => Err(Stays),
        }
    }

    fn check_seconds(&mut self, time: &str) {
        if is_finer(time, usize::from(self.column.modifier as u16).min(6)) {
            self.guesses.add(Doubt::CUT_TIME, "less precise than its values, and rounds their seconds");
        }
    }

    /// An interval such as `hour to minute` drops its finer fields.
    fn check_interval(&mut self, text: &str) {
        let of_iso = text.split_once('T').and_then(|(_, time)| seconds_and_nanos(&format!("PT{time}")));
        let of_iso = of_iso.map(|[seconds, nanos]| hours(i128::from(seconds) * SECOND_NS + i128::from(nanos)));
        let text = of_iso.as_deref().unwrap_or(text);
        let (days, clock) = text.rsplit_once(' ').unwrap_or(("", text));
        let kept =
            INTERVAL_FIELDS.iter().rposition(|field| self.column.modifier >> 16 & field != 0).map_or(0, |at| at + 1);
        let mut dropped = [days].into_iter().chain(clock.split(':')).skip(kept);
        if clock.contains(':') && dropped.any(|field| field.contains(|digit| matches!(digit, '1'..='9'))) {
            self.guesses.add(Doubt::CUT_TIME, "an interval that drops the smaller units of its values");
        } else {
            self.check_seconds(text);
        }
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
