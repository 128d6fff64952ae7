//! The way back: rows of columns as encoded records.

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow_array::{Array, ArrayRef};
use millpond_connector::codec::encode;
use millpond_connector::{Error, ErrorKind, Result};
use millpond_state::{Body, Fields, Leaf, Structure, Type};

use crate::{Columns, fields_of};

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
    /// [`ErrorKind::Configuration`] if a column contains JSON text, which does not keep every number exactly.
    pub fn check_readable(&self) -> Result<()> {
        let Some(number) = self.types.iter().position(|of| has_json(&self.structure, of)) else { return Ok(()) };
        Err(Error::configuration(format!(
            "column `{}` is JSON text, because it has an enum with data, a recursive type or a map with composite keys. Read it \
             into a String",
            self.fields[number].name()
        )))
    }

    /// Passes each row of `columns` to `each`, as a record that [`codec`](millpond_connector::codec) can decode.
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
        let mut writer = Writer { structure: &self.structure, out: Vec::new() };
        for row in 0..rows {
            writer.out.clear();
            for ((of, column), field) in self.types.iter().zip(columns).zip(&*self.fields) {
                writer.value(of, column, row).map_err(|error| error.context(format!("column `{}`", field.name())))?;
            }
            each(&writer.out)?;
        }
        Ok(())
    }
}

fn has_json(structure: &Structure, of: &Type) -> bool {
    let has = |of: &Type| has_json(structure, of);
    match of {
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
    out: Vec<u8>,
}

impl Writer<'_> {
    fn value(&mut self, of: &Type, column: &ArrayRef, row: usize) -> Result<()> {
        let is_null = column.is_null(row) || column.data_type().is_null();
        let null = || unfit("a value is null. Read it into an Option, or replace it with coalesce()");
        match of {
            Type::Option(of) => {
                self.out.push(u8::from(!is_null));
                if is_null { Ok(()) } else { self.value(of, column, row) }
            }
            Type::Named(number) => match self.structure.definition(*number) {
                Body::Struct(Fields::Unit) => Ok(()),
                Body::Struct(Fields::Tuple(types)) if types.len() == 1 => self.value(&types[0], column, row),
                _ if is_null => Err(null()),
                Body::Struct(Fields::Tuple(types)) => self.tuple(types, column, row),
                Body::Struct(Fields::Named(fields)) => {
                    let mut parts = fields.iter().zip(column.as_struct().columns());
                    parts.try_for_each(|((_, of), part)| self.value(of, part, row))
                }
                Body::Enum(variants) => {
                    let variant = variants.iter().position(|(name, _)| name == column.as_string::<i32>().value(row));
                    encode(&variant.ok_or_else(|| unfit("a text is no variant of the enum"))?, &mut self.out)
                }
            },
            _ if is_null && *of != Type::Leaf(Leaf::Unit) => Err(null()),
            Type::Leaf(of) => leaf(*of, column, row, &mut self.out),
            Type::Tuple(types) => self.tuple(types, column, row),
            Type::Seq(of) => {
                let elements = column.as_list::<i32>().value(row);
                encode(&elements.len(), &mut self.out)?;
                (0..elements.len()).try_for_each(|element| self.value(of, &elements, element))
            }
            Type::Map(of) => {
                let entries = column.as_map().value(row);
                encode(&entries.len(), &mut self.out)?;
                (0..entries.len()).try_for_each(|entry| {
                    self.value(&of.0, entries.column(0), entry)?;
                    self.value(&of.1, entries.column(1), entry)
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

fn leaf(of: Leaf, column: &ArrayRef, row: usize, out: &mut Vec<u8>) -> Result<()> {
    let text = || column.as_string::<i32>().value(row);
    match of {
        Leaf::Unit => Ok(()),
        Leaf::Bool => encode(&column.as_boolean().value(row), out),
        Leaf::I8 => encode(&column.as_primitive::<Int8Type>().value(row), out),
        Leaf::I16 => encode(&column.as_primitive::<Int16Type>().value(row), out),
        Leaf::I32 => encode(&column.as_primitive::<Int32Type>().value(row), out),
        Leaf::I64 => encode(&column.as_primitive::<Int64Type>().value(row), out),
        Leaf::U8 => encode(&column.as_primitive::<UInt8Type>().value(row), out),
        Leaf::U16 => encode(&column.as_primitive::<UInt16Type>().value(row), out),
        Leaf::U32 => encode(&column.as_primitive::<UInt32Type>().value(row), out),
        Leaf::U64 => encode(&column.as_primitive::<UInt64Type>().value(row), out),
        Leaf::F32 => encode(&column.as_primitive::<Float32Type>().value(row), out),
        Leaf::F64 => encode(&column.as_primitive::<Float64Type>().value(row), out),
        Leaf::I128 => encode(&text().parse::<i128>().map_err(|_| unfit("a value is no i128"))?, out),
        Leaf::U128 => encode(&text().parse::<u128>().map_err(|_| unfit("a value is no u128"))?, out),
        Leaf::Char => encode(&text().parse::<char>().map_err(|_| unfit("a text is not one character"))?, out),
        Leaf::Text => encode(text(), out),
        Leaf::Bytes => encode(column.as_binary::<i32>().value(row), out),
    }
}

fn unfit(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Program, what)
}
