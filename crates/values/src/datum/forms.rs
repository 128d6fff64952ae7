//! The two forms of a [`Datum`] in serde: its bytes for the codec, and its plain value for formats such as JSON.

use std::fmt;

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::ser::{Error as _, SerializeMap, SerializeSeq, SerializeTuple};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{DEPTH_LIMIT, Datum, Reader, TYPE_NAME, Token, Writer};

/// The name of a record that has the digits of an integer beyond 64 bits.
const LARGE_INT: &str = "int";
/// The names of a record that adds what only its own language needs to a value, such as private attributes.
const DETAILED: &str = "detailed\0details\0value";

impl Serialize for Datum {
    #[inline]
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match to.is_human_readable() {
            true => Plain { reader: self.reader(), depth: 0 }.serialize(to),
            false => to.serialize_newtype_struct(TYPE_NAME, &Raw(self.as_bytes())),
        }
    }
}

struct Raw<'a>(&'a [u8]);

impl Serialize for Raw<'_> {
    #[inline]
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self.0)
    }
}

/// A value inside a datum. It has a reader of its own, because a serializer may try it twice, as Postgres's rows do.
struct Plain<'a> {
    reader: Reader<'a>,
    depth: usize,
}

impl<'a> Plain<'a> {
    /// Returns the value at the reader, and moves on to the next.
    fn next<E: serde::ser::Error>(&mut self) -> Result<Plain<'a>, E> {
        let part = Plain { reader: self.reader.clone(), depth: self.depth };
        self.reader.skip(1).map_err(E::custom)?;
        Ok(part)
    }

    /// Returns whether all keys of the entries at the reader can be names in JSON.
    fn has_names(&self, entries: usize) -> bool {
        let mut reader = self.reader.clone();
        (0..entries).all(|_| matches!(reader.token(), Ok(Token::Text(_) | Token::Int(_))) && reader.skip(1).is_ok())
    }
}

impl Serialize for Plain<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.depth > DEPTH_LIMIT {
            return Err(S::Error::custom(format!("a datum has more than {DEPTH_LIMIT} levels")));
        }
        let mut parts = Plain { reader: self.reader.clone(), depth: self.depth + 1 };
        let token = parts.reader.token().map_err(S::Error::custom)?;
        match token {
            Token::Null => to.serialize_none(),
            Token::Bool(value) => to.serialize_bool(value),
            Token::Int(number) => to.serialize_i64(number),
            Token::Float(number) => to.serialize_f64(number),
            Token::Text(text) => to.serialize_str(text),
            Token::Bytes(bytes) => to.serialize_bytes(bytes),
            Token::Tuple(count) => {
                let mut tuple = to.serialize_tuple(count)?;
                (0..count).try_for_each(|_| tuple.serialize_element(&parts.next()?))?;
                tuple.end()
            }
            Token::List(count) | Token::Set(count) => {
                let mut list = to.serialize_seq(Some(count))?;
                (0..count).try_for_each(|_| list.serialize_element(&parts.next()?))?;
                list.end()
            }
            Token::Map(entries) if parts.has_names(entries) => {
                let mut map = to.serialize_map(Some(entries))?;
                (0..entries).try_for_each(|_| map.serialize_entry(&parts.next()?, &parts.next()?))?;
                map.end()
            }
            Token::Map(entries) => {
                let mut pairs = to.serialize_seq(Some(entries))?;
                (0..entries).try_for_each(|_| pairs.serialize_element(&(parts.next()?, parts.next()?)))?;
                pairs.end()
            }
            // The name tells a sink that the number is microseconds.
            Token::Record("timedelta") => to.serialize_newtype_struct("timedelta", &parts),
            Token::Record(LARGE_INT) => {
                let digits = parts.reader.datum().map_err(S::Error::custom)?;
                match digits.as_str().and_then(|digits| digits.parse().ok()) {
                    Some(number) => to.serialize_i128(number),
                    None => to.serialize_str(digits.as_str().unwrap_or_default()),
                }
            }
            Token::Record(DETAILED) => parts.next().and_then(|_| parts.serialize(to)),
            Token::Record(name) if !name.contains('\0') => parts.serialize(to),
            Token::Record(names) => {
                let mut map = to.serialize_map(Some(token.parts()))?;
                names.split('\0').skip(1).try_for_each(|name| map.serialize_entry(name, &parts.next()?))?;
                map.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for Datum {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match from.is_human_readable() {
            true => {
                let mut writer = Writer::with_capacity(256);
                FromPlain(&mut writer).deserialize(from).map(|()| writer.finish())
            }
            false => from.deserialize_newtype_struct(TYPE_NAME, FromRaw),
        }
    }
}

struct FromRaw;

impl<'de> Visitor<'de> for FromRaw {
    type Value = Datum;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of a datum")
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<Datum, D::Error> {
        from.deserialize_bytes(self)
    }

    #[inline]
    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Datum, E> {
        Ok(Datum::from_bytes(bytes))
    }
}

/// Appends a value.
struct FromPlain<'w>(&'w mut Writer);

impl<'de> DeserializeSeed<'de> for FromPlain<'_> {
    type Value = ();

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl FromPlain<'_> {
    #[inline]
    fn token<E>(self, token: Token<'_>) -> Result<(), E> {
        self.0.token(token);
        Ok(())
    }
}

impl<'de> Visitor<'de> for FromPlain<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not "any value", by which `json` recognizes the buffer of serde.
        f.write_str("a plain value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.token(Token::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<(), E> {
        self.token(Token::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.token(Token::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<(), E> {
        self.token(Token::Int(number))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<(), E> {
        if let Ok(number) = i64::try_from(number) {
            return self.token(Token::Int(number));
        }
        self.0.token(Token::Record(LARGE_INT));
        self.token(Token::Text(&number.to_string()))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<(), E> {
        self.token(Token::Float(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.token(Token::Text(text))
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<(), E> {
        self.token(Token::Bytes(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let (position, mut count) = (self.0.position(), 0);
        self.0.token(Token::List(0));
        while list.next_element_seed(FromPlain(self.0))?.is_some() {
            count += 1;
        }
        self.0.set_count(position, Token::List(count));
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (position, mut count) = (self.0.position(), 0);
        self.0.token(Token::Map(0));
        while map.next_key_seed(FromPlain(self.0))?.is_some() {
            map.next_value_seed(FromPlain(self.0))?;
            count += 1;
        }
        self.0.set_count(position, Token::Map(count));
        Ok(())
    }
}
