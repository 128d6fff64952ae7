//! Reads keys and values as the converters of Kafka Connect write them.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millpond_connector::source::RecordRef;
use millpond_connector::{BoxError, json};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::value::{Mismatch, Outcome, Time, Value, decimal};

#[derive(Debug, Default)]
pub(super) struct Converter {
    #[cfg(feature = "registry")]
    pub(super) schemas: Option<crate::SchemaDecoder<()>>,
}

impl Converter {
    pub(super) fn part<T>(
        &self,
        record: &RecordRef<'_>,
        then: impl Fn(&Value<'_>) -> Outcome<T>,
    ) -> Result<T, BoxError> {
        let of_json = |text: &[u8], registered: &Json| {
            let json: Json = json::from_slice(text)?;
            let (schema, payload) = json.get("schema").zip(json.get("payload")).unwrap_or((&Json::Null, &json));
            if schema.is_null() && record.is_key() && payload.as_object().is_some_and(|columns| columns.len() > 1) {
                return Ok(then(&Value::Map(serde_json::from_slice::<Columns>(text)?.0))?);
            }
            let mut value = with_decimals(typed(schema, payload)?)?;
            // Stored keys keep their form.
            if !registered.is_null() && !record.is_key() && !record.legacy().records.debezium_has_encoded_decimals {
                by_json_schema(registered, registered, &mut value)?;
            }
            Ok(then(&value)?)
        };
        #[cfg(feature = "registry")]
        if let Some(schemas) = self.schemas.as_ref().filter(|schemas| schemas.has_id(record)) {
            return schemas.read(record, |decoded| match decoded {
                crate::Decoded::Value(value) => Ok(then(&with_decimals(value)?)?),
                crate::Decoded::Json(text, schema) => of_json(text, schema),
            });
        }
        of_json(record.value().unwrap_or_default(), &Json::Null)
    }
}

/// The columns of a key without a schema, in their order, which `serde_json::Value` does not keep.
struct Columns(crate::value::Fields<'static>);

impl<'de> Deserialize<'de> for Columns {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Columns(Vec::new()))
    }
}

impl<'de> serde::de::Visitor<'de> for Columns {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the columns of a key")
    }

    fn visit_map<A: serde::de::MapAccess<'de>>(mut self, mut columns: A) -> Result<Self, A::Error> {
        while let Some((name, json)) = columns.next_entry::<String, Json>()? {
            self.0.push((name.into(), Value::of(&json).map_err(serde::de::Error::custom)?));
        }
        Ok(self)
    }
}

/// Returns what JSON means by a schema of Kafka Connect.
pub(super) fn typed<'a>(schema: &'a Json, json: &'a Json) -> Outcome<Value<'a>> {
    let name = schema["name"].as_str().unwrap_or_default();
    if let Some(((kind, unit_ns), count)) = Time::of_connect(name).zip(json.as_i64()) {
        return Ok(Value::Time(Time { kind, count: count.into(), unit_ns }));
    }
    Ok(match (schema["type"].as_str().unwrap_or_default(), json) {
        ("struct", Json::Object(_)) => {
            let fields = schema["fields"].as_array().into_iter().flatten().map(|field| {
                let name = field["field"].as_str().unwrap_or_default();
                Ok((name.into(), typed(field, &json[name]).map_err(|error| error.within(name))?))
            });
            Value::Record(name.rsplit('.').next().unwrap_or(name), fields.collect::<Outcome<_>>()?)
        }
        ("array", Json::Array(parts)) => {
            Value::List(parts.iter().map(|part| typed(&schema["items"], part)).collect::<Outcome<_>>()?)
        }
        ("bytes", Json::String(text)) => {
            let bytes = BASE64_STANDARD.decode(text).map_err(Mismatch::new)?;
            match schema["parameters"]["scale"].as_str() {
                Some(scale) => decimal::read(&bytes, scale.parse().map_err(Mismatch::new)?)?,
                None => Value::Bytes(bytes.into()),
            }
        }
        // NaN and the infinities.
        ("float" | "double", Json::String(text)) => Value::Float(text.parse().map_err(Mismatch::new)?),
        _ => with_meaning(name, Value::of(json)?),
    })
}

