//! [`Rows`]: encodes records as rows in the text format of `COPY`.
//!
//! A record's value is its row: columns separated by tabs, with `\N` for NULL. Its key names the columns, each name
//! followed by a zero byte. Values without a name have an empty one. A record without a key has no names at all. Its
//! [`note`] lets the sink rewrite the row when it knows the columns.

pub(crate) mod note;
mod row;

use std::any::type_name;
use std::ops::Range;

use millpond_connector::json::Written;
use millpond_connector::sink::{Encode, Records, ValueOnly};
use millpond_connector::walk::{About, Group, Kind, Label, Mismatch, Outcome, Scalar, Visit, names, walk};
use millpond_connector::{Error, ErrorKind, Result};
use serde::Serialize;
use serde_json::Number;

use crate::values::hex;
use note::{layout, mark};
use row::Row;

pub(crate) const NULL: &[u8] = b"\\N";

/// Encodes each record as a row of a table. [`PostgresSink`](crate::PostgresSink) uses it.
///
/// The fields of a struct and the entries of a map are columns with the same names. The elements of a tuple have no
/// names; they fill the columns of the table from the left, or those chosen with
/// [`columns`](crate::PostgresSink::columns). Both can be mixed: `(String, Stats)` is a column without a name, followed by
/// the fields of `Stats`.
///
/// ```
/// use millpond::postgres::Rows;
/// use millpond::sink::{Encode, Records};
///
/// let mut rows = Records::new();
/// Rows.encode(&("ada", 7), &mut rows)?;
/// assert_eq!(rows.iter().next().and_then(|row| row.value()), Some(&b"ada\t7"[..]));
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct Rows;

impl<T: Serialize> Encode<T, ValueOnly> for Rows {
    fn encode(&self, record: &T, out: &mut Records) -> Result<()> {
        Rows::encode_with(record, false, out)
    }
}

impl Rows {
    /// With `is_json`, each value is written as a `serde_json::Value` is. It is for Python, which has no such type.
    pub fn encode_with<T: Serialize>(record: &T, is_json: bool, out: &mut Records) -> Result<()> {
        let mut row = Row::reused(is_json);
        put(&mut row, None, record)
            .map_err(|error| Error::new(ErrorKind::Program, format!("cannot encode a record as a row: {error}")))?;
        if row.names.is_empty() {
            return Err(Error::new(ErrorKind::Program, "cannot encode a record as a row: it has no fields"));
        }
        let names = row.is_named.then_some(&row.names[..]);
        let removal = out.is_removal.then_some(layout::REMOVAL);
        out.push_noted(
            names,
            &row.values,
            &[removal.as_slice(), &row.layout, &row.skipped, &[0], row.marks.as_flattened()],
        );
        row.keep();
        Ok(())
    }
}

/// Appends a value: as columns if it has no name and consists of fields, else as one column.
#[inline]
fn put<T: Serialize + ?Sized>(row: &mut Row, name: Option<&str>, value: &T) -> Outcome<()> {
    let mut column = Column { row, name, parts: Parts::None };
    walk(value, &mut column)?;
    let parts = column.parts;
    match parts {
        Parts::None => Ok(()),
        Parts::Nested if row.is_list => Ok(()),
        Parts::Nested => put_json(row, name, type_name::<T>(), Written::of(value), &|list| put(list, None, value)),
        parts => {
            parts.end(row);
            Ok(())
        }
    }
}

/// `elements` collects the marks of a list.
fn put_json(
    row: &mut Row,
    name: Option<&str>,
    of: &str,
    json: Result<Written>,
    elements: &dyn Fn(&mut Row) -> Outcome<()>,
) -> Outcome<()> {
    let json = json.map_err(Mismatch::new)?;
    // The maps of a datum have an order of their own.
    let json = if names::is_datum(of) { json.text } else { json.into_sorted() };
    let json = String::from_utf8_lossy(&json);
    if json.starts_with('[') {
        let mut list = Row { is_list: true, ..Row::default() };
        let begins_with_pair = |part: &str| part.matches([',', ']']).take(2).eq([",", "]"]);
        // Other lists have no marks to collect.
        if json.contains("null") || names::is_datum(of) || json.split('[').any(begins_with_pair) {
            elements(&mut list)?;
        }
        row.mark(row.text_mark(of).into_iter().chain([mark::LIST]).chain(list.letters()));
    }
    row.mark([mark::NESTED]);
    escape(&json, row.column(name))
}

