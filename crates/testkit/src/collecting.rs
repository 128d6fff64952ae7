//! A transactional sink that collects committed output in memory. The output survives a crash of the context.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond::sink::{Cursor, EncodedSink, Guarantee, Json, Records, Sink, SinkStart, SourcePositions, ValueOnly};
use millpond::{BatchTime, Error, ErrorKind, Result};
use millpond_connector::cluster::Task;

/// The committed output of one batch.
#[derive(Clone, Debug, PartialEq)]
pub struct Collected {
    /// The batch time.
    pub batch: BatchTime,
    /// The values before encoding, as JSON. Only set if a test replaces the sink.
    pub values: Vec<serde_json::Value>,
    /// The records after encoding.
    pub records: Vec<CollectedRecord>,
}

/// A committed record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CollectedRecord {
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Option<Vec<u8>>,
    /// The headers.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// The timestamp, if the pipeline has set one.
    pub timestamp_ms: Option<u64>,
}

/// The committed output of [`CollectingSink`]s, by sink name. Clones share it: keep one to read the output, and to keep
/// it across a crash.
#[derive(Clone, Debug, Default)]
pub struct Collection {
    sinks: Arc<Mutex<BTreeMap<String, Place>>>,
}

#[derive(Debug, Default)]
struct Place {
    committed: Vec<Collected>,
    cursor: Option<Cursor>,
    /// Number of fences. Sinks of earlier incarnations are rejected.
    epoch: u64,
    next_commit_fails: bool,
    /// The cursor that readers see instead of the real one, until the next fence.
    shown: Option<Option<Cursor>>,
    /// Names and kinds of the pipeline's sources, known from the first batch on.
    sources: Vec<(String, &'static str)>,
}

impl Collection {
    /// Creates an empty collection.
    ///
    /// ```
    /// assert!(millpond_testkit::Collection::new().committed("out").is_empty());
    /// ```
    pub fn new() -> Self {
        Collection::default()
    }

    /// Creates a sink that commits to this collection.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// use millpond_testkit::Collection;
    ///
    /// let collection = Collection::new();
    /// # let directory = tempfile::tempdir().unwrap();
    /// let context = StreamingContext::builder("copy").directory(directory.path().join("copy")).open(|graph| {
    ///     graph.source("lines", FileSource::directory(directory.path())).sink("out", collection.sink());
    ///     Ok(())
    /// })?;
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn sink(&self) -> CollectingSink {
        CollectingSink {
            collection: self.clone(),
            name: String::new(),
            task: None,
            epoch: 0,
            begun: None,
            staged: None,
        }
    }

    /// Returns the output of the named sink by batch. Batches without output are omitted.
    ///
    /// In a cluster with several tasks, each has a sink of its own: the name of that of task 3 ends with `/3`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.feed("lines", ["first"]).tick().tick().feed("lines", ["second"]).tick();
    /// let batches: Vec<u64> = pond.collection().committed("out").iter().map(|batch| batch.batch.as_ms()).collect();
    /// assert_eq!(batches, [1000, 3000]);
    /// ```
    pub fn committed(&self, name: &str) -> Vec<Collected> {
        self.lock().get(name).map_or_else(Vec::new, |place| place.committed.clone())
    }

    /// Returns the committed cursor of the named sink.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.tick();
    /// assert_eq!(pond.collection().cursor("out").unwrap().batch, BatchTime::from_ms(1000));
    /// ```
    pub fn cursor(&self, name: &str) -> Option<Cursor> {
        self.lock().get(name)?.cursor.clone()
    }

    /// Deletes everything that the named sink has committed, including its cursor, like an operator who deletes a
    /// topic.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.tick().crash();
    /// pond.collection().lose("out");
    /// assert!(pond.start().is_err(), "the application has committed to this sink before");
    /// ```
    pub fn lose(&self, name: &str) {
        self.lock().remove(name);
    }

    /// Makes the next commit of the named sink fail without committing anything, like an unavailable server.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.collection().fail_next_commit("out");
    /// pond.feed("lines", ["first"]).tick();
    /// assert_eq!(pond.output("out"), ["first"]);
    /// assert_eq!(pond.progress().unwrap().recoveries, 1);
    /// ```
    pub fn fail_next_commit(&self, name: &str) {
        self.lock().entry(name.to_owned()).or_default().next_commit_fails = true;
    }

    /// Makes readers of the named sink see this cursor until the sink is fenced, like a broker that has decided a
    /// transaction but not written its markers yet.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// let before = pond.tick().collection().cursor("out");
    /// pond.tick().crash();
    /// pond.collection().show_until_fenced("out", before);
    /// pond.start()?; // the fence returns the real cursor
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn show_until_fenced(&self, name: &str, cursor: Option<Cursor>) {
        self.lock().entry(name.to_owned()).or_default().shown = Some(cursor);
    }