/// The types of Debezium whose values stand for something else.
pub(crate) const MEANINGS: [&str; 3] =
    ["io.debezium.time.MicroDuration", "io.debezium.time.NanoDuration", "io.debezium.data.Json"];

pub(crate) fn with_meaning<'a>(name: &str, plain: Value<'a>) -> Value<'a> {
    match (MEANINGS.iter().position(|known| *known == name), plain) {
        (Some(_), Value::List(parts)) => Value::List(parts.into_iter().map(|part| with_meaning(name, part)).collect()),
        (Some(0), Value::Int(us)) => Value::Int(us).lasting(us * 1000),
        (Some(1), Value::Int(ns)) => Value::Int(ns).lasting(ns),
        (Some(2), Value::Text(text)) => match json::from_slice::<Json>(text.as_bytes()).map(|json| Value::of(&json)) {
            Ok(Ok(meant)) => Value::Text(text).meaning(meant),
            _ => Value::Text(text),
        },
        (_, plain) => plain,
    }
}

/// Returns durations as the numbers of a type of Debezium, which has a unit.
#[cfg(feature = "avro")]
pub(crate) fn counted<'a>(name: &str, value: &Value<'a>) -> Value<'a> {
    match (MEANINGS.iter().position(|known| *known == name), value, value.duration_ns()) {
        (_, Value::List(parts), _) => Value::List(parts.iter().map(|part| counted(name, part)).collect()),
        (Some(0), _, Some(ns)) => Value::Int(ns.div_euclid(1000)),
        (Some(1), _, Some(ns)) => Value::Int(ns),
        _ => value.clone(),
    }
}

/// Replaces the records that stand for a `numeric` without a fixed scale.
fn with_decimals(value: Value<'_>) -> Outcome<Value<'_>> {
    Ok(match value {
        Value::Record("VariableScaleDecimal", _) => {
            let parts = value.field("value").and_then(Value::bytes).zip(value.field("scale").and_then(Value::int));
            let (unscaled, scale) = parts.ok_or_else(|| value.is_no("a decimal"))?;
            decimal::read(&unscaled, scale)?
        }
        Value::Record(name, fields) => Value::Record(
            name,
            fields.into_iter().map(|(name, part)| Ok((name, with_decimals(part)?))).collect::<Outcome<_>>()?,
        ),
        Value::List(parts) => Value::List(parts.into_iter().map(with_decimals).collect::<Outcome<_>>()?),
        other => other,
    })
}

/// Converts the decimals that a JSON Schema names. `root` has the targets of its references.
fn by_json_schema(root: &Json, schema: &Json, value: &mut Value<'_>) -> Outcome<()> {
    let schema = schema["oneOf"]
        .as_array()
        .and_then(|branches| branches.iter().find(|branch| branch["type"] != "null"))
        .unwrap_or(schema);
    let schema = schema["$ref"].as_str().and_then(|place| root.pointer(place.strip_prefix('#')?)).unwrap_or(schema);
    let parts = match schema["title"].as_str().unwrap_or_default() {
        "io.debezium.data.VariableScaleDecimal" => {
            value.field("value").and_then(Value::text).zip(value.field("scale").and_then(Value::int))
        }
        "org.apache.kafka.connect.data.Decimal" => {
            value.text().zip(schema["connect.parameters"]["scale"].as_str().and_then(|scale| scale.parse().ok()))
        }
        _ => None,
    };
    if let Some((digits, scale)) = parts {
        *value = decimal::read(&BASE64_STANDARD.decode(&*digits).map_err(Mismatch::new)?, scale)?;
    }
    match value {
        Value::Map(fields) => {
            fields.iter_mut().try_for_each(|(name, part)| by_json_schema(root, &schema["properties"][&**name], part))
        }
        Value::List(parts) => parts.iter_mut().try_for_each(|part| by_json_schema(root, &schema["items"], part)),
        _ => Ok(()),
    }
}
