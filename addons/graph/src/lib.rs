//! Graph algorithms on streams of edges, for Millpond. Their state is Millpond's state, so each edge
//! counts exactly once.
//!
//! [`EdgeStream`] adds connected components, triangles and PageRank to a stream of [`Edge`]s. [`Pregel`] runs a [`VertexProgram`] of
//! your own on one batch.
//!
//! ```
//! use millpond::prelude::*;
//! use millpond_graph::{Edge, EdgeStream};
//!
//! let rings = millpond_testkit::batches([vec![Edge(1, 2)], vec![Edge(3, 2)], vec![]])
//!     .run(|edges| edges.components_by_window("rings", seconds(2), seconds(1)).map(|ring| ring.vertices().to_vec()));
//! assert_eq!(rings.into_vec(), [[vec![1, 2]], [vec![1, 2, 3]], [vec![2, 3]]]);
//! ```
//!
//! Each algorithm runs on one thread. In a cluster, it needs [`gather`](millpond::DStream::gather) before it.

mod forest;
mod growing;
mod numbering;
mod page_rank;
mod pregel;
mod stream;
mod triangles;
mod union_find;

use std::hash::Hash;

use serde::{Deserialize, Serialize};

pub use forest::Component;
pub use growing::{Link, Merge, component_of};
pub use page_rank::PageRank;
pub use pregel::{Messages, Pregel, Triplet, VertexProgram};
pub use stream::EdgeStream;

/// The id of a vertex: a number, a string, or an enum for vertices of several kinds. Results do not depend on its `Hash`.
pub trait Vertex: millpond::rdd::Value + Ord + Hash + Sync {}

impl<V: millpond::rdd::Value + Ord + Hash + Sync> Vertex for V {}

/// An edge from the first vertex to the second. Components and triangles ignore its direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Edge<V>(pub V, pub V);
