//! Columns that a program declares at run time. Records are encoded as if they were structs with these fields.

use millpond_connector::codec::encode;
use millpond_connector::{Error, ErrorKind, Result};
use serde::Serialize;
use serde_value::Value;

use crate::{Columns, Described};

/// The type of a field in a schema that you declare at run time.
///
/// ```
/// use millpond_columns::FieldType;
///
/// let tags = FieldType::Optional(FieldType::List(FieldType::Text.into()).into());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FieldType {
    /// True or false.
    Bool,
    /// A whole number of 32 bits.
    I32,
    /// A whole number of 64 bits.
    I64,
    /// A number, rounded to 32 bits.
    F32,
    /// A float, or a whole number that it holds exactly.
    F64,
    /// Text, or a value that serializes as text, such as a date.
    Text,
    /// Bytes.
    Bytes,
    /// Any value, stored as JSON text with sorted keys.
    Json,
    /// A value that may be null or missing.
    Optional(Box<FieldType>),
    /// A list.
    List(Box<FieldType>),
    /// A map, with the types of its keys and values. Keys are text or whole numbers.
    Map(Box<FieldType>, Box<FieldType>),
    /// Fields, which a struct or a map fills by name, and a tuple by position.
    Struct(Vec<(String, FieldType)>),
}

/// The declared fields of records.
///
/// ```
/// use millpond_columns::{Declared, FieldType};
///
/// let (declared, mut encoded) = (Declared::new([("cents", FieldType::I64)]), Vec::new());
/// declared.encode(&serde_json::json!({"cents": 5}), &mut encoded)?;
/// declared.columns()?.builder()?.push(&encoded)?;
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Declared(Vec<(String, FieldType)>);

impl Declared {
    /// Declares a column for each field.
    pub fn new<N: Into<String>>(fields: impl IntoIterator<Item = (N, FieldType)>) -> Self {
        Declared(fields.into_iter().map(|(name, of)| (name.into(), of)).collect())
    }

    /// Returns the columns.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] if a struct has no fields, or two of one name.
    pub fn columns(&self) -> Result<Columns> {
        let mut definitions = Vec::new();
        define(&self.0, &mut definitions)?;
        definitions.reverse();
        Columns::find(Described { structure: definitions.join("; "), names: Vec::new() })
    }

    /// Appends a record to `out`, for a builder of the [columns](Self::columns).
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if the record does not have the declared fields.
    pub fn encode<T: Serialize>(&self, record: &T, out: &mut Vec<u8>) -> Result<()> {
        let record = serde_value::to_value(record).map_err(crate::failed)?;
        let outcome = match bare(&record) {
            Value::Map(_) | Value::Seq(_) => put_fields(&self.0, bare(&record), out),
            _ => put_fields(&self.0, &Value::Seq(vec![record]), out),
        };
        outcome.map_err(|error| error.context("a record does not fit the schema of its sink"))
    }
}

/// Adds the definition of a struct, after those of its parts. Returns its name.
fn define(fields: &[(String, FieldType)], definitions: &mut Vec<String>) -> Result<String> {
    let mut texts = Vec::new();
    for (at, (name, of)) in fields.iter().enumerate() {
        if fields[..at].iter().any(|(other, _)| other == name) {
            return Err(Error::configuration(format!("the schema has two fields named `{name}`: rename one")));
        }
        texts.push(format!("{}: {}", serde_json::Value::from(name.as_str()), text_of(of, definitions)?));
    }
    if texts.is_empty() {
        return Err(Error::configuration("the schema, or a struct in it, has no fields: add one"));
    }
    let name = format!("Row{}", definitions.len());
    definitions.push(format!("{name} {{ {} }}", texts.join(", ")));
    Ok(name)
}

fn text_of(of: &FieldType, definitions: &mut Vec<String>) -> Result<String> {
    Ok(match of {
        FieldType::Bool => "bool".into(),
        FieldType::I32 => "i32".into(),
        FieldType::I64 => "i64".into(),
        FieldType::F32 => "f32".into(),
        FieldType::F64 => "f64".into(),
        FieldType::Text | FieldType::Json => "String".into(),
        FieldType::Bytes => "bytes".into(),
        FieldType::Optional(of) => format!("Option<{}>", text_of(of, definitions)?),
        FieldType::List(of) => format!("Vec<{}>", text_of(of, definitions)?),
        FieldType::Map(key, value) => format!("Map<{}, {}>", text_of(key, definitions)?, text_of(value, definitions)?),
        FieldType::Struct(fields) => define(fields, definitions)?,
    })
}

