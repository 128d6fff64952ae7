//! Change data capture against real servers. `psql` writes the tables and judges the results.
//!
//! - `support` has the database and the pipeline that most tests share
//! - `changes`, `moves`, `copy` and `types` check the records, and `gaps` and `access` what can go wrong
//! - `partitions` and `several` check more than one relation, and `unlogged` what the log does not show
//! - `writable` checks that the application can still write its table
//! - `tables` checks joins, also in a cluster
//! - `mirrors` checks copies of a schema, large transactions and corrected rows
//! - `killed` runs the chaos suite

mod access;
mod changes;
mod copy;
mod gaps;
mod killed;
mod mirrors;
mod moves;
mod partitions;
mod round_trip;
mod several;
mod support;
mod tables;
mod types;
mod unlogged;
mod writable;
