//! The deserializer of the tracer. Records what a type reads, and provides generated values. Like the codec, it is not
//! human-readable in serde's sense, and reads structs and enums by position.

use super::names;
use super::places::{ANY, Body, Fields, Node};
use super::tracer::Tracer;
use crate::codec::read::RAW_JSON;
use serde::de::value::U32Deserializer;
use serde::de::{self, DeserializeSeed, IntoDeserializer, Visitor};
use std::any::type_name;
use std::fmt;

/// Texts accepted by types that validate their input: numbers, times, ids, addresses, codes. A change of this list
/// affects which types can be traced, so it requires a new tracer version.
const TEXTS: &[&str] = &[
    "",
    "0",
    "1970-01-01T00:00:00Z",
    "1970-01-01T00:00:00",
    "1970-01-01",
    "00:00:00",
    "1970-01-01T00:00:00+00:00[UTC]",
    "PT0S",
    "0s",
    "00000000-0000-0000-0000-000000000000",
    "00000000000000000000000000",
    "000000000000000000000000",
    "http://a.aa/",
    "127.0.0.1",
    "127.0.0.0/8",
    "00:00:00:00:00:00",
    "a",
    "A",
    "UTC",
    "en",
    "EUR",
    "a@a.aa",
    "a.aa",
    "{}",
    "1.0.0",
    "/",
];

/// Lengths of byte strings: ids, hashes, keys, addresses.
const LENGTHS: &[usize] = &[0, 16, 4, 8, 32, 12, 20, 24, 48, 64, 1];

const NUMBERS: &[u8] = &[0, 1, 2, 100];

/// Longer tuples are treated as arrays.
const LONGEST_TUPLE: usize = 32;

/// Why a run has ended.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Refused {
    /// The type or the tracer has rejected a value.
    Value,
    /// A part is needed for which there are no values.
    Blocked,
    /// The type got the field with this name twice.
    Twice(&'static str),
    /// The run has found an alias, and must be repeated.
    Again,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the type does not accept a generated value")
    }
}

impl std::error::Error for Refused {}

impl de::Error for Refused {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Refused::Value
    }

    fn missing_field(_: &'static str) -> Self {
        Refused::Blocked
    }

    fn duplicate_field(name: &'static str) -> Self {
        Refused::Twice(name)
    }
}

/// Reads the tracer's current place.
pub(super) struct Reader<'a>(pub(super) &'a mut Tracer);

impl Reader<'_> {
    fn see<'de, V: Visitor<'de>>(&mut self, node: Node) {
        self.see_named(node, type_name::<V>(), type_name::<V::Value>());
    }

    fn see_named(&mut self, node: Node, visitor: &'static str, value: &'static str) {
        // A visitor of the program can read any format.
        let is_own =
            ["chrono::", "uuid::", "jiff::"].iter().any(|path| visitor.trim_start_matches('<').starts_with(path));
        let meaning = match node {
            Node::Leaf("String" | "bytes") if is_own => names::meaning(value),
            Node::Tuple(2) => names::meaning(self.0.names.expected).filter(|name| *name == "@duration"),
            _ => None,
        };
        self.0.structure.meanings.extend(meaning.map(|name| (self.0.place.clone(), name)));
        self.0.names.visit(visitor, value);
        self.0.see(node);
    }

    fn number<'de, V: Visitor<'de>>(&mut self, name: &'static str) -> u8 {
        self.see::<V>(Node::Leaf(name));
        NUMBERS[self.0.value(NUMBERS.len())]
    }

    fn text<'de, V: Visitor<'de>>(&mut self) -> &'static str {
        let is_decimal = !self.0.is_version_2 && names::is_decimal(type_name::<V::Value>());
        self.see::<V>(Node::Leaf(if is_decimal { "decimal" } else { "String" }));
        TEXTS[self.0.value(TEXTS.len())]
    }

    /// Reads any kind of struct.
    fn structure<'de, V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Fields,
        read: impl FnOnce(&mut Tracer) -> Result<V::Value, Refused>,
    ) -> Result<V::Value, Refused> {
        self.0.names.visit(type_name::<V>(), type_name::<V::Value>());
        self.0.definition((type_name::<V::Value>(), name), Body::Struct(fields), |tracer, _| read(tracer))
    }
}

macro_rules! numbers {
    ($($deserialize:ident $visit:ident $number:ident)*) => {
        $(fn $deserialize<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
            let number = self.number::<V>(stringify!($number));
            visitor.$visit($number::from(number))
        })*
    };
}

