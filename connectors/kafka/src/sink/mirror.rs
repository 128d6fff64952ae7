//! A compacted topic as the mirror of a table.

use millpond_connector::sink::{Encode, EncodeRow, KeyedJson, Mirror};
use millpond_connector::{Error, ErrorKind, Result, json};
use serde::Serialize;

use super::KafkaSink;

/// A row is JSON, and so is a key that is no text. A removal is a tombstone.
impl<K: Serialize, R: Serialize> Mirror<K, R> for KafkaSink {
    type Sink = Self;

    fn into_mirror(self) -> Result<(Self, EncodeRow<K, R>)> {
        let encode: EncodeRow<K, R> = Box::new(|key, row, is_removed, out| {
            let key = json::to_vec(key)
                .map_err(|error| Error::new(ErrorKind::Program, "a key has no JSON form").with_source(error))?;
            let key = json::from_slice(&key).unwrap_or_else(|_| String::from_utf8_lossy(&key).into_owned());
            if !is_removed {
                // Without the wrapper, a row that is `None` would be a tombstone too.
                return KeyedJson.encode(&(key, Row(row)), out);
            }
            out.push(Some(key.as_bytes()), None);
            Ok(())
        });
        Ok((self, encode))
    }
}

#[derive(Serialize)]
struct Row<R>(R);
