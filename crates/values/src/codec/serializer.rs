//! Makes the [`Writer`] a serializer. Only this part of it is compiled for each type.

use std::any::type_name;
use std::fmt::Display;

use serde::ser::{self, Serialize, SerializeMap, Serializer};

use super::structure::{self, Leaf, Type};
use super::tokens::{Failure, Scalar, Sign};
use super::trace::names;
use super::write::{Done, Expected, Mode, Parts, Place, Writer};

impl Writer {
    #[inline]
    pub(super) fn value<T: Serialize + ?Sized>(&mut self, place: Place, value: &T) -> Done {
        self.enter(place, type_name::<T>())?;
        if type_name::<T>() == "rust_decimal::decimal::Decimal" && self.passes_decimal() {
            return Ok(());
        }
        // The first test is decided at compile time, and spares most types the second.
        self.found.has_own_code |= type_name::<T>().len() > 60 && names::is_written_by_function(type_name::<T>());
        value.serialize(self)
    }
}

/// If every value of a type comes back, returns its leaf, and the value that is fastest to read.
#[cfg_attr(not(debug_assertions), inline(always))]
fn blank<T: ?Sized>() -> Option<(Leaf, Scalar<'static>)> {
    match type_name::<T>() {
        "alloc::string::String" => Some((Leaf::Text, Scalar::Text(""))),
        "bool" => Some((Leaf::Bool, Scalar::Bool(false))),
        "char" => None,
        number => Some((structure::leaf(number)?, Scalar::Unsigned(1))),
    }
}

macro_rules! leaves {
    ($($method:ident($type:ty) $leaf:ident $scalar:ident)*) => {
        $(#[inline] fn $method(self, value: $type) -> Done {
            self.leaf(Leaf::$leaf, Scalar::$scalar(value.into()))
        })*
    };
}

type Begun<'w> = Result<Parts<'w>, Failure>;

impl<'w> Serializer for &'w mut Writer {
    type Ok = ();
    type Error = Failure;
    type SerializeSeq = Parts<'w>;
    type SerializeTuple = Parts<'w>;
    type SerializeTupleStruct = Parts<'w>;
    type SerializeTupleVariant = Parts<'w>;
    type SerializeMap = Parts<'w>;
    type SerializeStruct = Parts<'w>;
    type SerializeStructVariant = Parts<'w>;

    leaves! {
        serialize_bool(bool) Bool Bool
        serialize_i8(i8) I8 signed
        serialize_i16(i16) I16 signed
        serialize_i32(i32) I32 signed
        serialize_i64(i64) I64 signed
        serialize_i128(i128) I128 signed
        serialize_u8(u8) U8 Unsigned
        serialize_u16(u16) U16 Unsigned
        serialize_u32(u32) U32 Unsigned
        serialize_u64(u64) U64 Unsigned
        serialize_u128(u128) U128 Unsigned
        serialize_f32(f32) F32 F32
        serialize_f64(f64) F64 F64
    }

    fn is_human_readable(&self) -> bool {
        matches!(self.place, Place::Readable)
    }

