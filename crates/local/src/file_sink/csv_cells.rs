//! Divides a record into named cells. The serializer of the `csv` crate goes by position, so a skipped field would shift the rest.
//!
//! The key of an encoded record has [`MARK`] and the labels of its cells, and the value has their texts. Neither depends on the
//! options of the sink, so a program can correct these before a replay.

use std::any::type_name;
use std::fmt::{self, Display};
use std::io::Write;

use serde::ser::{self, Impossible, Serialize, Serializer};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::json;
use millpond_connector::sink::{Encode, Records, ValueOnly};

/// Encodes records for [`FileSink::csv`](super::FileSink::csv).
#[derive(Clone, Copy, Debug, Default)]
pub struct CsvCells;

pub(super) const MARK: &[u8] = b"\xffCSV";
/// The first byte of a label is one of these three, and a name follows. This is a field, or an entry of a map.
pub(super) const NAMED: u8 = 0;
/// An element of a tuple, or a single value.
pub(super) const UNNAMED: u8 = 1;
/// `None` or an empty collection in place of an element. In other records, it may be any number of cells.
pub(super) const MISSING: u8 = 2;

impl<T: Serialize> Encode<T, ValueOnly> for CsvCells {
    fn encode(&self, record: &T, out: &mut Records) -> Result<()> {
        let mut row = Row { labels: Vec::with_capacity(128), texts: Vec::with_capacity(128), path: Vec::new() };
        row.labels.extend_from_slice(MARK);
        row.add(None, record)
            .map_err(|error| Error::new(ErrorKind::Program, "cannot encode a record as CSV").with_source(error))?;
        out.push(Some(&row.labels), Some(&row.texts));
        Ok(())
    }
}

/// Appends what `write` writes, after its length.
fn frame(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    write(out);
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Returns the labels or the texts of a record.
pub(super) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (frame, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        Some(frame)
    })
}

#[derive(Default)]
struct Row {
    labels: Vec<u8>,
    texts: Vec<u8>,
    /// The position in nested tuples, from 1.
    path: Vec<usize>,
}

impl Row {
    /// Adds one cell for a value with a name, and any number for one without.
    fn add<T: Serialize + ?Sized>(&mut self, name: Option<&[u8]>, value: &T) -> Outcome {
        match value.serialize(Value { row: self, name }) {
            Err(Refusal::Nested) => {
                Value { row: self, name }.serialize_bytes(&json::to_vec(value).map_err(ser::Error::custom)?)
            }
            outcome => outcome,
        }
    }
}

fn text_of<T: Serialize + ?Sized>(value: &T) -> Outcome<Vec<u8>> {
    let mut row = Row::default();
    row.add(Some(b""), value)?;
    Ok(frames(&row.texts).next().unwrap_or_default().to_vec())
}

#[derive(Debug)]
enum Refusal {
    /// The value has parts, but gets one cell.
    Nested,
    Failed(String),
}

type Outcome<T = ()> = Result<T, Refusal>;

impl Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Refusal::Failed(why) = self { why } else { "a cell cannot have parts" })
    }
}

impl std::error::Error for Refusal {}

impl ser::Error for Refusal {
    fn custom<T: Display>(why: T) -> Self {
        Refusal::Failed(why.to_string())
    }
}

struct Value<'a> {
    row: &'a mut Row,
    name: Option<&'a [u8]>,
}

impl<'a> Value<'a> {
    /// `kind` counts if the cell has no name.
    fn cell(self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> Outcome {
        let Row { labels, texts, path } = self.row;
        frame(labels, |label| {
            label.push(if self.name.is_some() { NAMED } else { kind });
            match self.name {
                Some(name) => label.extend_from_slice(name),
                None if path.is_empty() => label.extend_from_slice(b"value"),
                None => path.iter().for_each(|position| drop(write!(label, "_{position}"))),
            }
        });
        frame(texts, write);
        Ok(())
    }

    fn parts(self) -> Outcome<Parts<'a>> {
        match self.name {
            Some(_) => Err(Refusal::Nested),
            None => Ok(Parts {
                start: self.row.texts.len(),
                row: self.row,
                elements: 0,
                key: Vec::new(),
                unordered: Vec::new(),
            }),
        }
    }
}

type Name = &'static str;

macro_rules! scalars {
    ($format:literal: $($method:ident($type:ty))*) => {$(
        fn $method(self, value: $type) -> Outcome {
            self.cell(UNNAMED, |text| drop(write!(text, $format, value)))
        }
    )*};
}

impl<'a> Serializer for Value<'a> {
    type Ok = ();
    type Error = Refusal;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeTupleVariant = Impossible<(), Refusal>;
    type SerializeStructVariant = Impossible<(), Refusal>;