impl<'de> de::Deserializer<'de> for Reader<'_> {
    type Error = Refused;

    numbers! {
        deserialize_i16 visit_i16 i16
        deserialize_i32 visit_i32 i32
        deserialize_i64 visit_i64 i64
        deserialize_i128 visit_i128 i128
        deserialize_u8 visit_u8 u8
        deserialize_u16 visit_u16 u16
        deserialize_u32 visit_u32 u32
        deserialize_u64 visit_u64 u64
        deserialize_u128 visit_u128 u128
        deserialize_f32 visit_f32 f32
        deserialize_f64 visit_f64 f64
        deserialize_char visit_char char
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_i8<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        let number = self.number::<V>("i8");
        visitor.visit_i8(number as i8)
    }

    fn deserialize_bool<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        let number = self.number::<V>("bool");
        visitor.visit_bool(number > 0)
    }

    fn deserialize_str<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        if self.0.is_version_2 {
            self.deserialize_string(visitor)
        } else {
            visitor.visit_borrowed_str(self.text::<V>())
        }
    }

    fn deserialize_string<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        visitor.visit_string(self.text::<V>().to_owned())
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        self.deserialize_byte_buf(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        self.see::<V>(Node::Leaf("bytes"));
        visitor.visit_byte_buf(vec![0; LENGTHS[self.0.value(LENGTHS.len())]])
    }

    fn deserialize_unit<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        self.see::<V>(Node::Leaf("()"));
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        self.see::<V>(Node::Option);
        match self.0.elements() {
            0 => visitor.visit_none(),
            _ => self.0.part(0, |tracer| visitor.visit_some(Reader(tracer))),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        self.see::<V>(Node::Seq);
        let count = self.0.elements();
        visitor.visit_seq(Parts::new(self.0, count))
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Refused> {
        self.see::<V>(Node::Map);
        let entries = self.0.elements();
        visitor.visit_map(Parts::new(self.0, 2 * entries))
    }

    fn deserialize_tuple<V: Visitor<'de>>(mut self, count: usize, visitor: V) -> Result<V::Value, Refused> {
        let is_array = count > LONGEST_TUPLE;
        self.see::<V>(if is_array { Node::Array(count) } else { Node::Tuple(count) });
        visitor.visit_seq(Parts { is_array, ..Parts::new(self.0, count) })
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Refused> {
        self.structure::<V>(name, Fields::Unit, |_| visitor.visit_unit())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Refused> {
        if name == RAW_JSON && !self.0.is_version_2 {
            self.0.see(ANY);
            return Err(Refused::Blocked);
        }
        self.structure::<V>(name, Fields::Tuple(1), |tracer| {
            // An element of a list shows its Rust type.
            if names::is_derived(type_name::<V>()) || tracer.is_blocked(0) {
                return visitor.visit_seq(Parts::new(tracer, 1));
            }
            tracer.part(0, |tracer| visitor.visit_newtype_struct(Reader(tracer)))
        })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.structure::<V>(name, Fields::Tuple(count), |tracer| visitor.visit_seq(Parts::new(tracer, count)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.structure::<V>(name, Fields::Named(fields), |tracer| named_fields(tracer, fields.len(), visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        self.0.names.visit(type_name::<V>(), type_name::<V::Value>());
        let body = unread(variants);
        self.0.definition((type_name::<V::Value>(), name), body, |tracer, definition| {
            tracer.variant(definition, |tracer, number| visitor.visit_enum(Variant { tracer, definition, number }))
        })
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        if self.0.is_version_2 {
            return Err(Refused::Value);
        }
        if names::is_decimal(type_name::<V::Value>()) {
            self.0.names.has_asking_decimals = true;
            return self.deserialize_str(visitor);
        }
        self.0.see(ANY);
        match self.0.value(3) {
            0 => visitor.visit_unit(),
            1 => visitor.visit_u64(0),
            _ => visitor.visit_str("0"),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        self.deserialize_any(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        if !self.0.is_version_2 {
            self.0.see_name();
        }
        self.deserialize_any(visitor)
    }
}

fn unread(variants: &[&'static str]) -> Body {
    Body::Enum(variants.iter().map(|name| (*name, None)).collect())
}

/// Reads the fields of a struct or a variant, for which serde lists `names` names.
fn named_fields<'de, V: Visitor<'de>>(tracer: &mut Tracer, names: usize, visitor: V) -> Result<V::Value, Refused> {
    let (outcome, count) = match selected_fields(tracer, names) {
        Some(numbers) => (visitor.visit_map(Selected { parts: Parts::new(tracer, names), numbers }), names),
        None => {
            let mut parts = Parts::new(tracer, names);
            (visitor.visit_seq(&mut parts), parts.next)
        }
    };
    let refused = if let Err(refused) = &outcome { Some(*refused) } else { None };
    if finds_alias(tracer, refused, count, names) { Err(Refused::Again) } else { outcome }
}

/// Returns the fields to read, last first, unless all are read in order.
fn selected_fields(tracer: &Tracer, names: usize) -> Option<Vec<usize>> {
    match tracer.structure.aliased.get(&tracer.place) {
        // The complaint about a field that comes twice has its real name.
        Some((count, real)) if real.len() < *count && !tracer.is_blocked(real.len()) => Some(vec![real.len(); 2]),
        _ => Some((0..names).rev().filter(|field| !tracer.is_blocked(*field)).collect())
            .filter(|open: &Vec<_>| open.len() < names),
    }
}

fn finds_alias(tracer: &mut Tracer, refused: Option<Refused>, count: usize, names: usize) -> bool {
    match (refused, tracer.structure.aliased.get_mut(&tracer.place)) {
        (None, None) if count < names && !tracer.is_version_2 => {
            tracer.structure.aliased.insert(tracer.place.clone(), (count, Vec::new()));
        }
        (Some(Refused::Twice(name)), Some((count, real))) if real.len() < *count => real.push(name),
        _ => return false,
    }
    true
}

/// Some fields of the tracer's current place, by their numbers.
struct Selected<'a> {
    parts: Parts<'a>,
    numbers: Vec<usize>,
}

impl<'de> de::MapAccess<'de> for Selected<'_> {
    type Error = Refused;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refused> {
        let Some(number) = self.numbers.pop() else { return Ok(None) };
        self.parts.next = number;
        Ok(Some(seed.deserialize(U32Deserializer::<Refused>::new(number as u32))?))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refused> {
        // There are more names than fields, so some are aliases. The rest stays unknown.
        if type_name::<S::Value>() == type_name::<de::IgnoredAny>() {
            Err(Refused::Blocked)
        } else {
            self.parts.read(seed)
        }
    }
}

/// The parts of the tracer's current place.
struct Parts<'a> {
    tracer: &'a mut Tracer,
    next: usize,
    count: usize,
    /// All parts have the same type and share one place.
    is_array: bool,
}

impl<'a> Parts<'a> {
    fn new(tracer: &'a mut Tracer, count: usize) -> Self {
        Parts { tracer, next: 0, count, is_array: false }
    }

    /// Returns the number of the next part, unless it is blocked.
    fn advance(&mut self, expected: &'static str) -> Option<usize> {
        let number = if self.is_array { 0 } else { self.next };
        self.next += 1;
        if self.tracer.is_blocked(number) {
            return None;
        }
        self.tracer.names.expected = expected;
        Some(number)
    }

    fn read<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refused> {
        let Some(number) = self.advance(type_name::<S::Value>()) else { return Err(Refused::Blocked) };
        self.tracer.part(number, |tracer| seed.deserialize(Reader(tracer)))
    }
}

impl<'de> de::SeqAccess<'de> for Parts<'_> {
    type Error = Refused;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refused> {
        (self.next < self.count).then(|| self.read(seed)).transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.count - self.next)
    }
}

/// A map with one entry, whose parts are key and value.
impl<'de> de::MapAccess<'de> for Parts<'_> {
    type Error = Refused;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refused> {
        (self.next < self.count).then(|| self.read(seed)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refused> {
        self.read(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        Some((self.count - self.next).div_ceil(2))
    }
}

/// A variant being read.
struct Variant<'a> {
    tracer: &'a mut Tracer,
    definition: usize,
    number: usize,
}

impl<'a> Variant<'a> {
    /// Records the variant's fields and returns its parts.
    fn parts(self, fields: Fields) -> Parts<'a> {
        self.tracer.see_variant((self.definition, self.number), fields);
        Parts::new(self.tracer, fields.count())
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Refused;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Refused> {
        let number: U32Deserializer<Refused> = (self.number as u32).into_deserializer();
        Ok((seed.deserialize(number)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Refused;

    fn unit_variant(self) -> Result<(), Refused> {
        self.parts(Fields::Unit);
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Refused> {
        self.parts(Fields::Tuple(1)).read(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Refused> {
        visitor.visit_seq(self.parts(Fields::Tuple(count)))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Refused> {
        named_fields(self.parts(Fields::Named(fields)).tracer, fields.len(), visitor)
    }
}
