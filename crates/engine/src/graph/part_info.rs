//! The pipeline as data: what [`Running::graph`](crate::Running::graph) returns.

use std::sync::Arc;

/// A named part of a pipeline: a source, an operator or a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartInfo {
    /// The name that the program gave it.
    pub name: Arc<str>,
    /// What it is: `kafka source`, `map_with_state`, `sink`.
    pub kind: String,
    /// The parameters that affect its output, as the checkpoint stores them.
    pub parameters: String,
    /// Names of the parts that it reads from. Operators without a name in between are omitted.
    pub upstream: Vec<Arc<str>>,
}

impl PartInfo {
    pub(crate) fn is_source(&self) -> bool {
        self.kind.ends_with("source")
    }

    pub(crate) fn is_sink(&self) -> bool {
        self.kind == "sink"
    }
}
