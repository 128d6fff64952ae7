//! Finds the values that would be null in columns although they are not `None`.

use millpond_values::codec::{self, Body, Document, Fields, Scalar, Structure, Type};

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
    let mut search = Search { structure, found: Vec::new() };
    if codec::is_named(encoded)
        && let Ok(record) = Document::read_with_notes(encoded, structure)
    {
        search.value(structure.root(), &record, None);
    }
    search.found
}

struct Search<'s> {
    structure: &'s Structure,
    found: Vec<Gap<'s>>,
}

impl<'s> Search<'s> {
    fn value(&mut self, of: &'s Type, value: &Document<'_>, part: Option<usize>) {
        match (of, value.bare()) {
            _ if self.structure.is_free_form(of) => {}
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
                Some(Document::Note(_)) => {}
                Some(value) => self.value(of, value, Some(part)),
            }
        }
    }
}
