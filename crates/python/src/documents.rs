//! Reads JSON for the parsers in `millpond._parse`.
//!
//! Most documents are parsed here, without the GIL. One whose digits a double could lose is only checked, and goes on as text.

use millpond::datum::Token;
use millpond::source::{MalformedRecord, RecordRef};
use millpond::{BoxError, Datum};
use millpond_connector::source::parsed_later;
use pyo3::prelude::*;

use crate::graph::compose;

const DOCUMENT: Token<'_> = Token::Record("millpond.errors:_Document\0text");
const MALFORMED: Token<'_> = Token::Record("millpond.errors:_Malformed\0value\0reason");
/// Every integer with at most this many digits fits into 64 bits.
const SAFE_DIGITS: usize = 18;

pub(crate) type Decode = fn(&RecordRef<'_>) -> Result<Datum, BoxError>;

/// With `AS_TEXT`, every document goes on as text: the type has a `Decimal`, or a class that parses itself.
pub(crate) fn parse<const AS_TEXT: bool>(record: &RecordRef<'_>) -> Result<Datum, BoxError> {
    let json = record.value().ok_or("the record has no value")?;
    let parsed = serde_json::from_slice(json);
    let has_long_number = || json.split(|byte| !byte.is_ascii_digit()).any(|digits| digits.len() > SAFE_DIGITS);
    if !(AS_TEXT || has_long_number()) {
        return Ok(parsed?);
    }
    // An integer beyond the range of doubles is valid too.
    parsed.or_else(|error| serde_json::from_slice(&with_short_numbers(json)).map_err(|_| error))?;
    Ok(compose(DOCUMENT, &[record.text()?.into()]))
}

pub(crate) fn read<const AS_TEXT: bool>(record: &RecordRef<'_>) -> Result<Datum, BoxError> {
    Ok(with_origin(&parse::<AS_TEXT>(record)?, record))
}

pub(crate) fn read_or_mark<const AS_TEXT: bool>(record: &RecordRef<'_>) -> Result<Datum, BoxError> {
    let value = parse::<AS_TEXT>(record).unwrap_or_else(|error| {
        let is_foreign = record.line().is_some() && record.text().is_err();
        let advice = "If the file is not UTF-8, set `encoding`";
        if record.line().is_some() && record.topic().ends_with(".csv") {
            return marked(record, &format!("{error}. For CSV, pass format=\"csv\""));
        }
        marked(record, &if is_foreign { format!("{error}. {advice}") } else { record.explain(error) })
    });
    Ok(with_origin(&value, record))
}

/// The parser in Python raises an exception for a malformed record, so that `split_errors` covers it.
pub(crate) fn marked(record: &RecordRef<'_>, reason: &str) -> Datum {
    let value = record.utf8().map_or_else(|_| record.value().map_or(Token::Null, Token::Bytes), Token::Text);
    compose(MALFORMED, &[value.into(), reason.into()])
}

/// Marks what never reaches a decoder: a line that is too long, or a fault of a whole file.
pub(crate) fn of_fault(fault: MalformedRecord) -> Datum {
    let record = RecordRef::new("", 0, 0, fault.value.as_deref());
    Datum::pair(&marked(&record, &fault.reason), &fault.origin.as_str().into())
}

/// Every value has its origin, because only Python finds out whether it fits its type.
pub(crate) fn with_origin(value: &Datum, record: &RecordRef<'_>) -> Datum {
    let origin = match (record.topic(), record.line(), record.offset()) {
        (path, Some(line), byte) => format!("{path}, line {line}, byte {byte}"),
        ("", ..) => "received from a socket".to_owned(),
        // The name of a topic has neither.
        (name, _, offset) if name.contains(['/', ' ']) => format!("{name}, offset {offset}"),
        (topic, _, offset) => format!("topic {topic}, partition {}, offset {offset}", record.partition()),
    };
    Datum::pair(value, &origin.as_str().into())
}

/// Counts a record that the parser in Python has refused. It has a reason if it is skipped.
#[pyfunction]
pub(crate) fn note_malformed(origin: &str, reason: Option<&str>) {
    parsed_later::note_malformed(origin, 1);
    reason.into_iter().for_each(|reason| parsed_later::note_skipped(origin, reason, 1));
}

fn with_short_numbers(json: &[u8]) -> Vec<u8> {
    let runs = json.chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit());
    runs.flat_map(|run| run.iter().take(SAFE_DIGITS)).copied().collect()
}
