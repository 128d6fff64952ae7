//! Encodes records for columns, with the values of the fields that they skip.
//!
//! serde does not show the value of a skipped field. But a type that reads what it writes skips only one value of a field. So
//! the encoder puts usual defaults into the field, and takes the one that the type skips again.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use millpond_connector::Result;
use millpond_connector::codec::{self, Body, Codec, Document, Fields, Leaf, Scalar, Special, Structure, Type};
use millpond_connector::rules::Rules;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The number of a struct's definition, and the name of its field.
type FieldId = (usize, &'static str);

/// Encodes records for a [`ColumnsBuilder`](crate::ColumnsBuilder). The bytes do not depend on the order of hash maps.
///
/// ```
/// use millpond_columns::{Columns, Encoder};
///
/// let mut encoded = Vec::new();
/// Encoder::default().encode(&serde_json::json!({"cents": 5}), &mut encoded)?;
/// let columns = Columns::of::<serde_json::Value>(&["details"])?;
/// assert!(!columns.lacks_fields(&encoded));
/// columns.nullable().builder()?.push(&encoded)?;
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Debug)]
pub struct Encoder<T> {
    codec: Codec<T>,
    skipped: Skipped,
}

impl<T: Serialize + DeserializeOwned> Default for Encoder<T> {
    fn default() -> Self {
        Encoder { codec: Codec::new(), skipped: Skipped::default() }
    }
}

impl<T: Serialize + DeserializeOwned> Encoder<T> {
    /// Replaces the content of `out` with a record.
    ///
    /// # Errors
    /// [`Program`](millpond_connector::ErrorKind::Program) if the record does not have the structure that its type reads, and
    /// would not come back.
    pub fn encode(&self, record: &T, out: &mut Vec<u8>) -> Result<()> {
        out.clear();
        // Columns are made without the type, so a record that has its structure need not come back.
        let (structure, comes_back) = (self.codec.shape().structure(), self.codec.encode_stable(record, out).is_ok());
        if !comes_back {
            self.codec.encode(record, out)?;
        }
        if !codec::is_named(out) {
            // A builder reads such records as documents, whose depth has a limit.
            return if structure.has(Special::Any) { Document::read(out, structure).map(drop) } else { Ok(()) };
        }
        Rules::First.cannot_keep("columns no longer depend on the order of a hash map, or on skipped fields");
        let rewrite = |bytes: &[u8], again: &mut Vec<u8>| self.codec.encode_stable(&codec::decode(bytes)?, again);
        if comes_back {
            *out = self.skipped.complete(structure, out, &rewrite)?;
        }
        Ok(())
    }
}

/// The value that each field skips; `None` if it was not found.
#[derive(Debug, Default)]
struct Skipped(RwLock<BTreeMap<FieldId, Option<Document<'static>>>>);

/// Decodes a record, and encodes it again.
type Rewrite<'a> = dyn Fn(&[u8], &mut Vec<u8>) -> Result<()> + 'a;

impl Skipped {
    fn complete(&self, structure: &'static Structure, bytes: &[u8], rewrite: &Rewrite<'_>) -> Result<Vec<u8>> {
        let is_skipped = |field: FieldId, value: &Document<'static>| {
            let (Ok(mut record), mut again) = (Document::read(bytes, structure), Vec::new()) else { return false };
            fill(structure, structure.root(), &mut record, &mut |other, _| (other == field).then(|| value.clone()));
            rewrite(&record.encode(), &mut again).is_ok() && again == bytes
        };
        let mut record = Document::read(bytes, structure)?;
        fill(structure, structure.root(), &mut record, &mut |field, of| {
            if let Some(known) = self.0.read().unwrap_or_else(PoisonError::into_inner).get(&field) {
                return known.clone();
            }
            let mut skipped = usual(structure, of).into_iter().filter(|value| is_skipped(field, value));
            let only = skipped.next().filter(|_| skipped.next().is_none());
            self.0.write().unwrap_or_else(PoisonError::into_inner).insert(field, only.clone());
            only
        });
        Ok(record.encode())
    }
}

