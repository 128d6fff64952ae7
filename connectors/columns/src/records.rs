//! The way back: rows of columns as encoded records.

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow_array::{Array, ArrayRef};
use millpond_values::codec::{Body, Fields, Leaf, Structure, Type};
use millpond_values::codec::{Codec, Document, MARK, Scalar, Special, encode};
use millpond_values::{Error, ErrorKind, Result, json};
use serde::Serialize;

use crate::{Columns, fields_of};

// The bytes with which CBOR begins and ends lists and maps.
const LIST: u8 = 0x9F;
const MAP: u8 = 0xBF;
const END: u8 = 0xFF;

impl Columns {
    /// Returns for each column whether it is a field of a struct, and so has a name of its own.
    pub fn are_named(&self) -> Vec<bool> {
        let of_part = |of| fields_of(&self.structure, of).map_or(vec![false], |fields| vec![true; fields.len()]);
        match self.structure.root() {
            Type::Tuple(types) => types.iter().flat_map(of_part).collect(),
            root => of_part(root),
        }
    }

    /// Checks that [`read`](Self::read) can restore records of this type.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] if a column contains JSON text that is not the form in which its type reads JSON.
    pub fn check_readable(&self) -> Result<()> {
        let Some(number) = self.types.iter().position(|of| has_json(&self.structure, of)) else { return Ok(()) };
        Err(Error::configuration(format!(
            "column `{}` is JSON text, because it has an enum with data, a recursive type or a map with composite keys. Read it \
             into a String",
            self.fields[number].name()
        )))
    }

    /// Passes each row of `columns` to `each`, as a record that [`codec`](millpond_values::codec) can decode.
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if the columns do not have the types of the [schema](Self::schema), or if a value does not fit its
    /// field. Errors of [`check_readable`](Self::check_readable) and of `each`.
    pub fn read(&self, columns: &[ArrayRef], rows: usize, each: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        self.check_readable()?;
        let found = columns.iter().map(|column| (column.data_type(), column.len()));
        if !found.eq(self.fields.iter().map(|field| (field.data_type(), rows))) {
            return Err(unfit("the columns are not those of the type"));
        }
        let mut writer =
            Writer { structure: &self.structure, is_named: self.structure.has(Special::Any), out: Vec::new() };
        for row in 0..rows {
            writer.record(self, columns, row)?;
            each(&writer.out)?;
        }
        Ok(())
    }
}

fn has_json(structure: &Structure, of: &Type) -> bool {
    let has = |of: &Type| has_json(structure, of);
    match of {
        _ if structure.special(of) == Some(Special::Any) => false,
        _ if structure.is_free_form(of) => true,
        Type::Leaf(_) => false,
        Type::Option(of) | Type::Seq(of) => has(of),
        Type::Map(of) => has(&of.1),
        Type::Tuple(types) => types.iter().any(has),
        Type::Named(number) => match structure.definition(*number) {
            Body::Enum(_) | Body::Struct(Fields::Unit) => false,
            Body::Struct(Fields::Tuple(types)) => types.iter().any(has),
            Body::Struct(Fields::Named(fields)) => fields.iter().any(|(_, of)| has(of)),
        },
    }
}

/// Encodes values. Each column has the type that `types::field` gives, so no downcast fails.
struct Writer<'a> {
    structure: &'a Structure,
    /// Whether it writes the second codec, which JSON values need.
    is_named: bool,
    out: Vec<u8>,
}

