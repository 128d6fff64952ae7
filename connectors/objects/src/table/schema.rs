//! Matches the columns of records with the schema of a table, and adds those that it lacks.
//!
//! Delta and Iceberg both write schemas as JSON, with other words. The JSON is changed in place, which keeps comments and
//! whatever else other programs have put there.
//!
//! `serde_json` limits a schema to 128 levels. A decimal has 1 to 38 digits, and a `fixed` 1 to 65,535 bytes.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Fields, TimeUnit};
use millpond_connector::remedy::COLUMN_TYPE;
use millpond_connector::{Error, Result};
use serde_json::{Value, json};

use super::malformed;
use super::transform::Transform;
use crate::shape::{Chosen, UUID, new_column, uuid_mark};

/// Where a schema has a type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot {
    Field,
    Element,
    Key,
    Value,
}

/// The words of a table format. `holder` is the JSON object with the slot: a field, a list or a map.
pub(crate) trait Dialect {
    /// Returns the name of a type that the formats call differently.
    fn name(&self, data: &DataType) -> Option<&'static str>;

    /// Returns the key of the slot's type.
    fn key(&self, slot: Slot) -> &'static str;

    /// Adds what a new slot has besides its type. All new slots but keys may be null, so that a later program can leave them out.
    fn add(&mut self, holder: &mut Value, slot: Slot) -> Result<()>;

    fn is_required(&self, holder: &Value, slot: Slot) -> bool;

    /// Returns the number by which Parquet files name the slot.
    fn id(&self, holder: &Value, slot: Slot) -> Option<i64>;

    /// Returns the position of the field that had this name before another program renamed it.
    fn renamed(&self, _fields: &[Value], _name: &str) -> Option<usize> {
        None
    }
}

pub(crate) fn empty() -> Value {
    json!({"type": "struct", "fields": []})
}