/// Returns the value for a field of this type that a record lacks.
type Find<'f, 's> = dyn FnMut((usize, &'s str), &'s Type) -> Option<Document<'s>> + 'f;

/// Adds the fields that a value lacks, except in JSON text.
pub(crate) fn fill<'d, 's: 'd>(
    structure: &'s Structure,
    of: &'s Type,
    value: &mut Document<'d>,
    find: &mut Find<'_, 's>,
) {
    let mut part = |(of, value): (&'s Type, &mut Document<'d>)| fill(structure, of, value, find);
    match (of, value) {
        _ if structure.is_free_form(of) => {}
        (_, Document::Some(inner) | Document::Readable(inner)) => part((of, inner)),
        (Type::Option(of), value) => part((of, value)),
        (Type::Seq(of), Document::List(values)) => values.iter_mut().for_each(|value| part((of, value))),
        (Type::Map(of), Document::Map(entries)) => entries.iter_mut().for_each(|(_, value)| part((&of.1, value))),
        (Type::Tuple(types), Document::List(values)) => types.iter().zip(values).for_each(part),
        (Type::Named(number), value) => match (structure.definition(*number), value) {
            (Body::Struct(Fields::Tuple(types)), value) if types.len() == 1 => part((&types[0], value)),
            (Body::Struct(Fields::Tuple(types)), Document::List(values)) => types.iter().zip(values).for_each(part),
            (Body::Struct(Fields::Named(fields)), Document::Map(entries)) => {
                for (name, of) in fields {
                    match entries.iter_mut().find(|(key, _)| *key.bare() == text(name)) {
                        Some((_, value)) => fill(structure, of, value, find),
                        None => entries.extend(find((*number, name), of).map(|value| (text(name), value))),
                    }
                }
            }
            _ => {}
        },
        _ => {}
    }
}

fn text(text: &str) -> Document<'_> {
    Document::Scalar(Scalar::Text(text))
}

/// Returns different values of a type, the emptiest first. If a type skips two of them, a skip does not show the value.
fn usual<'s>(structure: &'s Structure, of: &'s Type) -> Vec<Document<'s>> {
    let scalars = |values: &[Scalar<'static>]| values.iter().copied().map(Document::Scalar).collect();
    let nth = |of, n: usize| usual(structure, of).into_iter().take(n + 1).next_back();
    let two = |make: &dyn Fn(usize) -> Option<Document<'s>>| (0..2).filter_map(make).collect();
    let tuples =
        |types: &'s [Type]| two(&|n| types.iter().map(|of| nth(of, n)).collect::<Option<_>>().map(Document::List));
    match of {
        Type::Leaf(Leaf::Unit) => scalars(&[Scalar::Null]),
        Type::Leaf(Leaf::Bool) => scalars(&[false, true].map(Scalar::Bool)),
        Type::Leaf(Leaf::F32) => scalars(&[0.0, 1.0].map(Scalar::F32)),
        Type::Leaf(Leaf::F64) => scalars(&[0.0, 1.0].map(Scalar::F64)),
        Type::Leaf(Leaf::Text | Leaf::Char) => vec![text(""), text("0"), text("1")],
        Type::Leaf(Leaf::Bytes) => scalars(&[&[][..], &[0; 16], &[1; 16]].map(Scalar::Bytes)),
        Type::Leaf(_) => scalars(&[0, 1].map(Scalar::Unsigned)),
        Type::Option(of) => [scalars(&[Scalar::Null]), usual(structure, of)].concat(),
        Type::Seq(of) => two(&|n| (0..n).map(|_| nth(of, 0)).collect::<Option<_>>().map(Document::List)),
        Type::Map(of) => {
            two(&|n| (0..n).map(|_| nth(&of.0, 0).zip(nth(&of.1, 0))).collect::<Option<_>>().map(Document::Map))
        }
        Type::Tuple(types) => tuples(types),
        Type::Named(number) => match (structure.special(of), structure.definition(*number)) {
            (Some(Special::Decimal), _) => vec![text("0"), text("1")],
            (Some(Special::Any), _) => vec![Document::Scalar(Scalar::Null), Document::Map(Vec::new())],
            (_, Body::Enum(variants)) => variants.iter().map(|(name, _)| text(name)).collect(),
            _ if structure.is_free_form(of) => Vec::new(),
            (_, Body::Struct(Fields::Unit)) => scalars(&[Scalar::Null]),
            (_, Body::Struct(Fields::Tuple(types))) if types.len() == 1 => usual(structure, &types[0]),
            (_, Body::Struct(Fields::Tuple(types))) => tuples(types),
            (_, Body::Struct(Fields::Named(fields))) => two(&|n| {
                fields
                    .iter()
                    .map(|(name, of)| Some((text(name), nth(of, n)?)))
                    .collect::<Option<_>>()
                    .map(Document::Map)
            }),
        },
    }
}
