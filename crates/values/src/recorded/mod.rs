//! Decodes stored keys and values by their recorded structure, without their Rust type.

mod named;
mod row;

use std::borrow::Cow;
use std::cell::Cell;

use crate::Datum;
use crate::codec::{self, Body, Document, Fields, Leaf, Special, Structure, Type};
use serde::ser::{Error as _, SerializeMap, SerializeSeq, SerializeTuple};
use serde::{Serialize, Serializer};

use crate::walk::heap_estimate;
pub use row::Row;

/// A stored key or value. Serializes as the original, for example to JSON.
///
/// Some things differ, so that every value has a JSON form. Bytes are text in hexadecimal. A map whose keys are neither
/// text nor numbers is a list of pairs. A value in bincode whose structure is unknown is its encoding in
/// hexadecimal.
#[derive(Clone, Copy)]
pub struct StoredValue<'a> {
    /// The recorded structure, and the type in it.
    structure: Option<(&'a Structure, &'a Type)>,
    bytes: &'a [u8],
    /// Whether the bytes end with the value.
    is_whole: bool,
    /// Whether the bytes are in the second codec. Those of a field lack its mark.
    is_named: bool,
}

impl<'a> StoredValue<'a> {
    /// Wraps an encoded value that has this structure.
    pub fn new(structure: Option<&'a Structure>, bytes: &'a [u8]) -> Self {
        let is_named = codec::is_named(bytes);
        let structure =
            structure.filter(|structure| is_named || !structure.is_open() || Document::read(bytes, structure).is_ok());
        StoredValue {
            structure: structure.map(|structure| (structure, structure.root())),
            bytes,
            is_whole: true,
            is_named,
        }
    }

    /// Returns a field of a struct; `None` if this is no struct with named fields, or if it has no such field.
    pub fn field(self, name: &str) -> Option<Self> {
        let (structure, Type::Named(number)) = self.structure? else { return None };
        let Body::Struct(Fields::Named(fields)) = structure.definition(*number) else { return None };
        let position = fields.iter().position(|(field, _)| field == name)?;
        let bytes = match self.is_named {
            true => codec::named_field(self.bytes, name)?,
            false => &self.bytes[self.bytes.len() - length_after(structure, &fields[..position], self.bytes)..],
        };
        Some(StoredValue { structure: Some((structure, &fields[position].1)), bytes, is_whole: false, ..self })
    }

    /// Returns the content of a variant with one unnamed field; `None` if this is another value.
    pub fn variant(self, name: &str) -> Option<Self> {
        let (structure, Type::Named(number)) = self.structure? else { return None };
        let Body::Enum(variants) = structure.definition(*number) else { return None };
        let (number, (_, Fields::Tuple(types))) = variants.iter().enumerate().find(|(_, (known, _))| known == name)?
        else {
            return None;
        };
        let ([of], mut rest) = (&types[..], self.bytes) else { return None };
        let bytes = match self.is_named {
            true => codec::named_field(self.bytes, name)?,
            false => (codec::take(&mut rest) == Some(number)).then_some(rest)?,
        };
        Some(StoredValue { structure: Some((structure, of)), bytes, is_whole: false, ..self })
    }

    /// Returns the first element of a tuple in bincode. [`variant`](Self::variant) has an example.
    pub fn first(self) -> Option<Self> {
        let (structure, Type::Tuple(types)) = self.structure.filter(|_| !self.is_named)? else { return None };
        Some(StoredValue { structure: Some((structure, types.first()?)), is_whole: false, ..self })
    }

    /// Returns the elements of a list or a tuple, or the content of an `Option`; `None` if this is another value.
    pub fn elements(self) -> Option<Vec<Self>> {
        let ((structure, of), mut rest) = (self.structure?, self.bytes);
        let types = match of {
            Type::Tuple(types) => &types[..],
            Type::Seq(of) | Type::Option(of) => std::slice::from_ref(&**of),
            _ => return None,
        };
        let part = |(of, bytes)| StoredValue { structure: Some((structure, of)), bytes, is_whole: false, ..self };
        if self.is_named {
            let elements = codec::named_elements(rest, matches!(of, Type::Option(_)))?;
            return Some(types.iter().cycle().zip(elements).map(part).collect());
        }
        let count = match of {
            Type::Tuple(_) => types.len(),
            _ => codec::take(&mut rest).filter(|count| *count <= rest.len() + codec::MOST_UNITS)?,
        };
        let next = |of| {
            let element = part((of, rest));
            rest = &rest[element.encoded().len()..];
            element
        };
        Some(types.iter().cycle().take(count).map(next).collect())
    }

