//! [`DeltaSink`]: appends to a table of Delta Lake, by its protocol (`PROTOCOL.md` of delta-io/delta).
//!
//! - `actions` is what commits consist of, and `paths` how files are named
//! - `snapshot` reads and extends the log, `replay` interprets it, and `checkpoint` has its summaries, which consist of `rows`
//! - `protocol` decides whether a table can be written, and `plan` how
//! - `upkeep` compacts, writes checkpoints and deletes old files, on a thread of its own

mod actions;
mod checkpoint;
mod interval;
mod paths;
mod plan;
mod protocol;
mod replay;
mod rows;
mod snapshot;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use millpond_connector::files::FileStore;
use millpond_connector::sink::{EncodeTexts, EncodedSink, MirrorAll, ValueOnly};
use millpond_connector::source::{Origin, TextRow};
use millpond_connector::{Error, ErrorKind, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::snapshot::Snapshot;
use self::upkeep::Upkeep;
use crate::shape::Shape;
use crate::table::database::Place;
use crate::table::scalar::Partition;
use crate::table::writer::Open;
use crate::table::{Commit, Definition, Layout, LiveFile, LiveFiles, Log, Marks, Rest, now_ms, schema, unsupported};
use crate::{ObjectFiles, ObjectSink, Parquet, TableSink};

/// Appends a stream to a Delta table, exactly once. [`TableSink`] has the settings.
///
/// In the background, the sink writes checkpoints, joins its small files, and deletes replaced ones after seven days.
///
/// ```
/// use millpond::prelude::*;
///
/// # let place = tempfile::tempdir().unwrap();
/// let table = place.path().join("orders");
/// let (pusher, source) = millpond::source::channel::<(String, i64)>();
/// let context = StreamingContext::builder("shop").directory(place.path().join("pond")).open(|graph| {
///     let sink = DeltaSink::to(table.as_path()).columns(["shop", "cents"]).partition_by(["shop"]);
///     graph.source("orders", source).sink("lake", sink);
///     Ok(())
/// })?;
/// let running = context.start()?;
/// pusher.push_blocking(("north".into(), 1250))?;
/// running.stop_gracefully()?;
/// assert!(table.join("shop=north").is_dir());
/// # Ok::<(), millpond::Error>(())
/// ```
pub type DeltaSink<T> = TableSink<T, Delta>;

/// The format of a [`DeltaSink`].
#[derive(Clone, Debug)]
pub struct Delta {
    files: ObjectFiles,
    compaction_files: usize,
}

impl<T> TableSink<T, Delta> {
    /// Writes to the table at a URL, at [`ObjectFiles`] with settings, or at a [`Path`](std::path::Path). A mirror of all tables
    /// gets a folder there for each. Does not connect.
    pub fn to(table: impl Into<ObjectFiles>) -> Self {
        TableSink::new(Delta { files: table.into(), compaction_files: 10 })
    }

    /// Number of small files of similar size in a partition at which they are joined. Default: 10. Below 2, nothing is joined.
    pub fn compaction_files(mut self, files: usize) -> Self {
        self.format.compaction_files = files;
        self
    }

    fn folder(&self) -> Folder {
        Folder {
            format: self.format.clone(),
            definition: self.definition.clone(),
            commit_interval: self.commit_interval,
        }
    }
}

impl<T: Serialize + DeserializeOwned + 'static> EncodedSink<T, ValueOnly> for TableSink<T, Delta> {
    type Sink = ObjectSink;
    type Encoder = Parquet<T>;

    fn into_parts(self) -> (ObjectSink, Parquet<T>) {
        let (name, open) = self.folder().opener();
        self.build(name, open)
    }
}

/// Each table gets a folder of its name.
impl MirrorAll for TableSink<TextRow, Delta> {
    type Sink = ObjectSink;

    fn into_mirror_of(self, origin: Arc<dyn Origin>) -> Result<(ObjectSink, EncodeTexts)> {
        let folder = self.folder();
        self.build_all(format!("Delta tables in {}", folder.format.files.root().display()), origin, Box::new(folder))
    }
}

/// The settings of a sink, for the table or the tables in a folder.
#[derive(Clone)]
struct Folder {
    format: Delta,
    definition: Definition,
    commit_interval: Duration,
}

impl Folder {
    fn opener(self) -> (String, Open) {
        let Folder { format: Delta { files, compaction_files }, definition, commit_interval } = self;
        let name = format!("Delta table {}", files.root().display());
        let open = move |shape: &Shape| -> Result<Box<dyn Log>> {
            let (snapshot, definition) = (Snapshot::new(files.separate(), !shape.key.is_empty()), definition.clone());
            Ok(Box::new(DeltaLog { snapshot, definition, compaction_files, commit_interval, upkeep: None }))
        };
        (name, Box::new(open))
    }
}

impl Place for Folder {
    fn table(&self, name: &str) -> (String, Open) {
        let format = Delta { files: self.format.files.below(&paths::escape(name)), ..self.format };
        Folder { format, ..self.clone() }.opener()
    }

