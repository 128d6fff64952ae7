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
const KNOWN: [(&str, &str); 19] = [
    ("confluent/type/decimal.proto", "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"),
    ("google/type/date.proto", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    ("google/type/decimal.proto", "message Decimal { string value = 1; }"),
    ("google/type/latlng.proto", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("google/type/money.proto", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    (
        "google/type/timeofday.proto",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
    (
        "google/type/calendar_period.proto",
        "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4; \
         QUARTER = 5; HALF = 6; YEAR = 7; }",
    ),
    (
        "google/type/color.proto",
        "import 'google/protobuf/wrappers.proto'; message Color { float red = 1; float green = 2; float blue = 3; \
         google.protobuf.FloatValue alpha = 4; }",
    ),
    (
        "google/type/datetime.proto",
        "import 'google/protobuf/duration.proto'; message DateTime { int32 year = 1; int32 month = 2; int32 day = \
         3; int32 hours = 4; int32 minutes = 5; int32 seconds = 6; int32 nanos = 7; oneof time_offset { \
         google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } } message TimeZone { string id = 1; \
         string version = 2; }",
    ),
    (
        "google/type/dayofweek.proto",
        "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4; \
         FRIDAY = 5; SATURDAY = 6; SUNDAY = 7; }",
    ),
    (
        "google/type/expr.proto",
        "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }",
    ),
    ("google/type/fraction.proto", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "google/type/interval.proto",
        "import 'google/protobuf/timestamp.proto'; message Interval { google.protobuf.Timestamp start_time = 1; \
         google.protobuf.Timestamp end_time = 2; }",
    ),
    ("google/type/localized_text.proto", "message LocalizedText { string text = 1; string language_code = 2; }"),
    (
        "google/type/month.proto",
        "enum Month { MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6; \
         JULY = 7; AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12; }",
    ),
    (
        "google/type/phone_number.proto",
        "message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; } oneof kind { \
         string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }",
    ),
    (
        "google/type/postal_address.proto",
        "message PostalAddress { int32 revision = 1; string region_code = 2; string language_code = 3; string \
         postal_code = 4; string sorting_code = 5; string administrative_area = 6; string locality = 7; string \
         sublocality = 8; repeated string address_lines = 9; repeated string recipients = 10; string organization \
         = 11; }",
    ),
    ("google/type/quaternion.proto", "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }"),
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
        let mut file = compiled.map_or_else(|| super::editions::parse(name, text), Ok)?;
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
