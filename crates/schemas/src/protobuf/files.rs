//! The files of a schema.

use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use crate::Schema;

pub(super) const MAIN: &str = "the-schema.proto";

/// Files that schemas import without a reference, because registries know them. The folder of each is its package.
const KNOWN: [(&str, &str); 7] = [
    ("confluent/type/decimal.proto", "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"),
    ("google/type/date.proto", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    ("google/type/decimal.proto", "message Decimal { string value = 1; }"),
    ("google/type/latlng.proto", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("google/type/money.proto", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    (
        "google/type/timeofday.proto",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
    ("confluent/meta.proto", ""),
];

pub(super) fn compile(schema: &Schema) -> Result<Compiler, Error> {
    let texts = schema.needed().into_iter().chain([(MAIN, &*schema.text)]);
    let mut compiler =
        Compiler::with_file_resolver(Files(texts.map(|(name, text)| (name.into(), text.into())).collect()));
    compiler.include_imports(true).open_file(MAIN)?;
    Ok(compiler)
}

struct Files(HashMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        let Some(text) = self.0.get(name) else {
            let known = KNOWN.iter().find(|(known, _)| *known == name).zip(name.rsplit_once('/'));
            let ((_, body), (folder, _)) = known.ok_or_else(|| Error::file_not_found(name))?;
            return File::from_source(
                name,
                &format!("syntax = \"proto3\"; package {}; {body}", folder.replace('/', ".")),
            );
        };
        // Some clients register a compiled file.
        let compiled = BASE64_STANDARD.decode(text).ok().and_then(|bytes| FileDescriptorProto::decode(&*bytes).ok());
        let mut file = compiled.map_or_else(|| File::from_source(name, text).map(FileDescriptorProto::from), Ok)?;
        (file.name, file.options) = (Some(name.into()), None);
        file.service.clear();
        file.enum_type.iter_mut().for_each(strip_enum);
        file.message_type.iter_mut().for_each(strip_message);
        Ok(File::from_file_descriptor_proto(file))
    }
}

/// Removes custom options. They do not change the encoding, and the registry may lack their definitions.
macro_rules! strip {
    ($parts:expr) => {
        for options in $parts.into_iter().filter_map(|part| part.options.as_mut()) {
            options.uninterpreted_option.retain(|option| option.name.iter().all(|name| !name.is_extension));
        }
    };
}

fn strip_message(message: &mut DescriptorProto) {
    strip!(&mut message.field);
    strip!(&mut message.oneof_decl);
    message.enum_type.iter_mut().for_each(strip_enum);
    message.nested_type.iter_mut().for_each(strip_message);
    strip!([message]);
}

fn strip_enum(symbols: &mut EnumDescriptorProto) {
    strip!(&mut symbols.value);
    strip!([symbols]);
}
