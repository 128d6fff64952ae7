//! Finds the values of fields that `skip_serializing_if` leaves out, for readers that do not have the type.
//!
//! serde does not show such a value. But a type that reads what it writes skips only one value of a field. So usual defaults are
//! put into the field, and the one that the type skips again is written as a note. The type itself never reads a note.

use std::collections::BTreeMap;
use std::ptr;
use std::sync::OnceLock;

use super::choice::{AnyType, AnyValue};
use super::document::Document;
use super::structure::{Body, Fields, Leaf, Special, Structure, Type};
use super::tokens::{Failure, MARK, Scalar, Sign};
use super::write::{Done, Mode, Purpose, Writer};

/// The note for a value that was not found.
const UNKNOWN: &[u8] = &[Sign::Null as u8];

/// The search for a second number that a field skips decodes at most this many bytes.
const SEARCH_LIMIT_BYTES: usize = 4 << 20;

/// The name and the note of each field of a struct, by the address of its type. A field that skips null has an empty note.
#[derive(Debug)]
pub(super) struct Notes(BTreeMap<usize, (String, OnceLock<Vec<u8>>)>);

impl Notes {
    pub(super) fn new(structure: &Structure) -> Self {
        let fields = structure.definitions.iter().flat_map(|body| match body {
            Body::Struct(Fields::Named(fields)) => &fields[..],
            _ => &[],
        });
        Notes(fields.map(|(name, of)| (ptr::from_ref(of).addr(), (name.clone(), OnceLock::new()))).collect())
    }

    fn of(&self, field: &Type) -> Option<&(String, OnceLock<Vec<u8>>)> {
        self.0.get(&ptr::from_ref(field).addr())
    }
}

