//! [`EdgeStream`]: the algorithms as operators of a stream.

use std::time::Duration;

use millpond::DStream;

use crate::numbering::number_sorted;
use crate::{Component, Edge, Merge, PageRank, Vertex, forest, growing, triangles};

/// Graph algorithms on a stream of edges.
///
/// `name` identifies the state in checkpoints. Windows use batch time, with the rules of [`DStream::window`], and also take the
/// names `NAME.edges` and `NAME.forest`. The graph of a window must fit in memory. An empty window has no output.
///
/// ```
/// use millpond::prelude::*;
/// use millpond_graph::{Edge, EdgeStream, PageRank};
///
/// let cycle = || millpond_testkit::batches([[Edge(1, 2), Edge(2, 3), Edge(3, 1)]]);
///
/// let sizes = cycle().run(|edges| edges.components("rings", 1000).map(|merge| (merge.name, merge.size)));
/// assert_eq!(sizes.into_vec(), [[(1, 2), (1, 3_u64)]]);
///
/// let triangles = cycle().run(|edges| edges.triangles_by_window("triangles", minutes(1), seconds(1)));
/// assert_eq!(triangles.into_vec(), [[(1, 1), (2, 1), (3, 1)]]);
///
/// let ranks = cycle().run(|edges| edges.page_rank_by_window("ranks", PageRank::new(), minutes(1), seconds(1)));
/// assert_eq!(ranks.into_vec(), [[(1, 1.0), (2, 1.0), (3, 1.0)]]);
/// ```
pub trait EdgeStream<'g, V: Vertex> {
    /// Keeps the connected components of all edges so far. Outputs a [`Merge`] for each edge that joins two, in record order.
    ///
    /// The state has one [`Link`](crate::Link) per vertex, and can be larger than memory with RocksDB. A batch that would exceed
    /// `max_vertices` fails, and the context stops. You can raise the limit and restart without losing anything.
    fn components(self, name: &str, max_vertices: u64) -> DStream<'g, Merge<V>>;

    /// Outputs the connected components of the last `length` at every `slide`, in the order of their names.
    ///
    /// The state has the edges of the current slide and at most one edge and one loop per vertex, however long the window is. `open`
    /// fails unless `length` is a multiple of `slide`. After downtime, the context computes all missed slides of all its windows,
    /// even with [`MissedSlides::Newest`](millpond::MissedSlides::Newest).
    fn components_by_window(self, name: &str, length: Duration, slide: Duration) -> DStream<'g, Component<V>>;

    /// Outputs each vertex of the last `length` with its number of triangles, at every `slide`, in ascending order of vertices.
    ///
    /// Directions, loops and repeated edges do not count. The state has all edges of the window.
    fn triangles_by_window(self, name: &str, length: Duration, slide: Duration) -> DStream<'g, (V, u64)>;

    /// Outputs each vertex of the last `length` with its PageRank, at every `slide`, in ascending order of vertices.
    ///
    /// The ranks sum to the number of vertices. Loops count, and a repeated edge counts each time. A vertex without outgoing edges
    /// shares its rank with all vertices. The state has all edges of the window.
    fn page_rank_by_window(
        self,
        name: &str,
        rank: PageRank,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (V, f64)>;
}

impl<'g, V: Vertex> EdgeStream<'g, V> for DStream<'g, Edge<V>> {
    fn components(self, name: &str, max_vertices: u64) -> DStream<'g, Merge<V>> {
        // The limit is not in the fingerprint: the batch that exceeded it must be replayed with a higher one.
        let operator = name.to_owned();
        self.with_table(name, move |_, edges, links| growing::grow(&operator, max_vertices, edges, links))
    }

    fn components_by_window(self, name: &str, length: Duration, slide: Duration) -> DStream<'g, Component<V>> {
        if length.is_zero() || !length.as_nanos().is_multiple_of(slide.as_nanos()) {
            self.graph().fail(format!(
                "the length of `{name}` is {length:?}: it must be a multiple of its slide, {slide:?}, and not zero"
            ));
        }
        window(self, name, &format!("components over {length:?}"), slide, slide)
            // This makes the context compute missed batches: the edges of a skipped slide would never reach the forest.
            .transform(|edges, _| edges)
            .with_table(&format!("{name}.forest"), move |now, edges, table| forest::slide(now, length, edges, table))
    }

    fn triangles_by_window(self, name: &str, length: Duration, slide: Duration) -> DStream<'g, (V, u64)> {
        per_vertex(window(self, name, "triangles", length, slide), triangles::count)
    }

    fn page_rank_by_window(
        self,
        name: &str,
        rank: PageRank,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (V, f64)> {
        let description = rank.describe();
        if !rank.is_valid() {
            self.graph().fail(format!(
                "`{name}` is {description}: the damping must be at least 0 and below 1, the tolerance at least 0, and the \
                 iterations at least 1"
            ));
        }
        per_vertex(window(self, name, &description, length, slide), move |vertices, edges| rank.ranks(vertices, edges))
    }
}

fn window<'g, V: Vertex>(
    edges: DStream<'g, Edge<V>>,
    name: &str,
    description: &str,
    length: Duration,
    slide: Duration,
) -> DStream<'g, Edge<V>> {
    edges.needs_all_records(name).named(name, description).window(&format!("{name}.edges"), length, slide)
}

/// Runs an algorithm on numbered vertices on each batch.
fn per_vertex<V: Vertex, T: Send + 'static>(
    edges: DStream<'_, Edge<V>>,
    algorithm: impl Fn(usize, Vec<Edge<usize>>) -> Vec<T> + Send + Sync + 'static,
) -> DStream<'_, (V, T)> {
    edges.coalesce(1).map_partitions(move |edges| {
        let (vertices, edges) = number_sorted(edges);
        let results = algorithm(vertices.len(), edges);
        vertices.into_iter().zip(results)
    })
}
