//! [`Rows`]: encodes records as rows in the text format of `COPY`.
//!
//! A record's value is its row: columns separated by tabs, with `\N` for NULL. Its key names the columns, each name
//! followed by a zero byte. Values without a name have an empty one. A record without a key has no names at all. Its
//! [`note`] lets the sink rewrite the row when it knows the columns.

pub(crate) mod note;
mod row;

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use millpond_connector::sink::{Encode, Records, ValueOnly};
use millpond_connector::{BoxError, Error, ErrorKind, Result, json};
use serde::ser::{
    self, Impossible, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeTuple, SerializeTupleStruct,
};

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
    #[doc(hidden)]
    pub fn encode_with<T: Serialize>(record: &T, is_json: bool, out: &mut Records) -> Result<()> {
        let mut row = Row::reused(is_json);
        put(&mut row, None, record)
            .map_err(|error| Error::new(ErrorKind::Program, format!("cannot encode a record as a row: {error}")))?;
        if row.names.is_empty() {
            return Err(Error::new(ErrorKind::Program, "cannot encode a record as a row: it has no fields"));
        }
        let names = row.is_named.then_some(&row.names[..]);
        let removal = out.is_removal.then_some(layout::REMOVAL);
        out.push_noted(names, &row.values, &[removal.as_slice(), &row.layout, &[0], row.marks.as_flattened()]);
        row.keep();
        Ok(())
    }
}

/// Appends a value: as columns if it has no name and consists of fields, else as one column.
fn put<T: Serialize + ?Sized>(row: &mut Row, name: Option<&str>, value: &T) -> Result<(), Failed> {
    let of = type_name::<T>();
    match value.serialize(Column { row, name, of, is_some: false }) {
        Err(Failed::Nested) if row.is_list => Ok(()),
        Err(Failed::Nested) => {
            let json = json_of(value).map_err(|error| Failed::Other(error.to_string()))?;
            let json = String::from_utf8_lossy(&json);
            if json.starts_with('[') {
                let mut list = Row { is_list: true, ..Row::default() };
                let begins_with_pair = |part: &str| part.matches([',', ']']).take(2).eq([",", "]"]);
                // Other lists have no marks to collect.
                if json.contains("null") || note::is_datum(of) || json.split('[').any(begins_with_pair) {
                    put(&mut list, None, value)?;
                }
                row.mark(row.text_mark(of).into_iter().chain([mark::LIST]).chain(list.letters()));
            }
            row.mark([mark::NESTED]);
            escape(&json, row.column(name))
        }
        outcome => outcome,
    }
}

/// Returns JSON that a replay repeats. The maps of a datum have an order of their own.
fn json_of<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, BoxError> {
    Ok(if note::is_datum(type_name::<T>()) { serde_json::to_vec(value)? } else { json::to_vec(value)? })
}

/// Appends text, with a backslash before what has a meaning in the format.
pub(crate) fn escape(text: &str, out: &mut Vec<u8>) -> Result<(), Failed> {
    for &byte in text.as_bytes() {
        match byte {
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0 => return Err(Failed::Other("Postgres cannot store text that contains a zero byte".into())),
            byte => out.push(byte),
        }
    }
    Ok(())
}

#[derive(Debug)]
pub(crate) enum Failed {
    /// The value is a list or has fields of its own. Nothing was appended.
    Nested,
    Other(String),
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Failed::Nested => "a nested value",
            Failed::Other(what) => what,
        })
    }
}

impl std::error::Error for Failed {}

impl ser::Error for Failed {
    fn custom<T: fmt::Display>(what: T) -> Self {
        Failed::Other(what.to_string())
    }
}

/// Serializes a value into the next column, or, without a name, its fields into the next columns.
struct Column<'r, 'n> {
    row: &'r mut Row,
    name: Option<&'n str>,
    /// The name of the value's type.
    of: &'static str,
    is_some: bool,
}

impl<'r> Column<'r, '_> {
    fn text(self, value: impl fmt::Display) -> Result<(), Failed> {
        use std::io::Write;
        write!(self.row.column(self.name), "{value}").map_err(|error| Failed::Other(error.to_string()))
    }

    fn float(self, value: impl Into<f64> + fmt::Debug + Copy) -> Result<(), Failed> {
        self.row.mark(match value.into() {
            f64::INFINITY => Some(mark::INFINITY),
            f64::NEG_INFINITY => Some(mark::NEGATIVE_INFINITY),
            other => other.is_nan().then_some(mark::NAN),
        });
        // With an exponent where `Display` would print hundreds of digits.
        self.text(format_args!("{value:?}"))
    }

    /// Begins the columns for the parts of the value, unless it is one column.
    fn fields(self, open: u8) -> Result<Fields<'r>, Failed> {
        if self.name.is_some() || self.row.is_list && open == b'{' {
            return Err(Failed::Nested);
        }
        self.row.layout.push(open);
        Ok(Fields { row: self.row, rest_of_delta: None })
    }
}

macro_rules! texts {
    ($($method:ident $type:ty,)*) => {
        $(fn $method(self, value: $type) -> Result<(), Failed> {
            self.text(value)
        })*
    };
}