    /// Returns the names of the sinks that have been opened.
    pub(crate) fn sinks(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    /// Returns the names and kinds of the pipeline's sources, or none before the first batch.
    pub(crate) fn sources(&self) -> Vec<(String, &'static str)> {
        self.lock()
            .values()
            .find(|place| !place.sources.is_empty())
            .map_or_else(Vec::new, |place| place.sources.clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Place>> {
        self.sinks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A transactional in-memory sink.
#[derive(Debug)]
pub struct CollectingSink {
    collection: Collection,
    name: String,
    /// `None` outside of a cluster.
    task: Option<Task>,
    epoch: u64,
    begun: Option<Collected>,
    staged: Option<Cursor>,
}

impl CollectingSink {
    /// Returns the name under which the output is kept.
    fn place(&self, start: &SinkStart) -> String {
        match &self.task {
            Some(task) if task.count > 1 => format!("{}/{}", start.name, task.number),
            _ => start.name.clone(),
        }
    }

    fn check_epoch(&self, sinks: &BTreeMap<String, Place>) -> Result<()> {
        // In a cluster, the fence may be that of a process that has lost the task. A recovery finds out who owns it.
        let kind = if self.task.is_some() { ErrorKind::Retry } else { ErrorKind::Restore };
        match sinks.get(&self.name) {
            Some(place) if place.epoch != self.epoch => Err(Error::new(
                kind,
                format!("sink `{}` was fenced: a newer incarnation commits to the collection", self.name),
            )),
            _ => Ok(()),
        }
    }
}

/// Stores each record as JSON.
impl<T: serde::Serialize> EncodedSink<T, ValueOnly> for CollectingSink {
    type Sink = Self;
    type Encoder = Json;

    fn into_parts(self) -> (Self, Json) {
        (self, Json)
    }
}

impl Sink for CollectingSink {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "in-memory collection".into()
    }

    fn join(&mut self, task: &Task) {
        self.task = Some(task.clone());
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.name = self.place(start);
        let shown = self.collection.lock().get(&self.name).and_then(|place| place.shown.clone());
        Ok(shown.unwrap_or_else(|| self.collection.cursor(&self.name)))
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.name = self.place(start);
        let mut sinks = self.collection.lock();
        let place = sinks.entry(self.name.clone()).or_default();
        place.epoch += 1;
        place.shown = None;
        self.epoch = place.epoch;
        (self.begun, self.staged) = (None, None);
        Ok(place.cursor.clone())
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        let mut sinks = self.collection.lock();
        self.check_epoch(&sinks)?;
        if let Some(place) = sinks.get_mut(&self.name) {
            place.sources = positions.iter().map(|source| (source.source.clone(), source.kind)).collect();
        }
        self.begun = Some(Collected { batch, values: Vec::new(), records: Vec::new() });
        Ok(())
    }

    fn write(&mut self, _: BatchTime, records: Records) -> Result<()> {
        let begun = self.begun.as_mut().ok_or_else(|| Error::new(ErrorKind::Restart, "`write` requires `begin`"))?;
        begun.values.extend_from_slice(records.values());
        begun.records.extend(records.iter().map(|record| CollectedRecord {
            key: record.key().map(<[u8]>::to_vec),
            value: record.value().map(<[u8]>::to_vec),
            headers: record.headers().map(|(name, value)| (name.to_owned(), value.map(<[u8]>::to_vec))).collect(),
            timestamp_ms: record.timestamp_ms(),
        }));
        Ok(())
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.staged = Some(cursor.clone());
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        // Held until the commit is complete, so that no fence comes between the check and the commit.
        let mut sinks = self.collection.lock();
        self.check_epoch(&sinks)?;
        let (Some(begun), Some(cursor)) = (self.begun.take(), self.staged.take()) else {
            return Err(Error::new(ErrorKind::Restart, "`commit` requires `begin` and `prepare`"));
        };
        let place = sinks.entry(self.name.clone()).or_default();
        if std::mem::take(&mut place.next_commit_fails) {
            return Err(Error::new(ErrorKind::Retry, "the test made this commit fail"));
        }
        if !begun.records.is_empty() {
            place.committed.push(begun);
        }
        place.cursor = Some(cursor);
        Ok(())
    }

    fn abort(&mut self) -> Result<()> {
        (self.begun, self.staged) = (None, None);
        Ok(())
    }
}
