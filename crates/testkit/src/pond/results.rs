//! What a test reads from a pond: the output of its sinks, the progress, the clock and the directory.

use millpond::{BatchTime, Builder, Progress, Result, Running};
use serde_json::Value;

use super::{KeyValue, TestPond};
use crate::{Collection, ManualClock, Output, OutputBatches};

impl TestPond {
    /// Crashes, and starts again with other settings.
    ///
    /// ```
    /// # fn f(pond: &mut millpond_testkit::TestPond) {
    /// assert!(pond.restart_with(|builder| builder).is_ok());
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`start`](Self::start).
    pub fn restart_with(&mut self, settings: impl Fn(Builder) -> Builder + 'static) -> Result<()> {
        self.settings = Box::new(settings);
        self.crash().start()
    }

    /// Returns everything that the named sink has committed so far, before encoding.
    ///
    /// Compare it with values that have the same serde representation, in any order.
    ///
    /// # Panics
    /// If the pipeline has no such sink.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first", "second"]).tick();
    /// assert_eq!(pond.output("out"), ["second", "first"]);
    /// ```
    #[track_caller]
    pub fn output(&mut self, sink: &str) -> Output {
        self.check_sink(sink);
        let batches = self.collection.committed(sink).into_iter();
        let values: Vec<_> = batches.flat_map(|batch| batch.values).collect();
        self.shown.insert(sink.to_owned(), values.len());
        Output { values }
    }

    /// Returns what the sink has committed since the last call of this method or [`output`](TestPond::output).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first"]).tick();
    /// assert_eq!(pond.new_output("out"), ["first"]);
    /// pond.feed("lines", ["second"]).tick();
    /// assert_eq!(pond.new_output("out"), ["second"]);
    /// ```
    #[track_caller]
    pub fn new_output(&mut self, sink: &str) -> Output {
        let seen = self.shown.get(sink).copied().unwrap_or(0);
        Output { values: self.output(sink).values.split_off(seen) }
    }

    /// Returns the output of each batch from `first` on.
    pub(crate) fn output_since(&self, first: BatchTime, sink: &str) -> OutputBatches<Value> {
        let mut committed = self.collection.committed(sink);
        let mut batches = Vec::new();
        let mut batch = first;
        while batch < self.next_batch() {
            let of_batch = committed.iter_mut().filter(|committed| committed.batch == batch);
            batches.push(of_batch.flat_map(|committed| std::mem::take(&mut committed.values)).collect());
            batch = batch + self.interval;
        }
        OutputBatches::new(batches)
    }

    /// Returns everything that the sink has committed so far, after encoding, as keys and values.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first"]).tick();
    /// assert_eq!(pond.output_bytes("out"), [(None, Some(br#""first""#.to_vec()))]);
    /// ```
    pub fn output_bytes(&self, sink: &str) -> Vec<KeyValue> {
        let batches = self.collection.committed(sink).into_iter();
        batches.flat_map(|batch| batch.records).map(|record| (record.key, record.value)).collect()
    }

    /// Returns the committed output by batch.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first"]).tick();
    /// assert_eq!(pond.collection().committed("out")[0].batch, BatchTime::from_ms(1000));
    /// ```
    pub fn collection(&self) -> &Collection {
        &self.collection
    }

    /// Returns the clock.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// use millpond_connector::clock::Clock;
    /// pond.tick();
    /// assert_eq!(pond.clock().now_ms(), 1000);
    /// ```
    pub fn clock(&self) -> &ManualClock {
        &self.clock
    }

    /// Returns the running context, if there is one.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// assert_eq!(pond.running().unwrap().context_state(), millpond::ContextState::Active);
    /// ```
    pub fn running(&self) -> Option<&Running> {
        self.running.as_ref()
    }

    /// Returns the progress of the running context.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first", "second"]).tick();
    /// assert_eq!(pond.progress().unwrap().records, 2);
    /// ```
    pub fn progress(&self) -> Option<Progress> {
        self.running.as_ref().map(Running::progress)
    }

    /// Returns the pond's directory. It is deleted with the pond.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// assert!(pond.directory().join("log").exists());
    /// ```
    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }
}
