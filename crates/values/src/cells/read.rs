//! Makes the program's types from a [`Value`]. A field gets the form that it asks for: a time can be a text or a number.

use std::borrow::Cow;

use serde::de::value::{MapAccessDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::forward_to_deserialize_any;

use super::{Mismatch, Outcome, Time, Value};

macro_rules! forward {
    ($to:ident: $($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
            self.$to(visitor)
        }
    )*};
}

fn visit_int<'de, V: Visitor<'de>>(number: i128, visitor: V) -> Outcome<V::Value> {
    match (i64::try_from(number), u64::try_from(number)) {
        (Ok(number), _) => visitor.visit_i64(number),
        (_, Ok(number)) => visitor.visit_u64(number),
        _ => visitor.visit_i128(number),
    }
}

impl Value<'_> {
    /// Returns the form for a type that has parts.
    #[inline]
    fn with_parts(&self, is_duration: bool) -> &Self {
        match self {
            Value::Twofold(forms) if is_duration || matches!(forms[0], Value::Text(_)) => &forms[1],
            _ => self,
        }
    }
}

impl<'de> Deserializer<'de> for &Value<'_> {
    type Error = Mismatch;

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        match self {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Int(number) => visit_int(*number, visitor),
            Value::Float(number) => visitor.visit_f64(*number),
            Value::Float32(number) => visitor.visit_f32(*number),
            Value::Twofold(forms) => forms[0].deserialize_any(visitor),
            Value::Duration(ns) => {
                let parts = [ns.div_euclid(Time::SECOND.into()), ns.rem_euclid(Time::SECOND.into())];
                Value::List(parts.map(Value::Int).into()).deserialize_any(visitor)
            }
            Value::Text(text) | Value::Formatted(text) => visitor.visit_str(text),
            // `Vec<u8>` and `serde_json::Value` take no bytes.
            Value::Bytes(bytes) => SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor),
            Value::Decimal(_) | Value::Uuid(_) | Value::Time(_) => {
                visitor.visit_str(&self.text().ok_or_else(|| self.is_no("the calendar. Read it as an integer"))?)
            }
            Value::List(parts) => SeqDeserializer::new(parts.iter()).deserialize_any(visitor),
            Value::Map(entries) => visitor.visit_map(Entries { entries, are_fields: false }),
            Value::Record(_, fields) => visitor.visit_map(Entries::of_fields(fields)),
            Value::Variant(name, value) => {
                visitor.visit_map(Entries::of_fields(&[((*name).into(), (**value).clone())]))
            }
        }
    }

    #[inline]
    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        match self {
            Value::Time(time) => visit_int(time.count, visitor),
            Value::Decimal(digits) => visit_int(digits.parse().map_err(|_| self.is_no("an integer"))?, visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        match self {
            Value::Decimal(digits) => visitor.visit_f64(digits.parse().map_err(Mismatch::new)?),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        self.with_parts(false).deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Outcome<V::Value> {
        self.with_parts(length == 2).deserialize_any(visitor)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, fields: &[&str], visitor: V) -> Outcome<V::Value> {
        match self.with_parts(fields == ["secs", "nanos"]) {
            Value::Map(fields) => visitor.visit_map(Entries::of_fields(fields)),
            other => other.deserialize_any(visitor),
        }
    }

    #[inline]
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        if let Value::Bytes(bytes) = self { visitor.visit_bytes(bytes) } else { self.deserialize_any(visitor) }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        if matches!(self, Value::Null) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        if matches!(self, Value::Record(..)) { visitor.visit_unit() } else { self.deserialize_any(visitor) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Outcome<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        visitor.visit_unit()
    }

    /// A symbol chooses the variant, and so does the name of a record.
    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Outcome<V::Value> {
        let entry = match self.plain() {
            Value::Text(symbol) => return visitor.visit_enum(StrDeserializer::new(symbol)),
            Value::Record(name, _) => ((*name).into(), self.clone()),
            Value::Variant(name, value) => ((*name).into(), (**value).clone()),
            Value::Map(entries) if entries.len() == 1 => entries[0].clone(),
            _ => return Err(self.is_no("an enum. For a union of other types than records, use #[serde(untagged)]")),
        };
        visitor.visit_enum(MapAccessDeserializer::new(Entries::of_fields(&[entry])))
    }

    forward!(deserialize_i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i128);
    forward!(deserialize_i64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128);
    forward!(deserialize_f64: deserialize_f32);
    forward!(deserialize_map: deserialize_seq);
    forward!(deserialize_bytes: deserialize_byte_buf deserialize_str deserialize_string);
    forward_to_deserialize_any!(bool char unit_struct tuple_struct identifier);
}

impl IntoDeserializer<'_, Mismatch> for &Value<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

struct Entries<'v, 'a> {
    entries: &'v [(Cow<'a, str>, Value<'a>)],
    /// An error names a field, but not the key of a map, which is data.
    are_fields: bool,
}

impl<'v, 'a> Entries<'v, 'a> {
    fn of_fields(entries: &'v [(Cow<'a, str>, Value<'a>)]) -> Self {
        Entries { entries, are_fields: true }
    }
}

impl<'de> MapAccess<'de> for Entries<'_, '_> {
    type Error = Mismatch;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Outcome<Option<K::Value>> {
        self.entries.first().map(|(name, _)| seed.deserialize(Name(name))).transpose()
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Outcome<V::Value> {
        let (name, value) =
            self.entries.split_off_first().ok_or_else(|| Mismatch::new("a value was read without its key"))?;
        seed.deserialize(value).map_err(|error| if self.are_fields { error.within(name) } else { error })
    }
}

/// The name of a field, or the key of a map.
struct Name<'a>(&'a str);

impl<'de> Deserializer<'de> for Name<'_> {
    type Error = Mismatch;

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        visitor.visit_str(self.0)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        visit_int(self.0.parse().map_err(Mismatch::new)?, visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Outcome<V::Value> {
        visitor.visit_bool(self.0.parse().map_err(Mismatch::new)?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Outcome<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Outcome<V::Value> {
        visitor.visit_enum(StrDeserializer::new(self.0))
    }

    forward!(deserialize_i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i128);
    forward!(deserialize_i64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128);
    forward_to_deserialize_any!(f32 f64 char str string bytes byte_buf option unit unit_struct seq tuple tuple_struct map struct identifier ignored_any);
}
