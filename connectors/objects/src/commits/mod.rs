//! Commits in the store itself, for a task of a cluster, whose disk may be lost (CL11).
//!
//! Output is written as hidden parts. A commit writes the next entry of a numbered log, which names them and has the cursor. Each
//! number can be written once, so a successor fences by taking the next one.
//!
//! - `entry` is the format of the log
//! - `upkeep` joins parts into objects, on a thread of its own

mod entry;
mod upkeep;

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use millpond_connector::files::{FileStore, Finished};
use millpond_connector::sink::{Cursor, Records, SinkStart};
use millpond_connector::{BatchTime, Error, ErrorKind, Result};
use millpond_files::FileFormat;

use self::entry::{Entry, Part, VERSION};
use crate::files::ObjectFiles;
use crate::format::{Format, Stage};
use crate::requests::LIMIT;
use crate::shipper::Schedule;

/// Size at which output in memory becomes a part.
const PART_BYTES: u64 = 8 << 20;
/// Number of parts at which an object is due, because each entry lists all of them. Commits wait at twice as many.
const PARTS_LIMIT: usize = 500;
/// Number of old entries at which they are deleted.
const ENTRIES_LIMIT: u64 = 200;
/// Maximum number of attempts to read or write the newest entry while another process commits.
const ATTEMPTS: usize = 50;

/// Where a task writes, and what.
#[derive(Clone)]
struct Target {
    files: ObjectFiles,
    /// The entries and parts of the task.
    log: ObjectFiles,
    format: Format,
    task: u32,
}

pub(crate) struct Commits {
    target: Target,
    /// The format of the parts.
    content: FileFormat,
    schedule: Schedule,
    /// The last entry of this process. `None` before a fence, and after a write whose outcome is unknown.
    newest: Option<Entry>,
    staged: Staged,
    next_part: u64,
    /// Parts that no entry will name again.
    garbage: Vec<PathBuf>,
    upkeep: Option<Receiver<Result<Entry>>>,
    /// Since when the oldest part that is in no shipment has waited.
    since: Option<Instant>,
}

/// The output of the next commit.
#[derive(Default)]
struct Staged {
    buffer: Vec<u8>,
    batches_ms: (u64, u64),
    parts: Vec<Part>,
    cursor: Option<Vec<u8>>,
}

impl Commits {
    pub(crate) fn new(files: &ObjectFiles, format: Format, schedule: Schedule, task: u32) -> Result<Self> {
        let content = format.staged()?;
        let target = Target { files: files.clone(), log: files.below(&format!("_millpond/task-{task}")), format, task };
        let staged = Staged::default();
        Ok(Commits {
            target,
            content,
            schedule,
            newest: None,
            staged,
            next_part: 0,
            garbage: Vec::new(),
            upkeep: None,
            since: None,
        })
    }

    /// Returns the number of the newest entry, and all paths.
    fn list(&self) -> Result<(Option<u64>, Vec<PathBuf>)> {
        let paths: Vec<PathBuf> = self.target.log.list(&mut |_| false)?.into_iter().map(|file| file.path).collect();
        Ok((paths.iter().filter_map(|path| Entry::number_of(path)).max(), paths))
    }

    fn read_newest(&self) -> Result<Option<Entry>> {
        for _ in 0..ATTEMPTS {
            let Some(number) = self.list()?.0 else { return Ok(None) };
            if let Some(entry) = Entry::read(&self.target.log, number)? {
                return Ok(Some(entry));
            }
        }
        Err(self.contended())
    }

    /// Only commits move waiting parts on.
    pub(crate) fn idle_until(&self) -> Option<BatchTime> {
        let entry = self.newest.as_ref()?;
        if entry.parts.is_empty() {
            return Some(BatchTime::NEVER);
        }
        let waited = self.since.filter(|_| entry.shipment == 0).map_or(Duration::MAX, |since| since.elapsed());
        Some(
            entry.cursor().ok()??.batch
                + self.schedule.object_interval.saturating_sub(waited).clamp(Duration::from_secs(1), LIMIT),
        )
    }

    fn contended(&self) -> Error {
        let root = self.target.log.root().display();
        Error::new(
            ErrorKind::Retry,
            format!("another process commits to {root}; recovery finds out which one continues"),
        )
    }

    pub(crate) fn read_cursor(&self) -> Result<Option<Cursor>> {
        self.read_newest()?.unwrap_or_default().cursor()
    }

    /// Returns false if another process has taken the number.
    fn put(&self, entry: &Entry) -> Result<bool> {
        let bytes = serde_json::to_vec(entry)
            .map_err(|error| Error::new(ErrorKind::Program, "cannot encode a commit").with_source(error))?;
        let log = &self.target.log;
        // The client repeats a request whose answer is lost.
        Ok(log.write_once(&Entry::path(entry.number), &bytes)? == Finished::Created
            || Entry::read(log, entry.number)?.as_ref() == Some(entry))
    }

