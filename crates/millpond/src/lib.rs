//! Stateful stream processing as a library: discretized streams with exactly-once output, even after `kill -9`.
//!
//! ```no_run
#![doc = include_str!("../examples/word_count.rs")]
//! ```
//!
//! The input is divided into small batches. Keyed state is kept in RocksDB or in memory. Sinks commit each batch's
//! output together with its position in one transaction. [`Builder`] has the settings, and [`DStream`] the operators.
//! The book (`docs/README.md` in the repository) has a tutorial and recipes.
//!
//! # Features
//!
#![doc = include_str!("../features.md")]

pub use millpond_connector::{
    BatchTime, BoxError, Datum, Error, ErrorKind, Need, Needs, Result, datum, failpoints, gibibytes, json, mebibytes,
    milliseconds, minutes, seconds,
};
pub use millpond_engine::{
    Accumulator, BatchContext, Broadcast, Builder, ClusterStatus, ContextState, DStream, Difference, Epoch, Feed,
    Graph, Grouped, InCluster, Lagged, MaterializedTable, MemberStatus, MissedSlides, Pending, Progress, Rdd, Running,
    Speculation, State, StateBackend, StreamingContext, Subscription, Summand, TaskMove, TaskStatus, Values,
    VersionedTable, calls, listen, orders, rate, rdd, stream,
};
#[cfg(feature = "kafka")]
pub use millpond_kafka as kafka;
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs", feature = "parquet"))]
pub use millpond_objects as objects;
#[cfg(feature = "postgres")]
pub use millpond_postgres as postgres;
#[cfg(any(feature = "flume", feature = "http", feature = "kinesis", feature = "mqtt"))]
pub use millpond_receivers as receivers;
#[cfg(feature = "schemas")]
pub use millpond_schemas as schemas;

mod ask;
#[cfg(feature = "kafka")]
mod cluster;
mod exit;
pub mod extend;
pub mod inspect;
#[cfg(feature = "postgres")]
mod postgres_tables;
mod text;

#[cfg(feature = "kafka")]
pub use cluster::Cluster;
pub use exit::exit_code;
#[cfg(feature = "postgres")]
pub use postgres_tables::{PostgresTables, Tables};
pub use text::TextFile;

/// The console's requests and answers, for pages of your own and for services that have their own HTTP server.
#[cfg(feature = "console")]
pub mod console {
    pub use millpond_engine::console::{Console, Request, Response};
}

/// Data sets that a connector defines.
pub mod batch {
    pub use millpond_connector::batch::*;
}

/// Sources that need no server, and the traits for writing your own.
pub mod source {
    pub use crate::ask::{Ask, Asker, requests};
    pub use millpond_connector::source::*;
    pub use millpond_files::{Csv, DateOrder, DecimalMark, Encoding, FileSource, Quotes, TextFiles};
}

/// The file sink, and the traits for writing your own sink.
pub mod sink {
    pub use millpond_connector::sink::*;
    pub use millpond_files::{CsvCells, FileSink};
}

/// Event time: watermarks, windows over the times of records, and late records.
pub mod event {
    #[cfg(feature = "calendar")]
    pub use millpond_engine::stream::event::Period;
    pub use millpond_engine::stream::event::{
        EventStream, Late, Revised, Revision, Side, Timing, Watermarks, Window, Windowed,
    };
}

/// A map, a sorted map or a list for each key, which can be larger than memory.
pub mod collections {
    pub use millpond_engine::stream::collections::{Collection, CollectionSize, Contents, List, Map, SortedMap};
}

pub use millpond_engine::entity;
pub use millpond_engine::stream::entity;

/// Reading the state of a running context.
pub mod state {
    pub use millpond_engine::state::{AsOf, Get, GetMany, LiveState, Scan};
}

/// Where an application in a cluster keeps its state, for a storage of your own.
pub mod cluster_storage {
    pub use millpond_connector::cluster::*;
}

/// Stored files: what the file source can read, on a local disk or in a store of your own.
pub mod files {
    pub use millpond_connector::files::*;
    pub use millpond_files::LocalFiles;
}

/// The items that most programs need.
pub mod prelude {
    #[cfg(feature = "postgres")]
    pub use crate::PostgresTables;
    pub use crate::sink::{FileSink, at_least_once};
    pub use crate::source::{FileSource, MalformedRecord};
    pub use crate::{
        BatchContext, BatchTime, DStream, Graph, Rdd, Running, State, StreamingContext, TextFile, Values, gibibytes,
        mebibytes, milliseconds, minutes, seconds,
    };
    #[cfg(feature = "kafka")]
    pub use millpond_kafka::{KafkaConnection, KafkaSink, KafkaSource, KafkaTopic};
    #[cfg(feature = "delta")]
    pub use millpond_objects::DeltaSink;
    #[cfg(feature = "iceberg")]
    pub use millpond_objects::IcebergSink;
    #[cfg(feature = "parquet")]
    pub use millpond_objects::ParquetFiles;
    #[cfg(any(feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs", feature = "parquet"))]
    pub use millpond_objects::{ObjectFiles, ObjectSink};
    #[cfg(feature = "postgres")]
    pub use millpond_postgres::{PostgresSink, PostgresSource};
    pub use std::time::Duration;
}