impl<'r> ser::Serializer for Column<'r, '_> {
    type Ok = ();
    type Error = Failed;
    type SerializeSeq = Fields<'r>;
    type SerializeTuple = Fields<'r>;
    type SerializeTupleStruct = Fields<'r>;
    type SerializeTupleVariant = Impossible<(), Failed>;
    type SerializeMap = Entries<'r>;
    type SerializeStruct = Fields<'r>;
    type SerializeStructVariant = Impossible<(), Failed>;

    texts! {
        serialize_bool bool, serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128,
        serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128,
    }

    fn serialize_f32(self, value: f32) -> Result<(), Failed> {
        self.float(value)
    }

    fn serialize_f64(self, value: f64) -> Result<(), Failed> {
        self.float(value)
    }

    fn serialize_char(self, value: char) -> Result<(), Failed> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<(), Failed> {
        if self.row.is_list {
            return Ok(());
        }
        self.row.mark(self.row.text_mark(self.of));
        escape(value, self.row.column(self.name))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Failed> {
        escape(&hex(value), self.row.column(self.name))
    }

    fn serialize_none(self) -> Result<(), Failed> {
        let Column { row, name, of, .. } = self;
        row.mark(row.is_json.then_some(mark::JSON));
        row.mark(row.is_list.then_some(mark::NULL));
        row.column(name).extend_from_slice(NULL);
        if name.is_none() && !row.is_list {
            let at = row.layout.len();
            note::missing(of, &mut row.layout);
            match row.layout[at..] {
                [layout::MISSING_VALUE] => row.layout.truncate(at),
                _ => row.layout[at - 1] = layout::NONE,
            }
        }
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Failed> {
        value.serialize(Column { of: type_name::<T>(), is_some: true, ..self })
    }

    fn serialize_unit(self) -> Result<(), Failed> {
        let null = if self.is_some { mark::JSON_NULL } else { mark::NULL };
        self.row.mark(self.row.text_mark(self.of).into_iter().chain([null]));
        self.row.column(self.name).extend_from_slice(NULL);
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Failed> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Failed> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<(), Failed> {
        self.row.mark((name == "timedelta").then_some(mark::MICROSECONDS));
        value.serialize(Column { of: type_name::<T>(), ..self })
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<(), Failed> {
        Err(Failed::Nested)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self::SerializeSeq, Failed> {
        if self.row.is_list { self.fields(b'(') } else { Err(Failed::Nested) }
    }

    fn serialize_tuple(self, _: usize) -> Result<Fields<'r>, Failed> {
        // The durations of `chrono` and `time` write such a tuple without being one. A wrapper can hide their names.
        let rest_of_delta = (!self.of.contains('(')).then_some(&["i64", "i32"][..]);
        Ok(Fields { rest_of_delta, ..self.fields(b'(')? })
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Fields<'r>, Failed> {
        self.fields(b'(')
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, Failed> {
        Err(Failed::Nested)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Entries<'r>, Failed> {
        let row = self.fields(b'{')?.row;
        Ok(Entries { unsorted: Row::reused(row.is_json), row, name: String::new(), columns: BTreeMap::new() })
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Fields<'r>, Failed> {
        self.fields(b'{')
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStructVariant, Failed> {
        Err(Failed::Nested)
    }
}

/// The fields of a struct, or the elements of a tuple, as columns.
struct Fields<'r> {
    row: &'r mut Row,
    /// The types of the elements that must still come, if this may be a `TimeDelta`.
    rest_of_delta: Option<&'static [&'static str]>,
}

impl Fields<'_> {
    fn end_tuple(self) -> Result<(), Failed> {
        let is_delta = matches!(self.rest_of_delta, Some([]));
        self.row.mark((is_delta && self.row.is_list).then_some(mark::DELTA));
        let letters = &mut self.row.layout;
        if is_delta {
            letters.truncate(letters.len() - 3);
        }
        letters.push(if is_delta { layout::DELTA } else { b')' });
        Ok(())
    }
}

impl SerializeStruct for Fields<'_> {
    type Ok = ();
    type Error = Failed;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Failed> {
        put(self.row, Some(name), value)
    }

    fn end(self) -> Result<(), Failed> {
        self.row.layout.push(b'}');
        Ok(())
    }
}

macro_rules! elements {
    ($($trait:ident $method:ident),*) => {$(
        impl $trait for Fields<'_> {
            type Ok = ();
            type Error = Failed;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failed> {
                self.rest_of_delta = self.rest_of_delta.and_then(|rest| rest.strip_prefix(&[type_name::<T>()]));
                put(self.row, None, value)
            }

            fn end(self) -> Result<(), Failed> {
                self.end_tuple()
            }
        }
    )*};
}

elements! { SerializeSeq serialize_element, SerializeTuple serialize_element, SerializeTupleStruct serialize_field }

/// The entries of a map as columns, in the order of their names. Rows with the same columns are written together, and each
/// `HashMap` has an order of its own.
struct Entries<'r> {
    row: &'r mut Row,
    name: String,
    unsorted: Row,
    /// Where `unsorted` has the text and the marks of each column.
    columns: BTreeMap<String, [Range<usize>; 2]>,
}

impl SerializeMap for Entries<'_> {
    type Ok = ();
    type Error = Failed;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Failed> {
        self.name = match serde_json::to_value(key) {
            Ok(serde_json::Value::String(name)) if !name.contains('\0') => name,
            Ok(serde_json::Value::Number(number)) => number.to_string(),
            _ => return Err(Failed::Other("the keys of a map must be names of columns".into())),
        };
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failed> {
        let all = &mut self.unsorted;
        // A first column has no tab before it.
        all.names.clear();
        let (text, marks) = (all.values.len(), all.marks.len());
        put(all, Some(&self.name), value)?;
        self.columns.insert(std::mem::take(&mut self.name), [text..all.values.len(), marks..all.marks.len()]);
        Ok(())
    }

    fn end(self) -> Result<(), Failed> {
        for (name, [text, marks]) in self.columns {
            self.row.mark(self.unsorted.marks[marks].iter().map(|[.., letter]| *letter));
            self.row.column(Some(&name)).extend_from_slice(&self.unsorted.values[text]);
        }
        self.unsorted.keep();
        self.row.layout.push(b'}');
        Ok(())
    }
}

#[cfg(test)]
mod tests;