    scalars! { "{}":
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128) serialize_bool(bool)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128) serialize_char(char)
    }
    scalars! { "{:?}": serialize_f32(f32) serialize_f64(f64) }

    fn serialize_str(self, value: &str) -> Outcome {
        self.serialize_bytes(value.as_bytes())
    }
    fn serialize_bytes(self, value: &[u8]) -> Outcome {
        self.cell(UNNAMED, |text| text.extend_from_slice(value))
    }
    fn serialize_none(self) -> Outcome {
        self.cell(MISSING, |_| ())
    }
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Outcome {
        value.serialize(self)
    }
    fn serialize_unit(self) -> Outcome {
        self.serialize_none()
    }
    fn serialize_unit_struct(self, _: Name) -> Outcome {
        self.serialize_none()
    }
    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Outcome {
        self.serialize_str(variant)
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Outcome {
        value.serialize(self)
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: Name, _: u32, _: Name, _: &T) -> Outcome {
        Err(Refusal::Nested)
    }
    fn serialize_tuple_variant(self, _: Name, _: u32, _: Name, _: usize) -> Outcome<Impossible<(), Refusal>> {
        Err(Refusal::Nested)
    }
    fn serialize_struct_variant(self, _: Name, _: u32, _: Name, _: usize) -> Outcome<Impossible<(), Refusal>> {
        Err(Refusal::Nested)
    }
    /// Only a list that is the whole record is a row.
    fn serialize_seq(self, _: Option<usize>) -> Outcome<Parts<'a>> {
        if self.row.path.is_empty() { self.parts() } else { Err(Refusal::Nested) }
    }
    /// The elements of a set have no positions.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, all: I) -> Outcome {
        if type_name::<I>().split('<').next().is_some_and(|name| name.ends_with("Set")) {
            return Err(Refusal::Nested);
        }
        let mut parts = self.serialize_seq(None)?;
        all.into_iter().try_for_each(|value| parts.element(&value))?;
        parts.finish()
    }
    fn serialize_tuple(self, _: usize) -> Outcome<Parts<'a>> {
        self.parts()
    }
    fn serialize_tuple_struct(self, _: Name, _: usize) -> Outcome<Parts<'a>> {
        self.parts()
    }
    fn serialize_map(self, _: Option<usize>) -> Outcome<Parts<'a>> {
        self.parts()
    }
    fn serialize_struct(self, _: Name, _: usize) -> Outcome<Parts<'a>> {
        self.parts()
    }
}

/// An open tuple, struct or map.
struct Parts<'a> {
    row: &'a mut Row,
    /// Length of the texts before the first part.
    start: usize,
    elements: usize,
    key: Vec<u8>,
    /// Names and texts of entries whose order may be random.
    unordered: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Parts<'_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome {
        self.elements += 1;
        self.row.path.push(self.elements);
        self.row.add(None, value)?;
        self.row.path.pop();
        Ok(())
    }

    fn finish(mut self) -> Outcome {
        self.unordered.sort_unstable();
        for (name, text) in &self.unordered {
            Value { row: self.row, name: Some(name) }.serialize_bytes(text)?;
        }
        if self.row.texts.len() == self.start { self.row.add(None, &()) } else { Ok(()) }
    }
}

macro_rules! elements {
    ($($open:ident::$method:ident)*) => {$(
        impl ser::$open for Parts<'_> {
            type Ok = ();
            type Error = Refusal;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome {
                self.element(value)
            }
            fn end(self) -> Outcome {
                self.finish()
            }
        }
    )*};
}

elements! { SerializeSeq::serialize_element SerializeTuple::serialize_element SerializeTupleStruct::serialize_field }

impl ser::SerializeStruct for Parts<'_> {
    type Ok = ();
    type Error = Refusal;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Outcome {
        self.row.add(Some(name.as_bytes()), value)
    }
    fn skip_field(&mut self, name: Name) -> Outcome {
        self.serialize_field(name, &())
    }
    fn end(self) -> Outcome {
        self.finish()
    }
}

impl ser::SerializeMap for Parts<'_> {
    type Ok = ();
    type Error = Refusal;

    fn serialize_key<K: Serialize + ?Sized>(&mut self, key: &K) -> Outcome {
        text_of(key).map(|text| self.key = text)
    }
    fn serialize_value<V: Serialize + ?Sized>(&mut self, value: &V) -> Outcome {
        text_of(value).map(|text| self.unordered.push((std::mem::take(&mut self.key), text)))
    }
    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(&mut self, key: &K, value: &V) -> Outcome {
        self.serialize_key(key)?;
        // The fields of a struct with `flatten` and the entries of a `Datum` have a fixed order.
        match type_name::<K>() == "str" || type_name::<K>().starts_with("millpond_connector::datum::forms") {
            true => self.row.add(Some(&self.key), value),
            false => self.serialize_value(value),
        }
    }
    fn end(self) -> Outcome {
        self.finish()
    }
}
