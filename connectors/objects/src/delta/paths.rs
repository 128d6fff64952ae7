//! The names of a table's files.
//!
//! A data file is `shop=north/millpond-TABLE-COLUMNS-RANDOM.parquet`. The hash of the table's id marks the files that this sink may
//! join and delete. Files with the same hash of their columns can be joined as they are.

use millpond_connector::Result;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::actions::partition_values;
use super::replay::LOG;
use crate::table::scalar::Partition;
use crate::table::{Layout, random};

pub(super) const LAST_CHECKPOINT: &str = "_delta_log/_last_checkpoint";
/// Maximum length of a name or a value in a directory's name. Readers take both from the log.
const TEXT_LIMIT_BYTES: usize = 80;
const IN_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const IN_URI: &AsciiSet = &IN_NAME.remove(b'/').remove(b'=');

pub(super) fn commit(version: u64) -> String {
    format!("{LOG}/{version:020}.json")
}

pub(super) fn checkpoint(version: u64) -> String {
    format!("{LOG}/{version:020}.checkpoint.parquet")
}

/// Returns how the names of this sink's data files begin.
pub(super) fn own_prefix(metadata: &Value) -> String {
    format!("millpond-{:08x}-", xxh3_64(metadata["id"].as_str().unwrap_or_default().as_bytes()) as u32)
}

/// Returns the folder of this sink's deletion vectors.
pub(super) fn vector_folder(metadata: &Value) -> String {
    own_prefix(metadata) + "vectors"
}

pub(super) fn data_file(metadata: &Value, layout: &Layout, partition: &Partition) -> Result<String> {
    let mut path = String::new();
    for (name, value) in partition_values(layout, partition) {
        path += &format!("{}={}/", escape(name), escape(value.as_deref().unwrap_or("__HIVE_DEFAULT_PARTITION__")));
    }
    let columns = xxh3_64(format!("{layout:?}").as_bytes());
    in_family(&format!("{path}{}{columns:016x}", own_prefix(metadata)))
}

/// Returns the path of a data file without its random part.
pub(super) fn family(path: &str) -> &str {
    path.rsplit_once('-').map_or(path, |(family, _)| family)
}

pub(super) fn in_family(family: &str) -> Result<String> {
    Ok(format!("{family}-{:032x}.parquet", random()?))
}

/// Returns a new path for a file with the columns and the partition of another one, which any program may have written.
pub(super) fn beside(metadata: &Value, path: &str) -> Result<String> {
    let (name, own) = (file_name(path), own_prefix(metadata));
    if name.starts_with(&own) {
        return in_family(family(path));
    }
    in_family(&format!("{}{own}{:016x}", &path[..path.len() - name.len()], xxh3_64(name.as_bytes())))
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if escaped.len() >= TEXT_LIMIT_BYTES {
            break;
        }
        escaped.extend(utf8_percent_encode(character.encode_utf8(&mut [0; 4]), IN_NAME));
    }
    escaped
}

/// Actions name files by URIs.
pub(super) fn encode(path: &str) -> String {
    utf8_percent_encode(path, IN_URI).to_string()
}
