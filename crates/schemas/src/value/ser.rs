//! Makes a [`Value`] from the program's types. It does not depend on the order of a hash map or a hash set.

use millpond_connector::codec::is_unordered;
use serde::ser::{self, Serialize, Serializer};

use super::{Fields, Mismatch, Outcome, Value, deeper};

type Made = Outcome<Value<'static>>;

impl Value<'static> {
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Made {
        value.serialize(Level(0))
    }
}

#[derive(Clone, Copy)]
struct Level(usize);

impl Level {
    fn parts(self, name: &'static str, is_variant: bool) -> Outcome<Parts> {
        Ok(Parts { level: Level(deeper(self.0)?), name, is_variant, list: Vec::new(), fields: Vec::new() })
    }
}

macro_rules! scalars {
    ($($method:ident $type:ty => $variant:ident,)*) => {$(
        fn $method(self, value: $type) -> Made {
            Ok(Value::$variant(value.to_owned().into()))
        }
    )*};
}

impl Serializer for Level {
    type Ok = Value<'static>;
    type Error = Mismatch;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    scalars! {
        serialize_i8 i8 => Int, serialize_i16 i16 => Int, serialize_i32 i32 => Int, serialize_i64 i64 => Int, serialize_i128 i128 => Int,
        serialize_u8 u8 => Int, serialize_u16 u16 => Int, serialize_u32 u32 => Int, serialize_u64 u64 => Int,
        serialize_f32 f32 => Float, serialize_f64 f64 => Float,
        serialize_bool bool => Bool, serialize_str &str => Text, serialize_bytes &[u8] => Bytes,
    }

    fn serialize_u128(self, number: u128) -> Made {
        Ok(number.try_into().map_or_else(|_| Value::Decimal(number.to_string()), Value::Int))
    }

    fn serialize_char(self, value: char) -> Made {
        self.collect_str(&value)
    }

    fn serialize_none(self) -> Made {
        Ok(Value::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Made {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Made {
        Ok(Value::Null)
    }

    fn serialize_unit_struct(self, name: &'static str) -> Made {
        Ok(Value::Record(name, Vec::new()))
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &'static str) -> Made {
        Ok(Value::Text(variant.into()))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Made {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Made {
        Ok(Value::Variant(variant, value.serialize(Level(deeper(self.0)?))?.into()))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, parts: I) -> Made {
        let level = Level(deeper(self.0)?);
        let mut list = parts.into_iter().map(|part| part.serialize(level)).collect::<Outcome<Vec<_>>>()?;
        if is_unordered(std::any::type_name::<I>()) {
            // The next release has to replay the same order, so the key has no `Debug` in it.
            list.sort_by_cached_key(order);
        }
        Ok(Value::List(list))
    }

    fn serialize_seq(self, _: Option<usize>) -> Outcome<Parts> {
        self.parts("", false)
    }

    fn serialize_tuple(self, _: usize) -> Outcome<Parts> {
        self.parts("", false)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Outcome<Parts> {
        self.parts("", false)
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &'static str, _: usize) -> Outcome<Parts> {
        self.parts(variant, true)
    }

    fn serialize_map(self, _: Option<usize>) -> Outcome<Parts> {
        self.parts("", false)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Outcome<Parts> {
        self.parts(name, false)
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &'static str, _: usize) -> Outcome<Parts> {
        self.parts(variant, true)
    }
}

fn order(value: &Value<'_>) -> String {
    <serde_json::Value as serde::Deserialize>::deserialize(value)
        .map_or_else(|error| error.to_string(), |json| json.to_string())
}

struct Parts {
    level: Level,
    name: &'static str,
    is_variant: bool,
    list: Vec<Value<'static>>,
    fields: Fields<'static>,
}

fn finish(name: &'static str, is_variant: bool, value: Value<'static>) -> Made {
    Ok(if is_variant { Value::Variant(name, value.into()) } else { value })
}

macro_rules! lists {
    ($($trait:ident $method:ident,)*) => {$(
        impl ser::$trait for Parts {
            type Ok = Value<'static>;
            type Error = Mismatch;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome<()> {
                value.serialize(self.level).map(|value| self.list.push(value))
            }

            fn end(self) -> Made {
                finish(self.name, self.is_variant, Value::List(self.list))
            }
        }
    )*};
}

lists! {
    SerializeSeq serialize_element, SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field, SerializeTupleVariant serialize_field,
}

macro_rules! records {
    ($($trait:ident)*) => {$(
        impl ser::$trait for Parts {
            type Ok = Value<'static>;
            type Error = Mismatch;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Outcome<()> {
                self.fields.push((name.into(), value.serialize(self.level).map_err(|error| error.within(name))?));
                Ok(())
            }

            fn end(self) -> Made {
                finish(self.name, self.is_variant, Value::Record(self.name, self.fields))
            }
        }
    )*};
}

records!(SerializeStruct SerializeStructVariant);

impl ser::SerializeMap for Parts {
    type Ok = Value<'static>;
    type Error = Mismatch;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Outcome<()> {
        key.serialize(self.level).map(|key| self.list.push(key))
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome<()> {
        self.fields.push((self.list.pop().unwrap_or(Value::Null).into_name()?, value.serialize(self.level)?));
        Ok(())
    }

    fn end(mut self) -> Made {
        self.fields.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(Value::Map(self.fields))
    }
}