    /// Returns bytes that [`codec::decode`] can read, in either codec.
    pub fn to_encoded(self) -> Cow<'a, [u8]> {
        if self.is_named && !self.is_whole { [codec::MARK, self.bytes].concat().into() } else { self.encoded().into() }
    }

    /// Returns the value as [`codec`] has encoded it. Use [`to_encoded`](Self::to_encoded) for a field of a value that can be
    /// in the second codec.
    pub fn encoded(self) -> &'a [u8] {
        let Some((structure, of)) = self.structure.filter(|_| !self.is_whole && !self.is_named) else {
            return self.bytes;
        };
        let rest = Cell::new(self.bytes);
        heap_estimate(&Part { structure, of, rest: &rest, form: Form::Text });
        &self.bytes[..self.bytes.len() - rest.get().len()]
    }
}

/// Returns the number of bytes after some fields. If one is damaged, reading the next one fails.
fn length_after(structure: &Structure, fields: &[(String, Type)], bytes: &[u8]) -> usize {
    let rest = Cell::new(bytes);
    for (_, of) in fields {
        heap_estimate(&Part { structure, of, rest: &rest, form: Form::Text });
    }
    rest.get().len()
}

impl Serialize for StoredValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_named {
            let structure =
                self.structure.map_or_else(|| Cow::Owned(Structure::unknown()), |(known, _)| Cow::Borrowed(known));
            return Document::read(&self.to_encoded(), &structure).map_err(S::Error::custom)?.serialize(serializer);
        }
        let Some((structure, of)) = self.structure else { return serializer.collect_str(&Hexadecimal(self.bytes)) };
        let rest = Cell::new(self.bytes);
        let done = Part { structure, of, rest: &rest, form: Form::Text }.serialize(serializer)?;
        match rest.get().len() {
            left if left == 0 || !self.is_whole => Ok(done),
            left => {
                Err(S::Error::custom(format!("{left} bytes are left: the recorded structure is not that of the value")))
            }
        }
    }
}

struct Hexadecimal<'a>(&'a [u8]);

impl std::fmt::Display for Hexadecimal<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The next part of a value. Serializing it advances `rest`. Unlike a [`Document`], it allocates nothing.
struct Part<'a> {
    structure: &'a Structure,
    of: &'a Type,
    rest: &'a Cell<&'a [u8]>,
    form: Form,
}

/// What a value is serialized for.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// Texts with names, such as JSON.
    Text,
    /// Columns, whose names and order are known (see [`Row`]).
    Columns,
}

