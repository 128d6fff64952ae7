//! Connected components of a graph that only grows: a union-find with one row of state per vertex (ML11).
//!
//! A batch loads its vertices and their ancestors, one level at a time. Union by size bounds the levels by the logarithm of a
//! component's size. Stored paths are not compressed, so an edge inside a component writes nothing.

use std::cmp::Reverse;

use millpond::state::LiveState;
use millpond::stream::Table;
use millpond::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::numbering::Numbering;
use crate::union_find::UnionFind;
use crate::{Edge, Vertex};

/// The state of a vertex in [`components`](crate::EdgeStream::components). [`component_of`] follows these links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Link<V> {
    /// A vertex of the same component that is closer to its root.
    Parent(V),
    /// This vertex represents its component.
    Root {
        /// The smallest vertex of the component.
        name: V,
        /// Number of its vertices.
        size: u64,
    },
}

/// Two components have become one. A new vertex starts as the root of a component of its own.
///
/// To keep a table from vertex to root, replace `absorbed` with `root`. That changes only the rows of the smaller side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge<V> {
    /// The former root of the smaller component. If the sizes are equal, this is the greater of the two roots.
    pub absorbed: V,
    /// The root of the larger component, and now of both.
    pub root: V,
    /// The smallest vertex of both.
    pub name: V,
    /// Number of vertices in both.
    pub size: u64,
}

/// Returns the name and the size of a vertex's component in a running application, or `None` for an unknown vertex.
///
/// `links` is [`Running::state`](millpond::Running::state) of a [`components`](crate::EdgeStream::components) operator. A call
/// makes at most 1 + log2(size) reads. Its result is that of the batch of the last read.
///
/// # Errors
/// Those of [`LiveState::get`].
pub fn component_of<V: Vertex>(links: &LiveState<V, Link<V>>, vertex: &V) -> Result<Option<(V, u64)>> {
    let mut link = links.get(vertex)?;
    loop {
        match link {
            Some(Link::Parent(parent)) => link = links.get(&parent)?,
            Some(Link::Root { name, size }) => return Ok(Some((name, size))),
            None => return Ok(None),
        }
    }
}

/// Adds the edges of a batch, in order.
pub(crate) fn grow<V: Vertex>(
    operator: &str,
    max_vertices: u64,
    edges: Vec<Edge<V>>,
    links: &mut Table<'_, V, Link<V>>,
) -> Result<Vec<Merge<V>>> {
    let mut numbering = Numbering::new();
    let edges: Vec<_> = edges.into_iter().map(|edge| numbering.edge(edge)).collect();
    let (mut rows, mut parents, mut stored) = (Vec::new(), Vec::new(), links.keys_before_batch());
    while rows.len() < numbering.vertices.len() {
        for row in links.load(&numbering.vertices[rows.len()..])? {
            let vertex = rows.len();
            rows.push(row);
            parents.push(match links.get(row) {
                Some(Link::Parent(parent)) => numbering.vertex(parent.clone()),
                Some(Link::Root { .. }) => vertex,
                None if stored >= max_vertices => return Err(too_many_vertices(operator, max_vertices)),
                None => {
                    stored += 1;
                    *links.get_mut(row) = Some(Link::Root { name: numbering.vertices[vertex].clone(), size: 1 });
                    vertex
                }
            });
        }
    }

    let (vertices, mut sets, mut merges) = (numbering.vertices, UnionFind(parents), Vec::new());
    for edge in edges {
        let roots = [sets.root(edge.0), sets.root(edge.1)];
        if roots[0] == roots[1] {
            continue;
        }
        let [one, other] = roots.map(|root| match links.get(rows[root]) {
            Some(Link::Root { name, size }) => (*size, Reverse(&vertices[root]), name),
            _ => unreachable!("the sets and the table have the same roots"),
        });
        let [absorbed, root] = if one < other { roots } else { [roots[1], roots[0]] };
        let (name, size) = (one.2.min(other.2).clone(), one.0 + other.0);
        sets.attach(absorbed, root);
        *links.get_mut(rows[absorbed]) = Some(Link::Parent(vertices[root].clone()));
        *links.get_mut(rows[root]) = Some(Link::Root { name: name.clone(), size });
        merges.push(Merge { absorbed: vertices[absorbed].clone(), root: vertices[root].clone(), name, size });
    }
    Ok(merges)
}

fn too_many_vertices(operator: &str, limit: u64) -> Error {
    Error::configuration(format!(
        "the graph of `{operator}` exceeds its limit of {limit} vertices, because growing components never forget one. Raise the \
         limit and restart, or use components_by_window, which forgets old edges"
    ))
}