/// Appends text, with a backslash before what has a meaning in the format.
pub(crate) fn escape(text: &str, out: &mut Vec<u8>) -> Outcome<()> {
    if text.bytes().all(|byte| byte >= b' ' && byte != b'\\') {
        out.extend_from_slice(text.as_bytes());
        return Ok(());
    }
    for &byte in text.as_bytes() {
        match byte {
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0 => return Err(Mismatch::new("Postgres cannot store text that contains a zero byte")),
            byte => out.push(byte),
        }
    }
    Ok(())
}

/// Puts a value into the next column, or, without a name, its parts into the next columns.
struct Column<'r> {
    row: &'r mut Row,
    name: Option<&'r str>,
    parts: Parts,
}

enum Parts {
    None,
    /// The value is a list or has fields of its own, and gets one column.
    Nested,
    Fields,
    /// With the types that must still come, if this may be a `TimeDelta`.
    Elements(Option<&'static [&'static str]>),
    Entries(Box<Entries>),
}

/// The entries of a map become columns in the order of their names. Rows with the same columns are written together, and each
/// `HashMap` has an order of its own.
struct Entries {
    names: Names,
    unsorted: Row,
    /// Where `names` has the name of each column, and where `unsorted` has its text and its marks.
    columns: Vec<[Range<usize>; 3]>,
}

/// The keys of a map, one after the other.
struct Names(String);

impl Visit for Names {
    fn scalar(&mut self, key: Scalar<'_>, _: About) -> Outcome<()> {
        let number = match key {
            Scalar::Text(name) if !name.contains('\0') => {
                self.0.push_str(name);
                return Ok(());
            }
            Scalar::Unsigned(number) => Number::from_u128(number),
            Scalar::Negative(number) => Number::from_i128(number),
            Scalar::F32(number) => Number::from_f64(number.into()),
            Scalar::F64(number) => Number::from_f64(number),
            _ => None,
        };
        number.map(|number| self.0.push_str(&number.to_string())).ok_or_else(no_name)
    }

    fn open(&mut self, _: Group, _: About) -> Outcome<()> {
        Err(no_name())
    }

    fn part<T: Serialize + ?Sized>(&mut self, _: Label, _: &T) -> Outcome<()> {
        Err(no_name())
    }
}

fn no_name() -> Mismatch {
    Mismatch::new("the keys of a map must be names of columns")
}

impl Parts {
    fn end(self, row: &mut Row) {
        let end = match self {
            Parts::Elements(Some([])) => {
                row.mark(row.is_list.then_some(mark::DELTA));
                row.layout.truncate(row.layout.len() - 3);
                layout::DELTA
            }
            Parts::Elements(_) => b')',
            Parts::Entries(entries) => {
                let Entries { names, unsorted, mut columns } = *entries;
                let name_of = |[name, ..]: &[Range<usize>; 3]| &names.0[name.clone()];
                // Of entries with the same name, the last one counts.
                columns.reverse();
                columns.sort_by_key(name_of);
                columns.dedup_by_key(|column| name_of(column));
                for [name, text, marks] in columns {
                    row.mark(unsorted.marks[marks].iter().map(|[.., letter]| *letter));
                    row.column(Some(&names.0[name])).extend_from_slice(&unsorted.values[text]);
                }
                unsorted.keep();
                b'}'
            }
            _ => b'}',
        };
        row.layout.push(end);
    }
}

