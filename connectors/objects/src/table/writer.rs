//! Fences a table, and appends each shipment to it once.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use millpond_connector::cluster::Peers;
use millpond_connector::remedy::SHARED;
use millpond_connector::sink::{Records, SinkStart};
use millpond_connector::source::{ColumnKind, OriginTable};
use millpond_connector::{Error, ErrorKind, Inherited, Result};

use super::keys::Keys;
use super::upsert::Index;
use super::{Commit, DataFile, Layout, Log, Marks, Replaced, UNCOMMITTED_LIMIT_MS, data, now_ms, race};
use crate::files::ObjectFiles;
use crate::format::{Stage, StagedFiles, Table};
use crate::outbox::Outbox;
use crate::parquet::frames;
use crate::shape::Shape;

/// Connects to a table, with a client of its own.
pub(crate) type Open = Box<dyn Fn(&Shape) -> Result<Box<dyn Log>> + Send + Sync>;

pub(crate) struct Writer {
    name: String,
    shape: Result<Shape, Arc<Error>>,
    /// A mirror does not begin with the rows of others.
    refuses_rows: bool,
    /// The table in a database that says which timestamps have no zone, and the shape with its answer.
    origin: Option<(OriginTable, OnceLock<Shape>)>,
    open: Open,
    fenced: Mutex<Option<Fenced>>,
    /// The client of `fenced`, which can be cancelled while that is locked.
    client: Mutex<Option<ObjectFiles>>,
    /// The layout at the last fence.
    layout: Mutex<Option<Layout>>,
    inherited: OnceLock<Arc<Inherited>>,
}

struct Fenced {
    log: Box<dyn Log>,
    writer: String,
    marks: Marks,
    /// Kept after a failed commit, so that each attempt does not leave another copy in the store.
    written: Option<Written>,
    index: Index,
    room_bytes: u64,
}

