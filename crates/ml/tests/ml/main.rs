//! All tests of the crate, a module per topic. Those with `reference` in their name need the packages of `scripts/python`.

mod data;
mod detectors;
mod models;
mod river_reference;
mod sketches;
