//! A layer between `serde_json` and a type. It forwards every call, counts the numbers, and asks a [`Pass`] about each
//! double that goes to a field without a primitive type.

use std::fmt;

use serde::de::value::BytesDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, Expected, MapAccess, SeqAccess, Unexpected, VariantAccess,
    Visitor,
};

use super::read::{Offer, PROBE, Pass, probed};

/// A deserializer, a visitor, a seed or an access.
pub(super) struct Watched<'a, T>(pub(super) T, pub(super) &'a Pass<'a>);

/// An error of the parser. Serde's buffers create their errors through this type, which reveals where a probe went.
#[derive(Debug)]
pub struct Failure<E>(pub(super) E);

impl<E> Failure<E> {
    pub(super) fn into_inner(self) -> E {
        self.0
    }
}

impl<E: Error> fmt::Display for Failure<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl<E: Error> std::error::Error for Failure<E> {}

impl<E: Error> Error for Failure<E> {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Failure(E::custom(message))
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        if matches!(found, Unexpected::NewtypeStruct | Unexpected::Bytes(PROBE)) {
            probed(expected);
        }
        Failure(E::invalid_type(found, expected))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        if found == Unexpected::Bytes(PROBE) {
            probed(expected);
        }
        Failure(E::invalid_value(found, expected))
    }
}

type Names = &'static [&'static str];

/// Forwards methods that take a visitor, which `$prepare` may wrap.
macro_rules! forward {
    ($prepare:expr => $($method:ident($($name:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($name,)* $prepare(visitor, self.1)).map_err(Failure)
        }
    )*};
}

fn counted<V>(visitor: V, pass: &Pass<'_>) -> V {
    pass.count_number();
    visitor
}

fn plain<V>(visitor: V, _: &Pass<'_>) -> V {
    visitor
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Watched<'_, D> {
    type Error = Failure<D::Error>;

    forward! { plain =>
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string() deserialize_identifier()
        deserialize_unit() deserialize_unit_struct(name: &'static str)
    }
    forward! { counted =>
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128() deserialize_f32()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
    }
    forward! { Watched =>
        deserialize_any() deserialize_option() deserialize_seq() deserialize_map() deserialize_bytes()
        deserialize_byte_buf() deserialize_tuple(len: usize) deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_enum(name: &'static str, variants: Names)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        let outcome = self.0.deserialize_struct(name, fields, Watched(visitor, self.1));
        outcome.inspect_err(|_| self.1.failed.borrow_mut().extend(fields)).map_err(Failure)
    }

    #[inline]
    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        // With some of its features, `rust_decimal` asks for a double.
        if const { size_of::<V::Value>() > size_of::<f64>() } {
            self.0.deserialize_f64(Watched(visitor, self.1)).map_err(Failure)
        } else {
            self.0.deserialize_f64(counted(visitor, self.1)).map_err(Failure)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        if name.starts_with("$serde_json") {
            self.1.lose_count();
        }
        self.0.deserialize_newtype_struct(name, Watched(visitor, self.1)).map_err(Failure)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        // Skipping is faster, but does not count the numbers.
        if self.1.is_first() {
            self.0.deserialize_ignored_any(visitor).map_err(Failure)
        } else {
            self.deserialize_any(visitor)
        }
    }
}

macro_rules! visit {
    ($prepare:expr => $($method:ident($($name:ident: $type:ty)?))*) => {$(
        #[inline]
        fn $method<E: Error>(self, $($name: $type)?) -> Result<V::Value, E> {
            $prepare(self.0, self.1).$method($($name)?)
        }
    )*};
}

macro_rules! descend {
    ($($method:ident($access:ident))*) => {$(
        #[inline]
        fn $method<A: $access<'de>>(self, access: A) -> Result<V::Value, A::Error> {
            self.0.$method(Watched(access, self.1)).map_err(Failure::into_inner)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Watched<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    visit! { plain =>
        visit_unit() visit_none() visit_bool(value: bool) visit_str(value: &str) visit_borrowed_str(value: &'de str)
        visit_string(value: String) visit_bytes(value: &[u8]) visit_borrowed_bytes(value: &'de [u8])
    }
    visit! { counted => visit_i64(value: i64) visit_u64(value: u64) visit_i128(value: i128) visit_u128(value: u128) }
    descend! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer) visit_seq(SeqAccess) visit_map(MapAccess)
        visit_enum(EnumAccess)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<V::Value, E> {
        match self.1.offer(value, &self.0, std::any::type_name::<V::Value>()).map_err(E::custom)? {
            Offer::Double => self.0.visit_f64(value),
            Offer::Digits(digits) => self.0.visit_str(digits),
            // The wrapper keeps it from types that accept bytes.
            Offer::Probe => self.0.visit_newtype_struct(BytesDeserializer::new(PROBE)),
        }
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Watched<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Watched(deserializer, self.1)).map_err(Failure::into_inner)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Watched<'_, A> {
    type Error = Failure<A::Error>;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Self::Error> {
        self.0.next_element_seed(Watched(seed, self.1)).map_err(Failure)
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watched<'_, A> {
    type Error = Failure<A::Error>;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Self::Error> {
        self.0.next_key_seed(seed).map_err(Failure)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Self::Error> {
        self.0.next_value_seed(Watched(seed, self.1)).map_err(Failure)
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Watched<'a, A> {
    type Error = Failure<A::Error>;
    type Variant = Watched<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), Self::Error> {
        let (name, variant) = self.0.variant_seed(seed).map_err(Failure)?;
        Ok((name, Watched(variant, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Watched<'_, A> {
    type Error = Failure<A::Error>;

    forward! { Watched => tuple_variant(len: usize) struct_variant(fields: Names) }

    fn unit_variant(self) -> Result<(), Self::Error> {
        self.0.unit_variant().map_err(Failure)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Self::Error> {
        self.0.newtype_variant_seed(Watched(seed, self.1)).map_err(Failure)
    }
}
