//! A compacted topic as the mirror of a table.

use millpond_connector::cluster::Peers;
use millpond_connector::remedy::SHARED;
use millpond_connector::sink::{Encode, EncodeRow, KeyedJson, Mirror, SinkStart};
use millpond_connector::{Error, ErrorKind, Result, json};
use serde::Serialize;

use super::KafkaSink;
use crate::limits::Limits;

impl KafkaSink {
    /// Lets a mirror write to a topic that is not compacted, and so is no copy of its table.
    pub fn shared(mut self) -> Self {
        self.is_shared = true;
        self
    }

    /// Refuses a topic that would lose rows, unless the application or the one that it continues has begun with it.
    pub(super) fn check_mirror(&self, start: &SinkStart, limits: Option<&Limits>) -> Result<()> {
        let tasks = self.options.task.as_ref().map_or(1, |task| task.count as usize);
        let is_first = start.remembered.is_empty() && start.shared.get::<Peers>().ids().len() <= tasks;
        if !self.is_mirror || self.is_shared || !is_first || limits.is_none_or(|limits| !limits.expires) {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "topic {} would delete each row that does not change for a while, so it cannot be a copy. Set cleanup.policy=compact, or \
             accept that with {SHARED}",
            self.options.topic
        )))
    }
}

/// A row is JSON, and so is a key that is no text. A removal is a tombstone.
impl<K: Serialize, R: Serialize> Mirror<K, R> for KafkaSink {
    type Sink = Self;

    fn into_mirror(mut self) -> Result<(Self, EncodeRow<K, R>)> {
        self.is_mirror = true;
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
