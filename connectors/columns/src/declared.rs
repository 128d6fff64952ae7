//! Columns that a program declares at run time. Records are encoded as if they were structs with these fields.

use std::cell::OnceCell;

use millpond_values::cells::{Skipped, Value};
use millpond_values::codec::{Codec, Document, MARK, Structure, encode};
use millpond_values::{Error, ErrorKind, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::ser::Serializer;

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
    /// A number, rounded to 64 bits.
    F64,
    /// A float, or a whole number that it holds exactly. Python chooses it for `int | float`.
    Number,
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
        self.put_record(record, &|_, _| None, out)
    }

    /// Like [`encode`](Self::encode). Skipped fields get their values, as they do without a schema.
    pub fn encode_whole<T: Serialize + DeserializeOwned>(&self, record: &T, out: &mut Vec<u8>) -> Result<()> {
        let unknown = OnceCell::new();
        let skipped = |of: &str, field: &str| {
            // An empty note stands for null, and a null for a value that was not found.
            let note = Codec::new().skipped(record, of, field).filter(|note| !note.is_empty())?;
            let value = Value::of(&Document::read(&[MARK, note].concat(), &Structure::unknown()).ok()?).ok()?;
            if value == Value::Null && has_column(&self.0, field) {
                unknown.get_or_init(|| field.to_owned());
            }
            Some(value)
        };
        let outcome = self.put_record(record, &skipped, out);
        unknown.get().map_or(outcome, |field| Err(crate::encoder::unknown_value::<T>(field)))
    }

    fn put_record<T: Serialize>(&self, record: &T, skipped: Skipped<'_>, out: &mut Vec<u8>) -> Result<()> {
        let record = Value::for_columns(record, skipped).map_err(crate::failed)?;
        let mut writer = Writer { out };
        let outcome = match bare(&record) {
            Value::Map(_) | Value::Record(..) | Value::List(_) => {
                check_variant(&record).and_then(|()| writer.fields(&self.0, bare(&record)))
            }
            _ => writer.fields(&self.0, &Value::List(vec![record])),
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
        FieldType::F64 | FieldType::Number => "f64".into(),
        FieldType::Text | FieldType::Json => "String".into(),
        FieldType::Bytes => "bytes".into(),
        FieldType::Optional(of) => format!("Option<{}>", text_of(of, definitions)?),
        FieldType::List(of) => format!("Vec<{}>", text_of(of, definitions)?),
        FieldType::Map(key, value) => format!("Map<{}, {}>", text_of(key, definitions)?, text_of(value, definitions)?),
        FieldType::Struct(fields) => define(fields, definitions)?,
    })
}

/// Returns the plain form of a value, or the content of a variant.
fn bare<'v, 'a>(value: &'v Value<'a>) -> &'v Value<'a> {
    if let Value::Variant(_, content) = value { bare(content) } else { value.plain() }
}

/// Fails for a variant, because its name would be lost in a field that gets the [bare] form of a value.
fn check_variant(value: &Value<'_>) -> Result<()> {
    let Value::Variant(name, _) = value else { return Ok(()) };
    Err(Error::configuration(format!(
        "the content of variant `{name}` would be written without its name. Make the field FieldType::Json, or give the enum a `tag`"
    )))
}

/// Returns whether a field with this name is declared at any level.
fn has_column(fields: &[(String, FieldType)], name: &str) -> bool {
    fn is_inside(of: &FieldType, name: &str) -> bool {
        match of {
            FieldType::Optional(of) | FieldType::List(of) | FieldType::Map(_, of) => is_inside(of, name),
            FieldType::Struct(fields) => has_column(fields, name),
            _ => false,
        }
    }
    fields.iter().any(|(own, of)| own == name || is_inside(of, name))
}

/// Returns the value that a skipped field stands for.
fn skipped<'v, 'a>(value: &'v Value<'a>) -> Option<&'v Value<'a>> {
    if let Value::Twofold(forms) = value { (forms[0] == Value::Null).then_some(&forms[1]) } else { None }
}

struct Writer<'o> {
    out: &'o mut Vec<u8>,
}

