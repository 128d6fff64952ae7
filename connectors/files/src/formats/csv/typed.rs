//! Fills a type from a row through serde: a struct or a map by names, and a tuple by position.

use std::fmt::{self, Display};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::marker::PhantomData;

use millpond_connector::json::{Documents, Failure};
use millpond_connector::source::RecordRef;
use millpond_connector::texts::fits_fixed_point;
use millpond_connector::walk::Asked;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Expected, Unexpected, Visitor};
use serde::forward_to_deserialize_any;

use super::cell::{Cell, Wanted};
use super::table::{DecodeRow, Row};

type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) struct Typed<T>(pub(crate) PhantomData<fn() -> T>);

impl<T: DeserializeOwned + Send + 'static> DecodeRow for Typed<T> {
    type Item = T;

    fn fields(&self) -> Vec<String> {
        Asked::by::<T>().fields.unwrap_or_default()
    }

    fn owners(&self) -> Vec<u64> {
        let owner = |(at, name): (usize, &String)| {
            let mut key = OnlyKey(name, at as u64);
            let _ = millpond_connector::guard::caught(|| T::deserialize(MapAccessDeserializer::new(&mut key)).is_ok());
            key.1
        };
        self.fields().iter().enumerate().map(owner).collect()
    }

    #[inline]
    fn decode_row(&self, row: Result<Row<'_>, String>, _: &RecordRef<'_>) -> Result<T, String> {
        let row = row?;
        let read = |documents: Json<'_>| {
            T::deserialize(OfRow(row, documents)).map_err(|error| match error {
                Error::Missing(field) => row.lacks(field),
                Error::Other(reason) => reason,
            })
        };
        match read(None) {
            Err(_) if row.all_cells().any(is_json) => {
                Documents::read(|documents| read(Some(documents)).map_err(Failure::custom))
                    .map_err(|error| error.to_string())
            }
            outcome => outcome,
        }
    }
}

/// Offers one name to a struct, and notes as which field it is taken. Serde derives an enum with a variant for each.
struct OnlyKey<'a>(&'a str, u64);

impl<'de> de::MapAccess<'de> for OnlyKey<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let field = seed.deserialize(StrDeserializer::<Error>::new(self.0))?;
        if size_of_val(&field) <= 2 {
            self.1 = BuildHasherDefault::<DefaultHasher>::new().hash_one(std::mem::discriminant(&field));
        }
        Err(Error::custom("probed"))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, _: S) -> Result<S::Value> {
        Err(Error::custom("probed"))
    }
}

#[derive(Debug)]
enum Error {
    Missing(&'static str),
    Other(String),
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Missing(field) => write!(f, "missing field `{field}`"),
            Error::Other(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Error {}

impl de::Error for Error {
    fn custom<T: Display>(reason: T) -> Self {
        Error::Other(reason.to_string())
    }

    fn missing_field(field: &'static str) -> Self {
        Error::Missing(field)
    }

    // The usual forms of these three quote the cell.
    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Error::Other(format!("expected {expected}"))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Error::invalid_type(found, expected)
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Error::Other(format!("expected one of {}", expected.join(", ")))
    }
}

/// It is set if fields with parts read JSON, as a sink writes them. Only rows that need it pay for that.
type Json<'a> = Option<&'a Documents<'a>>;

fn is_json(cell: Cell<'_>) -> bool {
    cell.text.starts_with(['[', '{'])
}

struct OfRow<'a>(Row<'a>, Json<'a>);

impl<'de> Deserializer<'de> for OfRow<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(Cells { row: &self.0, passed: 0, json: self.1 })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Cells { row: &self.0, passed: 0, json: self.1 })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct map
        struct enum identifier ignored_any
    }
}

struct Cells<'a> {
    row: &'a Row<'a>,
    passed: usize,
    json: Json<'a>,
}

#[inline(always)]
fn read<'de, S: DeserializeSeed<'de>>(seed: S, json: Json<'_>, cell: Cell<'_>) -> Result<S::Value> {
    seed.deserialize(OfCell(cell, json)).map_err(|why| refuse(cell, &why))
}

/// A type may quote the cell in a message of its own. A shorter text is more likely a part of a word.
#[cold]
fn refuse(cell: Cell<'_>, why: &Error) -> Error {
    let (text, why) = (cell.text.trim(), why.to_string());
    Error::Other(cell.refuse(if text.len() > 3 { why.replace(text, "…") } else { why }))
}

impl<'de> de::MapAccess<'de> for Cells<'_> {
    type Error = Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(at) = self.row.next_place(self.passed) else { return Ok(None) };
        self.passed = at + 1;
        seed.deserialize(StrDeserializer::new(&self.row.columns[at].name)).map(Some)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        let cell = self.row.cell(self.passed.wrapping_sub(1));
        read(seed, self.json, cell.ok_or_else(|| Error::custom("the type asks for a value before its name"))?)
    }
}

impl<'de> de::SeqAccess<'de> for Cells<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.passed += 1;
        self.row.cell(self.passed - 1).map(|cell| read(seed, self.json, cell)).transpose()
    }
}

