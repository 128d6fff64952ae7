//! Negative controls that wrap a trait of the engine: a log and a sink that break a rule while its control is armed.

use std::sync::Arc;
use std::time::Duration;

use millpond::sink::{Cursor, Guarantee, Records, Sink, SinkCapabilities, SinkStart, SourcePositions};
use millpond::source::BlockId;
use millpond::{BatchTime, Result};
use millpond_connector::controls;
use millpond_connector::log::{BatchLog, Done, LogEntry};

/// How late a plan is logged: long after its batch has been committed.
const PLAN_DELAY: Duration = Duration::from_secs(1);

/// A log that loses plans, logs them late or is truncated too early. Without an armed control, it is the log inside.
pub struct BrokenLog(Arc<dyn BatchLog>);

impl BrokenLog {
    /// Wraps a log.
    pub fn new(log: Arc<dyn BatchLog>) -> Self {
        BrokenLog(log)
    }
}

impl BatchLog for BrokenLog {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        self.0.recover(visit)
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        if !matches!(entry, LogEntry::Plan(_) | LogEntry::ShortPlan(_)) {
            return self.0.append(entry);
        }
        if controls::broken("break-plan-not-logged") {
            return Ok(self.0.end());
        }
        if controls::broken("break-state-before-plan") {
            let (log, entry) = (self.0.clone(), entry.clone());
            std::thread::spawn(move || {
                std::thread::sleep(PLAN_DELAY);
                log.append(&entry)
            });
            return Ok(self.0.end());
        }
        self.0.append(entry)
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        self.0.submit(entry, done);
    }

    fn read(&self, position: BlockId) -> Result<LogEntry> {
        self.0.read(position)
    }

    fn release(&self, position: BlockId) -> Result<()> {
        let is_early = controls::broken("break-log-cleaned-early");
        self.0.release(if is_early { self.0.end() } else { position })
    }

    fn end(&self) -> BlockId {
        self.0.end()
    }

    fn block_limit_bytes(&self) -> usize {
        self.0.block_limit_bytes()
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}

/// A sink that reports a commit before it makes it, so that a checkpoint does not wait for it. Without the armed control,
/// it is the sink inside.
pub struct BrokenSink<S> {
    sink: S,
    /// A commit was reported but not made.
    owes_commit: bool,
}

impl<S: Sink> BrokenSink<S> {
    /// Wraps a sink.
    pub fn new(sink: S) -> Self {
        BrokenSink { sink, owes_commit: false }
    }

    fn make_commit(&mut self) -> Result<()> {
        if std::mem::take(&mut self.owes_commit) { self.sink.commit() } else { Ok(()) }
    }
}

impl<S: Sink> Sink for BrokenSink<S> {
    fn guarantee(&self) -> Guarantee {
        self.sink.guarantee()
    }

    fn describe(&self) -> String {
        self.sink.describe()
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.make_commit()?;
        self.sink.read_cursor(start)
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.sink.fence(start)
    }

    fn remember(&self) -> Vec<u8> {
        self.sink.remember()
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.make_commit()?;
        self.sink.begin(batch, positions)
    }

    fn capabilities(&self) -> SinkCapabilities {
        self.sink.capabilities()
    }

    fn idle_until(&self) -> Option<BatchTime> {
        self.sink.idle_until().filter(|_| !controls::broken("break-checkpoint-before-commit"))
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        self.sink.write(batch, records)
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.sink.prepare(cursor)
    }

    fn commit(&mut self) -> Result<()> {
        self.owes_commit = true;
        if controls::broken("break-checkpoint-before-commit") { Ok(()) } else { self.make_commit() }
    }

    fn abort(&mut self) -> Result<()> {
        self.sink.abort()
    }

    fn close(&mut self) {
        // Like a failed commit: the next start reads the cursor.
        let _ = self.make_commit();
        self.sink.close();
    }
}