    /// Shuts out earlier processes, and returns the final cursor. `inherited` counts if the store has none.
    pub(crate) fn fence(&mut self, start: &SinkStart, inherited: Option<Cursor>) -> Result<Option<Cursor>> {
        (self.newest, self.upkeep, self.staged) = (None, None, Staged::default());
        if let Some(table) = self.target.format.table() {
            let cursor = || Ok(self.read_cursor()?.or_else(|| inherited.clone()));
            table.fence(start, self.target.task, &Stage { cursor: &cursor, outbox: None })?;
        }
        for _ in 0..ATTEMPTS {
            let before = self.read_newest()?.unwrap_or_default();
            self.check_successor(start, &before)?;
            let entry = Entry {
                version: VERSION,
                number: before.number + 1,
                fence: before.number + 1,
                epoch: before.epoch.max(start.epoch),
                run: start.run,
                cursor: before.cursor.or_else(|| inherited.as_ref().map(Cursor::encode)),
                extension: self.target.format.extension().to_owned(),
                ..before
            };
            if !self.put(&entry)? {
                continue;
            }
            // After a pause, the number can be that of a commit that is deleted already.
            let (newest, mut paths) = self.list()?;
            if newest != Some(entry.number) {
                continue;
            }
            let named: Vec<PathBuf> = entry.parts.iter().map(Part::path).collect();
            paths.retain(|path| Part::fence_of(path).is_some_and(|fence| fence < entry.fence) && !named.contains(path));
            self.garbage = paths;
            let cursor = self.newest.insert(entry).cursor()?;
            if self.schedule.object_interval.is_zero() {
                self.flush()?;
            }
            return Ok(cursor);
        }
        Err(self.contended())
    }

