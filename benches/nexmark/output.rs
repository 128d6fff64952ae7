//! Where the rows of Millpond's queries go. Nexmark discards them; a checked run collects them.

use std::sync::{Arc, Mutex};

use millpond::prelude::*;
use serde::Serialize;
use serde_json::Value;

use super::Failure;

/// Holds the rows in the order of their batches, or nothing.
pub(crate) struct Output {
    pub(crate) rows: Option<Arc<Mutex<Vec<Value>>>>,
    /// The directory in which each batch commits.
    pub(crate) place: std::path::PathBuf,
}

impl Output {
    pub(crate) fn take<T: Serialize + Send + 'static>(&self, stream: DStream<'_, T>) {
        let rows = self.rows.clone();
        let nothing = stream.try_map_chunks(move |chunk| {
            if let Some(rows) = &rows {
                let values: Vec<_> = chunk.iter().map(serde_json::to_value).collect::<Result<_, _>>()?;
                rows.lock().expect("no panic").extend(values);
            }
            std::hint::black_box(chunk);
            Ok::<_, Failure>(Vec::<u8>::new())
        });
        nothing.sink("out", FileSink::json(&self.place));
    }
}
