//! The deserializer of the second codec.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};

use super::document::skip_notes;
use super::tokens::{DEPTH_LIMIT, Failure, Input, Scalar, Sign};

/// serde_json's raw values ask for a newtype of this name, and expect a map.
pub(super) const RAW_JSON: &str = "$serde_json::private::RawValue";

pub(super) fn read<T: DeserializeOwned>(cbor: &[u8]) -> Result<T, Failure> {
    let mut reader = Reader { input: Input(cbor), is_readable: false, depth: 0 };
    let value = T::deserialize(reader.enter(false))?;
    if reader.input.0.is_empty() { Ok(value) } else { Err(Failure::new("the type reads only a part of it")) }
}

struct Reader<'de> {
    input: Input<'de>,
    is_readable: bool,
    depth: usize,
}

impl<'de> Reader<'de> {
    /// Begins a value, given the form of the one that contains it.
    #[inline]
    fn enter(&mut self, is_readable: bool) -> &mut Self {
        self.is_readable = self.input.skip(Sign::Readable) || is_readable;
        self
    }

    #[inline]
    fn descend(&mut self) -> Result<(), Failure> {
        self.depth += 1;
        if self.depth > DEPTH_LIMIT { Err(Failure::too_deep()) } else { Ok(()) }
    }

    /// Begins a list or a map.
    #[inline]
    fn parts(&mut self, sign: Sign) -> Result<Parts<'_, 'de>, Failure> {
        if !self.input.skip(sign) {
            return Err(Failure::new("it is not the list, the struct or the map that the type expects"));
        }
        self.descend()?;
        Ok(Parts { is_readable: self.is_readable, key: &[], reader: self })
    }

    #[inline]
    fn end(&mut self) -> Result<(), Failure> {
        self.depth -= 1;
        if self.input.skip(Sign::End) { Ok(()) } else { Err(Failure::new("it has more elements than the type")) }
    }
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Failure;

    // The other methods call only what their visitors need, which keeps the code for each type small.
    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct ignored_any
    }

    fn is_human_readable(&self) -> bool {
        self.is_readable
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        if self.input.is_at(Sign::List) || self.input.is_at(Sign::Map) {
            return self.deserialize_struct("", &[], visitor);
        }
        if self.input.is_at(Sign::Some) {
            return self.deserialize_option(visitor);
        }
        match self.input.scalar()? {
            Scalar::Null => visitor.visit_unit(),
            Scalar::Bool(value) => visitor.visit_bool(value),
            Scalar::Unsigned(number) if number > u64::MAX.into() => visitor.visit_u128(number),
            Scalar::Unsigned(number) => visitor.visit_u64(number as u64),
            Scalar::Negative(number) if number < i64::MIN.into() => visitor.visit_i128(number),
            Scalar::Negative(number) => visitor.visit_i64(number as i64),
            Scalar::F32(number) => visitor.visit_f32(number),
            Scalar::F64(number) => visitor.visit_f64(number),
            Scalar::Text(text) => visitor.visit_borrowed_str(text),
            Scalar::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        if self.input.skip(Sign::Null) {
            return visitor.visit_none();
        }
        self.input.skip(Sign::Some);
        self.descend()?;
        let value = visitor.visit_some(self.enter(self.is_readable));
        self.depth -= 1;
        value
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Failure> {
        if name == RAW_JSON { self.deserialize_map(visitor) } else { visitor.visit_newtype_struct(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let value = visitor.visit_seq(self.parts(Sign::List)?)?;
        self.end()?;
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let value = visitor.visit_map(self.parts(Sign::Map)?)?;
        self.end()?;
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Failure> {
        if self.input.is_at(Sign::List) { self.deserialize_seq(visitor) } else { self.deserialize_map(visitor) }
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Failure> {
        let has_content = self.input.is_at(Sign::Map);
        if has_content {
            self.parts(Sign::Map)?;
        }
        let name = self.input.text()?;
        let value = visitor.visit_enum(Variant { name, content: has_content.then_some(&mut *self) })?;
        if has_content {
            self.end()?;
        }
        Ok(value)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        visitor.visit_borrowed_str(self.input.text()?)
    }
}

struct Parts<'r, 'de> {
    reader: &'r mut Reader<'de>,
    is_readable: bool,
    /// Begins with the last key, for messages.
    key: &'de [u8],
}

impl<'de> de::SeqAccess<'de> for Parts<'_, 'de> {
    type Error = Failure;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Failure> {
        if self.reader.input.is_at(Sign::End) {
            return Ok(None);
        }
        Ok(Some(seed.deserialize(self.reader.enter(self.is_readable))?))
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, 'de> {
    type Error = Failure;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Failure> {
        skip_notes(&mut self.reader.input)?;
        self.key = self.reader.input.0;
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Failure> {
        match seed.deserialize(self.reader.enter(self.is_readable)) {
            Err(failure) => Err(failure.inside(Input(self.key).text().unwrap_or_default())),
            value => value,
        }
    }
}

struct Variant<'r, 'de> {
    name: &'de str,
    content: Option<&'r mut Reader<'de>>,
}

impl<'r, 'de> Variant<'r, 'de> {
    fn content(self) -> Result<&'r mut Reader<'de>, Failure> {
        let reader =
            self.content.ok_or_else(|| Failure::new(format_args!("variant `{}` has no content", self.name)))?;
        Ok(reader.enter(reader.is_readable))
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Failure;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Failure> {
        Ok((seed.deserialize(BorrowedStrDeserializer::<Failure>::new(self.name))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Failure;

    fn unit_variant(self) -> Result<(), Failure> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Failure> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value, Failure> {
        self.content()?.deserialize_map(visitor)
    }
}
