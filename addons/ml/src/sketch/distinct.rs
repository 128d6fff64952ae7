//! Distinct counts, with HyperLogLog.

use std::ops::RangeInclusive;

use datasketches::common::NumStdDev;
use datasketches::error::Error as SketchError;
use datasketches::hash::value::raw_bytes;
use datasketches::hll::{HllSketch, HllType, HllUnion};
use millpond::Result;
use serde::{Deserialize, Serialize};

use super::Sketch;
use super::stored::{Kind, Stored};

/// Estimates the number of distinct items.
///
/// ```
/// let mut users = millpond_ml::sketch::Distinct::new();
/// ["ann", "bob", "ann"].into_iter().for_each(|user| users.add(user));
/// assert_eq!(users.estimate(), 2);
/// ```
///
/// A more accurate sketch, passed on as bytes:
///
/// ```
/// # use millpond_ml::sketch::Distinct;
/// let mut users = Distinct::with_precision(14)?;
/// users.add("ann");
/// assert!(Distinct::from_bytes(&users.to_bytes())?.bounds().contains(&1));
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Distinct(Stored<Bytes>);

impl Distinct {
    /// Creates an empty sketch of precision 12: 4 KiB, with a standard error of 1.6%.
    pub fn new() -> Self {
        Self::with_precision(12).expect("the default is valid")
    }

    /// Creates an empty sketch that grows to 2^`precision` bytes. Two more halve the error.
    ///
    /// # Errors
    /// Unless `precision` is from 4 to 21.
    pub fn with_precision(precision: u8) -> Result<Self> {
        Stored::new(HllSketch::new(precision, HllType::Hll8)).map(Self)
    }

    /// Adds an item. An empty string is ignored, as in the other languages of DataSketches.
    pub fn add(&mut self, item: &(impl Item + ?Sized)) {
        let bytes = item.sketch_bytes();
        if !bytes.is_empty() {
            self.0.add(Bytes(bytes));
        }
    }

    /// Returns the estimated number of distinct items.
    pub fn estimate(&self) -> u64 {
        self.0.sketch().estimate().round() as u64
    }

    /// Returns a range that contains the true number with a probability of 99.7%.
    pub fn bounds(&self) -> RangeInclusive<u64> {
        let sketch = self.0.sketch();
        sketch.lower_bound(NumStdDev::Three) as u64..=sketch.upper_bound(NumStdDev::Three).ceil() as u64
    }

    /// Returns the sketch in the format of DataSketches, which Python's `hll_sketch` reads.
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

impl Default for Distinct {
    fn default() -> Self {
        Self::new()
    }
}

impl Sketch for Distinct {
    fn merge(self, other: Self) -> Self {
        Self(self.0.merge(other.0))
    }
}

/// What [`Distinct`] counts. Unlike the bytes of `Hash`, those of an item do not depend on the platform or on Rust's version.
pub trait Item {
    /// Returns the bytes to hash: UTF-8 for strings, and 8 bytes in little-endian order for integers of any width.
    fn sketch_bytes(&self) -> Vec<u8>;
}

macro_rules! items {
    ($($type:ty),* => |$item:ident| $bytes:expr) => {$(
        impl Item for $type {
            fn sketch_bytes(&self) -> Vec<u8> {
                let $item = self;
                $bytes.to_vec()
            }
        }
    )*};
}

items!(str, String => |text| text.as_bytes());
items!([u8], Vec<u8> => |bytes| bytes);
items!(i64 => |number| number.to_le_bytes());
items!(u8, u16, u32, u64, usize, i8, i16, i32, isize => |number| (*number as i64).to_le_bytes());

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Bytes(Vec<u8>);

impl Kind for Bytes {
    type Sketch = HllSketch;
    const NAME: &'static str = "distinct items";

    fn decode(bytes: &[u8]) -> Result<HllSketch, SketchError> {
        HllSketch::deserialize(bytes)
    }

    fn encode(sketch: HllSketch) -> Vec<u8> {
        sketch.serialize()
    }

    fn count(sketch: &HllSketch) -> u64 {
        u64::from(!sketch.is_empty())
    }

    fn size_bytes(&self) -> usize {
        self.0.len()
    }

    fn add_to(&self, sketch: &mut HllSketch) {
        // A slice would also hash its length (ML12).
        sketch.update(raw_bytes::from_slice(&self.0));
    }

    fn merge(one: HllSketch, other: HllSketch) -> HllSketch {
        let mut union = HllUnion::new(one.lg_config_k()).expect("a sketch has a valid precision");
        union.update(&one);
        union.update(&other);
        union.to_sketch(HllType::Hll8)
    }
}
