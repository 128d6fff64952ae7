//! Connects a visitor to serde.

use std::any::type_name;

use serde::ser::{self, Serialize, Serializer};

use super::{About, Group, Kind, Label, Mismatch, Outcome, Scalar, Visit, names};

type Name = &'static str;

pub(super) struct Walker<'v, V>(pub(super) &'v mut V, pub(super) About);

impl<V: Visit> Walker<'_, V> {
    #[inline]
    fn scalar(self, scalar: Scalar<'_>, kind: Kind) -> Outcome<()> {
        self.0.scalar(scalar, if self.1.kind == Kind::Microseconds { self.1 } else { About { kind, ..self.1 } })
    }

    #[inline]
    fn open(self, group: Group, kind: Kind) -> Outcome<Self> {
        self.0.open(group, About { kind, ..self.1 }).map(|()| self)
    }
}

macro_rules! sized {
    ($($scalar:ident: $($method:ident($type:ty))*;)*) => {$($(
        #[inline]
        fn $method(self, value: $type) -> Outcome<()> {
            self.scalar(Scalar::$scalar(value.into()), Kind::Sized(size_of::<$type>() as u8))
        }
    )*)*};
}

macro_rules! calls {
    ($step:ident -> $result:ty: $($method:ident($($name:tt: $type:ty),*) => $what:expr, $kind:expr;)*) => {$(
        #[inline]
        fn $method(self, $($name: $type),*) -> Outcome<$result> {
            self.$step($what, $kind)
        }
    )*};
}

impl<V: Visit> Serializer for Walker<'_, V> {
    type Ok = ();
    type Error = Mismatch;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    sized! {
        signed: serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128);
        Unsigned: serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128);
        F32: serialize_f32(f32); F64: serialize_f64(f64); Bool: serialize_bool(bool);
    }

    calls! { scalar -> ():
        serialize_char(letter: char) => Scalar::Text(letter.encode_utf8(&mut [0; 4])), Kind::Sized(4);
        serialize_str(text: &str) => Scalar::Text(text), Kind::Plain;
        serialize_bytes(bytes: &[u8]) => Scalar::Bytes(bytes), Kind::Plain;
        serialize_none() => Scalar::Null, Kind::None;
        serialize_unit() => Scalar::Null, Kind::Plain;
        serialize_unit_struct(name: Name) => Scalar::Null, Kind::Unit(name);
        serialize_unit_variant(_: Name, _: u32, name: Name) => Scalar::Text(name), Kind::Variant(name);
    }

    calls! { open -> Self:
        serialize_seq(_: Option<usize>) => Group::List, Kind::Plain;
        serialize_map(_: Option<usize>) => Group::Map, Kind::Plain;
        serialize_struct(name: Name, _: usize) => Group::Record(name), Kind::Plain;
        serialize_tuple_struct(_: Name, _: usize) => Group::Tuple, Kind::Plain;
        serialize_tuple_variant(_: Name, _: u32, name: Name, _: usize) => Group::Tuple, Kind::Variant(name);
        serialize_struct_variant(_: Name, _: u32, name: Name, _: usize) => Group::Record(name), Kind::Variant(name);
    }

    fn is_human_readable(&self) -> bool {
        V::IS_READABLE
    }

    #[inline]
    fn serialize_tuple(self, length: usize) -> Outcome<Self> {
        let is_like_delta = V::IS_READABLE && length == 2 && !self.1.of.contains('(');
        self.open(Group::Tuple, if is_like_delta { Kind::LikeDelta } else { Kind::Plain })
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Outcome<()> {
        value.serialize(Walker(self.0, About { of: type_name::<T>(), is_some: true, ..self.1 }))
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Outcome<()> {
        let kind = if V::IS_READABLE && name == "timedelta" { Kind::Microseconds } else { self.1.kind };
        self.0.wrapper(self.1);
        value.serialize(Walker(self.0, About { of: type_name::<T>(), kind, ..self.1 }))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: Name, _: u32, name: Name, value: &T) -> Outcome<()> {
        self.open(Group::Content, Kind::Variant(name))?.0.part(Label::Element, value)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Outcome<()> {
        self.0.open(if V::IS_READABLE { names::list_or_set(type_name::<I>()) } else { Group::List }, self.1)?;
        for element in elements {
            self.0.part(Label::Element, &element)?;
        }
        Ok(())
    }
}

macro_rules! parts {
    ($($trait:ident::$method:ident($($field:ident)?) => $label:expr;)*) => {$(
        impl<V: Visit> ser::$trait for Walker<'_, V> {
            type Ok = ();
            type Error = Mismatch;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($field: Name,)? value: &T) -> Outcome<()> {
                self.0.part($label, value)
            }

            $(fn skip_field(&mut self, $field: Name) -> Outcome<()> { self.0.skipped($field) })?

            fn end(self) -> Outcome<()> { Ok(()) }
        }
    )*};
}

parts! {
    SerializeSeq::serialize_element() => Label::Element;
    SerializeTuple::serialize_element() => Label::Element;
    SerializeTupleStruct::serialize_field() => Label::Element;
    SerializeTupleVariant::serialize_field() => Label::Element;
    SerializeStruct::serialize_field(name) => Label::Field(name);
    SerializeStructVariant::serialize_field(name) => Label::Field(name);
}

impl<V: Visit> ser::SerializeMap for Walker<'_, V> {
    type Ok = ();
    type Error = Mismatch;

    fn serialize_key<K: Serialize + ?Sized>(&mut self, key: &K) -> Outcome<()> {
        self.0.part(Label::Key { is_ordered: false }, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome<()> {
        self.0.part(Label::Value, value)
    }

    fn serialize_entry<K: Serialize + ?Sized, T: Serialize + ?Sized>(&mut self, key: &K, value: &T) -> Outcome<()> {
        self.0.part(Label::Key { is_ordered: names::is_ordered_key(type_name::<K>()) }, key)?;
        self.0.part(Label::Value, value)
    }

    fn end(self) -> Outcome<()> {
        Ok(())
    }
}