    fn staging(&self) -> Result<ObjectFiles> {
        Ok(self.format.files.separate())
    }
}

struct DeltaLog {
    snapshot: Snapshot,
    definition: Definition,
    compaction_files: usize,
    commit_interval: Duration,
    upkeep: Option<Upkeep>,
}

impl DeltaLog {
    fn plan(&self, shape: &Shape) -> Result<(Layout, Vec<Value>)> {
        plan::plan(self.snapshot.version.map(|_| &self.snapshot.state), &self.definition, shape)
    }

    /// Fails if the table has lost a column. It keeps no earlier schemas, so each column is noted as a transaction. Returns
    /// the notes that are missing.
    fn check_columns(&self, commit: &Commit<'_>) -> Result<Vec<(String, u64)>> {
        let (mut columns, state) = (plan::columns(commit.shape)?, &self.snapshot.state);
        let note = |column: &String| format!("millpond-column/{column}");
        let is_noted = |column: &String| state.transactions.contains_key(&note(column));
        let notes = columns.iter().filter(|column| !is_noted(column)).map(|column| (note(column), 1)).collect();
        columns.retain(is_noted);
        if !columns.is_empty() {
            let present = schema::names(&protocol::check(&state.protocol, &state.metadata)?, &|_| true, "");
            columns.retain(|column| !present.contains(column));
        }
        commit.check_dropped(&columns).map(|()| notes)
    }
}

impl Log for DeltaLog {
    fn files(&self) -> &ObjectFiles {
        &self.snapshot.files
    }

    fn refresh(&mut self) -> Result<()> {
        self.snapshot.refresh()
    }

    fn marks(&self, writer: &str) -> Marks {
        self.snapshot.marks(writer)
    }

    fn layout(&self, shape: &Shape) -> Result<Layout> {
        Ok(self.plan(shape)?.0)
    }

    fn new_path(&self, layout: &Layout, partition: &Partition) -> Result<String> {
        paths::data_file(&self.snapshot.state.metadata, layout, partition)
    }

    fn path_beside(&self, path: &str) -> Result<String> {
        paths::beside(&self.snapshot.state.metadata, path)
    }

    fn live_files(&mut self) -> Result<LiveFiles> {
        let state = &mut self.snapshot.state;
        if !state.has_files {
            let what =
                "rows of an upsert are still staged. Start the earlier program once more, and stop it gracefully";
            return Err(Error::new(ErrorKind::Restore, what));
        }
        // The feed would show each row of a file that is written again as a change.
        let mut obstacles = ["delta.appendOnly", "delta.enableChangeDataFeed"].into_iter();
        if let Some(key) = obstacles.find(|key| protocol::is_on(&state.metadata, key)) {
            return Err(unsupported(&format!("`{key}` with an upsert")));
        }
        // Only the upkeep needs them.
        state.removed.clear();
        let live = |add: &Value| LiveFile {
            partition: add["partitionValues"].clone(),
            vector: add["deletionVector"].clone(),
            bytes: add["size"].as_u64().unwrap_or(0),
        };
        Ok(state.added.iter().map(|(path, add)| (path.clone(), live(add))).collect())
    }

    fn vector_folder(&self) -> Option<String> {
        let state = &self.snapshot.state;
        protocol::takes_vectors(&state.protocol, &state.metadata).then(|| paths::vector_folder(&state.metadata))
    }

    fn commit(&mut self, commit: &Commit<'_>) -> Result<bool> {
        let (layout, changes) = self.plan(commit.shape)?;
        let mut all = vec![actions::commit_info("STREAMING UPDATE", commit.replaced.is_empty())];
        all.extend(changes);
        let txn = |(id, version)| json!({"txn": {"appId": id, "version": version, "lastUpdated": now_ms()}});
        all.extend(commit.marks.named(commit.writer).map(txn));
        all.extend(self.check_columns(commit)?.into_iter().map(txn));
        for file in commit.files {
            all.push(actions::add(file, &actions::partition_values(&layout, &file.partition).collect(), true));
        }
        for (path, replacement) in commit.replaced {
            let old = &self.snapshot.state.added[path];
            all.push(actions::remove(old, true));
            all.extend(match &replacement.rest {
                Rest::Nothing => None,
                Rest::File(rest) => Some(actions::add(rest, &old["partitionValues"], true)),
                Rest::Marked { descriptor, rows } => Some(actions::add_again(old, descriptor, *rows)),
            });
        }
        let is_committed = self.snapshot.commit(all)?;
        if let Some(upkeep) = &self.upkeep {
            upkeep.wake();
        }
        Ok(is_committed)
    }

    fn start_upkeep(&mut self, writer: &str, fence: u64, room_bytes: u64) -> Result<()> {
        self.upkeep =
            Some(Upkeep::start(self.files(), writer, fence, self.compaction_files, room_bytes, self.commit_interval)?);
        Ok(())
    }
}
