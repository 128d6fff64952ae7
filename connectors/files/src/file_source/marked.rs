//! Turns malformed records into ordinary ones, for a source whose parser is the next operator, as in Python.

use std::sync::Arc;

use super::FileSource;
use millpond_connector::error::Result;
use millpond_connector::source::{MalformedRecord, SourceOutput, SourcePartition};

pub(super) type Marker<T> = fn(MalformedRecord) -> T;

/// Methods of `FileSource` for extensions.
#[easy_ext::ext(FileSourceMarked)]
impl<T> FileSource<T> {
    /// Yields `marker`'s result for each malformed record, including faults of whole files. Call it after choosing the decoder.
    pub fn mark_malformed(self, marker: fn(MalformedRecord) -> T) -> Self {
        FileSource { marker: Some(marker), ..self }
    }
}

pub(super) fn wrap<T: 'static>(
    partition: Arc<dyn SourcePartition<T>>,
    marker: Option<Marker<T>>,
) -> Arc<dyn SourcePartition<T>> {
    match marker {
        Some(marker) => Arc::new(Marked(partition, marker)),
        None => partition,
    }
}

/// Wraps a partition, or its output.
struct Marked<I, T>(I, Marker<T>);

impl<T> SourcePartition<T> for Marked<Arc<dyn SourcePartition<T>>, T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        self.0.compute(&mut Marked(out, self.1))
    }

    fn records(&self) -> u64 {
        self.0.records()
    }
}

impl<T> SourceOutput<T> for Marked<&mut dyn SourceOutput<T>, T> {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        self.0.records(chunk)
    }

    fn legacy(&self) -> std::sync::Arc<millpond_connector::Legacy> {
        self.0.legacy()
    }

    fn screens(&self) -> bool {
        self.0.screens()
    }

    fn admits(&mut self, record: &dyn Fn() -> MalformedRecord) -> bool {
        self.0.admits(record)
    }

    fn wants_malformed(&self) -> bool {
        true
    }

    fn malformed(&mut self, record: MalformedRecord) -> Result<()> {
        self.0.records(vec![self.1(record)])
    }

    fn skipped(&mut self, count: u64, first: &str) {
        self.0.skipped(count, first);
    }
}
