//! Checks JSON against its schema before it is written.

use boon::{Compiler, Draft, ErrorKind, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use millpond_connector::BoxError;
use serde_json::Value as Json;

use crate::Schema;
use crate::value::Value;

pub(crate) struct JsonSchema {
    schemas: Schemas,
    root: SchemaIndex,
    title: Option<String>,
}

impl JsonSchema {
    pub(crate) fn parse(schema: &Schema) -> Result<JsonSchema, BoxError> {
        let root: Json = serde_json::from_str(&schema.text)?;
        let id = root["$id"].as_str().filter(|id| id.contains("://")).and_then(|id| id.rsplit_once('/'));
        let base = id.map_or("registry://schemas", |(base, _)| base).to_owned();
        let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
        compiler.set_default_draft(Draft::V7);
        // The default would read files.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        let mut location = String::new();
        for (name, text) in schema.needed().into_iter().chain([("the-schema.json", &*schema.text)]) {
            location = if name.contains(':') { name.to_owned() } else { format!("{base}/{name}") };
            compiler.add_resource(&location, serde_json::from_str(text)?).map_err(|error| format!("{error:#}"))?;
        }
        let title = root["title"].as_str().map(str::to_owned);
        let root = compiler.compile(&location, &mut schemas).map_err(|error| format!("{error:#}"))?;
        Ok(JsonSchema { schemas, root, title })
    }
}

impl crate::schema::Writer for JsonSchema {
    fn name(&self) -> Option<String> {
        self.title.clone()
    }

    fn append(&self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), BoxError> {
        let json = value.bytes().unwrap_or_default();
        out.extend(&*json);
        self.schemas.validate(&serde_json::from_slice(&json)?, self.root).map_err(|error| first_fault(&error).into())
    }
}

/// Describes the first part that breaks the schema. Most messages of the validator quote the value.
fn first_fault(error: &ValidationError<'_, '_>) -> String {
    if let Some(cause) = error.causes.first() {
        return first_fault(cause);
    }
    // The place in the schema names the field. That in the record could have the keys of a map.
    let place = error.schema_url.rsplit_once('#').map_or("", |(_, place)| place);
    match &error.kind {
        kind @ (ErrorKind::Type { .. } | ErrorKind::Required { .. } | ErrorKind::AdditionalProperties { .. }) => {
            format!("at `#{place}`: {kind}")
        }
        kind => format!("at `#{place}`: a value breaks `{}`", kind.keyword_path().map_or("false", |path| path.keyword)),
    }
}