impl Writer<'_> {
    fn record(&mut self, of: &Columns, columns: &[ArrayRef], row: usize) -> Result<()> {
        let (parts, is_tuple) = match of.structure.root() {
            Type::Tuple(types) => (&types[..], true),
            root => (std::slice::from_ref(root), false),
        };
        self.out.clear();
        self.signs(MARK.iter().copied().chain(is_tuple.then_some(LIST)));
        let mut columns = of.types.iter().zip(columns).zip(&*of.fields);
        for fields in parts.iter().map(|part| fields_of(&of.structure, part)) {
            self.signs(fields.and(Some(MAP)));
            for ((of, column), field) in columns.by_ref().take(fields.map_or(1, <[_]>::len)) {
                if fields.is_some() {
                    self.put((), Scalar::Text(field.name()))?;
                }
                self.value(of, column, row).map_err(|error| error.context(format!("column `{}`", field.name())))?;
            }
            self.signs(fields.and(Some(END)));
        }
        self.signs(is_tuple.then_some(END));
        Ok(())
    }

    /// Appends bytes that only the second codec has.
    fn signs(&mut self, bytes: impl IntoIterator<Item = u8>) {
        if self.is_named {
            self.out.extend(bytes);
        }
    }

    /// Appends a value, given in the forms of both codecs.
    fn put(&mut self, positional: impl Serialize, named: Scalar<'_>) -> Result<()> {
        if !self.is_named {
            return encode(&positional, &mut self.out);
        }
        self.out.extend_from_slice(&Document::Scalar(named).encode()[MARK.len()..]);
        Ok(())
    }

    /// Appends a list or a map. bincode has `length` before it.
    fn parts(&mut self, sign: u8, length: impl Serialize, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        if !self.is_named {
            encode(&length, &mut self.out)?;
        }
        self.signs([sign]);
        write(self).map(|()| self.signs([END]))
    }

    fn json(&mut self, text: &str) -> Result<()> {
        let value: serde_json::Value = json::from_slice(text.as_bytes())
            .map_err(|error| unfit("cannot read a text as JSON").with_source(error))?;
        let start = self.out.len();
        Codec::new().encode(&value, &mut self.out)?;
        self.out.drain(start..start + MARK.len());
        Ok(())
    }

    fn value(&mut self, of: &Type, column: &ArrayRef, row: usize) -> Result<()> {
        let is_null = column.is_null(row) || column.data_type().is_null();
        let null = || unfit("a value is null. Read it into an Option, or replace it with coalesce()");
        match of {
            Type::Option(_) if is_null => self.put(false, Scalar::Null),
            Type::Option(of) => {
                self.out.extend((!self.is_named).then_some(1));
                self.value(of, column, row)
            }
            _ if self.structure.special(of) == Some(Special::Any) && !is_null => {
                self.json(column.as_string::<i32>().value(row))
            }
            Type::Named(number) => match self.structure.definition(*number) {
                Body::Struct(Fields::Unit) => self.put((), Scalar::Null),
                Body::Struct(Fields::Tuple(types)) if types.len() == 1 => self.value(&types[0], column, row),
                _ if is_null => Err(null()),
                Body::Struct(Fields::Tuple(types)) => self.parts(LIST, (), |to| to.tuple(types, column, row)),
                Body::Struct(Fields::Named(fields)) => {
                    let mut parts = fields.iter().zip(column.as_struct().columns());
                    self.parts(MAP, (), |to| {
                        parts.try_for_each(|((name, of), part)| {
                            to.put((), Scalar::Text(name))?;
                            to.value(of, part, row)
                        })
                    })
                }
                Body::Enum(variants) => {
                    let text = column.as_string::<i32>().value(row);
                    let variant = variants.iter().position(|(name, _)| name == text);
                    self.put(variant.ok_or_else(|| unfit("a text is no variant of the enum"))?, Scalar::Text(text))
                }
            },
            _ if is_null && *of != Type::Leaf(Leaf::Unit) => Err(null()),
            Type::Leaf(of) => leaf(*of, column, row, self),
            Type::Tuple(types) => self.parts(LIST, (), |to| to.tuple(types, column, row)),
            Type::Seq(of) => {
                let elements = column.as_list::<i32>().value(row);
                self.parts(LIST, elements.len(), |to| {
                    (0..elements.len()).try_for_each(|at| to.value(of, &elements, at))
                })
            }
            Type::Map(of) => {
                let entries = column.as_map().value(row);
                self.parts(MAP, entries.len(), |to| {
                    (0..entries.len()).try_for_each(|entry| {
                        to.value(&of.0, entries.column(0), entry)?;
                        to.value(&of.1, entries.column(1), entry)
                    })
                })
            }
        }
    }

    fn tuple(&mut self, types: &[Type], column: &ArrayRef, row: usize) -> Result<()> {
        if let Some(parts) = column.as_struct_opt() {
            return types.iter().zip(parts.columns()).try_for_each(|(of, part)| self.value(of, part, row));
        }
        let elements = column.as_list::<i32>().value(row);
        if elements.len() != types.len() {
            return Err(unfit(format!("a list has {} elements instead of {}", elements.len(), types.len())));
        }
        types.iter().enumerate().try_for_each(|(element, of)| self.value(of, &elements, element))
    }
}

fn leaf(of: Leaf, column: &ArrayRef, row: usize, to: &mut Writer<'_>) -> Result<()> {
    fn put<'a, T: Serialize + Copy + Into<U>, U>(
        value: T,
        named: fn(U) -> Scalar<'a>,
        to: &mut Writer<'_>,
    ) -> Result<()> {
        to.put(value, named(value.into()))
    }
    let signed = |number: i128| u128::try_from(number).map_or(Scalar::Negative(number), Scalar::Unsigned);
    let text = || column.as_string::<i32>().value(row);
    match of {
        Leaf::Unit => to.put((), Scalar::Null),
        Leaf::Bool => put(column.as_boolean().value(row), Scalar::Bool, to),
        Leaf::I8 => put(column.as_primitive::<Int8Type>().value(row), signed, to),
        Leaf::I16 => put(column.as_primitive::<Int16Type>().value(row), signed, to),
        Leaf::I32 => put(column.as_primitive::<Int32Type>().value(row), signed, to),
        Leaf::I64 => put(column.as_primitive::<Int64Type>().value(row), signed, to),
        Leaf::U8 => put(column.as_primitive::<UInt8Type>().value(row), Scalar::Unsigned, to),
        Leaf::U16 => put(column.as_primitive::<UInt16Type>().value(row), Scalar::Unsigned, to),
        Leaf::U32 => put(column.as_primitive::<UInt32Type>().value(row), Scalar::Unsigned, to),
        Leaf::U64 => put(column.as_primitive::<UInt64Type>().value(row), Scalar::Unsigned, to),
        Leaf::F32 => put(column.as_primitive::<Float32Type>().value(row), Scalar::F32, to),
        Leaf::F64 => put(column.as_primitive::<Float64Type>().value(row), Scalar::F64, to),
        Leaf::I128 => put(text().parse::<i128>().map_err(|_| unfit("a value is no i128"))?, signed, to),
        Leaf::U128 => put(text().parse::<u128>().map_err(|_| unfit("a value is no u128"))?, Scalar::Unsigned, to),
        Leaf::Char => {
            to.put(text().parse::<char>().map_err(|_| unfit("a text is not one character"))?, Scalar::Text(text()))
        }
        Leaf::Text => put(text(), Scalar::Text, to),
        Leaf::Bytes => put(column.as_binary::<i32>().value(row), Scalar::Bytes, to),
    }
}

fn unfit(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Program, what)
}
