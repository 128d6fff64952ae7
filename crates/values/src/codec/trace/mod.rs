//! Finds the structure of a type through serde, and writes it as text.
//!
//! - `tracer`: deserializes a type from generated values until it has seen all parts
//! - `reader`: the deserializer that provides these values
//! - `search`: finds values that a type accepts
//! - `places`: the traced structure and its text
//! - `names`: what the names of Rust types tell
//! - `written`: the fields with which structs are written

pub(super) mod names;
mod places;
mod reader;
mod search;
mod tracer;
pub(super) mod written;

use std::collections::BTreeMap;
use std::sync::{Once, PoisonError, RwLock};

use serde::de::DeserializeOwned;

use super::skipped::Notes;
use super::structure::{Body, Fields, Leaf, Structure, Type, quoted};
use tracer::{Read, Tracer};

/// Maximum length of a structure's text in bytes. Longer texts are truncated and end with a checksum.
const TEXT_LIMIT_BYTES: usize = 16 << 10;

/// What is known about a type without a value of it.
///
/// ```
/// use millpond_connector::codec::Shape;
///
/// let shape = Shape::of::<(serde_json::Value, u64)>();
/// assert_eq!(shape.text(), "(any, u64)");
/// assert_eq!(shape.text_of_tracer_2(), "[..; 2]");
/// assert_eq!(Shape::shortened(shape.text().into()), shape.text());
/// assert!(shape.is_open() && !shape.is_flat());
/// println!("{:?}", shape.structure().root());
/// ```
#[derive(Debug)]
pub struct Shape {
    pub(super) name: &'static str,
    read: Read,
    text: String,
    meant_text: String,
    /// A `#` and the hash of the text without the names of types.
    pub(super) hash: String,
    structure: Structure,
    is_flat: bool,
    is_open: bool,
    /// No code of the program can reject or change a value that has this structure.
    pub(super) is_plain: bool,
    /// Such code is also outside of the parts that are `any`.
    pub(super) has_own_code: bool,
    /// It is made of standard types, and every value has one faithful encoding in bincode.
    pub(super) is_simple: bool,
    /// Its decimals ask the format what it has stored, which bincode cannot say.
    pub(super) has_asking_decimals: bool,
    /// Every value has a part that bincode cannot represent.
    pub(super) is_always_named: bool,
    /// A part is an IP address or a socket address, which serde stores as numbers, and shows as text.
    pub has_address: bool,
    pub(super) notes: Notes,
    /// Makes the type known to `written`.
    pub(super) registration: Once,
}

impl Shape {
    /// Returns whether the type is made of standard types and of Millpond's own rows. Its values are then encoded without any check.
    pub fn is_simple(&self) -> bool {
        self.is_simple
    }

    /// The version of the tracer that writes the texts.
    pub const TRACER: u32 = 3;

    /// Follows the type's name in the text if nothing of it could be traced.
    pub const NAME_ONLY: &str = " (not traced)";

    /// Separates a text from what a program declares about the values.
    pub const DECLARED: &str = " declared as ";