/// Returns the elements of a JSON array; none if it is something else.
pub(crate) fn elements(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the names, such as `lines.price`, of the columns in a type for which `counts` holds.
pub(crate) fn names(of: &Value, counts: &dyn Fn(&Value) -> bool, path: &str) -> Vec<String> {
    let keys = ["element", "key", "value", "elementType", "keyType", "valueType"];
    let mut all: Vec<_> =
        keys.iter().filter_map(|key| of.get(key)).flat_map(|part| names(part, counts, path)).collect();
    for field in elements(&of["fields"]) {
        let name = format!("{path}{}", field["name"].as_str().unwrap_or_default());
        all.extend(counts(field).then(|| name.clone()));
        all.extend(names(&field["type"], counts, &format!("{name}.")));
    }
    all
}

/// Adds missing fields to `schema`, and returns `wanted` as they are written. `path` precedes their names in messages.
pub(crate) fn merge(dialect: &mut dyn Dialect, schema: &mut Value, wanted: &Fields, path: &str) -> Result<Fields> {
    let fields = schema.get_mut("fields").and_then(Value::as_array_mut);
    let fields = fields.ok_or_else(|| malformed("its schema lacks a list of fields"))?;
    if let Some(field) = fields.iter().find(|field| !field["name"].is_string() || field["type"].is_null()) {
        return Err(malformed(&format!("the column {field} lacks a name or a type")));
    }
    let name_of = |field: &Value| field["name"].as_str().unwrap_or_default().to_owned();
    let (mut written, mut filled) = (Vec::new(), Vec::new());
    for field in wanted {
        let name = field.name();
        let found = fields.iter().position(|other| name_of(other).to_lowercase() == name.to_lowercase());
        let is_free = |at: &usize| wanted.find(&name_of(&fields[*at])).is_none() && !filled.contains(at);
        let is_exact = found.is_some_and(|at| name_of(&fields[at]) == *name);
        let renamed = if is_exact { None } else { dialect.renamed(fields, name).filter(is_free) };
        let at = renamed.or(found).unwrap_or_else(|| {
            fields.push(json!({"name": name}));
            fields.len() - 1
        });
        let other = name_of(&fields[at]);
        if (other != *name && renamed.is_none()) || name.is_empty() {
            let what = format!("columns `{path}{name}` and `{path}{other}` differ only in case: rename the field");
            return Err(Error::configuration(what));
        }
        filled.push(at);
        written.push(merge_slot(dialect, &mut fields[at], Slot::Field, field, path)?);
    }
    let mut unfilled = (0..fields.len()).filter(|at| !filled.contains(at)).map(|at| &fields[at]);
    match unfilled.find(|field| dialect.is_required(field, Slot::Field)).map(name_of) {
        Some(name) => Err(Error::configuration(format!("the table requires column `{path}{name}`: add the field"))),
        None => Ok(written.into()),
    }
}

fn merge_slot(dialect: &mut dyn Dialect, holder: &mut Value, slot: Slot, wanted: &Field, path: &str) -> Result<Field> {
    let (key, name, own) = (dialect.key(slot), format!("{path}{}", wanted.name()), wanted.data_type());
    let own_name = type_name(dialect, own);
    if holder[key].is_null() {
        holder[key] = match own {
            DataType::Struct(_) => empty(),
            _ if own.is_nested() => json!({"type": own_name}),
            _ => json!(type_name(dialect, new_column(wanted).data_type())),
        };
        dialect.add(holder, slot)?;
    }
    let is_required = slot == Slot::Key || dialect.is_required(holder, slot);
    if is_required && wanted.is_nullable() {
        return Err(Error::configuration(format!("the table requires column `{name}`: its field cannot be an Option")));
    }
    let id = dialect.id(holder, slot).map(|id| ("PARQUET:field_id".to_owned(), id.to_string()));
    let (found, path) = (&mut holder[key], format!("{name}."));
    let found_name = found["type"].as_str().or(found.as_str()).unwrap_or_default().replace(' ', "");
    let differs = || {
        Error::configuration(format!(
            "column `{name}` is {found_name} in the table, and {own_name} in the records: change the field or its {COLUMN_TYPE}, or give it a new name"
        ))
    };
    let data = match own {
        // The text of a UUID, or the name of a member.
        DataType::Binary | DataType::Int64 if found_name == "string" && Chosen::of(wanted).is_some() => DataType::Utf8,
        _ if own.is_integer() => [DataType::Int64, DataType::Int32, DataType::Int16, DataType::Int8]
            .into_iter()
            .find(|wide| wide.primitive_width() >= own.primitive_width() && type_name(dialect, wide) == found_name)
            .ok_or_else(differs)?,
        DataType::Binary | DataType::Utf8 if found_name == "uuid" => UUID,
        DataType::Binary if found_name.starts_with("fixed[") => fixed(&found_name).ok_or_else(differs)?,
        DataType::FixedSizeBinary(_) | DataType::Time64(_) if found_name == "string" => DataType::Utf8,
        DataType::Float32 if found_name == "double" => DataType::Float64,
        // Another program has widened the column.
        DataType::Decimal128(precision, scale) => parsed(dialect, &found_name)
            .filter(
                |wide| matches!(wide, DataType::Decimal128(digits, places) if digits >= precision && places == scale),
            )
            .ok_or_else(differs)?,
        DataType::Utf8 if found_name != own_name => parsed(dialect, &found_name).ok_or_else(differs)?,
        _ if found_name != own_name || own.is_nested() != found.is_object() => return Err(differs()),
        DataType::Struct(fields) => DataType::Struct(merge(dialect, found, fields, &path)?),
        DataType::List(element) => DataType::List(Arc::new(merge_slot(dialect, found, Slot::Element, element, &path)?)),
        DataType::Map(entries, _) => {
            let DataType::Struct(pair) = entries.data_type() else { return Err(differs()) };
            let slots = [Slot::Key, Slot::Value].into_iter().zip(pair);
            let pair = slots.map(|(slot, field)| merge_slot(dialect, found, slot, field, &path));
            DataType::Map(Arc::new(Field::new_struct("key_value", pair.collect::<Result<Fields>>()?, false)), false)
        }
        _ => own.clone(),
    };
    let uuid = (found_name == "uuid").then(uuid_mark);
    Ok(Field::new(wanted.name(), data, !is_required).with_metadata(id.into_iter().chain(uuid).collect()))
}

/// Returns Iceberg's type `fixed[LENGTH]`.
fn fixed(name: &str) -> Option<DataType> {
    let length: std::num::NonZeroU16 = name.strip_prefix("fixed[")?.strip_suffix(']')?.parse().ok()?;
    Some(DataType::FixedSizeBinary(length.get().into()))
}

/// Returns the type with this name, if texts can be converted to it.
fn parsed(dialect: &dyn Dialect, name: &str) -> Option<DataType> {
    let unit = TimeUnit::Microsecond;
    let decimal = || {
        let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
        let (precision, scale): (u8, u8) = (precision.parse().ok()?, scale.parse().ok()?);
        ((1..=38).contains(&precision) && scale <= precision).then_some(DataType::Decimal128(precision, scale as i8))
    };
    let times = [
        DataType::Date32,
        DataType::Time64(unit),
        DataType::Timestamp(unit, None),
        DataType::Timestamp(unit, Some("UTC".into())),
    ];
    times.into_iter().find(|data| type_name(dialect, data) == name).or_else(decimal)
}

fn type_name(dialect: &dyn Dialect, data: &DataType) -> String {
    let name = match data {
        DataType::Boolean => "boolean",
        DataType::Int64 => "long",
        DataType::Float32 => "float",
        DataType::Float64 => "double",
        DataType::Utf8 => "string",
        DataType::Binary => "binary",
        DataType::Date32 => "date",
        DataType::Decimal128(precision, scale) => return format!("decimal({precision},{scale})"),
        DataType::Struct(_) => "struct",
        DataType::Map(..) => "map",
        _ => return dialect.name(data).map_or_else(|| data.to_string(), str::to_owned),
    };
    name.to_owned()
}

/// A partition column that is not checked yet.
pub(crate) struct PartitionColumn {
    /// As a program names it.
    pub(crate) text: String,
    pub(crate) transform: Transform,
    /// Its position in the records, if they have it.
    pub(crate) at: Option<usize>,
}

pub(crate) fn parse_partitions(fields: &Fields, texts: &[String]) -> Vec<PartitionColumn> {
    let parse = |text: &String| {
        let call = Transform::parse_call(text).filter(|_| fields.find(text).is_none());
        let (transform, name) = call.unwrap_or((Transform::Identity, text));
        PartitionColumn { text: text.clone(), transform, at: fields.find(name).map(|(at, _)| at) }
    };
    texts.iter().map(parse).collect()
}

/// Returns positions and transforms of a table's partition columns. `wanted` are those of the program, if it names any.
pub(crate) fn partition_columns(
    fields: &Fields,
    of_table: &[PartitionColumn],
    wanted: &[String],
) -> Result<Vec<(usize, Transform)>> {
    let meaning = |column: &PartitionColumn| (column.at, column.transform);
    if !wanted.is_empty() && !parse_partitions(fields, wanted).iter().map(meaning).eq(of_table.iter().map(meaning)) {
        let texts = Vec::from_iter(of_table.iter().map(|column| &column.text));
        let what = format!("the table is partitioned by {texts:?}, not by {wanted:?}: change `partition_by`");
        return Err(Error::configuration(what));
    }
    let mut columns = Vec::new();
    for &PartitionColumn { ref text, transform, at } in of_table {
        let refused = |why: &str| Error::configuration(format!("cannot partition by `{text}`: {why}"));
        let unknown =
            || refused("the records have no such column. Iceberg's transforms look like `day(at)` or `bucket(16, id)`");
        let at = at.ok_or_else(unknown)?;
        let field = &fields[at];
        if transform.result(field.data_type()).is_none() {
            return Err(refused(&format!(
                "the column is {}. Choose another one, or set its {COLUMN_TYPE}",
                field.data_type()
            )));
        }
        if columns.contains(&(at, transform)) {
            return Err(refused("it is named twice"));
        }
        columns.push((at, transform));
    }
    Ok(columns)
}