impl Column<'_> {
    fn null(&mut self, about: About) {
        let Column { row, name, .. } = self;
        if about.kind != Kind::None {
            row.mark(row.text_mark(about.of).into_iter().chain([if about.is_some {
                mark::JSON_NULL
            } else {
                mark::NULL
            }]));
            return row.column(*name).extend_from_slice(NULL);
        }
        row.mark(row.is_json.then_some(mark::JSON));
        row.mark(row.is_list.then_some(mark::NULL));
        row.column(*name).extend_from_slice(NULL);
        if name.is_none() && !row.is_list {
            let at = row.layout.len();
            note::missing(about.of, &mut row.layout);
            match row.layout[at..] {
                [layout::MISSING_VALUE] => row.layout.truncate(at),
                _ => row.layout[at - 1] = layout::NONE,
            }
        }
    }
}

fn float_mark(number: f64) -> Option<u8> {
    match number {
        f64::INFINITY => Some(mark::INFINITY),
        f64::NEG_INFINITY => Some(mark::NEGATIVE_INFINITY),
        other => other.is_nan().then_some(mark::NAN),
    }
}

impl Visit for Column<'_> {
    fn scalar(&mut self, scalar: Scalar<'_>, about: About) -> Outcome<()> {
        self.row.mark(match scalar {
            Scalar::Text(_) if self.row.is_list => return Ok(()),
            Scalar::Text(_) => self.row.text_mark(about.of),
            Scalar::Bytes(_) => Some(mark::BYTES),
            Scalar::F32(number) => float_mark(number.into()),
            Scalar::F64(number) => float_mark(number),
            _ => (about.kind == Kind::Microseconds).then_some(mark::MICROSECONDS),
        });
        match scalar {
            Scalar::Null => self.null(about),
            Scalar::Text(text) => escape(text, self.row.column(self.name))?,
            Scalar::Bytes(bytes) => escape(&hex(bytes), self.row.column(self.name))?,
            _ => scalar.write_text(self.row.column(self.name)),
        }
        Ok(())
    }

    fn open(&mut self, group: Group, about: About) -> Outcome<()> {
        self.parts = match (group, self.row.is_list) {
            _ if self.name.is_some() || matches!(about.kind, Kind::Variant(_)) => Parts::Nested,
            (Group::Tuple, _) | (Group::List | Group::Set { .. }, true) => {
                Parts::Elements((about.kind == Kind::LikeDelta).then_some(names::DELTA))
            }
            (Group::Record(_), false) => Parts::Fields,
            (Group::Map, false) => Parts::Entries(Box::new(Entries {
                names: Names(String::with_capacity(128)),
                unsorted: Row::reused(self.row.is_json),
                columns: Vec::new(),
            })),
            _ => Parts::Nested,
        };
        self.row.layout.extend(match self.parts {
            Parts::Nested => None,
            Parts::Elements(_) => Some(b'('),
            _ => Some(b'{'),
        });
        Ok(())
    }

    #[inline]
    fn part<T: Serialize + ?Sized>(&mut self, label: Label, value: &T) -> Outcome<()> {
        match (&mut self.parts, label) {
            (Parts::Fields, Label::Field(name)) => put(self.row, Some(name), value)?,
            (Parts::Elements(rest), _) => {
                *rest = rest.and_then(|rest| rest.strip_prefix(&[type_name::<T>()]));
                put(self.row, None, value)?;
            }
            (Parts::Entries(entries), Label::Key { .. }) => walk(value, &mut entries.names)?,
            (Parts::Entries(entries), _) => {
                let all = &mut entries.unsorted;
                // A first column has no tab before it.
                all.names.clear();
                let (text, marks) = (all.values.len(), all.marks.len());
                let name = entries.columns.last().map_or(0, |[name, ..]| name.end)..entries.names.0.len();
                put(all, Some(&entries.names.0[name.clone()]), value)?;
                entries.columns.push([name, text..all.values.len(), marks..all.marks.len()]);
            }
            _ => {}
        }
        Ok(())
    }

    fn skipped(&mut self, field: &'static str) -> Outcome<()> {
        if matches!(self.parts, Parts::Fields) {
            self.row.skipped.extend([layout::SKIPPED].into_iter().chain(field.bytes()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
