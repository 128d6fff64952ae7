//! Values in the second codec as columns. They serialize exactly as they would from bincode.

use crate::Datum;
use crate::codec::{Body, Document, Fields, Leaf, Scalar, Special, Structure, Type};
use serde::ser::{Error, SerializeTuple};
use serde::{Serialize, Serializer};

use super::Form;

/// A part of a value.
#[derive(Clone, Copy)]
pub(super) struct Named<'a> {
    structure: &'a Structure,
    of: &'a Type,
    /// `None` for a skipped field without a note.
    value: Option<&'a Document<'a>>,
    form: Form,
}

/// Serializes a record as one column, or with a column for each element and field.
pub(super) fn row<S: Serializer>(
    structure: &Structure,
    types: &[Type],
    record: &Document<'_>,
    to: S,
) -> Result<S::Ok, S::Error> {
    let whole = Named { structure, of: structure.root(), value: Some(record), form: Form::Columns };
    let parts = match (whole.of, record.bare()) {
        _ if types.iter().eq([whole.of]) => return tuple([whole].iter(), to),
        (Type::Tuple(types), Document::List(values)) => whole.elements(types, values).collect(),
        _ => vec![whole],
    };
    let mut columns = Vec::with_capacity(types.len());
    for part in parts {
        if let (Type::Named(number), Some(value @ Document::Map(_))) = (part.of, part.value.map(Document::bare))
            && let Body::Struct(Fields::Named(fields)) = structure.definition(*number)
            && types.get(columns.len()) != Some(part.of)
        {
            columns.extend(fields.iter().map(|(name, of)| Named { of, value: value.get(name), ..part }));
        } else {
            columns.push(part);
        }
    }
    if columns.iter().map(|column| column.of).eq(types) { tuple(columns.iter(), to) } else { Err(unfit()) }
}

fn unfit<E: Error>() -> E {
    E::custom("a value is not written in the form in which its type reads it. Convert it to a plain struct or a String")
}

fn tuple<S: Serializer>(mut parts: impl ExactSizeIterator<Item: Serialize>, to: S) -> Result<S::Ok, S::Error> {
    let mut tuple = to.serialize_tuple(parts.len())?;
    parts.try_for_each(|part| tuple.serialize_element(&part))?;
    tuple.end()
}

impl<'a> Named<'a> {
    fn part(self, of: &'a Type, value: &'a Document<'a>) -> Self {
        Named { of, value: Some(value), ..self }
    }

    fn elements(self, types: &'a [Type], values: &'a [Document<'a>]) -> impl ExactSizeIterator<Item = Self> {
        types.iter().zip(values).map(move |(of, value)| self.part(of, value))
    }

    /// Serializes a value that differs from its structure. JSON can hold it anyway.
    fn other<S: Serializer>(self, value: &Document<'_>, to: S) -> Result<S::Ok, S::Error> {
        if self.form == Form::Text { value.serialize(to) } else { Err(unfit()) }
    }
}

impl Serialize for Named<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let value = match self.value {
            Some(Document::Note(value)) if **value != Document::Scalar(Scalar::Null) => value,
            None | Some(Document::Note(_)) => return to.serialize_none(),
            Some(value) => value,
        };
        let (special, is_free) = (self.structure.special(self.of), self.structure.is_free_form(self.of));
        if self.form == Form::Columns && is_free {
            return to
                .serialize_str(&serde_json::to_string(&Named { form: Form::Text, ..*self }).map_err(Error::custom)?);
        }
        match (self.of, value.bare()) {
            (_, Document::Scalar(Scalar::Bytes(bytes))) if special == Some(Special::Datum) => {
                Datum::from_bytes(bytes).serialize(to)
            }
            (Type::Option(of), bare) => match value {
                Document::Some(inner) => to.serialize_some(&self.part(of, inner)),
                _ if *bare == Document::Scalar(Scalar::Null) => to.serialize_none(),
                _ => to.serialize_some(&self.part(of, value)),
            },
            (Type::Leaf(of), Document::Scalar(scalar)) if self.form == Form::Columns => {
                leaf(*of, *scalar, self.form, to)
            }
            (Type::Seq(of), Document::List(values)) => to.collect_seq(values.iter().map(|value| self.part(of, value))),
            (Type::Map(of), Document::Map(entries)) => {
                let entries = entries.iter().map(|(key, value)| (self.part(&of.0, key), self.part(&of.1, value)));
                if is_free && of.0 != Type::Leaf(Leaf::Bytes) {
                    to.collect_seq(entries)
                } else {
                    to.collect_map(entries)
                }
            }
            (Type::Tuple(types), Document::List(values)) if types.len() == values.len() => {
                tuple(self.elements(types, values), to)
            }
            (Type::Named(number), bare) => match (self.structure.definition(*number), bare) {
                (Body::Struct(fields), _) => Content(*self, fields, value).serialize(to),
                (Body::Enum(_), Document::Scalar(Scalar::Text(name))) => to.serialize_str(name),
                (Body::Enum(variants), _) => {
                    let content = variants
                        .iter()
                        .find_map(|(name, fields)| Some((name, Content(*self, fields, value.get(name)?))));
                    if content.is_some() { to.collect_map(content) } else { self.other(value, to) }
                }
            },
            _ => self.other(value, to),
        }
    }
}

