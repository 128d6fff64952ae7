//! The most frequent strings, with the Misra-Gries sketch of DataSketches.

use std::hash::{Hash, Hasher};

use datasketches::codec::{self, BytesReader, BytesWriter};
use datasketches::error::Error as SketchError;
use datasketches::frequencies::{ErrorType, FrequentItemsSketch};
use millpond::Result;
use serde::{Deserialize, Serialize};

use super::Sketch;
use super::stored::{Kind, Stored};

/// Finds the most frequent strings, with a bounded number of counters.
///
/// ```
/// let mut tags = millpond_ml::sketch::HeavyHitters::new();
/// ["rust", "jazz", "rust"].into_iter().for_each(|tag| tags.add(tag));
/// let top = &tags.top(1)[0];
/// assert_eq!((&*top.item, top.at_least, top.at_most), ("rust", 2, 2));
/// ```
///
/// A smaller sketch:
///
/// ```
/// let mut tags = millpond_ml::sketch::HeavyHitters::with_counters(64)?;
/// (0..1000).for_each(|number| tags.add(format!("tag{number}")));
/// assert!(tags.top(1000).len() <= 64);
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeavyHitters(Stored<Text>);

/// A frequent string, with guaranteed bounds of its count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeavyHitter {
    /// The string.
    pub item: String,
    /// The lower bound.
    pub at_least: u64,
    /// The upper bound.
    pub at_most: u64,
}

impl HeavyHitters {
    /// Creates an empty sketch with 1,024 counters. Counts are exact for up to 768 distinct strings.
    pub fn new() -> Self {
        Self::with_counters(1024).expect("the default is valid")
    }

    /// Creates an empty sketch. The bounds of a count differ by at most 3.5 × [`count`](Self::count) / `counters`.
    ///
    /// # Errors
    /// Unless `counters` is a power of two.
    pub fn with_counters(counters: usize) -> Result<Self> {
        Stored::new(FrequentItemsSketch::new(counters)).map(Self)
    }

    /// Counts a string once.
    pub fn add(&mut self, item: impl Into<String>) {
        self.0.add(Text(item.into()));
    }

    /// Returns how many strings were added.
    pub fn count(&self) -> u64 {
        self.0.sketch().total_weight()
    }

    /// Returns up to `n` strings, most frequent first. Equal counts are in the order of the strings' bytes.
    pub fn top(&self, n: usize) -> Vec<HeavyHitter> {
        let mut rows = self.0.sketch().frequent_items(ErrorType::NoFalseNegatives);
        rows.sort_unstable_by(|a, b| (b.lower_bound(), &a.item().0).cmp(&(a.lower_bound(), &b.item().0)));
        let top = rows.iter().take(n);
        top.map(|row| HeavyHitter {
            item: row.item().0.clone(),
            at_least: row.lower_bound(),
            at_most: row.upper_bound(),
        })
        .collect()
    }

    /// Returns the sketch in the format of DataSketches, which Python's `frequent_strings_sketch` reads.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.to_bytes()
    }

    /// Reads the format of [`to_bytes`](Self::to_bytes). Use this instead of serde for bytes from other programs.
    ///
    /// # Errors
    /// If the bytes are not such a sketch.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Stored::from_bytes(bytes).map(Self)
    }
}

impl Default for HeavyHitters {
    fn default() -> Self {
        Self::new()
    }
}

impl Sketch for HeavyHitters {
    fn merge(self, other: Self) -> Self {
        Self(self.0.merge(other.0))
    }
}

/// A string that hashes only its bytes. The order of the hash table decides which counters survive a merge (ML12).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Text(String);

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.0.as_bytes());
    }
}

impl codec::Value for Text {
    fn encode(&self, writer: &mut BytesWriter) {
        self.0.encode(writer);
    }

    fn decode(reader: &mut BytesReader<'_>) -> Result<Self, SketchError> {
        String::decode(reader).map(Text)
    }
}

impl Kind for Text {
    type Sketch = FrequentItemsSketch<Text>;
    const NAME: &'static str = "heavy hitters";

    fn decode(bytes: &[u8]) -> Result<Self::Sketch, SketchError> {
        FrequentItemsSketch::deserialize(bytes)
    }

    fn encode(sketch: Self::Sketch) -> Vec<u8> {
        sketch.serialize()
    }

    fn count(sketch: &Self::Sketch) -> u64 {
        sketch.total_weight()
    }

    fn size_bytes(&self) -> usize {
        self.0.len()
    }

    fn add_to(&self, sketch: &mut Self::Sketch) {
        sketch.update_ref(self);
    }

    fn merge(mut one: Self::Sketch, other: Self::Sketch) -> Self::Sketch {
        one.merge(&other);
        one
    }
}
