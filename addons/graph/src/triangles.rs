//! Counts the triangles at each vertex.

use crate::Edge;

/// Ignores directions, loops and repeated edges. Takes O(m^1.5) time for m edges.
pub(crate) fn count(vertices: usize, mut edges: Vec<Edge<usize>>) -> Vec<u64> {
    let mut degrees = vec![0_usize; vertices];
    edges.retain(|edge| edge.0 != edge.1);
    for edge in &edges {
        degrees[edge.0] += 1;
        degrees[edge.1] += 1;
    }
    // Each edge points to its end of higher degree. A triangle is then found once, and a hub has few neighbours to scan.
    let mut rows = vec![0..0; vertices];
    for edge in &mut edges {
        if (degrees[edge.0], edge.0) > (degrees[edge.1], edge.1) {
            *edge = Edge(edge.1, edge.0);
        }
        rows[edge.0].end += 1;
    }
    let mut start = 0;
    for row in &mut rows {
        start += std::mem::replace(row, start..start).end;
    }
    let mut neighbours = vec![0; edges.len()];
    for Edge(from, to) in edges {
        neighbours[rows[from].end] = to;
        rows[from].end += 1;
    }

    // For each vertex, the last vertex that had it as a neighbour. The first pass removes repeated edges with it.
    let mut marks = vec![usize::MAX; vertices];
    for (vertex, row) in rows.iter_mut().enumerate() {
        for at in std::mem::replace(row, row.start..row.start) {
            if std::mem::replace(&mut marks[neighbours[at]], vertex) != vertex {
                neighbours[row.end] = neighbours[at];
                row.end += 1;
            }
        }
    }
    let of = |vertex: usize| neighbours[rows[vertex].clone()].iter().copied();
    let mut triangles = vec![0; vertices];
    for first in 0..vertices {
        of(first).for_each(|neighbour| marks[neighbour] = first);
        for second in of(first) {
            for third in of(second).filter(|third| marks[*third] == first) {
                triangles[first] += 1;
                triangles[second] += 1;
                triangles[third] += 1;
            }
        }
    }
    triangles
}
