//! Turns the fuzzer's bytes into JSON, a program's columns, and rows.

use std::sync::Arc;

use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, FixedSizeBinaryArray, Int32Array, Int64Array,
    RecordBatch, StringArray, TimestampMicrosecondArray, new_null_array,
};
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use serde_json::{Value, json};

use crate::fields::Fields;
use crate::shape::{Shape, UUID};
use crate::table::scalar::Scalar;
use crate::table::schema::elements;
use crate::table::transform::Transform;
use crate::table::{DataFile, Definition, Layout, data_files};

/// Parses the first line. The other bytes replace values in it, because most changes to the text only break its syntax.
pub(super) fn document(bytes: &[u8]) -> Option<Value> {
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let mut document = serde_json::from_slice(lines.next()?).ok()?;
    let mut edits = Fields(lines.next().unwrap_or_default());
    while !edits.0.is_empty() {
        let mut at = edits.u8();
        let new = match edits.u8() % 8 {
            0 => Value::Null,
            1 => json!(edits.u8() & 1 == 1),
            2 => json!(edits.u64() as i64),
            3 => json!(i64::MAX >> (edits.u8() % 64)),
            4 => json!([]),
            5 => json!({}),
            _ => json!(edits.text()),
        };
        if let Some(value) = descendant(&mut document, &mut at) {
            *value = new;
        }
    }
    Some(document)
}

fn descendant<'a>(value: &'a mut Value, at: &mut u8) -> Option<&'a mut Value> {
    let Some(next) = at.checked_sub(1) else { return Some(value) };
    *at = next;
    match value {
        Value::Array(parts) => parts.iter_mut().find_map(|part| descendant(part, at)),
        Value::Object(parts) => parts.values_mut().find_map(|part| descendant(part, at)),
        _ => None,
    }
}

/// Reads the partitions from `by`, and the names of the columns with the numbers of their types from `columns`.
pub(super) fn program(document: &Value) -> (Definition, Shape) {
    let partition_by = elements(&document["by"]).iter().filter_map(Value::as_str).map(str::to_owned).collect();
    let columns = document["columns"].as_object().into_iter().flatten().take(20);
    let mut fields = Vec::from_iter(columns.map(|(name, number)| column(name, number.as_u64().unwrap_or(0))));
    if fields.is_empty() {
        fields.push(column("a", 0));
    }
    (Definition { partition_by, ..Definition::default() }, Shape { fields: fields.into() })
}

fn column(name: &str, number: u64) -> Field {
    let unit = TimeUnit::Microsecond;
    let data = match number % 16 {
        0 => DataType::Utf8,
        1 => DataType::Int64,
        2 => DataType::Int32,
        3 => DataType::Int8,
        4 => DataType::Boolean,
        5 => DataType::Float32,
        6 => DataType::Binary,
        7 => DataType::Date32,
        8 => DataType::Timestamp(unit, Some("UTC".into())),
        9 => DataType::Timestamp(unit, None),
        10 => DataType::Time64(unit),
        11 => DataType::Decimal128(4, 2),
        12 => UUID,
        13 => DataType::List(column("element", number / 32).into()),
        14 => DataType::Struct(vec![column("a", number / 32)].into()),
        _ => return Field::new_map(name, "entries", column("key", 0), column("value", number / 32), false, true),
    };
    Field::new(name, data, number & 16 != 0)
}

/// Partitions two rows of extreme values, one of them with `text`.
pub(super) fn files(layout: &Layout, text: &str) -> Vec<DataFile> {
    let values = |data: &DataType| -> ArrayRef {
        match data {
            DataType::Boolean => Arc::new(BooleanArray::from(vec![false, true])),
            DataType::Int32 => Arc::new(Int32Array::from(vec![i32::MIN, i32::MAX])),
            DataType::Int64 => Arc::new(Int64Array::from(vec![i64::MIN, i64::MAX])),
            DataType::Date32 => Arc::new(Date32Array::from(vec![i32::MIN, i32::MAX])),
            DataType::Utf8 => Arc::new(StringArray::from(vec![text, "é/../%"])),
            DataType::Binary => Arc::new(BinaryArray::from_vec(vec![text.as_bytes(), &[255]])),
            DataType::Timestamp(..) => {
                Arc::new(TimestampMicrosecondArray::from(vec![i64::MIN, i64::MAX]).with_data_type(data.clone()))
            }
            DataType::Decimal128(precision, scale) => {
                assert!((1..=38).contains(precision) && (0..=*precision as i8).contains(scale), "{data}");
                let most = 10_i128.pow((*precision).into()) - 1;
                Arc::new(Decimal128Array::from(vec![-most, most]).with_data_type(data.clone()))
            }
            DataType::FixedSizeBinary(size @ ..=64) => {
                Arc::new(FixedSizeBinaryArray::new(*size, vec![255_u8; 2 * *size as usize].into(), None))
            }
            _ => new_null_array(data, 2),
        }
    };
    let schema = Schema::new(Vec::from_iter(layout.fields.iter().map(|field| Field::clone(field).with_nullable(true))));
    let columns = layout.fields.iter().map(|field| values(field.data_type())).collect();
    let files = data_files(&RecordBatch::try_new(schema.into(), columns).expect("the types match"), layout);
    assert_eq!(files.iter().map(|file| file.rows).sum::<i64>(), 2);
    for (value, (_, transform)) in files.iter().flat_map(|file| file.partition.iter().zip(&layout.partition_by)) {
        match (transform, value) {
            (Transform::Bucket(count), Some(value)) => assert!((Scalar::Int(0)..Scalar::Int(*count)).contains(value)),
            (Transform::Truncate(width), Some(Scalar::Text(text))) => assert!(text.chars().count() <= *width as usize),
            (Transform::Void, _) => assert_eq!(*value, None),
            _ => {}
        }
    }
    files
}