    fn serialize_char(self, value: char) -> Done {
        self.leaf(Leaf::Char, Scalar::Text(value.encode_utf8(&mut [0; 4])))
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Done {
        self.text(text)
    }

    fn collect_str<T: Display + ?Sized>(self, text: &T) -> Done {
        if !self.writes && self.special().is_none() { self.text("") } else { self.text(&text.to_string()) }
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Done {
        if self.mode == Mode::LikeJson { self.collect_seq(bytes) } else { self.leaf(Leaf::Bytes, Scalar::Bytes(bytes)) }
    }

    fn serialize_unit(self) -> Done {
        self.leaf(Leaf::Unit, Scalar::Null)
    }

    #[inline]
    fn serialize_none(self) -> Done {
        self.sign(Sign::Null);
        self.option().map(drop)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        let (place, start) = (self.option()?, self.out.len());
        self.descend()?;
        self.value(place, value)?;
        self.end_some(start);
        Ok(())
    }

    fn serialize_unit_struct(self, name: &str) -> Done {
        self.sign(Sign::Null);
        let fields = self.of_struct(name);
        self.without_fields(fields)
    }

    fn serialize_unit_variant(self, of: &str, number: u32, name: &str) -> Done {
        let fields = self.of_variant(of, number, name)?;
        self.without_fields(fields)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Done {
        let place = self.inside_newtype(name)?;
        self.value(place, value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, of: &str, number: u32, name: &str, value: &T) -> Done {
        let fields = self.begin_variant(of, number, name)?;
        let place = self.only(fields)?;
        self.value(place, value)?;
        self.end();
        Ok(())
    }

    fn serialize_seq(self, length: Option<usize>) -> Begun<'w> {
        self.collection(Sign::List, length, "")
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Done {
        let elements = elements.into_iter();
        let mut parts = self.collection(Sign::List, exact(elements.size_hint()), type_name::<I>())?;
        for element in elements {
            parts.serialize_key(&element)?;
        }
        parts.finish()
    }

    fn serialize_map(self, length: Option<usize>) -> Begun<'w> {
        self.collection(Sign::Map, length, "")
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Done {
        let entries = entries.into_iter();
        let mut parts = self.collection(Sign::Map, exact(entries.size_hint()), type_name::<I>())?;
        for (key, value) in entries {
            parts.serialize_entry(&key, &value)?;
        }
        parts.finish()
    }

    #[inline]
    fn serialize_tuple(self, length: usize) -> Begun<'w> {
        let expected = match self.place {
            Place::Known(Type::Tuple(types)) => Some(Expected::Elements(types)),
            Place::Known(Type::Leaf(Leaf::Unit)) if length == 0 => Some(Expected::Elements(&[])),
            _ => None,
        };
        self.parts(Sign::List, expected)
    }

    fn serialize_tuple_struct(self, name: &str, _: usize) -> Begun<'w> {
        let fields = self.of_struct(name);
        self.fields(Sign::List, fields, false)
    }

    fn serialize_tuple_variant(self, of: &str, number: u32, name: &str, _: usize) -> Begun<'w> {
        let fields = self.begin_variant(of, number, name)?;
        self.fields(Sign::List, fields, true)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn serialize_struct(self, name: &str, _: usize) -> Begun<'w> {
        let fields = self.of_struct(name);
        self.fields(Sign::Map, fields, false)
    }

    fn serialize_struct_variant(self, of: &str, number: u32, name: &str, _: usize) -> Begun<'w> {
        let fields = self.begin_variant(of, number, name)?;
        self.fields(Sign::Map, fields, true)
    }
}

fn exact((least, most): (usize, Option<usize>)) -> Option<usize> {
    most.filter(|most| *most == least)
}

impl SerializeMap for Parts<'_> {
    type Ok = ();
    type Error = Failure;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        let place = self.element();
        self.writer.value(place, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.writer.value(self.value(), value)
    }

    fn end(self) -> Done {
        self.finish()
    }
}

macro_rules! lists {
    ($($trait:ident $method:ident)*) => {
        $(impl ser::$trait for Parts<'_> {
            type Ok = ();
            type Error = Failure;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, element: &T) -> Done {
                self.serialize_key(element)
            }

            #[inline]
            fn end(self) -> Done {
                self.finish()
            }
        })*
    };
}

lists! {
    SerializeSeq serialize_element
    SerializeTuple serialize_element
    SerializeTupleStruct serialize_field
    SerializeTupleVariant serialize_field
}

macro_rules! structs {
    ($($trait:ident)*) => {
        $(impl ser::$trait for Parts<'_> {
            type Ok = ();
            type Error = Failure;

            // The name is a constant then, which makes it much cheaper to compare and to copy.
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Done {
                if blank::<T>().is_some_and(|(leaf, blank)| self.blanks(name, leaf, blank)) {
                    return Ok(());
                }
                let place = self.field(name)?;
                match self.writer.value(place, value) {
                    Err(failure) => Err(failure.inside(name)),
                    done => done,
                }
            }

            fn skip_field(&mut self, name: &str) -> Done {
                self.skip(name)
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn end(self) -> Done {
                self.finish()
            }
        })*
    };
}

structs!(SerializeStruct SerializeStructVariant);
