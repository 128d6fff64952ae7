//! Asks a type what it wants to be read from.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};

/// What a value looks like in a format such as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outline {
    Object,
    Scalar,
    List,
    Any,
}

/// What a type asks a deserializer for.
#[derive(Debug)]
pub struct Asked {
    pub outline: Outline,
    /// The fields of a struct, with their aliases. `None` is a type that takes any, such as a map.
    pub fields: Option<Vec<String>>,
}

impl Asked {
    pub fn by<T: DeserializeOwned>() -> Self {
        let mut asked = Asked { outline: Outline::Any, fields: None };
        // A type that panics at an error does so again at the first malformed record, where that is reported.
        let _ = crate::guard::caught(|| T::deserialize(&mut asked).is_ok());
        asked
    }
}

macro_rules! outlines {
    ($($outline:ident: $($method:ident($($argument:ty),*))*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* _: V) -> Result<V::Value, Error> {
            self.outline = Outline::$outline;
            Err(Error::custom("probed"))
        }
    )*)*};
}

impl<'de> Deserializer<'de> for &mut Asked {
    type Error = Error;

    outlines! {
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
        self.fields = Some(fields.iter().map(|field| (*field).to_owned()).collect());
        self.deserialize_map(visitor)
    }
}
