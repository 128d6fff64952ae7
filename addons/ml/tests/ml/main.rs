//! All tests of the crate, a module per topic. Those with `reference` in their name need the packages of `scripts/python`.

mod cluster;
mod data;
mod deploy;
mod detectors;
mod labels;
mod learners;
mod models;
mod orders_reference;
mod parity;
mod remembering;
mod restarts;
mod river_reference;
mod rows;
mod saved_reference;
mod sketches;
mod speed;
mod trees;
