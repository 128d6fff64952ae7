//! The tests that can share a process, with a file for each subject. The other programs fork, or set failpoints or limits.

#[path = "../common/mod.rs"]
mod common;
mod damage;
mod faults;
mod format;
mod log;
#[path = "../model/mod.rs"]
mod model;
mod model_test;
mod scan;
