//! Schemas and their registry.

use millpond::Result;
use millpond::schemas::{Schema, SchemaFormat, SchemaRegistry, Subject};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::arguments::Arguments;

pub(crate) fn registry(arguments: &Arguments<'_>) -> Result<SchemaRegistry> {
    let registry = arguments.set_settings(SchemaRegistry::at(arguments.text("url")?), SchemaRegistry::header)?;
    let registry = arguments.set(registry, "basic_auth", |registry, (user, password): (String, String)| {
        registry.basic_auth(user, password)
    })?;
    let registry = arguments.set(registry, "bearer_token", |registry, token: Py<PyAny>| {
        registry.bearer_token(move || {
            crate::gil::attach(|py| {
                token
                    .call0(py)
                    .and_then(|text| text.extract(py))
                    .map_err(|error| millpond::Error::configuration(error.to_string()))
            })
        })
    })?;
    arguments.set::<_, String>(registry, "root_certificate", SchemaRegistry::root_certificate)
}

pub(crate) fn schema(arguments: &Arguments<'_>) -> Result<Schema> {
    let mut made = match &*arguments.text("kind")? {
        "avro" => Schema::avro,
        "protobuf" => Schema::protobuf,
        _ => Schema::json,
    }(arguments.text("text")?);
    for (name, subject, other) in arguments.get::<Vec<(String, String, Bound<'_, PyDict>)>>("references")? {
        made = made.reference(name, subject, schema(&Arguments(other))?);
    }
    arguments.set::<_, String>(made, "message", Schema::message)
}

/// The arguments are those of the registry, of the schema and of the format together.
pub(crate) fn format(arguments: &Arguments<'_>) -> Result<SchemaFormat> {
    let format = registry(arguments)?.format(schema(arguments)?)?.subject(match &*arguments.text("subject")? {
        "topic" => Subject::Topic,
        "record" => Subject::Record,
        "topic_and_record" => Subject::TopicAndRecord,
        name => Subject::Named(name.into()),
    });
    arguments.set_flag(format, "registered_only", SchemaFormat::registered_only)
}
