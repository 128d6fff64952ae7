//! Random numbers from a printable seed.

/// A random number generator (xorshift64*) that returns the same numbers for the same seed on every machine.
///
/// ```
/// use millpond_chaos::Dice;
///
/// let seed = Dice::seed_of_now();
/// println!("seed {seed}"); // repeats this run
/// let (mut dice, mut same) = (Dice::new(seed), Dice::new(seed));
/// assert_eq!(dice.below(1000), same.below(1000));
/// let pages = ["home", "search", "cart"];
/// assert_eq!(dice.one_of(&pages), same.one_of(&pages));
/// ```
#[derive(Clone, Debug)]
pub struct Dice(u64);

impl Dice {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        // Spread the bits, so that similar seeds give different numbers, and avoid the state 0, which would never
        // change.
        Dice((seed ^ 0x9E37_79B9_7F4A_7C15).wrapping_mul(0xBF58_476D_1CE4_E5B9) | 1)
    }

    /// Returns a random seed.
    pub fn seed_of_now() -> u64 {
        use std::hash::{BuildHasher, RandomState};
        RandomState::new().hash_one(0_u8)
    }

    /// Returns the next number below `limit`.
    ///
    /// # Panics
    /// If `limit` is 0.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 16) % limit
    }

    /// Returns a random element.
    ///
    /// # Panics
    /// If `all` is empty.
    pub fn one_of<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len() as u64) as usize]
    }
}