/// The fields of a struct or a variant.
struct Content<'a>(Named<'a>, &'a Fields, &'a Document<'a>);

impl Serialize for Content<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Content(outer, fields, value) = *self;
        match (fields, value.bare()) {
            (Fields::Unit, _) => to.serialize_unit(),
            (Fields::Tuple(types), _) if types.len() == 1 => outer.part(&types[0], value).serialize(to),
            (Fields::Tuple(types), Document::List(values)) if types.len() == values.len() => {
                tuple(outer.elements(types, values), to)
            }
            (Fields::Named(fields), Document::Map(_)) => {
                let parts = fields.iter().map(|(name, of)| (name, Named { of, value: value.get(name), ..outer }));
                match outer.form {
                    Form::Columns => tuple(parts.map(|(_, part)| part), to),
                    Form::Text => {
                        to.collect_map(parts.filter(|(_, part)| !matches!(part.value, None | Some(Document::Note(_)))))
                    }
                }
            }
            _ => outer.other(value, to),
        }
    }
}

/// Serializes a value without parts, of either codec.
#[inline]
pub(super) fn leaf<S: Serializer>(of: Leaf, value: Scalar<'_>, form: Form, to: S) -> Result<S::Ok, S::Error> {
    match (of, value) {
        (Leaf::Bytes | Leaf::I128 | Leaf::U128, _) if form == Form::Text => Document::Scalar(value).serialize(to),
        (Leaf::I8 | Leaf::I16 | Leaf::I32 | Leaf::I64, Scalar::Unsigned(number)) => {
            to.serialize_i64(number.try_into().map_err(Error::custom)?)
        }
        (Leaf::Unit, Scalar::Null) => to.serialize_unit(),
        (Leaf::Bool, Scalar::Bool(value)) => to.serialize_bool(value),
        (Leaf::Text | Leaf::Char, Scalar::Text(text)) => to.serialize_str(text),
        (Leaf::Bytes, Scalar::Bytes(bytes)) => to.serialize_bytes(bytes),
        (Leaf::I128 | Leaf::U128, Scalar::Unsigned(number)) => to.collect_str(&number),
        (Leaf::I128, Scalar::Negative(number)) => to.collect_str(&number),
        // A decimal can be set to serialize as a float.
        (Leaf::Text, Scalar::F64(number)) => to.collect_str(&number),
        (Leaf::F32 | Leaf::F64, Scalar::F32(number)) => to.serialize_f32(number),
        (Leaf::F64, Scalar::F64(number)) => to.serialize_f64(number),
        (_, Scalar::Unsigned(number)) => to.serialize_u64(number.try_into().map_err(Error::custom)?),
        (_, Scalar::Negative(number)) => to.serialize_i64(number.try_into().map_err(Error::custom)?),
        _ => Err(unfit()),
    }
}
