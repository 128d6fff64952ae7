//! Reads JSON for the parsers in `millpond._parse`.
//!
//! Most documents are parsed here, without the GIL. One whose digits a double could lose is only checked, and goes on as text.

use millpond::datum::{Reader, Token, Writer};
use millpond::source::parsed_later;
use millpond::source::{MalformedRecord, RecordRef};
use millpond::{BoxError, Datum};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::{PyIndexError, PyValueError};
use pyo3::prelude::*;

use crate::convert::{self, Object};
use crate::graph::compose;

pub(crate) const DOCUMENT: Token<'_> = Token::Record("millpond.errors:_Document\0text");
const MALFORMED: Token<'_> = Token::Record("millpond.errors:_Malformed\0value\0reason");
/// Becomes a [`Read`].
pub(crate) const READ: Token<'_> = Token::Record("read\0name\0line\0partition\0offset\0value");
/// Every integer with at most this many digits fits into 64 bits.
const SAFE_DIGITS: usize = 18;

pub(crate) type Decode = fn(&RecordRef<'_>) -> Result<Datum, BoxError>;

/// With `AS_TEXT`, every document goes on as text: the type has a `Decimal`, or a class that parses itself.
pub(crate) fn parse<const AS_TEXT: bool>(record: &RecordRef<'_>) -> Result<Datum, BoxError> {
    let json = record.value().ok_or("the record has no value")?;
    let parsed = serde_json::from_slice(json);
    if !(AS_TEXT || has_long_number(json)) {
        return Ok(parsed?);
    }
    // An integer beyond the range of doubles is valid too.
    parsed.or_else(|error| serde_json::from_slice(&with_short_numbers(json)).map_err(|_| error))?;
    Ok(compose(DOCUMENT, &[record.text()?.into()]))
}

/// A long run of digits covers one of the bytes that this looks at first.
fn has_long_number(json: &[u8]) -> bool {
    let digits = |bytes: &mut dyn Iterator<Item = &u8>| bytes.take_while(|byte| byte.is_ascii_digit()).count();
    let is_long = |at: usize| digits(&mut json[..at].iter().rev()) + digits(&mut json[at..].iter()) > SAFE_DIGITS;
    (0..json.len()).step_by(SAFE_DIGITS).any(|at| json[at].is_ascii_digit() && is_long(at))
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
    let line = record.line().map_or(Token::Null, |line| Token::Int(line as i64));
    let place = [Token::Text(record.topic()), line, Token::Int(record.partition().into()), Token::Int(record.offset())];
    let mut writer = Writer::with_capacity(value.as_bytes().len() + record.topic().len() + 64);
    writer.token(READ);
    place.into_iter().for_each(|part| writer.token(part));
    writer.datum(value);
    writer.finish()
}

/// A record of a source before its parser. Python can use it as a pair of a value and its origin, which are made only then.
#[pyclass(frozen, sequence, module = "millpond._millpond")]
pub(crate) struct Read {
    /// The bytes of the fields of [`READ`].
    parts: Datum,
}

impl Read {
    /// Takes the fields from a reader.
    pub(crate) fn new(reader: &mut Reader<'_>) -> millpond::Result<Self> {
        Ok(Read { parts: Datum::from_bytes(reader.skip(READ.parts())?) })
    }

    /// Returns a reader of the value.
    pub(crate) fn reader(&self) -> Reader<'_> {
        let mut reader = self.parts.reader();
        let _ = reader.skip(4);
        reader
    }

    fn origin(&self) -> millpond::Result<String> {
        let mut reader = self.parts.reader();
        let (name, line, partition, offset) = (reader.datum()?, reader.datum()?, reader.datum()?, reader.datum()?);
        Ok(match name.as_str().unwrap_or_default() {
            path if !line.is_null() => format!("{path}, line {line}, byte {offset}"),
            "" => "received from a socket".to_owned(),
            // The name of a topic has neither.
            name if name.contains(['/', ' ']) => format!("{name}, offset {offset}"),
            topic => format!("topic {topic}, partition {partition}, offset {offset}"),
        })
    }
}

#[pymethods]
impl Read {
    fn __getitem__<'py>(&self, py: Python<'py>, index: usize) -> PyResult<Object<'py>> {
        match index {
            0 => convert::next_object(py, &mut self.reader()),
            1 => self.origin().map_err(|error| PyValueError::new_err(error.to_string()))?.into_bound_py_any(py),
            _ => Err(PyIndexError::new_err("a record of a source has a value and an origin")),
        }
    }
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