/// The offset at which a field is left out, and the field's type.
pub(super) type Gap = (usize, &'static Type);

fn count(gaps: &[Gap], field: &Type) -> usize {
    gaps.iter().filter(|(_, other)| ptr::eq(*other, field)).count()
}

impl Writer {
    /// Writes what the mode and the purpose need of a skipped field.
    pub(super) fn skipped(&mut self, name: &str, field: Option<&'static Type>) {
        let notes = &self.shape.notes;
        let has_note = |(known, note): &(String, OnceLock<Vec<u8>>)| {
            known == name && note.get().is_some_and(|note| !note.is_empty())
        };
        let note = match (self.mode, field.and_then(|field| notes.of(field))) {
            (Mode::WithSkipped, _) => {
                self.put(Scalar::Text(name));
                return self.sign(Sign::Null);
            }
            (Mode::Gaps, Some(_)) => return self.gaps.extend(field.map(|field| (self.out.len(), field))),
            (Mode::Guided, Some(_)) if matches!(self.purpose, Purpose::Key { .. }) => {
                self.found.skips_option |= matches!(field, Some(Type::Option(_)));
                if field.is_some_and(|field| count(&self.gaps, field) > 0) { UNKNOWN } else { return }
            }
            _ if !matches!(self.purpose, Purpose::Value | Purpose::Columns) => return,
            (Mode::Guided, Some((_, note))) => {
                self.found.lacks_notes |= note.get().is_none();
                note.get().map_or(if matches!(field, Some(Type::Option(_))) { &[] } else { UNKNOWN }, Vec::as_slice)
            }
            (Mode::LikeJson, _) if notes.0.values().any(has_note) => UNKNOWN,
            _ => return,
        };
        if !note.is_empty() {
            self.sign(Sign::Note);
            self.put(Scalar::Text(name));
            self.out.extend_from_slice(note);
        }
    }
}

impl AnyType {
    /// Returns the note of a field of the structs with this name, if they agree on one. Its bytes follow the mark.
    pub(super) fn note(&self, of: &str, field: &str) -> Option<&'static [u8]> {
        let (structure, notes) = (self.shape.structure(), &self.shape.notes);
        let mut found = structure.definitions.iter().zip(&structure.names).filter_map(|(body, name)| match body {
            Body::Struct(Fields::Named(fields)) if name == of => fields.iter().find(|(name, _)| name == field),
            _ => None,
        });
        let (_, first) = found.next()?;
        notes.of(first)?.1.get().filter(|_| found.all(|(_, other)| other == first)).map(Vec::as_slice)
    }

    /// Finds the notes for the fields that a value skips. A value that its type refuses shows nothing.
    #[cold]
    pub(super) fn find_notes(&self, value: &dyn AnyValue) -> Done {
        let (record, structure) = (self.with_gaps(value)?, self.shape.structure());
        // A skipped field without a default must be filled while another one is tried.
        let needs_all = self.refill(&record, &|_| None).is_none();
        let filler = |other| usual(structure, other).into_iter().next().filter(|_| needs_all);
        if needs_all && self.refill(&record, &filler).is_none() {
            return Ok(());
        }
        for &(_, field) in &record.gaps {
            let Some((_, note)) = self.shape.notes.of(field).filter(|(_, note)| note.get().is_none()) else { continue };
            let is_skipped = |value: &Document<'static>| {
                let fill =
                    |other: &'static Type| if ptr::eq(other, field) { Some(value.clone()) } else { filler(other) };
                // An `Option` that refuses null can only be `None` by being absent.
                let is_none = *value == Document::Scalar(Scalar::Null);
                self.refill(&record, &fill).map_or(is_none, |gaps| count(&gaps, field) >= count(&record.gaps, field))
            };
            let mut values = usual(structure, field);
            values.dedup();
            values.retain(is_skipped);
            let mut others = other_numbers().take(SEARCH_LIMIT_BYTES / record.out.len());
            if !values.is_empty() && is_number(structure, field) && others.any(|other| is_skipped(&other)) {
                values.clear();
            }
            note.get_or_init(|| match &values[..] {
                [Document::Scalar(Scalar::Null), ..] => Vec::new(),
                [only] => only.encode().split_off(MARK.len()),
                _ => UNKNOWN.to_vec(),
            });
        }
        Ok(())
    }

    /// Returns a key with a note for each skipped `Some`, if it has any. Its bytes must not depend on what other values have shown.
    pub(super) fn key_with_notes(&self, key: &dyn AnyValue, purpose: Purpose) -> Option<Vec<u8>> {
        let record = self.with_gaps(key).ok()?;
        let left =
            self.refill(&record, &|of| matches!(of, Type::Option(_)).then_some(Document::Scalar(Scalar::Null)))?;
        let mut writer = Writer::new(self.shape, purpose, Mode::Guided, MARK.to_vec());
        let is_some = |(_, of): &&Gap| matches!(of, Type::Option(_)) && count(&left, of) == 0;
        writer.gaps.extend(record.gaps.iter().filter(is_some));
        (!writer.gaps.is_empty() && key.walk(&mut writer).is_ok()).then_some(writer.out)
    }

    fn with_gaps(&self, value: &dyn AnyValue) -> Result<Writer, Failure> {
        let mut writer = Writer::new(self.shape, Purpose::Value, Mode::Gaps, MARK.to_vec());
        value.walk(&mut writer).map(|()| writer)
    }

    /// Decodes a record with values in its gaps, and returns the gaps of the result.
    fn refill(&self, record: &Writer, fill: &dyn Fn(&'static Type) -> Option<Document<'static>>) -> Option<Vec<Gap>> {
        let (mut bytes, mut copied, mut gaps) = (Vec::new(), 0, None);
        for &(offset, field) in &record.gaps {
            bytes.extend_from_slice(&record.out[std::mem::replace(&mut copied, offset)..offset]);
            if let Some(value) = fill(field) {
                Scalar::Text(&self.shape.notes.of(field)?.0).write(&mut bytes);
                value.write(&mut bytes);
            }
        }
        bytes.extend_from_slice(&record.out[copied..]);
        let decode =
            || (self.decode)(&bytes, &mut |decoded| self.with_gaps(decoded).map(|again| gaps = Some(again.gaps)));
        crate::guard::caught(decode).ok().and(gaps)
    }
}

fn text(text: &str) -> Document<'_> {
    Document::Scalar(Scalar::Text(text))
}

fn is_number(structure: &Structure, of: &Type) -> bool {
    match of {
        Type::Leaf(leaf) => !matches!(leaf, Leaf::Unit | Leaf::Bool | Leaf::Text | Leaf::Char | Leaf::Bytes),
        Type::Option(of) => is_number(structure, of),
        _ => structure.special(of) == Some(Special::Decimal),
    }
}

/// Returns the likely defaults of a number, apart from the usual ones.
fn other_numbers() -> impl Iterator<Item = Document<'static>> {
    let round = (2..10).flat_map(|power| [1, 2, 3, 5, 6, 15, 25, 36, 864].map(|digits| digits * 10_i128.pow(power)));
    let binary = (9..=64).flat_map(|power| [1 << power, (1 << power) - 1]);
    [-1].into_iter().chain(2..=366).chain(round).chain(binary).map(|number| Document::Scalar(Scalar::signed(number)))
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
            (Some(Special::Any), _) => [Document::Scalar(Scalar::Null), Document::Map(Vec::new())]
                .map(|value| Document::Readable(value.into()))
                .into(),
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
