//! Counter-based random numbers, which each attempt of a batch draws again (ML4).

use std::f64::consts::TAU;

/// Random numbers that depend only on a seed, on the forks, and on how many were drawn. Not for secrets.
///
/// Do not keep one between batches. Fork it by what identifies the draw, such as key, batch and record number. The numbers
/// are those of SplitMix64, and never change with the version of this crate.
///
/// ```
/// use millpond_ml::Random;
///
/// let mut random = Random::new(7).fork_bytes(b"sensor-3").fork(1000);
/// assert_eq!(random.next_u64(), Random::new(7).fork_bytes(b"sensor-3").fork(1000).next_u64());
/// assert!(random.below(6) < 6 && random.unit() < 1.0 && random.normal().is_finite());
/// ```
#[derive(Clone, Debug)]
pub struct Random {
    key: u64,
    counter: u64,
}

const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

impl Random {
    /// Creates the numbers of a seed.
    pub fn new(seed: u64) -> Self {
        Random { key: seed, counter: 0 }
    }

    /// Returns independent numbers for each `part`. They do not depend on what was drawn from `self`.
    #[must_use]
    #[inline]
    pub fn fork(&self, part: u64) -> Self {
        Random::new(mix(mix(!self.key).wrapping_add(part.wrapping_mul(GOLDEN_RATIO))))
    }

    /// Like [`fork`](Self::fork), for a name or an encoded key.
    #[must_use]
    pub fn fork_bytes(&self, part: &[u8]) -> Self {
        self.fork(xxhash_rust::xxh3::xxh3_64(part))
    }

    /// Returns 64 random bits.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        self.counter += 1;
        mix(self.key.wrapping_add(self.counter.wrapping_mul(GOLDEN_RATIO)))
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number in `0.0..1.0`.
    #[inline]
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Returns a number from the standard normal distribution.
    pub fn normal(&mut self) -> f64 {
        (-2.0 * libm::log(1.0 - self.unit())).sqrt() * libm::cos(TAU * self.unit())
    }
}

#[inline]
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
