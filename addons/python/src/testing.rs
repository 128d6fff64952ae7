//! What `millpond.testing` puts in place of the clock, the sources and the sinks. It outlives the crashes of a test.

use std::sync::Arc;
use std::time::Duration;

use millpond::extend::testing::{Feed, TestHooks};
use millpond::source::FedRecord;
use millpond::{Builder, Datum};
use millpond_testkit::{Collection, ManualClock};
use pyo3::prelude::*;
use pyo3::types::PyList;

use crate::convert;

/// A key or a value.
type Part = Option<Vec<u8>>;

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Rig {
    clock: Arc<ManualClock>,
    feed: Feed,
    collection: Collection,
}

impl Rig {
    pub(crate) fn attach(&self, builder: Builder) -> Builder {
        let collection = self.collection.clone();
        let hooks = TestHooks {
            feed: Some(self.feed.clone()),
            sinks: Some(Box::new(move |_| Some(Box::new(collection.sink())))),
            ..TestHooks::default()
        };
        builder.clock(self.clock.clone()).verify_in_background(false).test_hooks(hooks)
    }
}

#[pymethods]
impl Rig {
    #[new]
    fn new(start_ms: u64) -> Self {
        Rig { clock: Arc::new(ManualClock::at_ms(start_ms)), feed: Feed::new(), collection: Collection::new() }
    }

    fn set_reachable(&self, source: &str, is_reachable: bool) {
        self.feed.set_reachable(source, is_reachable);
    }

    /// Each record is a key, a value and a timestamp.
    fn feed(&self, source: &str, records: Vec<(Part, Part, u64)>) {
        self.feed
            .feed(source, records.into_iter().map(|(key, value, timestamp_ms)| FedRecord { key, value, timestamp_ms }));
    }

    fn advance(&self, py: Python<'_>, ms: u64) {
        py.detach(|| self.clock.advance(Duration::from_millis(ms)));
    }

    /// Returns the time and the records of each batch that a sink has committed.
    fn output<'py>(&self, py: Python<'py>, sink: &str) -> PyResult<Vec<(u64, Bound<'py, PyList>)>> {
        let batches = self.collection.committed(sink).into_iter().map(|batch| {
            let records =
                batch.records.iter().map(|record| Datum::from_bytes(record.value.as_deref().unwrap_or_default()));
            Ok((batch.batch.as_ms(), convert::list(py, records)?))
        });
        batches.collect()
    }
}
