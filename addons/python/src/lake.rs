//! The sinks for Parquet, Delta and Iceberg, with the columns that `millpond._columns` has found.

use millpond::objects::{ColumnType, DeltaSink, FieldType, IcebergSink, ObjectFiles, ObjectSink, Parquet, TableSink};
use millpond::sink::{EncodedSink, IntoSink, ValueOnly};
use millpond::source::OriginTable;
use millpond::{Datum, Result};
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::sinks::{AnySink, objects};
use millpond::extend::ObjectSinkEnums;
use millpond::extend::TableSinkEnums;

pub(crate) fn sink(options: &Arguments<'_>, origin: Option<&OriginTable>) -> Result<(AnySink, Parquet<Datum>)> {
    Ok(match &*options.text("kind")? {
        "parquet" => {
            let parquet = ObjectSink::parquet(files(options)?).schema(schema(options.get("fields")?)?);
            let parquet = with_members(parquet, options, ObjectSink::enum_members)?;
            parts(objects(with_types(parquet, options, ObjectSink::column_type)?, options)?)
        }
        "delta" => parts(with_columns(delta(options)?, options, origin)?),
        _ => parts(with_columns(iceberg(options)?, options, origin)?),
    })
}

fn files(options: &Arguments<'_>) -> Result<ObjectFiles> {
    options.set_settings(ObjectFiles::at(options.text("path")?), ObjectFiles::setting)
}

pub(crate) fn delta<T>(options: &Arguments<'_>) -> Result<DeltaSink<T>> {
    options.set(table(DeltaSink::to(files(options)?), options)?, "compaction_files", DeltaSink::compaction_files)
}

pub(crate) fn iceberg<T>(options: &Arguments<'_>) -> Result<IcebergSink<T>> {
    let mut iceberg = table(IcebergSink::to(options.text("catalog")?, options.text("table")?), options)?;
    iceberg = options.set::<_, String>(iceberg, "warehouse", IcebergSink::warehouse)?;
    iceberg = options.set::<_, String>(iceberg, "root_certificate", IcebergSink::root_certificate)?;
    iceberg = options.set_each(iceberg, "headers", IcebergSink::header)?;
    iceberg = options.set(iceberg, "oauth", |iceberg, [url, id, secret, scope]: [String; 4]| {
        iceberg.oauth(&url, &id, &secret, &scope)
    })?;
    iceberg = options.set(iceberg, "aws_signing_name", |iceberg, name: String| {
        iceberg.aws_signing_name(if name == "glue" { "glue" } else { "s3tables" })
    })?;
    options.set_settings(iceberg, IcebergSink::storage_setting)
}

fn parts(sink: impl EncodedSink<Datum, ValueOnly, Encoder = Parquet<Datum>>) -> (AnySink, Parquet<Datum>) {
    let (sink, encoder) = sink.into_parts();
    (AnySink(sink.into_sink()), encoder)
}

fn with_types<S>(mut sink: S, options: &Arguments<'_>, set: impl Fn(S, String, ColumnType) -> S) -> Result<S> {
    for (name, kind, precision, scale) in options.get::<Vec<(String, String, u8, u8)>>("column_types")? {
        let to = match &*kind {
            "timestamp" => ColumnType::Timestamp,
            "local_timestamp" => ColumnType::LocalTimestamp,
            "date" => ColumnType::Date,
            "time" => ColumnType::Time,
            "text" => ColumnType::Text,
            "uuid" => ColumnType::Uuid,
            _ => ColumnType::Decimal { precision, scale },
        };
        sink = set(sink, name, to);
    }
    Ok(sink)
}

type Members = Vec<(i64, String)>;

fn with_members<S>(sink: S, options: &Arguments<'_>, set: impl Fn(S, String, Members) -> S) -> Result<S> {
    let enums = options.get::<Vec<(String, Members)>>("enums")?;
    Ok(enums.into_iter().fold(sink, |sink, (name, members)| set(sink, name, members)))
}

fn with_columns<F>(
    sink: TableSink<Datum, F>,
    options: &Arguments<'_>,
    origin: Option<&OriginTable>,
) -> Result<TableSink<Datum, F>> {
    let sink = with_types(sink.schema(schema(options.get("fields")?)?), options, TableSink::column_type)?;
    let sink = with_members(sink, options, TableSink::enum_members)?;
    Ok(if options.flag("mirror")? { sink.of_mirror(origin.cloned(), options.get("timestamps")?) } else { sink })
}

fn table<T, F>(mut sink: TableSink<T, F>, options: &Arguments<'_>) -> Result<TableSink<T, F>> {
    sink = options.set_flag(sink, "shared", TableSink::shared)?;
    sink = options.set::<_, Vec<String>>(sink, "partition_by", TableSink::partition_by)?;
    sink = options.set::<_, Vec<String>>(sink, "upsert", TableSink::upsert)?;
    sink = options.set_each(sink, "properties", TableSink::property)?;
    sink = options.set_duration(sink, "commit_interval", TableSink::commit_interval)?;
    options.set(sink, "commit_limit_bytes", TableSink::commit_limit_bytes)
}

/// `millpond._columns.Field`.
#[derive(FromPyObject, IntoPyObject)]
pub(crate) struct Field(pub(crate) String, pub(crate) String, pub(crate) Vec<Field>);

fn schema(fields: Vec<Field>) -> Result<Vec<(String, FieldType)>> {
    fields.into_iter().map(|Field(name, kind, parts)| Ok((name, field_type(&kind, &schema(parts)?)?))).collect()
}

fn field_type(kind: &str, parts: &[(String, FieldType)]) -> Result<FieldType> {
    let boxed = |part: &(String, FieldType)| Box::new(part.1.clone());
    Ok(match (kind, parts) {
        ("bool", _) => FieldType::Bool,
        ("int32", _) => FieldType::I32,
        ("int64", _) => FieldType::I64,
        ("float32", _) => FieldType::F32,
        ("float64", _) => FieldType::F64,
        ("number", _) => FieldType::Number,
        ("text", _) => FieldType::Text,
        ("bytes", _) => FieldType::Bytes,
        ("json", _) => FieldType::Json,
        ("optional", [value]) => FieldType::Optional(boxed(value)),
        ("list", [element]) => FieldType::List(boxed(element)),
        ("map", [key, value]) => FieldType::Map(boxed(key), boxed(value)),
        ("struct", _) => FieldType::Struct(parts.to_vec()),
        _ => return Err(unknown(kind)),
    })
}
