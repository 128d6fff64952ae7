//! Avro. `apache-avro` parses the schemas. Values are read and written here, because its reader
//! demands that types have the names of the schema, and its writer puts maps in a random order.

mod names;
mod read;
mod write;

use std::collections::HashMap;

use apache_avro::schema::{Name, ResolvedSchema, Schema as Type};
use millpond_connector::BoxError;
use serde_json::{Value as Json, json};

use crate::Schema;
use crate::value::{Time, TimeKind};

/// The attribute that has the default of a field. The parser would refuse some defaults that registries accept.
const DEFAULT: &str = "millpond.default";

pub(crate) struct Avro {
    root: Type,
    named: HashMap<Name, Type>,
    has_meanings: bool,
    names: names::Names,
}

impl Avro {
    pub(crate) fn parse(schema: &Schema) -> Result<Avro, BoxError> {
        // As fields of one record, each schema knows the types of those before it.
        let mut fields = Vec::new();
        for text in schema.needed().into_iter().map(|(_, text)| text).chain([&*schema.text]) {
            fields.push(json!({"name": format!("f{}", fields.len()), "type": serde_json::from_str::<Json>(text)?}));
        }
        let mut all = json!({"type": "record", "name": "millpond_schemas", "fields": fields});
        prepare(&mut all);
        let mut names = names::Names::default();
        names.replace(&mut all, true);
        let all = Type::parse(all)?;
        let resolved = ResolvedSchema::new(&all)?;
        let named: HashMap<_, _> =
            resolved.get_names().iter().map(|(name, one)| (name.clone(), (*one).clone())).collect();
        let Type::Record(record) = &all else { unreachable!("it was made as a record") };
        let has_meanings = named.values().any(|of| matches!(of, Type::Record(record) if record.fields.iter().any(|field| field.custom_attributes.contains_key(MEANING))));
        Ok(Avro { has_meanings, names, root: record.fields[record.fields.len() - 1].schema.clone(), named })
    }

    #[inline]
    fn resolved<'a>(&'a self, of: &'a Type) -> &'a Type {
        if let Type::Ref { name } = of { self.named.get(name).unwrap_or(of) } else { of }
    }
}

const TIMES: [(&str, (TimeKind, i64)); 6] = [
    ("date", (TimeKind::Date, Time::DAY)),
    ("time-millis", (TimeKind::OfDay, Time::MILLISECOND)),
    ("time-micros", (TimeKind::OfDay, Time::MICROSECOND)),
    ("local-timestamp-millis", (TimeKind::Local, Time::MILLISECOND)),
    ("local-timestamp-micros", (TimeKind::Local, Time::MICROSECOND)),
    ("local-timestamp-nanos", (TimeKind::Local, 1)),
];

/// Hides the defaults of fields, and gives the dates and times of Debezium their logical types.
fn prepare(schema: &mut Json) {
    if let Some(branches) = schema.as_array_mut() {
        branches.iter_mut().for_each(prepare);
    }
    let time = schema["connect.name"].as_str().and_then(Time::of_connect);
    let Some(object) = schema.as_object_mut() else { return };
    if let Some((logical, _)) = TIMES.iter().find(|(_, of)| Some(*of) == time) {
        object.entry("logicalType").or_insert((*logical).into());
    }
    for field in
        object.get_mut("fields").and_then(Json::as_array_mut).into_iter().flatten().filter_map(Json::as_object_mut)
    {
        field.extend(field.get("type").and_then(meaning_of).map(|name| (MEANING.to_owned(), name)));
        let default = field.remove("default");
        field.extend(default.map(|default| (DEFAULT.to_owned(), default)));
    }
    for part in ["type", "fields", "items", "values"] {
        object.get_mut(part).into_iter().for_each(prepare);
    }
}

/// The attribute in which a field keeps the name of a type of Debezium. The parser drops those of plain types.
const MEANING: &str = "millpond.meaning";

fn meaning_of(of: &Json) -> Option<Json> {
    let own = of.get("connect.name").filter(|name| crate::debezium::MEANINGS.iter().any(|known| *name == known));
    own.cloned().or_else(|| of.as_array().into_iter().flatten().chain(of.get("items")).find_map(meaning_of))
}

fn time_of(of: &Type) -> Option<(TimeKind, i64)> {
    Some(match of {
        Type::Date => (TimeKind::Date, Time::DAY),
        Type::TimeMillis => (TimeKind::OfDay, Time::MILLISECOND),
        Type::TimeMicros => (TimeKind::OfDay, Time::MICROSECOND),
        Type::TimestampMillis => (TimeKind::Instant, Time::MILLISECOND),
        Type::TimestampMicros => (TimeKind::Instant, Time::MICROSECOND),
        Type::TimestampNanos => (TimeKind::Instant, 1),
        Type::LocalTimestampMillis => (TimeKind::Local, Time::MILLISECOND),
        Type::LocalTimestampMicros => (TimeKind::Local, Time::MICROSECOND),
        Type::LocalTimestampNanos => (TimeKind::Local, 1),
        _ => return None,
    })
}

/// Returns the size of a type that is stored as `fixed`.
fn size_of(of: &Type) -> Option<usize> {
    use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, UuidSchema};
    match of {
        Type::Fixed(fixed)
        | Type::Uuid(UuidSchema::Fixed(fixed))
        | Type::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => Some(fixed.size),
        _ => None,
    }
}

/// The fields as which a `duration` appears.
const DURATION: [&str; 3] = ["months", "days", "millis"];