impl<'a> Part<'a> {
    #[inline]
    fn part(&self, of: &'a Type) -> Part<'a> {
        Part { of, ..*self }
    }

    /// Reads something with a function that removes it from the bytes.
    #[inline]
    fn read<T, E: serde::ser::Error>(&self, take: impl FnOnce(&mut &'a [u8]) -> Option<T>) -> Result<T, E> {
        let mut rest = self.rest.get();
        let value = take(&mut rest);
        self.rest.set(if value.is_some() { rest } else { &[] });
        value.ok_or_else(|| E::custom("a value is cut off, or does not have the recorded structure"))
    }

    /// Reads the length of a list, or the number of a variant.
    fn length<E: serde::ser::Error>(&self) -> Result<usize, E> {
        self.read(codec::take)
    }

    fn tuple<S: Serializer>(&self, types: &'a [Type], to: S) -> Result<S::Ok, S::Error> {
        let mut tuple = to.serialize_tuple(types.len())?;
        types.iter().try_for_each(|of| tuple.serialize_element(&self.part(of)))?;
        tuple.end()
    }

    fn map<S: Serializer>(&self, key: &'a Type, value: &'a Type, to: S) -> Result<S::Ok, S::Error> {
        let count = self.length()?;
        if self.structure.is_free_form(self.of) && *key != Type::Leaf(Leaf::Bytes) {
            let mut pairs = to.serialize_seq(Some(count))?;
            (0..count).try_for_each(|_| pairs.serialize_element(&(self.part(key), self.part(value))))?;
            return pairs.end();
        }
        let mut map = to.serialize_map(Some(count))?;
        (0..count).try_for_each(|_| map.serialize_entry(&self.part(key), &self.part(value)))?;
        map.end()
    }
}

impl Serialize for Part<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.form == Form::Columns && self.structure.is_free_form(self.of) {
            let text = serde_json::to_string(&Part { form: Form::Text, ..*self }).map_err(S::Error::custom)?;
            return to.serialize_str(&text);
        }
        match self.of {
            Type::Leaf(leaf) => named::leaf(*leaf, self.read(|rest| leaf.take(rest))?, self.form, to),
            Type::Option(of) => match self.read(codec::take)? {
                false => to.serialize_none(),
                true => to.serialize_some(&self.part(of)),
            },
            Type::Seq(of) => {
                let count = self.length()?;
                let mut list = to.serialize_seq(Some(count))?;
                (0..count).try_for_each(|_| list.serialize_element(&self.part(of)))?;
                list.end()
            }
            Type::Map(of) => self.map(&of.0, &of.1, to),
            Type::Tuple(types) => self.tuple(types, to),
            _ if self.structure.special(self.of) == Some(Special::Datum) => {
                Datum::from_bytes(self.read(codec::take)?).serialize(to)
            }
            Type::Named(number) => match self.structure.definition(*number) {
                Body::Struct(fields) => Content { part: self, fields }.serialize(to),
                Body::Enum(variants) => {
                    let variant = self.length()?;
                    let (name, fields) = variants
                        .get(variant)
                        .ok_or_else(|| S::Error::custom(format!("the structure has no variant {variant}")))?;
                    if *fields == Fields::Unit {
                        return to.serialize_str(name);
                    }
                    let mut map = to.serialize_map(Some(1))?;
                    map.serialize_entry(name, &Content { part: self, fields })?;
                    map.end()
                }
            },
        }
    }
}

/// The fields of a struct or a variant.
struct Content<'a, 'b> {
    part: &'b Part<'a>,
    fields: &'a Fields,
}

impl Serialize for Content<'_, '_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.fields {
            Fields::Unit => to.serialize_unit(),
            Fields::Tuple(types) => match &types[..] {
                [only] => self.part.part(only).serialize(to),
                types => self.part.tuple(types, to),
            },
            Fields::Named(fields) if self.part.form == Form::Columns => {
                let mut tuple = to.serialize_tuple(fields.len())?;
                fields.iter().try_for_each(|(_, of)| tuple.serialize_element(&self.part.part(of)))?;
                tuple.end()
            }
            Fields::Named(fields) => {
                let mut map = to.serialize_map(Some(fields.len()))?;
                fields.iter().try_for_each(|(name, of)| map.serialize_entry(name, &self.part.part(of)))?;
                map.end()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};

    use super::*;

