//! All tests of the crate, a module per topic. Those with `reference` in their name need the packages of `scripts/python`.

mod cluster;
mod data;
mod deploy;
mod detectors;
mod learners;
mod models;
mod parity;
mod river_reference;
mod sketches;
mod speed;
mod trees;