    /// Returns the shape of `T`, which is traced at the first call.
    pub fn of<T: DeserializeOwned>() -> &'static Shape {
        Shape::known(std::any::type_name::<T>(), |reader| T::deserialize(reader).map(drop))
    }

    fn known(name: &'static str, read: Read) -> &'static Shape {
        // A `TypeId` would need `'static`. Two types share a function only if they do the same.
        static KNOWN: RwLock<BTreeMap<(usize, &str), &Shape>> = RwLock::new(BTreeMap::new());
        let id = (read as usize, name);
        if let Some(shape) = KNOWN.read().unwrap_or_else(PoisonError::into_inner).get(&id) {
            return shape;
        }
        let shape = Shape::trace(name, read);
        KNOWN.write().unwrap_or_else(PoisonError::into_inner).entry(id).or_insert_with(|| Box::leak(Box::new(shape)))
    }

    fn trace(name: &'static str, read: Read) -> Shape {
        let Tracer { structure: traced, names, .. } = tracer::trace(name, read, Shape::TRACER);
        let text = traced.text(quoted).unwrap_or_else(|| Shape::name_only(name));
        let structure = Structure::parse_partly(&text).unwrap_or_else(Structure::unknown);
        let is_open = structure.is_open();
        let is_plain = !names.has_own_code && !is_open;
        let unnamed =
            traced.text(|name, is_type| if is_type { "_".into() } else { quoted(name, false) }).unwrap_or_default();
        Shape {
            hash: format!("#{:016x}", xxhash_rust::xxh3::xxh3_64(unnamed.as_bytes())),
            name,
            read,
            meant_text: traced.meant_text(quoted).unwrap_or_else(|| text.clone()),
            text: Shape::shortened(text),
            is_flat: traced.is_flat(),
            is_open,
            is_plain,
            has_own_code: names.has_own_code,
            is_simple: is_plain && !names.has_other_types && !can_look_marked(&structure, structure.root(), true),
            has_asking_decimals: names.has_asking_decimals,
            has_address: names.has_address,
            is_always_named: is_always_open(&structure, structure.root()),
            notes: Notes::new(&structure),
            registration: Once::new(),
            structure,
        }
    }

    /// Returns the structure as text, for example `Order { card: String, price: decimal, details: any }`. `..` marks a
    /// part that could not be traced.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the text in full, with newtypes that tell [`Structure::meaning`] of times, durations and ids.
    pub fn meant_text(&self) -> &str {
        &self.meant_text
    }

    /// Returns the text that version 2 of the tracer wrote. It ended at the first part that bincode cannot read.
    pub fn text_of_tracer_2(&self) -> String {
        let text = tracer::trace(self.name, self.read, 2).structure.text(|name, _| name.to_owned());
        text.map_or_else(|| Shape::name_only(self.name), Shape::shortened)
    }

    /// Returns the text for a type of which nothing is traced. Checkpoints know this crate's types by their public paths.
    pub fn name_only(type_name: &str) -> String {
        type_name.replace("millpond_values::", "millpond_connector::") + Shape::NAME_ONLY
    }

    /// Returns the structure, which can have unknown parts.
    pub fn structure(&self) -> &Structure {
        &self.structure
    }

    /// Returns whether values own no heap memory, as far as the tracer can see.
    pub fn is_flat(&self) -> bool {
        self.is_flat
    }

    /// Returns whether the type has parts that can change without a change of the text.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Truncates a text of more than 16 KiB, and appends the checksum of the whole text.
    pub fn shortened(mut text: String) -> String {
        if text.len() > TEXT_LIMIT_BYTES {
            let checksum = crc32fast::hash(text.as_bytes());
            let end = (0..=TEXT_LIMIT_BYTES).rev().find(|end| text.is_char_boundary(*end));
            text.truncate(end.unwrap_or(0));
            text.push_str(&format!(".. (checksum {checksum:08x})"));
        }
        text
    }
}

/// Whether a part that the structure does not show is outside of all options, collections and enums.
fn is_always_open(structure: &Structure, of: &Type) -> bool {
    match of {
        _ if structure.is_free_form(of) => structure.is_opaque(of),
        Type::Tuple(types) => types.iter().any(|of| is_always_open(structure, of)),
        Type::Named(number) => match structure.definition(*number) {
            Body::Struct(Fields::Named(fields)) => fields.iter().any(|(_, of)| is_always_open(structure, of)),
            _ => false,
        },
        _ => false,
    }
}

/// Whether bincode can begin with the bytes that mark the other codec. No length and no larger integer begins with 255.
fn can_look_marked(structure: &Structure, of: &Type, is_whole: bool) -> bool {
    let first = match of {
        Type::Leaf(leaf) => {
            return !is_whole && matches!(leaf, Leaf::Unit | Leaf::U8 | Leaf::I8 | Leaf::F32 | Leaf::F64);
        }
        Type::Option(_) | Type::Seq(_) | Type::Map(_) => return false,
        Type::Tuple(types) => types.first(),
        Type::Named(number) => match structure.definition(*number) {
            Body::Enum(_) => return false,
            Body::Struct(Fields::Unit) => None,
            Body::Struct(Fields::Tuple(types)) => types.first(),
            Body::Struct(Fields::Named(fields)) => fields.first().map(|(_, of)| of),
        },
    };
    first.is_none_or(|first| can_look_marked(structure, first, false))
}

#[cfg(test)]
mod tests;