/// Returns the value inside of `Some` and newtypes. `None` becomes the unit.
fn bare(value: &Value) -> &Value {
    match value {
        Value::Option(Some(inner)) | Value::Newtype(inner) => bare(inner),
        Value::Option(None) => &Value::Unit,
        other => other,
    }
}

fn put_fields(fields: &[(String, FieldType)], record: &Value, out: &mut Vec<u8>) -> Result<()> {
    let mut values = vec![&Value::Unit; fields.len()];
    match record {
        Value::Seq(elements) if elements.len() == fields.len() => values = elements.iter().collect(),
        Value::Map(entries) => {
            for (key, value) in entries {
                let at = fields.iter().position(|(name, _)| matches!(bare(key), Value::String(key) if key == name));
                values[at.ok_or_else(|| unfit(key, "a declared field"))?] = value;
            }
        }
        _ => return Err(unfit(record, &format!("a record of {} fields", fields.len()))),
    }
    fields.iter().zip(values).try_for_each(|((name, of), value)| {
        put(of, value, out).map_err(|error| error.context(format!("field `{name}`")))
    })
}

fn put(of: &FieldType, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    let value = bare(value);
    let whole = || value.clone().deserialize_into::<i64>().ok();
    let float = || match *value {
        Value::F32(number) => Some(number.into()),
        Value::F64(number) => Some(number),
        _ => whole().filter(|number| *number as f64 as i128 == i128::from(*number)).map(|number| number as f64),
    };
    let wrong = || unfit(value, &format!("of type {of:?}"));
    match (of, value) {
        (FieldType::Optional(_), Value::Unit) => encode(&false, out),
        (FieldType::Optional(of), _) => encode(&true, out).and_then(|()| put(of, value, out)),
        (FieldType::Json, _) if !is_finite(value) => Err(unfit(value, "JSON, which has neither NaN nor infinity")),
        (FieldType::Json, _) => encode(&serde_json::to_string(value).map_err(crate::failed)?, out),
        (_, Value::Unit) => Err(unfit(value, "allowed in a field that is not optional")),
        (FieldType::I32, _) => encode(&whole().and_then(|number| i32::try_from(number).ok()).ok_or_else(wrong)?, out),
        (FieldType::I64, _) => encode(&whole().ok_or_else(wrong)?, out),
        (FieldType::F32, _) => {
            let fits = |number: &f64| (*number as f32).is_finite() == number.is_finite();
            encode(&(float().filter(fits).ok_or_else(wrong)? as f32), out)
        }
        (FieldType::F64, _) => encode(&float().ok_or_else(wrong)?, out),
        (FieldType::Bool, Value::Bool(_))
        | (FieldType::Text, Value::String(_))
        | (FieldType::Bytes, Value::Bytes(_)) => encode(value, out),
        (FieldType::Text, Value::Char(letter)) => encode(&letter.to_string(), out),
        (FieldType::Bytes, Value::Seq(_)) => {
            encode(&value.clone().deserialize_into::<Vec<u8>>().map_err(|_| wrong())?, out)
        }
        (FieldType::List(of), Value::Seq(elements)) => {
            encode(&elements.len(), out)?;
            elements.iter().try_for_each(|element| put(of, element, out))
        }
        (FieldType::Map(keys, values), Value::Map(entries)) => {
            encode(&entries.len(), out)?;
            entries.iter().try_for_each(|(key, value)| put(keys, key, out).and_then(|()| put(values, value, out)))
        }
        (FieldType::Struct(fields), _) => put_fields(fields, value, out),
        _ => Err(wrong()),
    }
}

fn is_finite(value: &Value) -> bool {
    match bare(value) {
        Value::F32(number) => number.is_finite(),
        Value::F64(number) => number.is_finite(),
        Value::Seq(elements) => elements.iter().all(is_finite),
        Value::Map(entries) => entries.values().all(is_finite),
        _ => true,
    }
}

fn unfit(value: &Value, expected: &str) -> Error {
    let shown = serde_json::to_string(value).unwrap_or_else(|_| format!("{value:?}"));
    Error::new(ErrorKind::Program, format!("{shown:.60} is not {expected}. Change the record or the schema"))
}
