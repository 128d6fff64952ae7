//! An application on a manual clock, which a test feeds, kills and starts again.

use std::path::PathBuf;
use std::sync::Arc;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond::{Builder, RaisedDoubt, Result, StateBackend};
use millpond_engine::testing::TestHooks;
use millpond_testkit::ManualClock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::harness::Way;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// Later than the times that the system gives to files.
pub(crate) const ZERO_MS: u64 = 4_000_000_000_000;

pub(crate) type Outcome = Result<(Vec<RaisedDoubt>, String)>;

pub(crate) struct App {
    root: TempDir,
    clock: Arc<ManualClock>,
}

impl App {
    pub(crate) fn new() -> Self {
        let app = App { root: TempDir::new().unwrap(), clock: Arc::new(ManualClock::at_ms(ZERO_MS)) };
        std::fs::create_dir(app.path("in")).unwrap();
        app
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path("in").join(name), text).unwrap();
    }

    /// Only a graceful stop makes a checkpoint, so any other start replays everything.
    pub(crate) fn builder(&self, way: Way) -> Builder {
        way.apply(StreamingContext::builder("app"))
            .directory(self.path("pond"))
            .clock(self.clock.clone())
            .state_backend(StateBackend::Memory)
            .partitions(1)
            .log_segment_bytes(1 << 20)
            .checkpoint_interval(minutes(60))
            .test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() })
    }

    pub(crate) fn start(&self, way: Way, pipeline: impl FnOnce(&Graph<'_>, FileSink)) -> Result<Running> {
        let context = self.builder(way).open(|graph| {
            pipeline(graph, FileSink::text(self.path("out")));
            Ok(())
        });
        context?.start()
    }

    pub(crate) fn tick(&self, running: &Running, batches: usize) -> Result<()> {
        (0..batches).try_for_each(|_| {
            let next = running.progress().planned + seconds(1);
            self.clock.advance(seconds(1));
            running.await_committed(next, LIMIT)
        })
    }

    /// Computes some batches, and ends as a kill would. Returns the doubts of this run, and all output.
    pub(crate) fn finish(&self, running: &Running, batches: usize) -> Outcome {
        self.tick(running, batches).and(running.stop())?;
        Ok((running.doubts(), self.output()))
    }

    pub(crate) fn run(&self, way: Way, batches: usize, pipeline: impl FnOnce(&Graph<'_>, FileSink)) -> Outcome {
        self.finish(&self.start(way, pipeline)?, batches)
    }

    pub(crate) fn output(&self) -> String {
        let sorted = |path: PathBuf, prefix: &str| {
            let entries = std::fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap());
            let own = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
            std::collections::BTreeSet::from_iter(own.map(|entry| entry.path()))
        };
        let parts = sorted(self.path("out"), "batch-").into_iter().flat_map(|batch| sorted(batch, "part"));
        parts.map(|part| std::fs::read_to_string(part).unwrap()).collect()
    }
}

/// Returns a source with these batches.
pub(crate) fn batches<T: Clone + Send + Sync + Serialize + DeserializeOwned + 'static>(all: &[&[T]]) -> QueueSource<T> {
    let queue = Queue::new();
    all.iter().for_each(|batch| queue.push(batch.to_vec()));
    QueueSource::one_at_a_time(&queue).partitions(1).replayable()
}
