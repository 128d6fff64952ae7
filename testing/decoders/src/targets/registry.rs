//! The id of a schema before a record or in its header, the path to a message of Protobuf, and the values of that message.

#[path = "../../../../connectors/schemas/src/registry/prefix.rs"]
mod prefix;

use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::Value as Json;

use crate::check::within;
use crate::fields::Fields;
use crate::schema::{Schema, Writer};
use crate::schemas::protobuf::Protobuf;
use crate::value::Value;

/// A recursive message with a field for each kind of value.
const SCHEMA: &str = r#"syntax = "proto3";
    import "confluent/type/decimal.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    import "google/type/date.proto";
    import "google/type/timeofday.proto";
    message Any {
        enum Kind { A = 0; B = 1; }
        repeated Any parts = 1;
        google.protobuf.Timestamp at = 2;
        google.type.Date day = 3;
        google.type.TimeOfDay time = 4;
        confluent.type.Decimal price = 5;
        google.protobuf.UInt64Value count = 6;
        map<string, Kind> kinds = 7;
        map<sint64, Any> by_number = 8;
        map<bool, bytes> by_flag = 9;
        oneof choice { string text = 10; float ratio = 11; }
        optional double share = 12;
        repeated fixed32 numbers = 13;
    }
    message Outer { message Inner { Any any = 1; } }"#;

pub(super) fn run(input: &[u8]) {
    static PROTOBUF: LazyLock<Protobuf> =
        LazyLock::new(|| Protobuf::parse(&Schema::protobuf(SCHEMA)).expect("it is valid"));
    let (schema, mut fields) = (&*PROTOBUF, Fields(input));
    let header = fields.option(Fields::bytes);
    let Some([id, path, body]) = prefix::split(fields.0, header.as_deref()) else { return };
    let address = prefix::path_of(id);
    assert!(address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-".contains(&byte)), "{address}");
    // Two bytes make a message, with all its fields.
    let limit = (1 << 20) + 4096 * input.len();
    let Some(value) = within(limit, input, |_| schema.read(schema, path, body, false)) else { return };
    drop(Json::deserialize(&value));
    let write = |value: &Value<'_>| {
        let mut out = Vec::new();
        schema.append(value, &mut out).map(|()| out)
    };
    // A time may be beyond the calendar.
    let Some(written) = within(limit, input, |_| write(&value)) else { return };
    match schema.read(schema, &[], &written, false) {
        Ok(again) => assert_eq!(write(&again).expect("it was written before"), written, "the encoding is not stable"),
        // Writing adds the default values of maps, and the zeros of a negative scale.
        Err(error) => {
            assert!(["recursion limit", "1000 digits"].iter().any(|limit| error.to_string().contains(limit)), "{error}")
        }
    }
}
