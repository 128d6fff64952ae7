//! Continues what earlier releases stored together with a server.
//!
//! All pipelines compute the same running sums, so that a lost or doubled record, or lost state, shows in the output.
//!
//! - `program`: what the child processes have in common
//! - `pipeline`: their input, the expected output, and the steps that write and continue a fixture
//! - `bucket`, `database`: what S3 and Postgres held, on a new server
//! - `kafka` with `cluster` and `rescaled`, `postgres` with `postgres_list`, `objects`, `receivers`, `schemas`: the scenarios
//! - `newer`: tests of today's build that `scripts/fixtures` leaves out

#[path = "../api.rs"]
mod api;
mod bucket;
mod cluster;
mod database;
mod kafka;
mod newer;
mod objects;
mod pipeline;
mod postgres;
mod postgres_list;
mod program;
mod receivers;
mod rescaled;
mod schemas;

/// Runs a command that must succeed, and returns what it has printed.
fn output_of(command: &mut std::process::Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{command:?}: {printed}{}", String::from_utf8_lossy(&output.stderr));
    printed
}
