//! What the tests of all crates share. `depth` decides how much a random test tries, and `process` runs a test in a
//! process of its own.

mod depth;
mod process;

pub use depth::{cases, repetitions, seed};
pub use process::{in_own_process, on_small_disk};
