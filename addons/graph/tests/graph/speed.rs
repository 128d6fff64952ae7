//! Measures whole batches on one compute thread, from plan to commit. `reference/speed.py` alternates these with networkx.

use std::time::Instant;

use millpond::prelude::*;
use millpond::{Builder, StateBackend};
use millpond_graph::EdgeStream;

use crate::{Edges, Pond, collect, json, random_edge};

fn measure(
    name: &str,
    [vertices, batches, edges]: [u64; 3],
    pipeline: fn(Edges<'_>),
    settings: fn(Builder) -> Builder,
) {
    let mut pond = Pond::with(pipeline, settings);
    for batch in 0..batches {
        pond.queue.push((0..edges).map(|number| random_edge(batch * edges + number, vertices)).collect());
    }
    let began = Instant::now();
    for _ in 0..batches {
        pond.pond.tick();
    }
    let rate = (batches * edges) as f64 / began.elapsed().as_secs_f64();
    println!("{name}: {rate:.0} records/s, {} results", pond.results::<u64>("count").iter().sum::<u64>());
}

fn growing(edges: Edges<'_>) {
    collect("count", json(edges.components("growing", u64::MAX).count()));
}

#[test]
#[ignore = "a measurement: make bench-graph"]
fn speed_components_small() {
    measure("components_small", [50_000, 1, 150_000], growing, |builder| builder.threads(1));
}

#[test]
#[ignore = "a measurement: make bench-graph"]
fn speed_components_large() {
    measure("components_large", [1_000_000, 10, 1_000_000], growing, |builder| builder.threads(1));
}

#[test]
#[ignore = "a measurement: make bench-graph"]
fn speed_components_on_disk() {
    let settings = |builder: Builder| builder.threads(1).state_backend(StateBackend::RocksDb).memory(mebibytes(64));
    measure("components_on_disk", [2_000_000, 30, 100_000], growing, settings);
}

#[test]
#[ignore = "a measurement: make bench-graph"]
fn speed_triangles() {
    let triangles =
        |edges: Edges<'_>| collect("count", json(edges.triangles_by_window("t", seconds(1), seconds(1)).count()));
    measure("triangles", [50_000, 10, 150_000], triangles, |builder| builder.threads(1));
}