    fn check_successor(&self, start: &SinkStart, before: &Entry) -> Result<()> {
        let root = self.target.files.root().display();
        start.check_epoch(before.epoch).map_err(|error| error.context(&root))?;
        if before.parts.is_empty() || before.extension == self.target.format.extension() {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "output waits in {root} as {}, and this program writes {}: start the earlier program once more, and stop it gracefully",
            before.extension,
            self.target.format.extension()
        )))
    }

    fn newest(&self) -> Result<&Entry> {
        let what = "the outcome of the last commit to the store is unknown; recovery finds it out";
        self.newest.as_ref().ok_or_else(|| Error::new(ErrorKind::Retry, what))
    }

    pub(crate) fn write(&mut self, batch: BatchTime, records: &Records) -> Result<()> {
        if self.content.admit(records)? {
            self.end_part()?;
            // The gap tells every owner of the task that the next part has another header.
            self.next_part += 1;
        }
        for record in records.iter() {
            let Staged { buffer, batches_ms, .. } = &mut self.staged;
            let is_first = buffer.is_empty();
            *batches_ms = (if is_first { batch.as_ms() } else { batches_ms.0 }, batch.as_ms());
            self.content.append(record, is_first, buffer)?;
            if buffer.len() as u64 >= PART_BYTES.min(self.schedule.object_limit_bytes) {
                self.end_part()?;
            }
        }
        Ok(())
    }

    fn end_part(&mut self) -> Result<()> {
        let content = std::mem::take(&mut self.staged.buffer);
        if content.is_empty() {
            return Ok(());
        }
        self.next_part += 1;
        let part = Part {
            fence: self.newest()?.fence,
            sequence: self.next_part,
            batches_ms: self.staged.batches_ms,
            index: self.staged.parts.len(),
            bytes: content.len() as u64,
        };
        // If it exists, the client has repeated this request.
        let _ = self.target.log.write_once(&part.path(), &content)?;
        self.staged.parts.push(part);
        Ok(())
    }

    pub(crate) fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.end_part()?;
        self.staged.cursor = Some(cursor.encode());
        Ok(())
    }

    pub(crate) fn abort(&mut self) {
        // A write that has failed may have changed the header.
        self.next_part += 1;
        self.garbage.extend(std::mem::take(&mut self.staged).parts.iter().map(Part::path));
    }

    pub(crate) fn commit(&mut self) -> Result<()> {
        if self.staged.cursor.is_none() {
            return Err(Error::new(ErrorKind::Program, "a batch cannot be committed before it is prepared"));
        }
        // From here on, `abort` must not delete the parts.
        let staged = std::mem::take(&mut self.staged);
        self.append(staged, false)?;
        while self.newest()?.parts.len() >= 2 * PARTS_LIMIT {
            self.append(Staged::default(), true)?;
        }
        if self.schedule.object_interval.is_zero() { self.flush() } else { Ok(()) }
    }

    /// Turns all committed output into objects.
    fn flush(&mut self) -> Result<()> {
        while !self.newest()?.parts.is_empty() {
            self.append(Staged::default(), true)?;
        }
        Ok(())
    }

    /// Writes the next entry: with new output, without what has become an object, and with the next object if one is due.
    fn append(&mut self, staged: Staged, is_urgent: bool) -> Result<()> {
        let mut entry = self.newest()?.clone();
        self.newest = None;
        entry.number += 1;
        let (done, mut shipped) = (self.finished_upkeep(is_urgent), Vec::new());
        if let Ok(Some(done)) = &done {
            shipped.extend(entry.parts.drain(..done.shipment).map(|part| part.path()));
            (entry.shipment, entry.cleaned) = (0, done.number);
        }
        entry.parts.extend(staged.parts);
        entry.cursor = staged.cursor.or(entry.cursor);
        if entry.parts.len() > entry.shipment {
            self.since.get_or_insert_with(Instant::now);
        }
        if self.upkeep.is_none() && entry.shipment == 0 && (is_urgent || self.is_due(&entry)) {
            entry.shipment = self.next_shipment(&entry.parts);
            self.since = self.since.filter(|_| entry.shipment < entry.parts.len());
        }
        if !self.put(&entry)? {
            return Err(self.contended());
        }
        // Reported only now, because a part can also be missing after a successor has shipped it.
        done?;
        self.garbage.extend(shipped);
        let has_work = entry.shipment > 0 || !self.garbage.is_empty() || entry.number >= entry.cleaned + ENTRIES_LIMIT;
        if self.upkeep.is_none() && has_work {
            let (target, entry, garbage) = (self.target.clone(), entry.clone(), std::mem::take(&mut self.garbage));
            self.upkeep = Some(in_background(move || upkeep::run(&target, entry, &garbage))?);
        }
        self.newest = Some(entry);
        Ok(())
    }

    fn is_due(&self, entry: &Entry) -> bool {
        // What an earlier process has left has waited long enough.
        entry.parts.first().is_some_and(|part| part.fence != entry.fence)
            || entry.parts.len() >= PARTS_LIMIT
            || entry.waiting_bytes() >= self.schedule.object_limit_bytes
            || self.since.is_some_and(|since| since.elapsed() >= self.schedule.object_interval)
    }

    /// Returns how many parts fit into one object. Those of another process may have other columns.
    fn next_shipment(&self, parts: &[Part]) -> usize {
        let mut bytes = 0;
        let fits = |(part, index): &(&Part, u64)| {
            bytes += part.bytes;
            // A table gets whole commits.
            let must_follow = part.index > 0 && self.target.format.table().is_some();
            let has_same_header =
                !matches!(self.target.format, Format::Csv(_)) || part.sequence == parts[0].sequence + index;
            part.fence == parts[0].fence
                && has_same_header
                && (must_follow || bytes == part.bytes || bytes <= self.schedule.object_limit_bytes)
        };
        parts.iter().zip(0..).take_while(fits).count()
    }

    /// Returns the entry whose upkeep has ended, if there is one.
    fn finished_upkeep(&mut self, waits: bool) -> Result<Option<Entry>> {
        let Some(upkeep) = self.upkeep.take() else { return Ok(None) };
        match upkeep.recv_timeout(if waits { LIMIT } else { Duration::ZERO }) {
            Err(RecvTimeoutError::Timeout) if !waits => {
                self.upkeep = Some(upkeep);
                Ok(None)
            }
            answer => answer.map_err(|error| unanswered(error, LIMIT))?.map(Some),
        }
    }

    /// Turns the committed output into objects, if this process has fenced.
    pub(crate) fn close(mut self, limit: Duration) -> Result<()> {
        if self.newest.is_none() {
            return Ok(());
        }
        let files = self.target.files.clone();
        let closed = in_background(move || self.flush().and_then(|()| self.finished_upkeep(true)))?.recv_timeout(limit);
        files.cancel();
        closed.map_err(|error| unanswered(error, limit))?.map(drop)
    }
}

fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<Receiver<T>> {
    let (answer, answered) = channel();
    let thread = std::thread::Builder::new().name("millpond-objects".into()).spawn(move || drop(answer.send(work())));
    thread.map_err(|error| {
        Error::new(ErrorKind::Retry, "cannot start the thread that writes objects").with_source(error)
    })?;
    Ok(answered)
}

fn unanswered(error: RecvTimeoutError, limit: Duration) -> Error {
    match error {
        RecvTimeoutError::Timeout => Error::new(ErrorKind::Retry, format!("the store takes longer than {limit:?}")),
        RecvTimeoutError::Disconnected => Error::new(ErrorKind::Restart, "the thread that writes objects has ended"),
    }
}
