//! Decoders of bytes from disk or network, as fuzzing targets: [`TARGETS`].
//!
//! The decoding modules of the other crates are included here by path. The targets therefore build in seconds, with a
//! fuzzer's instrumentation, and without RocksDB and librdkafka. The included modules find their neighbours under
//! `crate::`, where they expect them. `millpond-connector` and `millpond-wal` contain no C code and are used as
//! ordinary dependencies.
//!
//! Each target checks for arbitrary bytes that
//!
//! - the decoder does not panic, and neither does printing its errors;
//! - its memory use is proportional to the input ([`allocation`], [`check`]);
//! - decoded values survive encoding and decoding, with a stable encoding;
//! - values that a program can write are decoded correctly ([`fields`]).
//!
//! `tests/replay.rs` runs the corpus and random mutations of it in `cargo test`. `make fuzz TARGET=cursors SECONDS=600`
//! runs libFuzzer, which uses coverage to find new paths through the code.

// The tests of the included modules run in their own crates.
#![cfg(not(any(test, doctest)))]
#![allow(dead_code, unreachable_pub, reason = "the modules serve the rest of their crates too")]

pub mod allocation;
pub mod check;
pub mod fields;
mod targets;

pub use targets::{TARGETS, Target, target};

// The decoding modules of `millpond-engine`, with its module tree.

#[path = "../../../crates/engine/src/compute"]
mod compute {
    pub(crate) mod answers;
    pub(crate) mod rdd {
        pub(crate) mod save {
            pub(crate) mod chunks;
        }
    }
}

#[path = "../../../crates/engine/src/graph"]
mod graph {
    pub(crate) mod fingerprint;
}

#[path = "../../../crates/engine/src/operators"]
mod operators {
    pub(crate) mod shuffle {
        pub(crate) mod label;
    }
    pub(crate) mod state {
        pub(crate) mod time_rows;
    }
    pub(crate) mod windows {
        pub(crate) mod rows;
    }
}

#[path = "../../../crates/engine/src/protocol"]
mod protocol {
    pub(crate) mod legacy {
        pub(crate) mod manifest;
    }
    pub(crate) mod manifest;
}

#[path = "../../../crates/engine/src/storage"]
mod storage {
    pub(crate) mod legacy {
        pub(crate) mod answers;
        pub(crate) mod task_record;
    }
    mod names;
    pub(crate) mod record;
    pub(crate) mod status_file;
}

// Those of `millpond-files`.

#[path = "../../../connectors/files/src/file_sink"]
mod file_sink {
    pub(crate) mod cursor_file;
}

#[path = "../../../connectors/files/src/file_source"]
mod file_source {
    mod baseline;
    mod entry;
    pub(crate) mod ledger;
    mod mark;
    pub(crate) mod plan;
    pub(crate) mod legacy {
        mod habits;
        pub(crate) mod plan;
        mod window;

        pub(crate) use habits::Habits;
        pub(crate) use window::Window;
    }
}

#[path = "../../../connectors/files/src/formats/mod.rs"]
#[allow(unused_imports, unexpected_cfgs, reason = "the exports and the features are those of its own crate")]
mod formats;

// The private ones of `millpond-connector`, which find its public modules here.

use millpond_connector::{bytes, codec, guard, json, source};

#[path = "../../../crates/connector/src/queue"]
mod queue {
    pub(crate) mod plan;
}

#[path = "../../../crates/connector/src/receiver"]
mod receiver {
    mod claims;
    pub(crate) mod decode;
    pub(crate) mod encode;
    mod ids;
    pub(crate) mod legacy;
    mod numbers;
    pub(crate) mod payload;
    pub(crate) mod plan;
    pub(crate) mod positions;
    mod records;
    mod sequences;
    mod ticket;
    pub(crate) mod values;

    pub(crate) fn recover_numbers(positions: &positions::Positions) -> millpond_connector::Result<()> {
        sequences::Sequences::default().recover(positions)
    }
}

// Those of `millpond-kafka`.

#[path = "../../../connectors/kafka/src/position.rs"]
mod position;

#[path = "../../../connectors/kafka/src"]
mod kafka {
    pub(crate) mod sink {
        pub(crate) mod remembered;
    }
    pub(crate) mod source {
        pub(crate) mod content;
    }
}

// What those of `millpond-objects` need.

mod objects;
use objects::{files, shape, table};

// What those of `millpond-console` need.

#[path = "../../../crates/console/src/http.rs"]
mod http;

// What those of `millpond-postgres` need.

#[path = "../../../connectors/postgres/src"]
mod postgres {
    pub(crate) mod error;
}

/// Two of the included crates have a module of this name.
mod error {
    pub(crate) use crate::postgres::error::*;
    pub(crate) use millpond_connector::error::*;
}

// Those of `millpond-schemas`.

#[path = "../../../connectors/schemas/src"]
#[allow(unused_imports, unexpected_cfgs, reason = "the exports and the features are those of its own crate")]
mod schemas {
    pub(crate) mod avro;
    pub(crate) mod debezium;
    pub(crate) mod protobuf;
    pub(crate) mod schema;
    pub(crate) use millpond_values::cells as value;
    pub(crate) mod zigzag;
}
use schemas::schema::{self, Schema};
use schemas::{debezium, value, zigzag};
