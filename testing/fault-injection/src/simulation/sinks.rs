//! Transactional in-memory sinks, whose responses are lost and whose commits are delayed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond::sink::{Cursor, Guarantee, Records, Sink, SinkCapabilities, SinkStart, SourcePositions};
use millpond::{BatchTime, Error, ErrorKind, Result};
use millpond_testkit::{CollectingSink, Collection};

use super::scheduler::{self, Scheduler};
use super::{Batch, Outside};

/// The sinks of a run.
pub(super) struct MemorySinks {
    scheduler: Arc<Scheduler>,
    collection: Collection,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Default)]
struct Faults {
    /// One in `once_in` calls fails; 0 means never.
    once_in: u64,
    /// Delayed commits, whose sinks have stopped waiting for a response.
    late: Vec<CollectingSink>,
}

impl MemorySinks {
    /// Creates sinks of which one in `once_in` calls fails.
    pub(super) fn new(scheduler: &Arc<Scheduler>, once_in: u64) -> Self {
        let faults = Arc::new(Mutex::new(Faults { once_in, late: Vec::new() }));
        MemorySinks { scheduler: Arc::clone(scheduler), collection: Collection::new(), faults }
    }
}

impl Outside for MemorySinks {
    fn sink(&self, _: &str) -> Box<dyn Sink> {
        Box::new(UnreliableSink {
            sink: self.collection.sink(),
            collection: self.collection.clone(),
            scheduler: Arc::clone(&self.scheduler),
            faults: Arc::clone(&self.faults),
        })
    }

    fn committed(&self, sink: &str) -> Vec<Batch> {
        let batch = |batch: millpond_testkit::Collected| Batch {
            time_ms: batch.batch.as_ms(),
            values: batch.records.into_iter().map(|record| record.value.unwrap_or_default()).collect(),
        };
        self.collection.committed(sink).into_iter().map(batch).collect()
    }

    fn cursor(&self, sink: &str) -> Option<Cursor> {
        self.collection.cursor(sink)
    }

    fn turn(&self) {
        let late = {
            let mut faults = lock(&self.faults);
            let late = faults.late.len() as u64;
            (late > 0).then(|| faults.late.swap_remove(self.scheduler.below(late) as usize))
        };
        if let Some(mut late) = late {
            let outcome = late.commit();
            self.scheduler.note(|| format!("a late commit arrives: {}", outcome.is_ok()));
        }
    }

    fn heal(&self) {
        lock(&self.faults).once_in = 0;
        while !lock(&self.faults).late.is_empty() {
            self.turn();
        }
    }

    fn left_open(&self) -> Option<String> {
        None
    }
}

fn lock(faults: &Mutex<Faults>) -> MutexGuard<'_, Faults> {
    faults.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A collecting sink behind an unreliable connection.
struct UnreliableSink {
    sink: CollectingSink,
    collection: Collection,
    scheduler: Arc<Scheduler>,
    faults: Arc<Mutex<Faults>>,
}

impl UnreliableSink {
    fn fails(&self) -> bool {
        let once_in = lock(&self.faults).once_in;
        once_in > 0 && self.scheduler.one_in(once_in)
    }

    /// Makes a call, which may fail before it has any effect. The process may die after it.
    fn call<R>(&mut self, what: &str, call: impl FnOnce(&mut CollectingSink) -> Result<R>) -> Result<R> {
        scheduler::point(what);
        if self.fails() {
            self.scheduler.note(|| format!("{what} fails"));
            return Err(lost(what));
        }
        let result = call(&mut self.sink);
        self.scheduler.note(|| format!("{what}: {}", if result.is_ok() { "done" } else { "refused" }));
        scheduler::point(what);
        result
    }
}

fn lost(what: &str) -> Error {
    Error::new(ErrorKind::Retry, format!("{what}: no answer"))
}

impl Sink for UnreliableSink {
    fn guarantee(&self) -> Guarantee {
        self.sink.guarantee()
    }

    fn describe(&self) -> String {
        self.sink.describe()
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.call("peek", |sink| sink.read_cursor(start))
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.call("fence", |sink| sink.fence(start))
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.call("begin", |sink| sink.begin(batch, positions))
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        self.call("write", |sink| sink.write(batch, records))
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.call("prepare", |sink| sink.prepare(cursor))
    }

    fn commit(&mut self) -> Result<()> {
        if self.fails() {
            // The request is still pending. The next fence rejects it.
            self.scheduler.note(|| "a commit is delayed".into());
            let late = std::mem::replace(&mut self.sink, self.collection.sink());
            lock(&self.faults).late.push(late);
            return Err(lost("commit"));
        }
        self.call("commit", CollectingSink::commit)?;
        match self.fails() {
            true => Err(lost("commit")),
            false => Ok(()),
        }
    }

    fn abort(&mut self) -> Result<()> {
        self.sink.abort()
    }
}

/// A boxed sink of any type.
pub(super) struct Boxed {
    pub(super) sink: Box<dyn Sink>,
    /// It needs no batch without output.
    pub(super) may_be_left_out: bool,
}

impl Sink for Boxed {
    fn guarantee(&self) -> Guarantee {
        self.sink.guarantee()
    }

    fn describe(&self) -> String {
        self.sink.describe()
    }

    fn idle_until(&self) -> Option<BatchTime> {
        self.may_be_left_out.then_some(BatchTime::NEVER)
    }

    fn capabilities(&self) -> SinkCapabilities {
        self.sink.capabilities()
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.sink.read_cursor(start)
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.sink.fence(start)
    }

    fn remember(&self) -> Vec<u8> {
        self.sink.remember()
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.sink.begin(batch, positions)
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        self.sink.write(batch, records)
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.sink.prepare(cursor)
    }

    fn commit(&mut self) -> Result<()> {
        self.sink.commit()
    }

    fn abort(&mut self) -> Result<()> {
        self.sink.abort()
    }

    fn close(&mut self) {
        self.sink.close();
    }
}
