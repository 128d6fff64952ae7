//! Apache Kafka connectors for Millpond. [`KafkaSource`] replays records by offset. [`KafkaSink`] commits a batch's
//! output, its cursor and its input offsets in one transaction.
//!
//! Use the `millpond` crate, which re-exports everything a program needs. No librdkafka type appears in a public
//! signature.

mod asker;
mod client;
mod commands;
mod config;
mod connection;
mod create;
mod describe;
mod error;
mod exit;
mod failpoint;
#[cfg(test)]
mod formats_tests;
mod java;
mod limits;
mod messages;
mod native;
mod needs;
mod offsets_group;
mod position;
mod probe;
mod purpose;
mod registry;
mod relay;
mod settings;
#[cfg(feature = "model")]
pub mod simulation;
mod sink;
mod source;
mod tasks;
mod tokens;

pub use connection::KafkaConnection;
pub use describe::InspectKafka;
pub use millpond_connector::source::{Decode, DecodeWith, Json, OwnedRecord, Raw, RecordRef, Utf8};
pub use relay::KafkaTopic;
pub use sink::{Formats, KafkaOutput, KafkaSink, Partitioner, ValueFormat};
pub use source::{
    KafkaInput, KafkaRanges, KafkaSource, KafkaSourceMetrics, OffsetRange, StartingOffsets, Whole, WithKey,
};
pub use tasks::KafkaTasks;
pub use tokens::Token;

/// What add-ons and language bindings need, and programs do not. It may change in any release.
pub mod extend {
    pub use crate::source::keyed::KafkaSourceKeyed;
}