/// Recognizes the types of other crates by what they say that they expect.
fn wanted(expected: &dyn Expected) -> Wanted {
    match &*expected.to_string().to_lowercase() {
        "any value" => Wanted::Unknown,
        text if text.contains("fixed-point") => Wanted::FixedPoint,
        text if text.contains("formatted decimal") => Wanted::Decimal,
        "a formatted date string" | "a date string" | "a `date`" => Wanted::Day,
        "a datetime string" | "a timestamp string" => Wanted::Date,
        text if text.ends_with("formatted date and time string") => Wanted::Date,
        _ => Wanted::Text,
    }
}

struct OfCell<'a>(Cell<'a>, Json<'a>);

macro_rules! with_parts {
    ($($method:ident($($name:ident: $type:ty),*) or $otherwise:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value> {
            let Some(documents) = self.1.filter(|_| is_json(self.0)) else { return self.$otherwise(visitor) };
            let mut parser = serde_json::Deserializer::from_reader(self.0.text.as_bytes());
            let value = documents.watch(self.0.text, &mut parser).$method($($name,)* visitor).ok();
            value.filter(|_| parser.end().is_ok()).ok_or_else(|| Error::custom("its JSON does not fit the type"))
        }
    )*};
}

impl OfCell<'_> {
    /// The text for a missing value may look like a number.
    #[inline]
    fn check_present(&self) -> Result<()> {
        if self.0.is_missing() { Err(Error::custom("it is missing")) } else { Ok(()) }
    }

    fn symbol<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_enum(StrDeserializer::new(self.0.text.trim()))
    }
}

macro_rules! integers {
    ($($method:ident $visit:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.check_present()?;
            let with_marks = |_| self.0.integer().map_err(Error::custom)?.parse().map_err(Error::custom);
            visitor.$visit(self.0.text.parse().or_else(with_marks)?)
        }
    )*};
}

macro_rules! floats {
    ($($method:ident $visit:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.check_present()?;
            let number = self.0.number().map_err(Error::custom)?;
            visitor.$visit(number.parse().map_err(|_| Error::custom("it is no number"))?)
        }
    )*};
}

impl<'de> Deserializer<'de> for OfCell<'_> {
    type Error = Error;

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let OfCell(cell, _) = self;
        match cell.column.wanted.get_or_init(|| wanted(&visitor)) {
            Wanted::Text => visitor.visit_str(cell.text),
            Wanted::Decimal | Wanted::FixedPoint | Wanted::Date | Wanted::Day
                if cell.is_missing() && !cell.text.is_empty() =>
            {
                Err(Error::custom("it is missing"))
            }
            Wanted::Decimal => visitor.visit_str(&cell.decimal().map_err(Error::custom)?),
            Wanted::FixedPoint => visitor.visit_str(unrounded(&cell.decimal().map_err(Error::custom)?)?),
            Wanted::Date => visitor.visit_str(&cell.date().map_err(Error::custom)?),
            Wanted::Day => visitor.visit_str(&cell.day().map_err(Error::custom)?),
            Wanted::Unknown => guess(cell, visitor),
        }
    }

    integers! {
        deserialize_i8 visit_i8 deserialize_i16 visit_i16 deserialize_i32 visit_i32 deserialize_i64 visit_i64
        deserialize_u8 visit_u8 deserialize_u16 visit_u16 deserialize_u32 visit_u32 deserialize_u64 visit_u64
        deserialize_i128 visit_i128 deserialize_u128 visit_u128
    }

    floats! { deserialize_f32 visit_f32 deserialize_f64 visit_f64 }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.check_present()?;
        visitor.visit_bool(self.0.boolean().map_err(Error::custom)?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.0.is_blank() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    with_parts! {
        deserialize_seq() or deserialize_any
        deserialize_map() or deserialize_any
        deserialize_tuple(length: usize) or deserialize_any
        deserialize_tuple_struct(name: &'static str, length: usize) or deserialize_any
        deserialize_struct(name: &'static str, fields: &'static [&'static str]) or deserialize_any
        deserialize_enum(name: &'static str, variants: &'static [&'static str]) or symbol
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        char str string bytes byte_buf unit_struct identifier ignored_any
    }
}

fn unrounded(number: &str) -> Result<&str> {
    fits_fixed_point(number).then_some(number).ok_or_else(|| Error::custom("its type would round it"))
}

/// Passes a cell as a number if that loses neither leading zeros nor digits.
fn guess<'de, V: Visitor<'de>>(cell: Cell<'_>, visitor: V) -> Result<V::Value> {
    let number = cell.number_or_text().unwrap_or_default();
    let shortest = if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { &number };
    match (number.parse::<i64>(), number.parse::<f64>(), cell.text.parse()) {
        _ if cell.is_missing() => visitor.visit_none(),
        (Ok(whole), ..) if whole.to_string() == number => visitor.visit_i64(whole),
        (_, Ok(float), _) if float.is_finite() && float.to_string() == shortest => visitor.visit_f64(float),
        (.., Ok(truth)) => visitor.visit_bool(truth),

        _ => visitor.visit_str(cell.text),
    }
}
