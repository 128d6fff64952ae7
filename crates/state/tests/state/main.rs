//! The tests that can share a process, with a file for each subject. `crash` needs failpoints, and `codec_limits` much memory.
//! `schema` and `types` compare names of types, which begin with the name of their program.

mod backends;
mod changes;
mod cold;
#[path = "../common/mod.rs"]
mod common;
mod frozen;
mod full_disk;
mod memory;
mod model;
mod operators;
mod served;
mod snapshots;
mod verification;