struct Written {
    last_ms: u64,
    began_ms: i64,
    shape: Shape,
    layout: Layout,
    files: Vec<DataFile>,
    keys: Keys,
    replaced: Replaced,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writer {
    pub(crate) fn new(name: String, shape: Result<Shape>, open: Open) -> Self {
        Writer {
            name,
            shape: shape.map_err(Arc::new),
            refuses_rows: false,
            origin: None,
            open,
            fenced: Mutex::default(),
            client: Mutex::default(),
            layout: Mutex::default(),
            inherited: OnceLock::new(),
        }
    }

    fn shape(&self) -> Result<&Shape> {
        self.shape.as_ref().map_err(|reason| {
            Error::configuration("these records cannot be rows of a table").with_source(Arc::clone(reason))
        })
    }

    pub(super) fn of_mirror(self, refuses_rows: bool, origin: Option<OriginTable>) -> Self {
        Writer { refuses_rows, origin: origin.map(|origin| (origin, OnceLock::new())), ..self }
    }

    /// Returns the shape from which new columns are made.
    fn new_shape(&self) -> Result<&Shape> {
        let (shape, Some((origin, typed))) = (self.shape()?, &self.origin) else { return self.shape() };
        if let Some(typed) = typed.get() {
            return Ok(typed);
        }
        let columns = origin.describe()?.into_iter().flat_map(|table| table.columns);
        let shape = shape
            .with_local_timestamps(columns.filter(|of| of.kind == ColumnKind::LocalTimestamp).map(|of| of.name))?;
        Ok(typed.get_or_init(|| shape))
    }

    /// Like [`Table::fence`]. `staged_ms` returns the newest batch that is staged. With `may_be_new`, the table need not have earlier ones.
    pub(super) fn fence_after(
        &self,
        start: &SinkStart,
        task: u32,
        staged_ms: &dyn Fn() -> Result<u64>,
        outbox: Option<&Outbox>,
        may_be_new: bool,
    ) -> Result<()> {
        self.cancel();
        self.inherited.get_or_init(|| start.inherited());
        let fenced =
            self.take_over(start, task, staged_ms, outbox, may_be_new).map_err(|error| error.context(&self.name))?;
        *lock(&self.client) = Some(fenced.log.files().clone());
        *lock(&self.fenced) = Some(fenced);
        Ok(())
    }

    fn take_over(
        &self,
        start: &SinkStart,
        task: u32,
        staged_ms: &dyn Fn() -> Result<u64>,
        outbox: Option<&Outbox>,
        may_be_new: bool,
    ) -> Result<Fenced> {
        let writer_in = |application: &String| format!("millpond/{application}/{}", start.name);
        let (shape, writer, peers) = (self.new_shape()?, writer_in(&start.application), start.shared.get::<Peers>());
        let mut log = (self.open)(shape)?;
        let marks = race(&log.files().clone(), || {
            log.refresh()?;
            *lock(&self.layout) = Some(log.layout(shape)?);
            let has_rows = !shape.key.is_empty() && !log.live_files()?.is_empty();
            let before = log.marks(&writer);
            start.check_epoch(before.epoch)?;
            // Read after the table: the last owner may still commit, and it stages before it appends.
            let staged_ms = staged_ms()?;
            // Nothing is staged before the first fence.
            if staged_ms > 0 && before.fence == 0 && !may_be_new {
                return Err(lost(&writer));
            }
            let is_first =
                peers.ids().iter().chain([&start.application]).all(|id| log.marks(&writer_in(id)).fence == 0);
            if self.refuses_rows && has_rows && is_first {
                return Err(Error::configuration(format!(
                    "the table has rows, and those that the source lacks would stay for good. Empty it, or keep them with {SHARED}"
                )));
            }
            let known_fences = outbox.map_or(Ok(u64::MAX), |outbox| outbox.fences())?;
            if before.batch_ms > staged_ms || before.fence > known_fences {
                return Err(newer(&writer));
            }
            let marks = Marks { epoch: before.epoch.max(start.epoch), fence: before.fence + 1, ..before };
            if let Some(outbox) = outbox.filter(|_| marks.fence > known_fences) {
                outbox.set_fences(marks.fence)?;
            }
            Ok(log
                .commit(&Commit {
                    writer: &writer,
                    marks,
                    shape,
                    files: &[],
                    replaced: &Replaced::new(),
                    may_add_again: start.accepts_change(),
                })?
                .then_some(marks))
        })?;
        let room_bytes = crate::shipper::object_room(start);
        if task == 0 {
            log.start_upkeep(&writer, marks.fence, room_bytes)?;
        }
        Ok(Fenced { log, writer, marks, written: None, index: Index::default(), room_bytes })
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Table for Writer {
    fn name(&self) -> &str {
        &self.name
    }

    fn description(&self) -> Result<Arc<[u8]>> {
        Ok(self.shape()?.description())
    }

    fn files(&self) -> Result<ObjectFiles> {
        Ok((self.open)(self.new_shape()?).map_err(|error| error.context(&self.name))?.files().clone())
    }

    fn check_columns(&self) -> Result<()> {
        let shape = self.new_shape()?;
        let layout = (self.open)(shape).and_then(|mut log| log.refresh().and_then(|()| log.layout(shape)));
        layout.map(drop).map_err(|error| error.context(&self.name))
    }

    fn check(&self, records: &Records) -> Result<()> {
        let (shape, layout) = (self.shape()?, lock(&self.layout));
        let (fields, non_empty) =
            layout.as_ref().map_or((&shape.fields, &[][..]), |layout| (&layout.fields, &layout.non_empty));
        let has_cut_keys = self.inherited.get().is_some_and(|inherited| inherited.has_older_rows());
        shape.check(records, fields, non_empty, has_cut_keys).map_err(|error| error.context(&self.name))
    }

    fn fence(&self, start: &SinkStart, task: u32, stage: &Stage<'_>) -> Result<()> {
        let staged_ms = || Ok((stage.cursor)()?.map_or(0, |cursor| cursor.batch.as_ms()));
        self.fence_after(start, task, &staged_ms, stage.outbox, false)
    }

    fn append(&self, batches_ms: RangeInclusive<u64>, staged: StagedFiles<'_>) -> Result<()> {
        let mut fenced = lock(&self.fenced);
        let fenced = fenced.as_mut().ok_or_else(|| Error::new(ErrorKind::Stopped, "the table sink has stopped"))?;
        fenced.append(&batches_ms, staged).map_err(|error| error.context(&self.name))
    }

    fn cancel(&self) {
        if let Some(client) = lock(&self.client).take() {
            client.cancel();
        }
        *lock(&self.fenced) = None;
    }
}

impl Fenced {
    fn append(&mut self, batches_ms: &RangeInclusive<u64>, staged: StagedFiles<'_>) -> Result<()> {
        if self.has(batches_ms)? {
            return Ok(());
        }
        let last_ms = *batches_ms.end();
        let mut written = match self.written.take() {
            Some(written) if written.last_ms == last_ms && self.accepts(&written)? => written,
            _ => {
                let mut files = (0..staged.count).map(staged.read);
                let Some(first) = files.next().transpose()? else { return Ok(()) };
                let (shape, began_ms) = (Shape::from_description(frames(&first).next().unwrap_or_default())?, now_ms());
                let layout = self.layout(&shape)?;
                let (files, keys) =
                    data::write(&*self.log, &shape, &layout, std::iter::once(Ok(first)).chain(files), self.room_bytes)?;
                Written { last_ms, began_ms, shape, layout, files, keys, replaced: Replaced::new() }
            }
        };
        millpond_connector::failpoints::reach(crate::failpoint::TABLE_FILES_WRITTEN);
        written.files.iter().try_for_each(|file| data::check_exists(self.log.files(), &file.path))?;
        let committed = race(&self.log.files().clone(), || {
            if self.has(batches_ms)? {
                return Ok(Some(()));
            }
            if !self.accepts(&written)? {
                return Err(Error::new(ErrorKind::Retry, "new files are out of date, and are written again"));
            }
            self.index.replace(&mut *self.log, &written.layout, &written.keys, &mut written.replaced)?;
            let marks = Marks { batch_ms: last_ms, ..self.marks };
            let commit = Commit {
                writer: &self.writer,
                marks,
                shape: &written.shape,
                files: &written.files,
                replaced: &written.replaced,
                may_add_again: false,
            };
            Ok(self.log.commit(&commit)?.then_some(()))
        });
        self.written = committed.is_err().then_some(written);
        committed
    }

    /// Reads the commits that this writer has missed, and returns whether the table has these batches.
    fn has(&mut self, batches_ms: &RangeInclusive<u64>) -> Result<bool> {
        self.log.refresh()?;
        let (writer, found) = (&self.writer, self.log.marks(&self.writer));
        if found.epoch > self.marks.epoch || found.fence > self.marks.fence {
            let what = format!("another process has taken over `{writer}` with epoch {}, and continues", found.epoch);
            return Err(Error::new(ErrorKind::TakenOver, what));
        }
        if found.fence < self.marks.fence {
            return Err(lost(writer));
        }
        if found.batch_ms != *batches_ms.end() && found.batch_ms >= *batches_ms.start() {
            return Err(newer(writer));
        }
        Ok(found.batch_ms == *batches_ms.end())
    }

    fn accepts(&self, written: &Written) -> Result<bool> {
        let is_recent = now_ms() - written.began_ms < UNCOMMITTED_LIMIT_MS;
        Ok(is_recent && self.layout(&written.shape)? == written.layout)
    }

    fn layout(&self, shape: &Shape) -> Result<Layout> {
        self.log.layout(shape).map_err(|reason| {
            Error::new(ErrorKind::Restore, "the table was changed, and cannot take the staged rows").with_source(reason)
        })
    }
}

fn newer(writer: &str) -> Error {
    let what = format!(
        "the table has commits of `{writer}` that this pipeline has not made: its directory is new, or an older copy. Restore the \
         newest copy, or give the sink another name to append anyway"
    );
    Error::new(ErrorKind::Restore, what)
}

fn lost(writer: &str) -> Error {
    let what = format!(
        "the table has lost the commits of `{writer}`: it was deleted, or is another one. Restore it or correct its address. To \
         begin a new table, give the sink another name"
    );
    Error::new(ErrorKind::Restore, what)
}
