//! The type of a column.

use std::sync::Arc;

use arrow_schema::{DataType, Field};
use millpond_values::codec::{Body, Fields, Leaf, Structure, Type};

/// Tuples of one type with at least this many elements are arrays. The structure does not tell them apart.
const SHORTEST_ARRAY: usize = 3;

/// Returns the column, or the part of one, for a type.
pub(crate) fn field(structure: &Structure, name: &str, of: &Type) -> Field {
    match of {
        Type::Option(of) => field(structure, name, of).with_nullable(true),
        // It is encoded as what it contains, which may be missing.
        Type::Named(number) if !structure.is_free_form(of) => match structure.definition(*number) {
            Body::Struct(Fields::Tuple(types)) if types.len() == 1 => field(structure, name, &types[0]),
            _ => plain(structure, name, of),
        },
        _ => plain(structure, name, of),
    }
}

fn plain(structure: &Structure, name: &str, of: &Type) -> Field {
    let data = data_type(structure, of);
    let is_null = data == DataType::Null;
    Field::new(name, data, is_null)
}

fn data_type(structure: &Structure, of: &Type) -> DataType {
    if structure.is_free_form(of) {
        return DataType::Utf8;
    }
    match of {
        Type::Leaf(leaf) => match leaf {
            Leaf::Unit => DataType::Null,
            Leaf::Bool => DataType::Boolean,
            Leaf::I8 => DataType::Int8,
            Leaf::I16 => DataType::Int16,
            Leaf::I32 => DataType::Int32,
            Leaf::I64 => DataType::Int64,
            Leaf::U8 => DataType::UInt8,
            Leaf::U16 => DataType::UInt16,
            Leaf::U32 => DataType::UInt32,
            Leaf::U64 => DataType::UInt64,
            Leaf::F32 => DataType::Float32,
            Leaf::F64 => DataType::Float64,
            Leaf::I128 | Leaf::U128 | Leaf::Char | Leaf::Text => DataType::Utf8,
            Leaf::Bytes => DataType::Binary,
        },
        // The caller has made the field nullable.
        Type::Option(of) => data_type(structure, of),
        Type::Seq(of) => DataType::List(Arc::new(field(structure, "element", of))),
        Type::Map(of) => {
            let entry = [field(structure, "key", &of.0), field(structure, "value", &of.1)];
            DataType::Map(Arc::new(Field::new("entries", DataType::Struct(entry.into_iter().collect()), false)), false)
        }
        Type::Tuple(types) => tuple(structure, types),
        Type::Named(number) => match structure.definition(*number) {
            Body::Enum(_) => DataType::Utf8,
            Body::Struct(Fields::Unit) => DataType::Null,
            Body::Struct(Fields::Tuple(types)) => tuple(structure, types),
            Body::Struct(Fields::Named(fields)) => {
                DataType::Struct(fields.iter().map(|(name, of)| field(structure, name, of)).collect())
            }
        },
    }
}

pub(crate) fn is_array(types: &[Type]) -> bool {
    types.len() >= SHORTEST_ARRAY && types.iter().all(|of| *of == types[0])
}

fn tuple(structure: &Structure, types: &[Type]) -> DataType {
    if is_array(types) {
        return DataType::List(Arc::new(field(structure, "element", &types[0])));
    }
    let field = |(number, of)| field(structure, &format!("_{}", number + 1), of);
    DataType::Struct(types.iter().enumerate().map(field).collect())
}

/// Lets the fields of all structs in a column be null, because a record may skip them.
pub(crate) fn with_nullable_parts(field: &Field) -> Field {
    let data = match field.data_type() {
        DataType::Struct(parts) => {
            DataType::Struct(parts.iter().map(|part| with_nullable_parts(part).with_nullable(true)).collect())
        }
        DataType::List(element) => DataType::List(Arc::new(with_nullable_parts(element))),
        DataType::Map(entries, is_sorted) => {
            let DataType::Struct(pair) = entries.data_type() else { unreachable!("the entries of a map are structs") };
            let pair = DataType::Struct(pair.iter().map(|part| with_nullable_parts(part)).collect());
            DataType::Map(Arc::new(Field::new(entries.name(), pair, false)), *is_sorted)
        }
        other => other.clone(),
    };
    field.clone().with_data_type(data)
}
