//! The decoding modules of `millpond-state` without the rest of that crate. They build in seconds, with a fuzzer's
//! instrumentation, and without RocksDB.

#![allow(dead_code, unreachable_pub, reason = "the modules serve the rest of millpond-state too")]

#[path = "../../../crates/state/src/error.rs"]
mod error;
#[path = "../../../crates/state/src/files.rs"]
mod files;
#[path = "../../../crates/state/src/key.rs"]
mod key;
#[path = "../../../crates/state/src/legacy/mod.rs"]
mod legacy;
#[path = "../../../crates/state/src/place.rs"]
mod place;
#[path = "../../../crates/state/src/prefetch.rs"]
mod prefetch;
#[path = "../../../crates/state/src/rows.rs"]
mod rows;
#[path = "../../../crates/state/src/schema/mod.rs"]
mod schema;
#[path = "../../../crates/state/src/sort.rs"]
mod sort;

#[path = "../../../crates/state/src/database"]
mod database {
    pub mod table;
}

#[path = "../../../crates/state/src/snapshot"]
mod snapshot {
    pub mod manifest;
}

pub use error::{Error, ErrorKind, Result};
pub use schema::Schema;
pub use snapshot::manifest::{Manifest, OperatorRecord, SnapshotFile};

/// A key with its value, or with `None` if the row deletes the key.
pub type TableRow = (Vec<u8>, Option<Vec<u8>>);

/// Decodes the rows of a table file of in-memory state.
///
/// # Errors
/// The bytes are not a valid table file.
pub fn decode_table(bytes: &[u8]) -> Result<Vec<TableRow>> {
    let mut rows = Vec::new();
    database::table::decode(bytes, |key, value| rows.push((key.to_vec(), value.map(<[u8]>::to_vec))))?;
    Ok(rows)
}

/// Encodes a table file with these rows.
///
/// # Errors
/// A row is too long.
pub fn encode_table(rows: &[TableRow]) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    database::table::push_header(&mut out);
    rows.iter().try_for_each(|(key, value)| database::table::push_row(key, value.as_deref(), &mut out))?;
    out.extend(xxhash_rust::xxh3::xxh3_64(&out).to_le_bytes());
    Ok(out)
}

/// Splits a stored value into schema version and payload.
///
/// # Errors
/// The bytes are not a stored value.
pub fn split_stored(stored: &[u8]) -> Result<(u32, &[u8])> {
    rows::split_stored(stored)
}

/// Encodes a value as it is stored.
///
/// # Errors
/// serde cannot encode the value.
pub fn encode_stored<V: place::StateValue>(value: &V, schema_version: u32) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    let codec = millpond_connector::codec::AnyCodec::of::<V>();
    rows::StoredForm { codec, schema_version }.encode(value, false, &mut out).map(|()| out)
}
