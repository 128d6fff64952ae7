//! The state of a deployed model, and the records that change it.

use std::fmt;
use std::sync::Arc;

use millpond::{BatchTime, Result};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::shared::{SharedFiles, Stored};

/// A state may take 64 MiB, and holds two files during a replacement.
pub(super) const MAX_FILE_BYTES: usize = 30 << 20;
/// Far below the limits for a record of the log, and for received bytes.
const PIECE_BYTES: usize = 256 << 10;

pub(super) fn version_of(file: &[u8]) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(file))
}

/// A record of the model's source.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Update {
    /// A part of a file. The last one has the version.
    Piece {
        is_first: bool,
        bytes: Bytes,
        version: Option<String>,
    },
    Stored(Stored),
}

impl Update {
    pub(super) fn pieces(file: &[u8]) -> impl Iterator<Item = Update> {
        file.chunks(PIECE_BYTES).enumerate().map(|(number, bytes)| Update::Piece {
            is_first: number == 0,
            bytes: Bytes(Arc::new(bytes.to_vec())),
            version: ((number + 1) * PIECE_BYTES >= file.len()).then(|| version_of(file)),
        })
    }

    /// Returns the number of a stored file.
    pub(super) fn number(&self) -> Option<u64> {
        if let Update::Stored(stored) = self { Some(stored.number) } else { None }
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only numbers and strings")
    }
}

/// The state of a [`Deploy`](crate::Deploy). It contains the model's file, so every checkpoint and savepoint is complete.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Deployment {
    version: Option<String>,
    first_batch_ms: Option<u64>,
    /// The highest number of a file of the cluster so far.
    pub(super) number: u64,
    file: Bytes,
    /// The pieces of the next file. Those of an interrupted replacement stay until the next one begins.
    arriving: Bytes,
}

impl Deployment {
    /// Returns the version in use, or `None` while it is the program's initial model.
    pub fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }

    /// Returns the first batch that has used this version, or `None` for the initial model.
    pub fn first_batch(&self) -> Option<BatchTime> {
        self.first_batch_ms.map(BatchTime::from_ms)
    }

    /// Returns the file in use. It is empty while an initial model is not stored.
    pub(super) fn file(&self) -> &Arc<Vec<u8>> {
        &self.file.0
    }

    /// Takes a file that the program has chosen. In place of an initial model, it counts as one.
    pub(super) fn choose(&mut self, file: Vec<u8>, time: BatchTime) {
        if self.version.is_some() {
            self.set(version_of(&file), Bytes(file.into()), time)
        } else {
            self.file = Bytes(file.into())
        }
    }

    pub(super) fn apply(&mut self, update: Update, files: Option<&SharedFiles>, time: BatchTime) -> Result<()> {
        match (update, files) {
            (Update::Piece { is_first, bytes, version }, _) => {
                if is_first {
                    self.arriving = bytes;
                } else {
                    Arc::make_mut(&mut self.arriving.0).extend_from_slice(&bytes.0);
                }
                if let Some(version) = version.filter(|version| *version == version_of(&self.arriving.0)) {
                    let file = std::mem::take(&mut self.arriving);
                    self.set(version, file, time);
                }
            }
            // Tasks can read the partitions of the topic in different orders, so the number decides.
            (Update::Stored(stored), Some(files)) if stored.number > self.number => {
                let file = Bytes(Arc::new(files.read(&stored)?));
                self.number = stored.number;
                self.set(stored.version, file, time);
            }
            (Update::Stored(_), _) => {}
        }
        Ok(())
    }

    fn set(&mut self, version: String, file: Bytes, time: BatchTime) {
        if self.version() != Some(&version) {
            (self.version, self.first_batch_ms, self.file) = (Some(version), Some(time.as_ms()), file);
        }
    }
}

/// Bytes that are cheap to clone, and are encoded with one copy.
#[derive(Clone, Default)]
pub(super) struct Bytes(Arc<Vec<u8>>);

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(BytesVisitor).map(|bytes| Bytes(Arc::new(bytes)))
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of a model")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, bytes: A) -> Result<Vec<u8>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(bytes))
    }
}
