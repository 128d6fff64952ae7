//! Tests of the graph algorithms, in one program with one type of vertex.
//!
//! `reference` compares with networkx, `components` has the hard cases, `failures` has kills and refusals, and `speed` measures.

mod components;
mod failures;
mod reference;
mod speed;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_graph::{Edge, EdgeStream, Messages, PageRank, Pregel, Triplet, VertexProgram};
use millpond_testkit::TestPond;
use serde::Serialize;
use serde::de::DeserializeOwned;

type Edges<'g> = DStream<'g, Edge<u32>>;

const ALGORITHMS: [&str; 5] = ["growing", "components", "triangles", "ranks", "distances"];

/// Returns the results of one of `ALGORITHMS` as JSON. Windows have six batches and slide by two.
fn algorithm<'g>(name: &str, edges: Edges<'g>) -> DStream<'g, String> {
    let (length, slide) = (seconds(6), seconds(2));
    match name {
        "growing" => json(edges.components(name, u64::MAX)),
        "components" => json(edges.components_by_window(name, length, slide)),
        "triangles" => json(edges.triangles_by_window(name, length, slide)),
        "ranks" => json(edges.page_rank_by_window(name, PageRank::new().tolerance(1e-13), length, slide)),
        _ => json(edges.window(name, length, slide).map(weighted).pregel(Distances, u32::MAX)),
    }
}

fn json<T: Serialize + Send + 'static>(stream: DStream<'_, T>) -> DStream<'_, String> {
    stream.map(|result| serde_json::to_string(&result).unwrap())
}

fn weighted(edge: Edge<u32>) -> (Edge<u32>, u64) {
    (edge, u64::from(edge.0 + edge.1) % 5)
}

/// The distance from vertex 0, or `u64::MAX`.
struct Distances;

impl VertexProgram<u32, u64> for Distances {
    type State = u64;
    type Message = u64;

    fn initial(&self, vertex: &u32) -> u64 {
        if *vertex == 0 { 0 } else { u64::MAX }
    }

    fn send(&self, edge: Triplet<'_, u32, u64, u64>) -> Messages<u64> {
        let distance = edge.source_state.saturating_add(*edge.attribute);
        Messages { to_source: None, to_target: (distance < *edge.target_state).then_some(distance) }
    }

    fn merge(&self, one: u64, other: u64) -> u64 {
        one.min(other)
    }

    fn receive(&self, _: &u32, distance: &mut u64, shorter: u64) {
        *distance = shorter;
    }
}

fn source<'g>(graph: &Graph<'g>, queue: &Queue<Edge<u32>>) -> Edges<'g> {
    graph.source("edges", QueueSource::one_at_a_time(queue).replayable().partitions(2))
}

/// Adds a sink for `Pond::results`.
fn collect(name: &str, results: DStream<'_, String>) {
    results.sink(&format!("{name}-out"), FileSink::text("replaced by the test kit"));
}

/// A pipeline on a queue of edges.
struct Pond {
    pond: TestPond,
    queue: Queue<Edge<u32>>,
}

impl Pond {
    fn of(algorithms: &'static [&str]) -> Pond {
        Pond::new(move |edges| algorithms.iter().for_each(|name| collect(name, algorithm(name, edges.clone()))))
    }

    fn new(pipeline: impl Fn(Edges<'_>) + 'static) -> Pond {
        Pond::with(pipeline, |builder| builder)
    }

    fn with(pipeline: impl Fn(Edges<'_>) + 'static, settings: fn(millpond::Builder) -> millpond::Builder) -> Pond {
        let queue = Queue::new();
        let read = queue.clone();
        let pipeline = move |graph: &Graph<'_>| {
            pipeline(source(graph, &read));
            Ok(())
        };
        Pond { pond: TestPond::with(pipeline, settings), queue }
    }

    fn batch(&mut self, edges: impl IntoIterator<Item = Edge<u32>>) -> &mut Self {
        self.queue.push(edges.into_iter().collect());
        self.pond.tick();
        self
    }

    /// Returns the results since the last call.
    fn results<T: DeserializeOwned>(&mut self, name: &str) -> Vec<T> {
        let output = self.pond.new_output(&format!("{name}-out"));
        output.values.iter().map(|text| serde_json::from_str(text.as_str().unwrap()).unwrap()).collect()
    }
}

/// Returns the `number`th edge of a fixed pseudorandom graph. `reference/speed.py` has the same function.
fn random_edge(number: u64, vertices: u64) -> Edge<u32> {
    let mix = |x: u64| (x ^ (x >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let vertex = |x| ((mix(mix(x)) >> 32) % vertices) as u32;
    Edge(vertex(2 * number), vertex(2 * number + 1))
}
