//! Distinguishes JSON Lines, indented values and an array of records.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};

use super::ends::{Search, line_end_length};

/// What a record looks like. It decides whether an array is one record or many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonShape {
    Object,
    Scalar,
    List,
    Any,
}

impl JsonShape {
    pub(crate) fn of<T: DeserializeOwned>() -> Self {
        Probe::of::<T>().shape
    }

    /// Whether `text`, which begins with `[`, is an array of records. `None`: more text is needed.
    pub(super) fn is_array(self, text: &[u8], is_all: bool) -> Option<bool> {
        let Some(next) = text[1..].trim_ascii_start().first() else { return is_all.then_some(true) };
        let line_end = Search::Line.end(text, None);
        let line = &text[..line_end.unwrap_or(text.len())];
        match (self, next) {
            (JsonShape::Scalar, _) | (JsonShape::Object, b'{' | b']') => Some(true),
            _ if line.trim_ascii_end() == b"[" => Some(self != JsonShape::List || matches!(next, b'[' | b']')),
            // An array that ends in its line is a valid record of JSON Lines.
            (JsonShape::Any, b'{') if is_open(line) => (is_all || line_end.is_some()).then_some(true),
            _ => Some(false),
        }
    }
}

/// Whether the value at the start of `text` continues after its first line, which has `length` bytes. `None`: more text
/// is needed. A line of JSON Lines that was cut off must not swallow the next one.
pub(super) fn continues(text: &[u8], length: usize, is_all: bool) -> Option<bool> {
    let (line, rest) = text.split_at(length);
    match line.trim_ascii_end() {
        b"{" | b"[" => Some(true),
        [b'{' | b'[', .., b'{' | b'[' | b',' | b':'] if is_open(line) => match rest.get(line_end_length(rest)) {
            Some(next) => Some(b" \t\"]}".contains(next)),
            None => is_all.then_some(false),
        },
        _ => Some(false),
    }
}

/// Whether the value that begins in a line does not end there.
fn is_open(line: &[u8]) -> bool {
    let mut search = Search::VALUE;
    search.end(line, None).is_none()
}

/// What a type asks a deserializer for.
pub(super) struct Probe {
    shape: JsonShape,
    /// The fields of a struct, with their aliases.
    pub(super) fields: &'static [&'static str],
}

impl Probe {
    pub(super) fn of<T: DeserializeOwned>() -> Self {
        let mut probe = Probe { shape: JsonShape::Any, fields: &[] };
        // A type that panics at an error does so again at the first malformed record, where that is reported.
        let _ = millpond_connector::guard::caught(|| T::deserialize(&mut probe).is_ok());
        probe
    }
}

macro_rules! shapes {
    ($($shape:ident: $($method:ident($($argument:ty),*))*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* _: V) -> Result<V::Value, Error> {
            self.shape = JsonShape::$shape;
            Err(Error::custom("probed"))
        }
    )*)*};
}

impl<'de> Deserializer<'de> for &mut Probe {
    type Error = Error;

    shapes! {
        Any: deserialize_any() deserialize_ignored_any() deserialize_option();
        Object: deserialize_map();
        List: deserialize_seq() deserialize_bytes() deserialize_byte_buf() deserialize_tuple(usize)
            deserialize_tuple_struct(&'static str, usize);
        Scalar: deserialize_bool() deserialize_char() deserialize_str() deserialize_string() deserialize_identifier()
            deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128() deserialize_f32()
            deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128() deserialize_f64()
            deserialize_unit() deserialize_unit_struct(&'static str)
            deserialize_enum(&'static str, &'static [&'static str]);
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.fields = fields;
        self.deserialize_map(visitor)
    }
}
