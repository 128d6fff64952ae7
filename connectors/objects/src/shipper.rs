//! The thread that moves committed output from the local disk to the store, as objects of a sensible size.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_connector::Backoff;
use millpond_connector::files::FileStore;
use millpond_connector::sink::SinkStart;
use millpond_connector::source::server_waits::Background;
use millpond_connector::{BatchTime, Error, ErrorKind, Result};

use crate::files::ObjectFiles;
use crate::format::{Format, StagedFiles};
use crate::outbox::{Outbox, Shipment, Waiting};

/// Time between two looks at what waits.
const LOOK: Duration = Duration::from_secs(1);
/// Maximum pause after a failure. The first one is two seconds long, and each further one twice as long.
const PAUSE_LIMIT: Duration = Duration::from_secs(30);
/// Time after which the write of an object is shown as a wait.
const OVERDUE: Duration = Duration::from_secs(30);

/// When an object is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Once this many bytes wait.
    pub(crate) object_limit_bytes: u64,
    /// Once the oldest output has waited this long.
    pub(crate) object_interval: Duration,
    /// The program has set no size, so it may be lowered.
    pub(crate) follows_memory: bool,
}

/// Returns the largest object that a sink builds by default. With its copies, it takes about a third of the context's `memory`.
pub(crate) fn object_room(start: &SinkStart) -> u64 {
    start.buffer_bytes.saturating_mul(3)
}

impl Schedule {
    pub(crate) fn new(default_bytes: u64) -> Self {
        Schedule { object_limit_bytes: default_bytes, object_interval: Duration::from_secs(60), follows_memory: true }
    }

    pub(crate) fn fit(&mut self, start: &SinkStart) {
        if self.follows_memory {
            self.object_limit_bytes = self.object_limit_bytes.min(object_room(start));
        }
    }
}

/// Moves output until it is dropped.
pub(crate) struct Shipper {
    orders: Option<Sender<Sender<Result<()>>>>,
    thread: Option<JoinHandle<()>>,
    files: ObjectFiles,
    format: Format,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    waiting_bytes: u64,
    /// Why the last attempt failed.
    error: Option<(ErrorKind, String)>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Work {
    outbox: Outbox,
    files: ObjectFiles,
    format: Format,
    schedule: Schedule,
    shared: Arc<Shared>,
    writes: Arc<Background>,
    /// When the oldest output was seen first.
    since: Option<Instant>,
    failures: u32,
}

impl Shipper {
    pub(crate) fn start(
        sink: &str,
        outbox: Outbox,
        files: &ObjectFiles,
        format: Format,
        schedule: Schedule,
    ) -> Result<Self> {
        let (orders, received) = channel();
        let shared = Arc::<Shared>::default();
        // Its requests end with the thread, but not those of a source.
        let files = files.separate();
        // What an earlier process has left has waited long enough. The thread may begin after the first commit of this one.
        let is_due = !outbox.waiting().is_ok_and(|waiting| waiting.is_empty());
        let mut work = Work {
            outbox,
            files: files.clone(),
            format: format.clone(),
            schedule,
            shared: Arc::clone(&shared),
            writes: Background::new(format!("the store of sink `{sink}`"), OVERDUE),
            since: None,
            failures: 0,
        };
        let thread =
            std::thread::Builder::new().name("millpond-objects".into()).spawn(move || work.run(&received, is_due));
        let cannot =
            |error| Error::new(ErrorKind::Retry, "cannot start the thread that writes objects").with_source(error);
        Ok(Shipper { orders: Some(orders), thread: Some(thread.map_err(cannot)?), files, format, shared })
    }

    /// Writes everything that is committed, and waits for it.
    pub(crate) fn flush(&self, limit: Duration) -> Result<()> {
        let (answer, answered) = channel();
        let sent = self.orders.as_ref().is_some_and(|orders| orders.send(answer).is_ok());
        let ended = || Error::new(ErrorKind::Restart, "the thread that writes objects has ended");
        if !sent {
            return Err(ended());
        }
        answered.recv_timeout(limit).unwrap_or_else(|error| {
            Err(match error {
                RecvTimeoutError::Timeout => {
                    Error::new(ErrorKind::Retry, format!("the store takes longer than {limit:?}"))
                }
                RecvTimeoutError::Disconnected => ended(),
            })
        })
    }

