//! Finds the fields with which structs are written, because an encoder cannot ask a `None` for them.
//!
//! They can differ from those that are read, so this module serializes the values that a trace generates.

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt::Error;
use std::sync::{Mutex, PoisonError, RwLock};

use serde::de::DeserializeOwned;
use serde::ser::{self, Serialize, Serializer};

use super::Shape;
use super::names::inside;
use super::tracer::{self, Read};

/// Stored types that have not been looked at. Most programs never ask for fields.
static WAITING: Mutex<Vec<(&str, Read)>> = Mutex::new(Vec::new());
static FIELDS: RwLock<BTreeMap<&str, &[&str]>> = RwLock::new(BTreeMap::new());

/// Makes the structs in `T` known to [`traced_fields`].
pub(in crate::codec) fn register<T: Serialize + DeserializeOwned>() {
    let read: Read = |reader| T::deserialize(reader).map(|value| _ = visit(&value));
    WAITING.lock().unwrap_or_else(PoisonError::into_inner).push((type_name::<T>(), read));
}

/// Returns the fields that a struct can write, if it is part of a stored type for which a value can be generated.
#[doc(hidden)]
pub fn traced_fields(name: &str) -> Option<&'static [&'static str]> {
    let find = || FIELDS.read().unwrap_or_else(PoisonError::into_inner).get(name).copied();
    find().or_else(|| {
        // The lock makes other threads wait for the answer.
        for (name, read) in WAITING.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            tracer::trace(name, read, Shape::TRACER);
        }
        find()
    })
}

type Done = Result<(), Error>;

fn visit<T: Serialize + ?Sized>(value: &T) -> Done {
    let name = type_name::<T>().trim_start_matches('&');
    let of = ["alloc::boxed::Box<", "alloc::sync::Arc<"].iter().find_map(|pointer| inside(pointer, name));
    value.serialize(Collector { of: of.unwrap_or(name), fields: Vec::new() })
}

struct Collector {
    of: &'static str,
    fields: Vec<&'static str>,
}

macro_rules! leaves {
    ($($method:ident($($type:ty),*))*) => { $(fn $method(self $(, _: $type)*) -> Done { Ok(()) })* };
}

macro_rules! compounds {
    ($($part:ident $method:ident($($type:ty),*))*) => {
        $(type $part = Self; fn $method(self $(, _: $type)*) -> Result<Self, Error> { Ok(self) })*
    };
}

impl Serializer for Collector {
    type Ok = ();
    type Error = Error;

    leaves! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_bool(bool) serialize_char(char) serialize_str(&str)
        serialize_bytes(&[u8]) serialize_none() serialize_unit() serialize_unit_struct(&str)
        serialize_unit_variant(&str, u32, &str)
    }

    compounds! {
        SerializeSeq serialize_seq(Option<usize>)
        SerializeMap serialize_map(Option<usize>)
        SerializeTuple serialize_tuple(usize)
        SerializeTupleStruct serialize_tuple_struct(&str, usize)
        SerializeTupleVariant serialize_tuple_variant(&str, u32, &str, usize)
        SerializeStruct serialize_struct(&str, usize)
        SerializeStructVariant serialize_struct_variant(&str, u32, &str, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        visit(value)
    }

    /// A wrapper has the fields of what it contains.
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Done {
        visit(value).and(value.serialize(self))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &str, _: u32, _: &str, value: &T) -> Done {
        visit(value)
    }
}

macro_rules! parts {
    ($($trait:ident: $($method:ident($($type:ty)?))*;)*) => {
        $(impl ser::$trait for Collector {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $type,)? value: &T) -> Done { visit(value) })*
            leaves!(end());
        })*
    };
}

parts! {
    SerializeSeq: serialize_element();
    SerializeMap: serialize_key() serialize_value();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStructVariant: serialize_field(&str);
}

impl ser::SerializeStruct for Collector {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
        self.fields.push(name);
        visit(value)
    }

    fn skip_field(&mut self, name: &'static str) -> Done {
        self.fields.push(name);
        Ok(())
    }

    fn end(self) -> Done {
        FIELDS.write().unwrap_or_else(PoisonError::into_inner).entry(self.of).or_insert_with(|| self.fields.leak());
        Ok(())
    }
}
