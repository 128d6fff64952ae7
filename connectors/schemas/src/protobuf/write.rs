//! Writes a message.

use std::borrow::Cow;

use chrono::{Datelike, Timelike};
use millpond_connector::BoxError;
use prost_reflect::prost::Message as _;
use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value as Field};

use super::{DATE, DECIMAL, DURATION, JSON, Protobuf, TIME_OF_DAY, TIMESTAMP, is_wrapper};
use crate::value::{Fields, Mismatch, Outcome, Time, TimeKind, Value, decimal};

impl crate::schema::Writer for Protobuf {
    fn name(&self) -> Option<String> {
        Some(self.written.full_name().to_owned())
    }

    fn append(&self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), BoxError> {
        self.write_path(out);
        Ok(message(&self.written, value)?.encode(out)?)
    }
}

fn message(of: &MessageDescriptor, value: &Value<'_>) -> Outcome<DynamicMessage> {
    match (value, value.fields()) {
        (Value::Twofold(_), _) if is_wrapper(of) && value.fields().is_none() => filled(of, &fields_of(of, value)?),
        (Value::Twofold(forms), _) => message(of, &forms[0]).or_else(|error| message(of, &forms[1]).or(Err(error))),
        _ if JSON.contains(&of.full_name()) => filled(of, &vec![json_field(of, value)]),
        (_, Some(fields)) => filled(of, fields),
        (_, None) => filled(of, &fields_of(of, value)?),
    }
}

/// Returns the field in which one of the messages for JSON has a plain value.
fn json_field<'a>(of: &MessageDescriptor, value: &Value<'a>) -> (Cow<'a, str>, Value<'a>) {
    let name = match (of.name(), value) {
        ("Struct", Value::Record(_, fields)) => return ("fields".into(), Value::Map(fields.clone())),
        ("Struct", _) => "fields",
        ("ListValue", _) => "values",
        (_, Value::Null) => return ("null_value".into(), Value::Int(0)),
        (_, Value::Bool(_)) => "bool_value",
        (_, Value::Int(_) | Value::Float(_)) => "number_value",
        (_, Value::List(_)) => "list_value",
        (_, Value::Map(_) | Value::Record(..)) => "struct_value",
        _ => "string_value",
    };
    (name.into(), value.clone())
}

fn filled(of: &MessageDescriptor, fields: &Fields<'_>) -> Outcome<DynamicMessage> {
    let mut message = DynamicMessage::new(of.clone());
    for (name, part) in fields {
        let mut set = || {
            let field =
                of.get_field_by_name(name).ok_or_else(|| Mismatch::new(format!("{} has no such field", of.name())))?;
            if *part == Value::Null && of.full_name() != "google.protobuf.Struct.FieldsEntry" {
                // Readers would take it for a zero.
                return field
                    .supports_presence()
                    .then_some(())
                    .ok_or_else(|| part.is_no("a field that is not `optional`"));
            }
            if field.containing_oneof().is_some_and(|group| group.fields().any(|other| message.has_field(&other))) {
                return Err(Mismatch::new("another field of its `oneof` has a value too"));
            }
            message.try_set_field(&field, field_of(&field, part)?).map_err(|_| part.is_no("its field"))
        };
        set().map_err(|error| error.within(name))?;
    }
    let missing = of.fields().find(|field| field.cardinality() == Cardinality::Required && !message.has_field(field));
    missing.map_or(Ok(message), |field| Err(Mismatch::new("it is required").within(field.name())))
}

