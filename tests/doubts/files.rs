//! The doubts of files, sockets and pushes.

use millpond::prelude::*;

use crate::support::batches;

pub(crate) fn addresses(graph: &Graph<'_>, out: FileSink) {
    graph.source("in", batches(&[&[1_u64], &[2], &[3]])).map(|number| format!("{number}\t\\\nRoad")).sink("out", out);
}
