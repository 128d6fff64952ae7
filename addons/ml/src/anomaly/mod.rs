//! [Detectors](crate::Detector) that give each record a score, which is higher the less it resembles earlier ones.
//!
//! [`HalfSpaceTrees`] is fast and forgets, but needs the range of each feature. [`Loda`] needs no ranges and never forgets.
//!
//! Their random parts follow from the seed, and are not in the state. If you change a parameter, each state starts over.

mod half_space_trees;
mod loda;

pub use half_space_trees::{HalfSpaceTrees, Masses};
pub use loda::{Histograms, Loda};

use crate::Random;

/// Returns a stable hash of a detector's structure, by which it recognizes its own states. It is never 0, as that of a new state is.
fn identity<'a>(sizes: [usize; 3], pairs: impl IntoIterator<Item = &'a (usize, f64)>) -> u64 {
    let pairs = pairs.into_iter().flat_map(|(feature, value)| [*feature as u64, value.to_bits()]);
    let words = sizes.map(|size| size as u64).into_iter().chain(pairs);
    words.fold(Random::new(0), |random, word| random.fork(word)).next_u64() | 1
}
