//! Finds the values that would be null in columns although they are not `None`.

use millpond_values::codec::{self, Body, Document, Fields, Scalar, Structure, Type};
use millpond_values::json;

/// A field whose value a record does not show.
pub(crate) struct Gap<'s> {
    pub(crate) name: &'s str,
    /// The position of what contains it in the outermost struct or tuple.
    pub(crate) part: usize,
    /// A note says that it has an unknown value. Otherwise the type never writes it, or the record has no notes.
    pub(crate) is_noted: bool,
}

/// Returns the gaps of a record, except those in JSON text.
pub(crate) fn gaps<'s>(structure: &'s Structure, encoded: &[u8]) -> Vec<Gap<'s>> {
    search(structure, encoded).found
}

pub(crate) fn search<'s>(structure: &'s Structure, encoded: &[u8]) -> Search<'s> {
    let mut search = Search { structure, found: Vec::new(), guessed: Vec::new(), has_nan: false };
    if (codec::is_named(encoded) || structure.has_free_form() && json::may_have_nan(encoded))
        && let Ok(record) = Document::read_with_notes(encoded, structure)
    {
        search.value(structure.root(), &record, None);
    }
    search
}

pub(crate) struct Search<'s> {
    structure: &'s Structure,
    pub(crate) found: Vec<Gap<'s>>,
    /// The skipped fields for which a note has a value.
    pub(crate) guessed: Vec<&'s str>,
    /// JSON text would have `null` for NaN or infinity.
    pub(crate) has_nan: bool,
}

fn has_nan(value: &Document<'_>) -> bool {
    match value.bare() {
        Document::Scalar(Scalar::F32(number)) => !number.is_finite(),
        Document::Scalar(Scalar::F64(number)) => !number.is_finite(),
        Document::List(values) => values.iter().any(has_nan),
        Document::Map(entries) => entries.iter().any(|(key, value)| has_nan(key) || has_nan(value)),
        _ => false,
    }
}

impl<'s> Search<'s> {
    fn value(&mut self, of: &'s Type, value: &Document<'_>, part: Option<usize>) {
        match (of, value.bare()) {
            _ if self.structure.is_free_form(of) => self.has_nan |= has_nan(value),
            (Type::Option(of), _) => self.value(of, value, part),
            (Type::Seq(of), Document::List(values)) => values.iter().for_each(|value| self.value(of, value, part)),
            (Type::Map(of), Document::Map(entries)) => {
                entries.iter().for_each(|(_, value)| self.value(&of.1, value, part))
            }
            (Type::Tuple(types), Document::List(values)) => self.tuple(types, values, part),
            (Type::Named(number), bare) => match (self.structure.definition(*number), bare) {
                (Body::Struct(Fields::Tuple(types)), _) if types.len() == 1 => self.value(&types[0], value, part),
                (Body::Struct(Fields::Tuple(types)), Document::List(values)) => self.tuple(types, values, part),
                (Body::Struct(Fields::Named(fields)), Document::Map(_)) => self.fields(fields, value, part),
                _ => {}
            },
            _ => {}
        }
    }

    fn tuple(&mut self, types: &'s [Type], values: &[Document<'_>], part: Option<usize>) {
        types.iter().zip(values).enumerate().for_each(|(at, (of, value))| self.value(of, value, part.or(Some(at))));
    }

    fn fields(&mut self, fields: &'s [(String, Type)], value: &Document<'_>, part: Option<usize>) {
        for (at, (name, of)) in fields.iter().enumerate() {
            let part = part.unwrap_or(at);
            match value.get(name) {
                None if matches!(of, Type::Option(_)) => {}
                None => self.found.push(Gap { name, part, is_noted: false }),
                Some(Document::Note(note)) if **note == Document::Scalar(Scalar::Null) => {
                    self.found.push(Gap { name, part, is_noted: true })
                }
                Some(Document::Note(_)) => self.guessed.push(name),
                Some(value) => self.value(of, value, Some(part)),
            }
        }
    }
}
