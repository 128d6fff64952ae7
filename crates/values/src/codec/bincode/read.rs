//! Reads the parts that a type asks for. A text is never reserved before its bytes are known to be there.

use serde::Deserializer;
use serde::de::{DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::{EIGHT_BYTES, FOUR_BYTES, SIXTEEN_BYTES, TWO_BYTES};
use crate::codec::tokens::Failure;

type Read<T> = Result<T, Failure>;
type Name = &'static str;

/// The bytes that are left.
pub(in crate::codec) struct Reader<'de>(pub(in crate::codec) &'de [u8]);

#[cold]
fn cut_off() -> Failure {
    Failure::new("its bytes end too early")
}

#[cold]
fn is_no(what: &str) -> Failure {
    Failure::new(format_args!("it has other bytes where the type has {what}"))
}

impl<'de> Reader<'de> {
    #[inline]
    fn fixed<const N: usize>(&mut self) -> Read<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk().ok_or_else(cut_off)?;
        self.0 = rest;
        Ok(*first)
    }

    #[inline]
    fn flag(&mut self, what: &str) -> Read<bool> {
        match self.fixed()? {
            [flag @ (0 | 1)] => Ok(flag == 1),
            _ => Err(is_no(what)),
        }
    }

    /// Reads a number whose type has at most the form `widest`.
    #[inline]
    fn number(&mut self, widest: u8) -> Read<u64> {
        Ok(match self.fixed()? {
            [small @ ..TWO_BYTES] => small.into(),
            [TWO_BYTES] => u16::from_le_bytes(self.fixed()?).into(),
            [FOUR_BYTES] if widest >= FOUR_BYTES => u32::from_le_bytes(self.fixed()?).into(),
            [EIGHT_BYTES] if widest >= EIGHT_BYTES => u64::from_le_bytes(self.fixed()?),
            _ => return Err(is_no("a smaller number")),
        })
    }

    #[inline]
    fn signed(&mut self, widest: u8) -> Read<i64> {
        self.number(widest).map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
    }

    fn wide(&mut self) -> Read<u128> {
        let Some(rest) = self.0.strip_prefix(&[SIXTEEN_BYTES]) else { return self.number(EIGHT_BYTES).map(u128::from) };
        self.0 = rest;
        self.fixed().map(u128::from_le_bytes)
    }

    #[inline]
    fn length(&mut self) -> Read<usize> {
        self.number(EIGHT_BYTES)?.try_into().map_err(|_| cut_off())
    }

    #[inline]
    fn bytes(&mut self) -> Read<&'de [u8]> {
        let length = self.length()?;
        self.0.split_off(..length).ok_or_else(cut_off)
    }

    #[inline]
    fn text(&mut self) -> Read<&'de str> {
        str::from_utf8(self.bytes()?).map_err(|_| is_no("a text"))
    }

    fn character(&mut self) -> Read<char> {
        let first = self.0[..self.0.len().min(4)].utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next());
        first.inspect(|first| self.0 = &self.0[first.len_utf8()..]).ok_or_else(|| is_no("a character"))
    }
}

macro_rules! scalars {
    ($from:ident; $($method:ident => $visit:ident($value:expr);)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
            let $from = self;
            visitor.$visit($value)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Failure;

    scalars! { from;
        deserialize_bool => visit_bool(from.flag("a bool")?);
        deserialize_i8 => visit_i8(i8::from_le_bytes(from.fixed()?));
        deserialize_i16 => visit_i16(from.signed(TWO_BYTES)? as i16);
        deserialize_i32 => visit_i32(from.signed(FOUR_BYTES)? as i32);
        deserialize_i64 => visit_i64(from.signed(EIGHT_BYTES)?);
        deserialize_i128 => visit_i128(from.wide().map(|number| (number >> 1) as i128 ^ -((number & 1) as i128))?);
        deserialize_u8 => visit_u8(u8::from_le_bytes(from.fixed()?));
        deserialize_u16 => visit_u16(from.number(TWO_BYTES)? as u16);
        deserialize_u32 => visit_u32(from.number(FOUR_BYTES)? as u32);
        deserialize_u64 => visit_u64(from.number(EIGHT_BYTES)?);
        deserialize_u128 => visit_u128(from.wide()?);
        deserialize_f32 => visit_f32(f32::from_le_bytes(from.fixed()?));
        deserialize_f64 => visit_f64(f64::from_le_bytes(from.fixed()?));
        deserialize_char => visit_char(from.character()?);
        deserialize_str => visit_borrowed_str(from.text()?);
        deserialize_string => visit_string(from.text()?.to_owned());
        deserialize_bytes => visit_borrowed_bytes(from.bytes()?);
        deserialize_byte_buf => visit_byte_buf(from.bytes()?.to_vec());
        deserialize_seq => visit_seq(Parts { left: from.length()?, from });
        deserialize_map => visit_map(Parts { left: from.length()?, from });
    }

    serde::forward_to_deserialize_any!(identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Read<V::Value> {
        Err(Failure::new("the type needs names or kinds of values, which bincode does not store"))
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        if self.flag("an option")? { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Read<V::Value> {
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Read<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Read<V::Value> {
        visitor.visit_seq(Parts { from: self, left })
    }

    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: Name, length: usize, visitor: V) -> Read<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(self, _: Name, fields: &'static [Name], visitor: V) -> Read<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(self, _: Name, _: &'static [Name], visitor: V) -> Read<V::Value> {
        visitor.visit_enum(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The elements of a list, or the entries of a map.
struct Parts<'r, 'de> {
    from: &'r mut Reader<'de>,
    left: usize,
}

impl<'de> SeqAccess<'de> for Parts<'_, 'de> {
    type Error = Failure;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.from).map(Some)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Parts<'_, 'de> {
    type Error = Failure;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        seed.deserialize(&mut *self.from)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = Failure;
    type Variant = Self;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<(S::Value, Self)> {
        let variant = self.number(FOUR_BYTES)? as u32;
        seed.deserialize(variant.into_deserializer()).map(|variant| (variant, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = Failure;

    #[inline]
    fn unit_variant(self) -> Read<()> {
        Ok(())
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<S::Value> {
        seed.deserialize(self)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Read<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [Name], visitor: V) -> Read<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}
