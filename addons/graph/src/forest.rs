//! Connected components over a window, from a spanning forest that prefers new edges (ML10).
//!
//! An edge whose ends are connected by edges that are at least as new expires no later than they do. It can never matter, so it is
//! dropped.

use std::time::Duration;

use millpond::stream::Table;
use millpond::{BatchTime, Result};
use serde::{Deserialize, Serialize};

use crate::numbering::number_sorted;
use crate::union_find::UnionFind;
use crate::{Edge, Vertex};

/// Maximum number of edges in one row of the state, whose size is limited.
const ROW_EDGES: usize = 1024;

/// Edges with the time of their newest slide, in ms. The rows, numbered from 0, have the newest edges first.
type Row<V> = Vec<(u64, Edge<V>)>;

/// Vertices that are connected within a window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Component<V> {
    name: V,
    vertices: Vec<V>,
    edges: Vec<Edge<V>>,
}

impl<V> Component<V> {
    /// Returns the smallest vertex.
    pub fn name(&self) -> &V {
        &self.name
    }

    /// Returns the number of vertices.
    pub fn size(&self) -> usize {
        self.vertices.len()
    }

    /// Returns the vertices in ascending order.
    pub fn vertices(&self) -> &[V] {
        &self.vertices
    }

    /// Returns `size() - 1` edges of the window that connect the vertices, newest first. Each has its smaller vertex first.
    pub fn edges(&self) -> &[Edge<V>] {
        &self.edges
    }
}

/// Adds the edges of one slide, removes expired ones, and returns the components by name.
pub(crate) fn slide<V: Vertex>(
    now: BatchTime,
    length: Duration,
    new: Vec<Edge<V>>,
    table: &mut Table<'_, u64, Row<V>>,
) -> Result<Vec<Component<V>>> {
    let undirected = |Edge(a, b)| if a <= b { Edge(a, b) } else { Edge(b, a) };
    let mut candidates: Row<V> = new.into_iter().map(|edge| (now.as_ms(), undirected(edge))).collect();
    candidates.sort_unstable();
    candidates.dedup();
    for row in table.load(&Vec::from_iter(0..table.keys_before_batch()))? {
        let kept = table.get_mut(row).take().into_iter().flatten();
        candidates.extend(kept.filter(|(at_ms, _)| now.since(BatchTime::from_ms(*at_ms)) < length));
    }
    let (times, edges): (Vec<u64>, Vec<_>) = candidates.into_iter().unzip();
    let (vertices, edges) = number_sorted(edges);
    let (forest, mut sets) = spanning_forest(vertices.len(), times.into_iter().zip(edges));
    let named = |edge: Edge<usize>| Edge(vertices[edge.0].clone(), vertices[edge.1].clone());

    let rows = table.load(&Vec::from_iter(0..forest.len().div_ceil(ROW_EDGES) as u64))?;
    for (row, edges) in rows.into_iter().zip(forest.chunks(ROW_EDGES)) {
        *table.get_mut(row) = Some(edges.iter().map(|&(at_ms, edge)| (at_ms, named(edge))).collect());
    }

    let (mut components, mut positions) = (Vec::new(), vec![0; vertices.len()]);
    for (number, vertex) in vertices.iter().enumerate() {
        let root = sets.root(number);
        if root == number {
            positions[root] = components.len();
            components.push(Component { name: vertex.clone(), vertices: Vec::new(), edges: Vec::new() });
        }
        components[positions[root]].vertices.push(vertex.clone());
    }
    for (_, edge) in forest.into_iter().filter(|(_, edge)| edge.0 != edge.1) {
        components[positions[sets.root(edge.0)]].edges.push(named(edge));
    }
    Ok(components)
}

/// Runs Kruskal's algorithm. The root of each set is its smallest vertex.
fn spanning_forest(vertices: usize, edges: impl Iterator<Item = (u64, Edge<usize>)>) -> (Row<usize>, UnionFind) {
    let (mut sets, mut is_seen) = (UnionFind((0..vertices).collect()), vec![false; vertices]);
    let mut forest = Vec::new();
    for (at_ms, edge) in edges {
        let (one, other) = (sets.root(edge.0), sets.root(edge.1));
        // A loop connects nothing, but keeps its vertex in the window unless a newer edge does.
        if one != other || !is_seen[edge.0] {
            sets.attach(one.max(other), one.min(other));
            (is_seen[edge.0], is_seen[edge.1]) = (true, true);
            forest.push((at_ms, edge));
        }
    }
    (forest, sets)
}