    /// Encodes a value, and returns it as JSON without using its type.
    fn shown<T: Serialize + DeserializeOwned>(value: &T) -> Value {
        let mut bytes = Vec::new();
        codec::encode(value, &mut bytes).unwrap();
        let text = codec::Shape::of::<T>().text().to_owned();
        let structure = Structure::parse(&text);
        assert!(structure.is_some(), "{text}");
        serde_json::to_value(StoredValue::new(structure.as_ref(), &bytes))
            .unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    #[derive(Serialize, Deserialize)]
    enum Payment {
        Cash,
        Card(String),
        Split { parts: Vec<(u32, Payment)> },
        Both(i64, Option<char>),
    }

    #[derive(Serialize, Deserialize)]
    struct Nothing;

    #[derive(Serialize, Deserialize)]
    struct Cents(u64);

    #[derive(Serialize, Deserialize)]
    struct Order {
        cents: Cents,
        payment: Payment,
        notes: BTreeMap<String, f64>,
        places: BTreeMap<(i8, i16), bool>,
        digest: [u8; 3],
        nothing: Nothing,
    }

    #[test]
    fn values_are_shown_as_their_types_would_be() {
        for number in [0, 1, 250, 251, 65_535, 65_536, u64::from(u32::MAX) + 1, u64::MAX] {
            assert_eq!(shown(&number), json!(number));
        }
        for number in [0, -1, 125, -126, i64::from(i32::MIN), i64::MAX, i64::MIN] {
            assert_eq!(shown(&number), json!(number));
        }
        assert_eq!(shown(&"grüße".to_owned()), json!("grüße"));
        assert_eq!(shown(&('ß', '本', 'x', '\u{1F600}')), json!(["ß", "本", "x", "\u{1F600}"]));
        assert_eq!(shown(&Some(Some(1.5_f32))), json!(1.5));
        assert_eq!(shown(&(None::<u8>, ())), json!([null, null]));
        let order = Order {
            cents: Cents(1250),
            payment: Payment::Split {
                parts: vec![(1, Payment::Cash), (2, Payment::Card("x".into())), (3, Payment::Both(-7, Some('c')))],
            },
            notes: [("tip".to_owned(), 0.5)].into(),
            places: [((-1, 2), true)].into(),
            digest: [1, 2, 255],
            nothing: Nothing,
        };
        let parts = json!([[1, "Cash"], [2, { "Card": "x" }], [3, { "Both": [-7, "c"] }]]);
        assert_eq!(
            shown(&order),
            json!({
                "cents": 1250,
                "payment": { "Split": { "parts": parts } },
                "notes": { "tip": 0.5 },
                "places": [[[-1, 2], true]],
                "digest": [1, 2, 255],
                "nothing": null,
            })
        );
    }

    #[test]
    fn a_datum_is_shown_as_its_value() {
        let document = json!({ "card": "a", "cents": [120, 0.5] });
        let datum: Datum = serde_json::from_value(document.clone()).unwrap();
        assert_eq!(shown(&datum), document);
        assert_eq!(shown(&(7, Some(datum), Datum::from("text"))), json!([7, document, "text"]));
    }

    #[test]
    fn fields_can_be_shown_alone() {
        #[derive(Serialize, Deserialize)]
        #[serde(rename = "a name with spaces")]
        struct Held {
            notes: Vec<String>,
            panes: u64,
        }
        let mut bytes = Vec::new();
        codec::encode(&Held { notes: vec!["a".into(), "bc".into()], panes: 300 }, &mut bytes).unwrap();
        let structure = Structure::parse(codec::Shape::of::<Held>().text());
        let field = |bytes, name| StoredValue::new(structure.as_ref(), bytes).field(name);
        let json = |bytes, name| serde_json::to_string(&field(bytes, name).unwrap()).ok();
        assert_eq!(json(&bytes, "notes").as_deref(), Some(r#"["a","bc"]"#));
        assert_eq!(json(&bytes, "panes").as_deref(), Some("300"));
        assert!(field(&bytes, "value").is_none());
        assert_eq!(json(&bytes[..3], "panes"), None, "the field before it is cut off");
    }

    #[test]
    fn what_cannot_be_read_is_shown_as_it_is_stored() {
        for text in [
            "",
            "..",
            "Vec<..>",
            "a::Type (not traced)",
            "Order { card: Str.. (checksum 0000ffff)",
            "Vec<Unseen>",
            "Side = BUY | Buy(..)",
        ] {
            assert_eq!(Structure::parse(text), None, "{text}");
        }
        assert_eq!(serde_json::to_value(StoredValue::new(None, &[0, 255])).unwrap(), json!("00ff"));
    }

    #[test]
    fn damaged_values_are_errors() {
        let structure = Structure::parse("Vec<Option<String>>");
        for bytes in [&[][..], &[2, 0], &[1, 1, 9, 65], &[1, 1, 1, 255], &[0, 0], &[255]] {
            let shown = serde_json::to_string(&StoredValue::new(structure.as_ref(), bytes));
            assert!(shown.is_err(), "{bytes:?}: {shown:?}");
        }
    }
}
