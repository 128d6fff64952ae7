//! The form in which every sketch is kept: its serialized bytes, and the items that are not in them yet (ML1).
//!
//! The library's sketches change when they are written: a t-digest compresses, and a hash table gets another layout. So none of them
//! outlives a call. Each call starts from the bytes, and the pending items spread that cost.

use datasketches::error::{Error as SketchError, ErrorKind};
use millpond::{Error, Result};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

/// Size of the pending items at which they are added to the bytes. Another size changes the results of a replay.
const MAX_PENDING_BYTES: usize = 4096;
/// Maximum number of items in a sketch from elsewhere. The library panics if a merge overflows this count.
const MAX_FOREIGN_COUNT: u64 = 1 << 48;

/// An item of one kind of sketch, with the library's calls for that kind.
pub(super) trait Kind: Sized {
    type Sketch;
    const NAME: &'static str;

    fn decode(bytes: &[u8]) -> Result<Self::Sketch, SketchError>;
    fn encode(sketch: Self::Sketch) -> Vec<u8>;
    /// Returns the number of items, or 1 for any number above 0 if the sketch does not count them.
    fn count(sketch: &Self::Sketch) -> u64;
    fn size_bytes(&self) -> usize;
    fn add_to(&self, sketch: &mut Self::Sketch);
    fn merge(one: Self::Sketch, other: Self::Sketch) -> Self::Sketch;
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Stored<I: Kind> {
    #[serde(deserialize_with = "checked::<I, _>")]
    bytes: Vec<u8>,
    pending: Vec<I>,
    /// Includes 8 bytes per item, so that empty items count.
    pending_bytes: usize,
}

fn decode_foreign<I: Kind>(bytes: &[u8]) -> Result<I::Sketch, SketchError> {
    let sketch = I::decode(bytes)?;
    if I::count(&sketch) > MAX_FOREIGN_COUNT {
        return Err(SketchError::new(ErrorKind::InvalidData, "it claims more than 2^48 items"));
    }
    Ok(sketch)
}

/// Checks the bytes in text formats, which may come from anywhere. State has checksums, and its schema is traced with made-up bytes.
fn checked<'de, I: Kind, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let is_text = deserializer.is_human_readable();
    let bytes = Vec::deserialize(deserializer)?;
    if is_text {
        decode_foreign::<I>(&bytes).map_err(D::Error::custom)?;
    }
    Ok(bytes)
}

impl<I: Kind> Stored<I> {
    pub(super) fn new(sketch: Result<I::Sketch, SketchError>) -> Result<Self> {
        let failed = |error| Error::configuration(format!("cannot create a sketch of {}", I::NAME)).with_source(error);
        Ok(Stored { bytes: I::encode(sketch.map_err(failed)?), pending: Vec::new(), pending_bytes: 0 })
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Self::new(decode_foreign::<I>(bytes))
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        I::encode(self.sketch())
    }

    /// Returns a sketch of all items.
    pub(super) fn sketch(&self) -> I::Sketch {
        let mut sketch = self.decoded();
        self.pending.iter().for_each(|item| item.add_to(&mut sketch));
        sketch
    }

    pub(super) fn add(&mut self, item: I) {
        self.pending_bytes = self.pending_bytes.saturating_add(item.size_bytes() + 8);
        self.pending.push(item);
        if self.pending_bytes >= MAX_PENDING_BYTES {
            self.bytes = self.to_bytes();
            self.pending.clear();
            self.pending_bytes = 0;
        }
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        let sketch = other.decoded();
        if I::count(&sketch) > 0 {
            self.bytes = I::encode(I::merge(self.decoded(), sketch));
        }
        other.pending.into_iter().for_each(|item| self.add(item));
        self
    }

    fn decoded(&self) -> I::Sketch {
        I::decode(&self.bytes).expect("the library reads what it has written")
    }
}