/// Returns the fields of a well-known message that stands for a single value.
fn fields_of<'a>(of: &MessageDescriptor, value: &Value<'a>) -> Outcome<Fields<'a>> {
    // An integer would not say what it counts.
    let time = |kind| {
        Time::of(value, (kind, 1))?
            .naive()
            .filter(|_| value.text().is_some())
            .ok_or_else(|| value.is_no(of.full_name()))
    };
    let numbers = match of.full_name() {
        TIMESTAMP => time(TimeKind::Instant).map(|time| vec![time.and_utc().timestamp(), time.nanosecond().into()])?,
        DATE => time(TimeKind::Date).map(|time| vec![time.year().into(), time.month().into(), time.day().into()])?,
        TIME_OF_DAY => time(TimeKind::OfDay)
            .map(|time| [time.hour(), time.minute(), time.second(), time.nanosecond()])?
            .map(i64::from)
            .into(),
        DURATION => {
            let parts = |ns: i128| {
                Some(vec![i64::try_from(ns / i128::from(Time::SECOND)).ok()?, (ns % i128::from(Time::SECOND)) as i64])
            };
            value.duration_ns().and_then(parts).ok_or_else(|| value.is_no(DURATION))?
        }
        DECIMAL => {
            let (bytes, scale) = decimal::write(value, None)?;
            return Ok(vec![("value".into(), Value::Bytes(bytes.into())), ("scale".into(), Value::Int(scale.into()))]);
        }
        _ if is_wrapper(of) => return Ok(vec![("value".into(), value.clone())]),
        name => return Err(value.is_no(format!("the message {name}"))),
    };
    Ok(of
        .fields()
        .zip(numbers)
        .map(|(field, number)| (field.name().to_owned().into(), Value::Int(number.into())))
        .collect())
}

fn field_of(field: &FieldDescriptor, value: &Value<'_>) -> Outcome<Field> {
    let kind = field.kind();
    let keys = || kind.as_message()?.get_field_by_name("key").map(|key| key.kind());
    let parts: Outcome<_> = match value.plain() {
        _ if !field.is_list() => return single(&kind, value),
        Value::List(parts) => parts.iter().map(|part| single(&kind, part)).collect(),
        Value::Map(entries) if keys().is_some() => {
            let entries = entries.iter().map(|(name, part)| {
                let parsed = name.parse().map(Value::Int).or(name.parse().map(Value::Bool)).ok();
                let key = parsed.filter(|_| keys() != Some(Kind::String)).unwrap_or(Value::Text(name.clone()));
                single(&kind, &Value::Map(vec![("key".into(), key), ("value".into(), part.clone())]))
            });
            entries.collect()
        }
        _ => Err(value.is_no("a repeated field")),
    };
    parts.map(Field::List)
}

fn single(kind: &Kind, value: &Value<'_>) -> Outcome<Field> {
    if let Value::Twofold(forms) = value {
        match kind {
            Kind::Message(of) => return message(of, value).map(Field::Message),
            Kind::Bool | Kind::String | Kind::Bytes | Kind::Enum(_) => {}
            _ => value.check_unit()?,
        }
        // The number of a member need not be that of the symbol with its name.
        let first = usize::from(kind.as_enum().is_some() && matches!(forms[0], Value::Int(_)));
        return single(kind, &forms[first]).or_else(|error| single(kind, &forms[1 - first]).or(Err(error)));
    }
    let field = match kind {
        Kind::Message(of) => Some(Field::Message(message(of, value)?)),
        Kind::Bool => matches!(value, Value::Bool(_)).then(|| Field::Bool(*value == Value::Bool(true))),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => value.int().map(Field::I32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => value.int().map(Field::I64),
        Kind::Uint32 | Kind::Fixed32 => value.int().map(Field::U32),
        Kind::Uint64 | Kind::Fixed64 => value.int().map(Field::U64),
        Kind::Float => value.float32().map(Field::F32),
        Kind::Double => value.float().map(Field::F64),
        Kind::String => value.text().map(|text| Field::String(text.into())),
        Kind::Bytes => value.bytes().map(|bytes| Field::Bytes(bytes.into_owned().into())),
        Kind::Enum(symbols) => {
            let of_name =
                |name: &str| symbols.get_value_by_name(name).map(|symbol| symbol.number()).or(name.parse().ok());
            value.int().or_else(|| of_name(&value.text()?)).map(Field::EnumNumber)
        }
    };
    field.ok_or_else(|| value.is_no(format!("the type {kind:?}")))
}