impl Writer<'_> {
    fn fields(&mut self, fields: &[(String, FieldType)], record: &Value<'_>) -> Result<()> {
        let mut values = vec![&Value::Null; fields.len()];
        match record {
            Value::List(elements) if elements.len() == fields.len() => values = elements.iter().collect(),
            Value::Map(entries) | Value::Record(_, entries) => {
                for (key, value) in entries {
                    match fields.iter().position(|(name, _)| key == name) {
                        Some(at) => values[at] = skipped(value).unwrap_or(value),
                        None if skipped(value).is_some() => {}
                        None => {
                            let what = format!("`{key:.60}` is not a declared field. Change the record or the schema");
                            return Err(Error::new(ErrorKind::Program, what));
                        }
                    }
                }
            }
            _ => return Err(unfit(record, &format!("a record of {} fields", fields.len()))),
        }
        fields.iter().zip(values).try_for_each(|((name, of), value)| {
            self.put(of, value).map_err(|error| error.context(format!("field `{name}`")))
        })
    }

    fn put(&mut self, of: &FieldType, whole: &Value<'_>) -> Result<()> {
        let (value, out) = (bare(whole), &mut *self.out);
        if !matches!(of, FieldType::Json | FieldType::Optional(_)) {
            check_variant(whole)?;
        }
        let wrong = || unfit(value, &format!("the type {of:?}"));
        if matches!(of, FieldType::F32 | FieldType::F64 | FieldType::Number) {
            whole.check_unit().map_err(|why| Error::new(why.kind(), why.to_string()))?;
        }
        match (of, value) {
            (FieldType::Optional(_), Value::Null) => encode(&false, out),
            (FieldType::Optional(of), _) => encode(&true, out).and_then(|()| self.put(of, whole)),
            (FieldType::Json, _) => encode(&serde_json::to_string(&Json(whole)).map_err(crate::failed)?, out),
            (_, Value::Null) => {
                let what = "null is not allowed in a field that is not optional. Change the record or the schema";
                Err(Error::new(ErrorKind::Program, what))
            }
            (FieldType::I32, _) => encode(&value.int::<i32>().ok_or_else(wrong)?, out),
            (FieldType::I64, Value::Int(_)) => encode(
                &value
                    .int::<i64>()
                    .ok_or_else(|| unfit(value, "the type I64: it has more than 64 bits. Make it a Decimal"))?,
                out,
            ),
            (FieldType::F32, _) => encode(&value.float32().ok_or_else(wrong)?, out),
            (FieldType::Number, Value::Int(number)) if *number as f64 as i128 != *number => {
                Err(unfit(value, "a float without rounding"))
            }
            (FieldType::F64 | FieldType::Number, _) => encode(&value.float().ok_or_else(wrong)?, out),
            (FieldType::Bool, Value::Bool(value)) => encode(value, out),
            (FieldType::Text, Value::Text(text)) => encode(text, out),
            (FieldType::Bytes, _) => encode(&value.bytes().ok_or_else(wrong)?, out),
            (FieldType::List(of), Value::List(elements)) => {
                encode(&elements.len(), out)?;
                elements.iter().try_for_each(|element| self.put(of, element))
            }
            (FieldType::Map(keys, values), Value::Map(entries) | Value::Record(_, entries)) => {
                let mut entries = entries.iter().filter(|(_, value)| skipped(value).is_none());
                encode(&entries.clone().count(), out)?;
                entries.try_for_each(|(key, value)| {
                    let number = key.parse().ok().filter(|_| **keys != FieldType::Text);
                    self.put(keys, &number.map_or(Value::Text((&**key).into()), Value::Int))?;
                    self.put(values, value)
                })
            }
            (FieldType::Struct(fields), _) => self.fields(fields, value),
            _ => Err(wrong()),
        }
    }
}

struct Json<'v>(&'v Value<'v>);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0.plain() {
            Value::Bool(value) => value.serialize(to),
            Value::Int(number) => number.serialize(to),
            Value::Float(number) => number.serialize(to),
            Value::Float32(number) => number.serialize(to),
            Value::Bytes(bytes) => bytes.serialize(to),
            Value::List(parts) => to.collect_seq(parts.iter().map(Json)),
            Value::Map(entries) | Value::Record(_, entries) => to.collect_map(
                entries.iter().filter(|(_, part)| skipped(part).is_none()).map(|(name, part)| (name, Json(part))),
            ),
            Value::Variant(name, content) => to.collect_map([(name, Json(content))]),
            other => other.text().serialize(to),
        }
    }
}

fn unfit(value: &Value<'_>, expected: &str) -> Error {
    Error::new(ErrorKind::Program, format!("{}. Change the record or the schema", value.is_no(expected)))
}
