//! Runs a pipeline in a test: uses the real pipeline function, replaces sources and sinks by name, and advances batches
//! manually.

mod results;
mod schedules;
mod ticks;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millpond::source::FedRecord;
use millpond::{BatchTime, Builder, Graph, Result, Running, StreamingContext};
use millpond_engine::testing::{Feed, TestHooks};
use serde::Serialize;
use serde_json::Value;
use tempfile::TempDir;

pub use self::schedules::compare_schedules;
use crate::{Collection, ManualClock, OutputBatches};

/// Maximum time to wait for a batch before the test fails.
const LIMIT: Duration = Duration::from_secs(60);

/// Kind of the sources that the test feeds, as sinks see it.
const FED: &str = "fed";

/// The function that defines the pipeline.
type Pipeline = Box<dyn Fn(&Graph<'_>) -> Result<()>>;

/// Key and value of a record, each if present.
pub type KeyValue = (Option<Vec<u8>>, Option<Vec<u8>>);

/// Runs a pipeline under test, without a broker, a real clock or waiting.
///
/// The test feeds the sources by name. Records go through the source's own decoder: text for `utf8()` and lines, JSON
/// for `json()` ([`json`](crate::json) makes it from your types). The output of every sink is collected. A `QueueSource`
/// is an exception: it reads its queue, and must be `replayable()`.
///
/// A test that feeds a name that is no source, or a source without a decoder, fails with an error that names it.
///
/// ```
/// use millpond::prelude::*;
/// use millpond_testkit::TestPond;
///
/// fn pipeline(graph: &Graph) -> millpond::Result<()> {
///     graph
///         .source("lines", FileSource::directory("/var/spool/lines"))
///         .flat_map(|line| line.split_whitespace().map(String::from).collect::<Vec<_>>())
///         .map(|word| (word, 1_u64))
///         .update_active_by_key("counts", |ones, total| Some(total.unwrap_or(0) + ones.sum()))
///         .sink("counts-out", FileSink::json("/var/spool/counts"));
///     Ok(())
/// }
///
/// let mut pond = TestPond::new(pipeline);
/// pond.feed("lines", ["a b a"]).tick();
/// assert_eq!(pond.output("counts-out"), [("a", 2), ("b", 1)]);
/// pond.crash();
/// pond.feed("lines", ["a"]).tick();
/// assert_eq!(pond.new_output("counts-out"), [("a", 3)]);
///
/// // The same in one line, with a crash after each batch:
/// let counts = TestPond::new(pipeline).crash_after_each_batch().input("lines", [["a b a"], ["a"]]).run("counts-out");
/// assert_eq!(counts, [vec![("a", 2), ("b", 1)], vec![("a", 3)]]);
/// ```
pub struct TestPond {
    pipeline: Pipeline,
    settings: Box<dyn Fn(Builder) -> Builder>,
    directory: TempDir,
    clock: Arc<ManualClock>,
    feed: Feed,
    collection: Collection,
    interval: Duration,
    running: Option<Running>,
    /// The newest committed batch.
    newest: BatchTime,
    crashes: bool,
    replays: bool,
    /// Input of the next batches, by source.
    input: BTreeMap<String, VecDeque<Vec<FedRecord>>>,
    /// Sources fed since the last batch.
    fed: BTreeSet<String>,
    /// Number of values already returned by sink.
    shown: BTreeMap<String, usize>,
}

impl TestPond {
    /// Creates a pond for a pipeline, with a temporary directory, a manual clock at 0 and batches of 1 second.
    ///
    /// # Panics
    /// If the pipeline cannot be opened or started.
    #[track_caller]
    pub fn new(pipeline: impl Fn(&Graph<'_>) -> Result<()> + 'static) -> Self {
        TestPond::with(pipeline, |builder| builder)
    }

    /// Like [`new`](TestPond::new), with the clock at `start_ms`. For pipelines that compare the times of records with the clock,
    /// as [`event_time`](millpond::DStream::event_time) does.
    ///
    /// # Panics
    /// If the pipeline cannot be opened or started.
    ///
    /// ```
    /// use millpond::{event::Watermarks, prelude::*};
    /// use millpond_testkit::{TestPond, json};
    ///
    /// let noon_ms = 1_714_996_800_000;
    /// let mut pond = TestPond::starting_at(noon_ms, |graph| {
    ///     let visits = graph.source("visits", FileSource::directory("/in").json::<(String, u64)>());
    ///     visits
    ///         .event_time("time", |(_, at_ms)| *at_ms, Watermarks::ascending().stand_still())
    ///         .map(|(page, _)| (page, 1_u64))
    ///         .tumbling(minutes(1))
    ///         .reduce("visits-per-minute", |a, b| a + b)
    ///         .map(|((page, _window), visits)| (page, visits))
    ///         .sink("out", FileSink::json("/out"));
    ///     Ok(())
    /// });
    /// pond.feed("visits", [json(("home", noon_ms)), json(("home", noon_ms + 59_999)), json(("home", noon_ms + 60_000))]);
    /// assert_eq!(pond.tick().output("out"), [("home", 2)]);
    /// ```
    #[track_caller]
    pub fn starting_at(start_ms: u64, pipeline: impl Fn(&Graph<'_>) -> Result<()> + 'static) -> Self {
        TestPond::create(start_ms, pipeline, |builder| builder)
    }

    /// Like [`new`](TestPond::new), with custom settings. The batch interval must stay one second.
    ///
    /// # Panics
    /// If the pipeline cannot be opened or started.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let pipeline = |graph: &Graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # };
    /// let pond = TestPond::with(pipeline, |builder| builder.checkpoint_interval(seconds(2)));
    /// ```
    #[track_caller]
    pub fn with(
        pipeline: impl Fn(&Graph<'_>) -> Result<()> + 'static,
        settings: impl Fn(Builder) -> Builder + 'static,
    ) -> Self {
        TestPond::create(0, pipeline, settings)
    }

    #[track_caller]
    fn create(
        start_ms: u64,
        pipeline: impl Fn(&Graph<'_>) -> Result<()> + 'static,
        settings: impl Fn(Builder) -> Builder + 'static,
    ) -> Self {
        let mut pond = TestPond {
            pipeline: Box::new(pipeline),
            settings: Box::new(settings),
            directory: tempfile::tempdir()
                .unwrap_or_else(|error| panic!("cannot create a temporary directory: {error}")),
            clock: Arc::new(ManualClock::at_ms(start_ms)),
            feed: Feed::new(),
            collection: Collection::new(),
            interval: Duration::from_secs(1),
            running: None,
            newest: BatchTime::from_ms(start_ms),
            crashes: false,
            replays: false,
            input: BTreeMap::new(),
            fed: BTreeSet::new(),
            shown: BTreeMap::new(),
        };
        if let Err(error) = pond.start() {
            panic!("cannot start the pipeline: {error}");
        }
        pond
    }

    /// Opens and starts the pipeline in the pond's directory, like an operator after a crash. [`tick`](TestPond::tick)
    /// calls it if necessary.
    ///
    /// # Errors
    /// The errors of `open` and `start`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.crash();
    /// pond.start()?;
    /// assert!(pond.running().is_some());
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn start(&mut self) -> Result<()> {
        if self.running.is_some() {
            return Ok(());
        }
        let collection = self.collection.clone();
        let hooks = TestHooks {
            feed: Some(self.feed.clone()),
            sinks: Some(Box::new(move |_| Some(Box::new(collection.sink())))),
            replays: self.replays,
            ..TestHooks::default()
        };
        let builder = StreamingContext::builder("pond")
            .show_keys()
            .directory(self.directory.path())
            .batch_interval(self.interval)
            .clock(self.clock.clone())
            .verify_in_background(false)
            .test_hooks(hooks);
        let context = (self.settings)(builder).open(|graph| (self.pipeline)(graph))?;
        self.running = Some(context.start()?);
        Ok(())
    }

    /// Feeds records to the named source. The batch of the next tick contains them.
    ///
    /// # Panics
    /// If the source is a `QueueSource`. Push into its queue instead.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first", "second"]).tick();
    /// assert_eq!(pond.output("out"), ["first", "second"]);
    /// ```
    #[track_caller]
    pub fn feed<R: Into<FedRecord>>(&mut self, source: &str, records: impl IntoIterator<Item = R>) -> &mut Self {
        self.feed.feed(source, records.into_iter().map(Into::into));
        self.fed.insert(source.to_owned());
        self
    }

    /// Feeds a batch of records to the named source at each of the next ticks. [`run`](TestPond::run) runs them all.
    ///
    /// `[[""; 0]]` is one batch without records, for a source that has to stay idle.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.input("lines", [vec!["first"], vec![], vec!["second"]]);
    /// assert_eq!(pond.run("out"), [vec!["first"], vec![], vec!["second"]]);
    /// ```
    pub fn input<R: Into<FedRecord>>(
        &mut self,
        source: &str,
        batches: impl IntoIterator<Item = impl IntoIterator<Item = R>>,
    ) -> &mut Self {
        let batches = batches.into_iter().map(|batch| batch.into_iter().map(Into::into).collect());
        self.input.entry(source.to_owned()).or_default().extend(batches);
        self
    }

    /// Computes committed batches again after a crash, as the first start after an upgrade from a
    /// release without results does.
    pub fn replaying(&mut self) -> &mut Self {
        self.replays = true;
        self
    }

    /// Crashes after each batch from now on, like [`crash`](TestPond::crash). The next tick recovers.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.crash_after_each_batch().feed("lines", ["first"]).tick();
    /// assert!(pond.running().is_none());
    /// pond.tick(); // recovers
    /// assert_eq!(pond.output("out"), ["first"]);
    /// ```
    pub fn crash_after_each_batch(&mut self) -> &mut Self {
        self.crashes = true;
        self
    }

    /// Runs all batches of [`input`](TestPond::input), and returns what the named sink has committed for each.
    ///
    /// # Panics
    /// If there is no such sink, if a source of the pipeline has no input, or if a batch fails or takes longer than a
    /// minute.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// use millpond_testkit::{TestPond, json};
    ///
    /// fn pipeline(graph: &Graph) -> millpond::Result<()> {
    ///     let orders = graph.source("orders", FileSource::directory("/orders").json::<(u32, f64)>());
    ///     let names = graph.source("customers", FileSource::directory("/customers").json::<(u32, String)>());
    ///     names.join(orders).map(|(_, order)| order).sink("named", FileSink::json("/named"));
    ///     Ok(())
    /// }
    ///
    /// let mut pond = TestPond::new(pipeline);
    /// pond.input("orders", [[json((7, 9.5))]]).input("customers", [[json((7, "ann")), json((8, "bob"))]]);
    /// assert_eq!(pond.run("named"), [[("ann", 9.5)]]);
    /// ```
    #[track_caller]
    pub fn run(&mut self, sink: &str) -> OutputBatches<Value> {
        self.check_sink(sink);
        let first = self.next_batch();
        while self.input.values().any(|batches| !batches.is_empty()) {
            self.tick();
            self.check_input();
        }
        self.output_since(first, sink)
    }

    /// Panics if a source waits for input that the test does not give.
    #[track_caller]
    fn check_input(&self) {
        for (source, kind) in self.collection.sources() {
            let is_fed = kind == FED && !self.input.contains_key(&source);
            assert!(!is_fed, "source `{source}` has no input: add `.input(\"{source}\", ..)` before `run`");
        }
    }

    #[track_caller]
    fn check_sink(&self, sink: &str) {
        let sinks = self.collection.sinks();
        assert!(sinks.iter().any(|known| known == sink), "the pipeline has no sink `{sink}`, only {}", names(&sinks));
    }

    /// Returns the time of the batch that the next tick commits.
    pub(crate) fn next_batch(&self) -> BatchTime {
        let planned = self.running.as_ref().map_or(self.newest, |running| running.progress().planned);
        planned + self.interval
    }

    /// Stops the pipeline like a crash, as far as possible within one process: nothing more is flushed, written or
    /// committed, and memory is dropped. The next tick recovers.
    ///
    /// To kill a real process, use `millpond-chaos`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first"]).tick().crash().feed("lines", ["second"]).tick();
    /// assert_eq!(pond.output("out"), ["first", "second"]);
    /// ```
    pub fn crash(&mut self) -> &mut Self {
        // A failed context has already stopped.
        let _ = self.end(Running::stop);
        self
    }

    /// Stops the pipeline gracefully: processes everything, and writes a last checkpoint.
    ///
    /// # Errors
    /// If the graceful stop fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.stop_gracefully()?;
    /// assert!(pond.running().is_none());
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn stop_gracefully(&mut self) -> Result<()> {
        self.end(Running::stop_gracefully)
    }

    fn end(&mut self, stop: fn(&Running) -> Result<()>) -> Result<()> {
        let stopped = self.running.as_ref().map_or(Ok(()), stop);
        self.running = None;
        stopped
    }
}

impl Drop for TestPond {
    fn drop(&mut self) {
        // The directory is deleted next, so nothing may still write to it.
        self.crash();
    }
}

/// Creates a record with a value in JSON, for sources that decode JSON.
///
/// # Panics
/// If the value has no JSON form, for example a map whose keys are not strings.
///
/// ```
/// use millpond_testkit::json;
///
/// assert_eq!(json(("ann", 7)).value.as_deref(), Some(br#"["ann",7]"#.as_slice()));
/// ```
pub fn json(value: impl Serialize) -> FedRecord {
    match serde_json::to_vec(&value) {
        Ok(json) => FedRecord { value: Some(json), ..FedRecord::default() },
        Err(error) => panic!("a `{}` has no JSON form: {error}", std::any::type_name_of_val(&value)),
    }
}

/// Lists names for a message.
fn names(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}