    /// Counts output that was committed.
    pub(crate) fn committed(&self, bytes: u64) {
        self.shared.state().waiting_bytes += bytes;
    }

    /// Waits until fewer bytes than this wait.
    pub(crate) fn wait_for_room(&self, bytes: u64, limit: Duration) -> Result<()> {
        if self.thread.as_ref().is_none_or(JoinHandle::is_finished) {
            return Err(Error::new(ErrorKind::Restart, "the thread that writes objects has ended"));
        }
        let state = self.shared.state();
        if let Some((kind @ (ErrorKind::Program | ErrorKind::Restore | ErrorKind::TakenOver), reason)) = &state.error {
            // Another attempt does not help, and nothing reaches the store.
            return Err(Error::new(*kind, reason.clone()));
        }
        let waited = self.shared.changed.wait_timeout_while(state, limit, |state| state.waiting_bytes >= bytes);
        let (state, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        if !timeout.timed_out() {
            return Ok(());
        }
        let (kind, reason) = state.error.clone().unwrap_or((ErrorKind::Retry, "it is too slow".into()));
        let waiting = state.waiting_bytes;
        let what = format!(
            "{waiting} bytes of output wait for the store on the local disk, and the limit is {bytes}: {reason}"
        );
        Err(Error::new(kind, what))
    }
}

impl Drop for Shipper {
    fn drop(&mut self) {
        self.orders = None;
        match self.format.table() {
            Some(table) => table.cancel(),
            None => self.files.cancel(),
        }
        // It is the only one that may touch the directory.
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Work {
    fn run(&mut self, orders: &Receiver<Sender<Result<()>>>, mut is_due: bool) {
        loop {
            let outcome = self.ship(is_due);
            self.report(&outcome);
            let pause = match self.failures {
                0 => LOOK,
                failures => Backoff(LOOK, PAUSE_LIMIT).pause(failures),
            };
            is_due = match orders.recv_timeout(pause) {
                Ok(answer) => {
                    let outcome = self.ship(true);
                    self.report(&outcome);
                    let _ = answer.send(outcome);
                    false
                }
                Err(RecvTimeoutError::Timeout) => false,
                Err(RecvTimeoutError::Disconnected) => return,
            };
        }
    }

    fn report(&mut self, outcome: &Result<()>) {
        self.failures = if outcome.is_ok() { 0 } else { self.failures + 1 };
        if let Err(error) = outcome {
            tracing::warn!(%error, "output waits on the local disk");
        }
        let mut state = self.shared.state();
        state.error = outcome.as_ref().err().map(|error| (error.kind(), error.to_string()));
        self.shared.changed.notify_all();
    }

    /// Returns the committed files, and reports their size.
    fn waiting(&self) -> Result<Vec<Waiting>> {
        let waiting = self.outbox.waiting()?;
        self.shared.state().waiting_bytes = waiting.iter().map(|file| file.bytes).sum();
        self.shared.changed.notify_all();
        Ok(waiting)
    }

    /// Writes the objects that are due, or everything that is committed now.
    fn ship(&mut self, everything: bool) -> Result<()> {
        let newest = self.waiting()?.pop().map(|newest| newest.file);
        if let Some(noted) = self.outbox.noted()? {
            self.writes.call(|| self.write(&noted))?;
        }
        loop {
            let waiting = self.waiting()?;
            let Some(oldest) = waiting.first() else {
                self.since = None;
                return Ok(());
            };
            let since = *self.since.get_or_insert_with(Instant::now);
            let Schedule { object_limit_bytes, object_interval, .. } = self.schedule;
            let bytes: u64 = waiting.iter().map(|file| file.bytes).sum();
            let is_due = everything && newest.as_ref().is_some_and(|newest| oldest.file <= *newest);
            if !is_due && bytes < object_limit_bytes && since.elapsed() < object_interval {
                return Ok(());
            }
            let shipment = self.next(waiting)?;
            self.outbox.note(&shipment)?;
            millpond_connector::failpoints::reach(crate::failpoint::SHIPMENT_NOTED);
            self.writes.call(|| self.write(&shipment))?;
            self.since = None;
        }
    }

    /// Chooses the files of the next object: as many as fit together, and at least one.
    fn next(&self, waiting: Vec<Waiting>) -> Result<Shipment> {
        let (mut files, mut bytes, mut kind) = (Vec::<PathBuf>::new(), 0, None);
        for Waiting { file, bytes: more } in waiting {
            let found = self.format.kind(&self.outbox.0.join(&file))?;
            // A table gets whole batches.
            let must_follow =
                self.format.table().is_some() && files.last().and_then(|last| last.parent()) == file.parent();
            let is_full = bytes + more > self.schedule.object_limit_bytes && !must_follow;
            if !files.is_empty() && (is_full || kind.as_ref() != Some(&found)) {
                break;
            }
            kind = Some(found);
            files.push(file);
            bytes += more;
        }
        let name = |file: Option<&PathBuf>| file.map(|file| name_of(file)).unwrap_or_default();
        let object = format!("batches-{}-to-{}.{}", name(files.first()), name(files.last()), self.format.extension());
        Ok(Shipment { object, files })
    }

    /// Writes an object that is noted, unless an earlier attempt has.
    fn write(&self, shipment: &Shipment) -> Result<()> {
        if !self.outbox.is_shipped(shipment)? {
            let Shipment { files, object } = shipment;
            if let Some(table) = self.format.table() {
                let staged = StagedFiles { count: files.len(), read: &|at| self.outbox.read(&files[at]) };
                table.append(batch_ms(files.first())?..=batch_ms(files.last())?, staged)?;
            } else {
                self.format.ship(&mut files.iter().map(|file| self.outbox.read(file)), &self.files, object)?;
            }
            millpond_connector::failpoints::reach(crate::failpoint::OBJECT_WRITTEN);
            tracing::debug!(object = shipment.object, "written");
        }
        self.outbox.shipped(shipment)
    }
}

/// Turns `batch-1715000414000/part-00000` into `1715000414000-00000`, which sorts by time.
fn name_of(file: &Path) -> String {
    file.to_string_lossy().trim_start_matches("batch-").trim_end_matches(".csv").replace("/part-", "-")
}

/// Returns the time of the batch that a file belongs to.
fn batch_ms(file: Option<&PathBuf>) -> Result<u64> {
    let name = file.map(|file| name_of(file)).unwrap_or_default();
    let time = name.split('-').next().and_then(|time| time.parse().ok());
    time.ok_or_else(|| Error::new(ErrorKind::Restore, format!("staged output `{name}` belongs to no batch")))
}

/// Refuses a directory that is older than its output: it would write the newest batches again, in other objects.
///
/// `committed` is the batch of the cursor.
pub(crate) fn check_age(outbox: &Outbox, files: &ObjectFiles, committed: Option<BatchTime>) -> Result<()> {
    let noted = outbox.noted()?;
    let oldest = noted.iter().flat_map(|noted| noted.files.first().cloned());
    let oldest = oldest.chain(outbox.waiting()?.into_iter().map(|waiting| waiting.file)).min();
    // Everything before it is in objects.
    let next = match oldest {
        Some(file) => name_of(&file),
        None => format!("{:013}-~", committed.unwrap_or_default().as_ms()),
    };
    let last_of = |path: &Path| {
        let name = path.to_string_lossy().into_owned();
        let last = name.strip_prefix("batches-")?.split_once("-to-")?.1.split('.').next()?.to_owned();
        (noted.as_ref().is_none_or(|noted| noted.object != name) && last >= next).then_some(name)
    };
    let mut newer = None;
    files.list(&mut |path| {
        newer = newer.take().or_else(|| last_of(path));
        true
    })?;
    match newer {
        None => Ok(()),
        Some(name) => Err(Error::new(
            ErrorKind::Restore,
            format!(
                "{}/{name} is newer than the directory of this pipeline, which is an older copy or belongs to another pipeline. Restore \
                 the newest copy, or choose another prefix",
                files.root().display()
            ),
        )),
    }
}
