//! How earlier releases have decoded the records of servers.

use super::{Planner, Release};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// A long number of JSON reaches its field as a double. With all its digits, it could fail, or make another key.
    pub json_has_doubles: bool,
    /// A tombstone is malformed, even for an optional type. The batch may have committed it as a dead letter.
    pub tombstone_is_malformed: bool,
    /// A reader's schema of Avro takes a record with any name.
    pub avro_ignores_names: bool,
    /// The path before a message of Protobuf counts the entries of maps as messages.
    pub protobuf_counts_entries: bool,
    /// A decimal of Debezium with a JSON Schema stays in Base64, which the type of the rows may expect.
    pub debezium_has_encoded_decimals: bool,
}

impl Records {
    pub(super) fn of(planner: &Planner) -> Self {
        let [before_second, before_third] = [Release::Second, Release::Third].map(|release| planner.release < release);
        Records {
            json_has_doubles: before_second,
            tombstone_is_malformed: before_second,
            avro_ignores_names: before_third,
            protobuf_counts_entries: before_third,
            debezium_has_encoded_decimals: before_third,
        }
    }
}
