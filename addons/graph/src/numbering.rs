//! Gives vertices consecutive numbers, so that algorithms work on arrays and never iterate over a hash map.

use hashbrown::HashMap;

use crate::{Edge, Vertex};

/// Numbers vertices in the order of their first appearance.
pub(crate) struct Numbering<V> {
    numbers: HashMap<V, u32>,
    pub(crate) vertices: Vec<V>,
}

impl<V: Vertex> Numbering<V> {
    pub(crate) fn new() -> Self {
        Numbering { numbers: HashMap::new(), vertices: Vec::new() }
    }

    #[inline]
    pub(crate) fn vertex(&mut self, vertex: V) -> usize {
        let number = self.numbers.entry(vertex).or_insert_with_key(|vertex| {
            self.vertices.push(vertex.clone());
            u32::try_from(self.vertices.len() - 1).expect("a batch or window has fewer than 2^32 vertices")
        });
        *number as usize
    }

    #[inline]
    pub(crate) fn edge(&mut self, edge: Edge<V>) -> Edge<usize> {
        Edge(self.vertex(edge.0), self.vertex(edge.1))
    }
}

/// Returns the sorted vertices, and the edges as positions in that list.
pub(crate) fn number_sorted<V: Vertex>(edges: impl IntoIterator<Item = Edge<V>>) -> (Vec<V>, Vec<Edge<usize>>) {
    let mut numbering = Numbering::new();
    let mut edges: Vec<_> = edges.into_iter().map(|edge| numbering.edge(edge)).collect();
    let mut sorted: Vec<(V, usize)> = numbering.vertices.into_iter().zip(0..).collect();
    sorted.sort_unstable();
    let mut positions = vec![0; sorted.len()];
    for (position, (_, number)) in sorted.iter().enumerate() {
        positions[*number] = position;
    }
    for edge in &mut edges {
        *edge = Edge(positions[edge.0], positions[edge.1]);
    }
    (sorted.into_iter().map(|(vertex, _)| vertex).collect(), edges)
}
