//! Writes the parts of a value one after the other.

use serde::{Serialize, Serializer, ser};

use super::{EIGHT_BYTES, FOUR_BYTES, SIXTEEN_BYTES, TWO_BYTES};
use crate::codec::tokens::Failure;
use crate::codec::write::Done;

pub(in crate::codec) trait Out {
    fn put(&mut self, bytes: &[u8]) -> Done;
}

impl Out for Vec<u8> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) -> Done {
        self.extend_from_slice(bytes);
        Ok(())
    }
}

/// The part of an array that is still free.
pub(in crate::codec) struct Place<'a>(pub(in crate::codec) &'a mut [u8]);

impl Out for Place<'_> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) -> Done {
        self.0.split_off_mut(..bytes.len()).ok_or_else(Failure::default).map(|place| place.copy_from_slice(bytes))
    }
}

pub(in crate::codec) struct Writer<'o, O>(pub(in crate::codec) &'o mut O);

impl<O: Out> Writer<'_, O> {
    #[inline]
    fn number(self, number: u64) -> Result<Self, Failure> {
        let [a, b, c, d, e, f, g, h] = number.to_le_bytes();
        match number {
            ..251 => self.0.put(&[a]),
            251..0x1_0000 => self.0.put(&[TWO_BYTES, a, b]),
            0x1_0000..0x1_0000_0000 => self.0.put(&[FOUR_BYTES, a, b, c, d]),
            _ => self.0.put(&[EIGHT_BYTES, a, b, c, d, e, f, g, h]),
        }?;
        Ok(self)
    }

    #[inline]
    fn length(self, length: Option<usize>) -> Result<Self, Failure> {
        self.number(length.ok_or_else(|| Failure::new("a list or a map does not say how long it is"))? as u64)
    }
}

macro_rules! scalars {
    ($($method:ident($value:ident: $of:ty) => $to:ident($converted:expr);)*) => {$(
        #[inline]
        fn $method(self, $value: $of) -> Done {
            self.$to($converted)
        }
    )*};
}

type Name = &'static str;

impl<O: Out> Serializer for Writer<'_, O> {
    type Ok = ();
    type Error = Failure;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_bool(value: bool) => serialize_u8(value.into());
        serialize_i8(value: i8) => serialize_u8(value as u8);
        serialize_i16(value: i16) => serialize_i64(value.into());
        serialize_i32(value: i32) => serialize_i64(value.into());
        serialize_i64(value: i64) => serialize_u64((value << 1 ^ value >> 63) as u64);
        serialize_i128(value: i128) => serialize_u128((value << 1 ^ value >> 127) as u128);
        serialize_u16(value: u16) => serialize_u64(value.into());
        serialize_u32(value: u32) => serialize_u64(value.into());
        serialize_str(value: &str) => serialize_bytes(value.as_bytes());
    }

    #[inline]
    fn serialize_u8(self, value: u8) -> Done {
        self.0.put(&[value])
    }

    #[inline]
    fn serialize_u64(self, value: u64) -> Done {
        self.number(value).map(drop)
    }

    fn serialize_u128(self, value: u128) -> Done {
        match value.try_into() {
            Ok(narrow) => self.serialize_u64(narrow),
            Err(_) => self.0.put(&[SIXTEEN_BYTES]).and_then(|()| self.0.put(&value.to_le_bytes())),
        }
    }

    #[inline]
    fn serialize_f32(self, value: f32) -> Done {
        self.0.put(&value.to_le_bytes())
    }

    #[inline]
    fn serialize_f64(self, value: f64) -> Done {
        self.0.put(&value.to_le_bytes())
    }

    fn serialize_char(self, value: char) -> Done {
        self.0.put(value.encode_utf8(&mut [0; 4]).as_bytes())
    }

    #[inline]
    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.number(value.len() as u64)?.0.put(value)
    }

    #[inline]
    fn serialize_none(self) -> Done {
        self.0.put(&[0])
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        value.serialize(self.number(1)?)
    }

    fn serialize_unit(self) -> Done {
        Ok(())
    }

    fn serialize_unit_struct(self, _: Name) -> Done {
        Ok(())
    }

    #[inline]
    fn serialize_unit_variant(self, _: Name, variant: u32, _: Name) -> Done {
        self.serialize_u32(variant)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Done {
        value.serialize(self)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: Name, variant: u32, _: Name, value: &T) -> Done {
        value.serialize(self.number(variant.into())?)
    }

    #[inline]
    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Failure> {
        self.length(length)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Failure> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Failure> {
        Ok(self)
    }

    #[inline]
    fn serialize_tuple_variant(self, _: Name, variant: u32, _: Name, _: usize) -> Result<Self, Failure> {
        self.number(variant.into())
    }

    #[inline]
    fn serialize_map(self, length: Option<usize>) -> Result<Self, Failure> {
        self.length(length)
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Failure> {
        Ok(self)
    }

    #[inline]
    fn serialize_struct_variant(self, _: Name, variant: u32, _: Name, _: usize) -> Result<Self, Failure> {
        self.number(variant.into())
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! parts {
    ($($kind:ident: $($method:ident($($name:ty)?)),+;)*) => {$(
        impl<O: Out> ser::$kind for Writer<'_, O> {
            type Ok = ();
            type Error = Failure;

            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? part: &T) -> Done {
                    part.serialize(Writer(&mut *self.0))
                }
            )+

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(Name);
    SerializeStructVariant: serialize_field(Name);
}
