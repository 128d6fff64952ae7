//! Pregel on the edges of one batch: vertices exchange messages in supersteps until none is sent.

use millpond::{DStream, Rdd};

use crate::numbering::number_sorted;
use crate::{Edge, Vertex};

/// An algorithm for [`Pregel`] on vertices `V` and edges with attributes `E`.
///
/// ```
/// use millpond_graph::{Edge, Messages, Pregel, Triplet, VertexProgram};
///
/// struct DistanceFrom(char);
///
/// impl VertexProgram<char, u32> for DistanceFrom {
///     type State = u32;
///     type Message = u32;
///
///     fn initial(&self, vertex: &char) -> u32 {
///         if *vertex == self.0 { 0 } else { u32::MAX }
///     }
///
///     fn send(&self, edge: Triplet<'_, char, u32, u32>) -> Messages<u32> {
///         let distance = edge.source_state.saturating_add(*edge.attribute);
///         Messages { to_source: None, to_target: (distance < *edge.target_state).then_some(distance) }
///     }
///
///     fn merge(&self, one: u32, other: u32) -> u32 {
///         one.min(other)
///     }
///
///     fn receive(&self, _: &char, distance: &mut u32, shorter: u32) {
///         *distance = shorter;
///     }
/// }
///
/// let roads = [(Edge('a', 'b'), 1), (Edge('b', 'c'), 2), (Edge('a', 'c'), 5)];
/// let distances = millpond::BatchContext::new().parallelize(roads, 2).pregel(DistanceFrom('a'), 100);
/// assert_eq!(distances.collect()?, [('a', 0), ('b', 1), ('c', 3)]);
/// # Ok::<(), millpond::Error>(())
/// ```
pub trait VertexProgram<V, E>: Send + Sync + 'static {
    /// What each vertex keeps, and its result.
    type State: Send + 'static;
    /// What vertices send along edges.
    type Message;

    /// Returns the state of a vertex before the first superstep.
    fn initial(&self, vertex: &V) -> Self::State;

    /// Returns the messages of an edge. The first superstep calls this for all edges. Each later one calls it for the edges with an
    /// end that has just received a message.
    fn send(&self, edge: Triplet<'_, V, E, Self::State>) -> Messages<Self::Message>;

    /// Combines two messages to the same vertex, in the order of their edges in the batch.
    fn merge(&self, one: Self::Message, other: Self::Message) -> Self::Message;

    /// Applies the combined messages of a vertex at the end of a superstep.
    fn receive(&self, vertex: &V, state: &mut Self::State, message: Self::Message);
}

/// An edge with the states of its ends.
#[derive(Debug)]
pub struct Triplet<'a, V, E, S> {
    /// The vertex where the edge begins.
    pub source: &'a V,
    /// Its state after the previous superstep.
    pub source_state: &'a S,
    /// The vertex where the edge ends.
    pub target: &'a V,
    /// Its state after the previous superstep.
    pub target_state: &'a S,
    /// The value that came with the edge, such as a weight.
    pub attribute: &'a E,
}

/// What an edge sends in one superstep.
#[derive(Clone, Copy, Debug)]
pub struct Messages<M> {
    /// The message to the vertex where the edge begins.
    pub to_source: Option<M>,
    /// The message to the vertex where it ends.
    pub to_target: Option<M>,
}

/// Adds [`pregel`](Pregel::pregel) to an `Rdd` or a `DStream` of pairs of an [`Edge`] and its attribute.
pub trait Pregel<V, E> {
    /// An `Rdd` or a `DStream` of `(V, S)`.
    type States<S>;

    /// Runs `program` on the graph of one batch until no message is sent, or for `max_supersteps`. Returns the state of each vertex,
    /// in ascending order of vertices. [`VertexProgram`] has an example.
    ///
    /// Nothing is kept between batches: for a longer period, put a [`window`](DStream::window) first. The graph must fit in memory.
    fn pregel<P: VertexProgram<V, E>>(self, program: P, max_supersteps: u32) -> Self::States<P::State>;
}

impl<'b, V: Vertex, E: Send + 'static> Pregel<V, E> for Rdd<'b, (Edge<V>, E)> {
    type States<S> = Rdd<'b, (V, S)>;

    fn pregel<P: VertexProgram<V, E>>(self, program: P, max_supersteps: u32) -> Self::States<P::State> {
        self.coalesce(1).map_partitions(move |edges| run(&program, edges, max_supersteps).into_iter())
    }
}

impl<'g, V: Vertex, E: Send + 'static> Pregel<V, E> for DStream<'g, (Edge<V>, E)> {
    type States<S> = DStream<'g, (V, S)>;

    fn pregel<P: VertexProgram<V, E>>(self, program: P, max_supersteps: u32) -> Self::States<P::State> {
        let all = self.needs_all_records("pregel").coalesce(1);
        all.map_partitions(move |edges| run(&program, edges, max_supersteps).into_iter())
    }
}

fn run<V: Vertex, E, P: VertexProgram<V, E>>(
    program: &P,
    edges: impl Iterator<Item = (Edge<V>, E)>,
    max_supersteps: u32,
) -> Vec<(V, P::State)> {
    let (edges, attributes): (Vec<_>, Vec<_>) = edges.unzip();
    let (vertices, edges) = number_sorted(edges);
    let mut incident = vec![Vec::new(); vertices.len()];
    for (number, edge) in edges.iter().enumerate() {
        incident[edge.0].push(number);
        incident[edge.1].push(number);
    }
    let mut states: Vec<_> = vertices.iter().map(|vertex| program.initial(vertex)).collect();
    let mut inboxes: Vec<Option<P::Message>> = vertices.iter().map(|_| None).collect();
    let (mut active, mut receivers) = (Vec::from_iter(0..edges.len()), Vec::new());
    for _ in 0..max_supersteps {
        for number in active.drain(..) {
            let Edge(source, target) = edges[number];
            let sent = program.send(Triplet {
                source: &vertices[source],
                source_state: &states[source],
                target: &vertices[target],
                target_state: &states[target],
                attribute: &attributes[number],
            });
            for (vertex, message) in [(source, sent.to_source), (target, sent.to_target)] {
                let Some(message) = message else { continue };
                receivers.push(vertex);
                inboxes[vertex] = Some(match inboxes[vertex].take() {
                    Some(earlier) => program.merge(earlier, message),
                    None => message,
                });
            }
        }
        if receivers.is_empty() {
            break;
        }
        for vertex in receivers.drain(..) {
            if let Some(message) = inboxes[vertex].take() {
                program.receive(&vertices[vertex], &mut states[vertex], message);
                active.extend(&incident[vertex]);
            }
        }
        active.sort_unstable();
        active.dedup();
    }
    vertices.into_iter().zip(states).collect()
}
