//! How much a random test tries. Each test has its own count, which does not depend on the speed of the machine.

use std::hash::{BuildHasher, RandomState};
use std::str::FromStr;

use proptest::test_runner::{Config, RngSeed};

fn number<T: FromStr>(variable: &str) -> Option<T> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, but is {text:?}")))
}

/// Returns `usual` times `MILLPOND_DEPTH`, and at least 1. `make quick` and `make test DEPTH=10` set that variable.
pub fn repetitions(usual: u32) -> u32 {
    ((f64::from(usual) * number("MILLPOND_DEPTH").unwrap_or(1.0)).ceil() as u32).max(1)
}

/// Returns the seed in `MILLPOND_SEED` or a random one, and prints it.
pub fn seed() -> u64 {
    let seed = number("MILLPOND_SEED").unwrap_or_else(|| RandomState::new().hash_one(0));
    println!("MILLPOND_SEED={seed}");
    seed
}

/// Returns the configuration of a property test, with its [`repetitions`] and a [`seed`].
///
/// # Panics
/// If `PROPTEST_CASES` is set, because `proptest!` would give every test that same count.
pub fn cases(usual: u32) -> Config {
    assert!(
        std::env::var_os("PROPTEST_CASES").is_none(),
        "unset PROPTEST_CASES, and scale with MILLPOND_DEPTH instead"
    );
    Config { cases: repetitions(usual), rng_seed: RngSeed::Fixed(seed()), ..Config::default() }
}
