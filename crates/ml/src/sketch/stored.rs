//! The form in which every sketch is kept: its serialized bytes, and the items that are not in them yet (ML1).
//!
//! The library's sketches change when they are written: a t-digest compresses, and a hash table gets another layout. So none of them
//! outlives a call. Each call starts from the bytes, and the pending items spread that cost.

use datasketches::error::Error as SketchError;
use millpond::{Error, Result};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

/// Number of pending items at which they are added to the bytes. Another number changes the results of a replay.
const MAX_PENDING: usize = 256;

/// An item of one kind of sketch, with the library's calls for that kind.
pub(super) trait Kind: Sized {
    type Sketch;
    const NAME: &'static str;

    fn decode(bytes: &[u8]) -> Result<Self::Sketch, SketchError>;
    fn encode(sketch: Self::Sketch) -> Vec<u8>;
    fn is_empty(sketch: &Self::Sketch) -> bool;
    fn add_to(&self, sketch: &mut Self::Sketch);
    fn merge(one: Self::Sketch, other: Self::Sketch) -> Self::Sketch;
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Stored<I: Kind> {
    #[serde(deserialize_with = "checked::<I, _>")]
    bytes: Vec<u8>,
    pending: Vec<I>,
}

/// Checks the bytes in text formats, which may come from anywhere. State has checksums, and its schema is traced with made-up bytes.
fn checked<'de, I: Kind, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let is_text = deserializer.is_human_readable();
    let bytes = Vec::deserialize(deserializer)?;
    if is_text {
        I::decode(&bytes).map_err(D::Error::custom)?;
    }
    Ok(bytes)
}

impl<I: Kind> Stored<I> {
    pub(super) fn new(sketch: Result<I::Sketch, SketchError>) -> Result<Self> {
        let failed = |error| Error::configuration(format!("cannot create a sketch of {}", I::NAME)).with_source(error);
        Ok(Stored { bytes: I::encode(sketch.map_err(failed)?), pending: Vec::new() })
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Self::new(I::decode(bytes))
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
        self.pending.push(item);
        if self.pending.len() >= MAX_PENDING {
            self.bytes = self.to_bytes();
            self.pending.clear();
        }
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        let sketch = other.decoded();
        if !I::is_empty(&sketch) {
            self.bytes = I::encode(I::merge(self.decoded(), sketch));
        }
        other.pending.into_iter().for_each(|item| self.add(item));
        self
    }

    fn decoded(&self) -> I::Sketch {
        I::decode(&self.bytes).expect("the library reads what it has written")
    }
}
