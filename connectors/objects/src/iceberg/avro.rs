//! Manifests as records whose fields are known by Iceberg's ids, because their names vary. `apache-avro` handles the bytes, and
//! limits each block and each array to 512 MiB.

use std::collections::BTreeMap;

use apache_avro::schema::RecordField;
use apache_avro::types::Value;
use apache_avro::{Codec, Reader, Schema, Writer};
use serde_json::Value as Json;

/// Maximum number of records in a file.
const RECORDS_LIMIT: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Datum {
    Null,
    Bool(bool),
    /// An int or a long.
    Number(i64),
    /// In units of its last place.
    Decimal(i128),
    /// Bytes, a string or a UUID.
    Bytes(Vec<u8>),
    Array(Vec<Datum>),
    Record(Record),
}

/// A missing field is null.
pub(crate) type Record = BTreeMap<i64, Datum>;

/// Returns a file; `None` if a record does not match the schema. Unions must be `["null", TYPE]`.
pub(crate) fn write(schema: &Json, header: &[(&str, String)], records: &[Record], sync: u128) -> Option<Vec<u8>> {
    // The library's own text of the schema lacks attributes that Iceberg needs, such as the logical type `map`.
    let header = header.iter().cloned().chain([("avro.schema", schema.to_string())]);
    let schema = Schema::parse(schema.clone()).ok()?;
    let mut writer = Writer::builder()
        .schema(&schema)
        .writer(Vec::new())
        .codec(Codec::Deflate(Default::default()))
        .marker(sync.to_le_bytes())
        .user_metadata(header.map(|(key, value)| (key.to_owned(), Value::Bytes(value.into()))).collect())
        .build()
        .ok()?;
    for record in records {
        writer.unvalidated_append_value(value(&schema, &Datum::Record(record.clone()))?).ok()?;
    }
    writer.into_inner().ok()
}

fn id_of(field: &RecordField) -> Option<i64> {
    field.custom_attributes.get("field-id")?.as_i64()
}

fn value(schema: &Schema, datum: &Datum) -> Option<Value> {
    Some(match (schema, datum) {
        (Schema::Union(_), Datum::Null) => Value::Union(0, Value::Null.into()),
        (Schema::Union(union), _) => Value::Union(1, value(union.variants().get(1)?, datum)?.into()),
        (Schema::Boolean, Datum::Bool(value)) => Value::Boolean(*value),
        (Schema::Int | Schema::Date, Datum::Number(number)) => Value::Int((*number).try_into().ok()?),
        (Schema::Long | Schema::TimeMicros | Schema::TimestampMicros, Datum::Number(number)) => Value::Long(*number),
        (Schema::Decimal(_), Datum::Decimal(units)) => {
            Value::Decimal(apache_avro::Decimal::new(units.to_be_bytes()).ok()?)
        }
        (Schema::String, Datum::Bytes(bytes)) => Value::String(String::from_utf8(bytes.clone()).ok()?),
        (Schema::Bytes, Datum::Bytes(bytes)) => Value::Bytes(bytes.clone()),
        (Schema::Fixed(_) | Schema::Uuid(_), Datum::Bytes(bytes)) => Value::Fixed(bytes.len(), bytes.clone()),
        (Schema::Array(array), Datum::Array(items)) => {
            Value::Array(items.iter().map(|item| value(&array.items, item)).collect::<Option<_>>()?)
        }
        (Schema::Record(schema), Datum::Record(record)) => {
            let field = |field: &RecordField| {
                Some((field.name.clone(), value(&field.schema, record.get(&id_of(field)?).unwrap_or(&Datum::Null))?))
            };
            Value::Record(schema.fields.iter().map(field).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

/// Returns the records of a file; `None` if it is malformed, or has a type or a codec that is unknown here.
pub(crate) fn read(file: &[u8]) -> Option<Vec<Record>> {
    let (mut blocks, mut rest) = (file, file);
    let schema = Reader::new(&mut blocks).ok()?.writer_schema().clone();
    // The library takes a block that is cut off in its count for the end of the file.
    let sync = file[..file.len() - blocks.len()].last_chunk::<16>()?;
    if !file.ends_with(sync) || !is_bounded(&schema) || !takes_bytes(&schema) {
        return None;
    }
    let mut records = Vec::new();
    for value in Reader::new(&mut rest).ok()? {
        match datum(&schema, value.ok()?)? {
            Datum::Record(record) if records.len() < RECORDS_LIMIT => records.push(record),
            _ => return None,
        }
    }
    rest.is_empty().then_some(records)
}

/// Returns false if a type could be recursive, or claims a large size. The library has no limit for either.
fn is_bounded(schema: &Schema) -> bool {
    use apache_avro::schema::{DecimalSchema, InnerDecimalSchema};
    match schema {
        Schema::Ref { .. } | Schema::Map(_) => false,
        Schema::Fixed(fixed) | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => {
            (1..1 << 16).contains(&fixed.size)
        }
        Schema::Array(array) => is_bounded(&array.items) && takes_bytes(&array.items),
        Schema::Union(union) => union.variants().iter().all(is_bounded),
        Schema::Record(record) => record.fields.iter().all(|field| is_bounded(&field.schema)),
        _ => true,
    }
}

/// A damaged count of values that take no bytes would fill the memory.
fn takes_bytes(schema: &Schema) -> bool {
    match schema {
        Schema::Record(record) => record.fields.iter().any(|field| takes_bytes(&field.schema)),
        _ => !matches!(schema, Schema::Null),
    }
}

fn datum(schema: &Schema, value: Value) -> Option<Datum> {
    Some(match (schema, value) {
        (Schema::Union(union), Value::Union(branch, value)) => datum(union.variants().get(branch as usize)?, *value)?,
        (Schema::Null, _) => Datum::Null,
        (_, Value::Boolean(value)) => Datum::Bool(value),
        (_, Value::Int(number) | Value::Date(number)) => Datum::Number(number.into()),
        (_, Value::Long(number) | Value::TimeMicros(number) | Value::TimestampMicros(number)) => Datum::Number(number),
        (_, Value::Decimal(decimal)) => {
            let bytes = Vec::<u8>::try_from(decimal).ok()?;
            let sign = i128::from(*bytes.first()? as i8 >> 7);
            Datum::Decimal(bytes.iter().fold(sign, |units, byte| (units << 8) | i128::from(*byte)))
        }
        (_, Value::String(text)) => Datum::Bytes(text.into()),
        (_, Value::Bytes(bytes) | Value::Fixed(_, bytes)) => Datum::Bytes(bytes),
        (_, Value::Uuid(id)) => Datum::Bytes(id.as_bytes().into()),
        (Schema::Array(array), Value::Array(items)) => {
            Datum::Array(items.into_iter().map(|item| datum(&array.items, item)).collect::<Option<_>>()?)
        }
        (Schema::Record(schema), Value::Record(values)) => {
            let fields = schema.fields.iter().zip(values);
            let fields = fields.map(|(field, (_, value))| Some((id_of(field)?, datum(&field.schema, value)?)));
            Datum::Record(fields.collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

/// Escapes a name as Iceberg's Java library does. Avro allows only letters, digits and underscores.
pub(crate) fn escaped(name: &str) -> String {
    let escape = |(at, unit): (usize, u16)| match char::from_u32(unit.into()) {
        Some(digit @ '0'..='9') if at == 0 => format!("_{digit}"),
        Some(letter) if letter == '_' || letter.is_ascii_alphanumeric() => letter.into(),
        _ => format!("_x{unit:X}"),
    };
    name.encode_utf16().enumerate().map(escape).collect()
}
