//! Keeps a process that was replaced from answering reads with its old state.
//!
//! A read needs a lease: proof that no successor had taken over less than [`LEASE`] ago. Each commit is such a proof, and so is a look
//! at the log that finds no successor. A successor waits that long after it has shown itself. It need not if no process has ever served
//! a read, so the first lease is preceded by an announcement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;

use crate::threads::actor::Runtime;

const LEASE: Duration = Duration::from_secs(2);
/// A successor waits this much longer, because two clocks do not run equally fast.
const MARGIN: Duration = Duration::from_millis(100);
/// After a renewal has failed, reads fail for this long without another one.
const PAUSE: Duration = Duration::from_millis(250);

/// Where the owner and its successor learn of each other: a store, or a task log.
pub(crate) trait Witness: Send + Sync {
    /// Tells all successors that reads are served.
    fn announce_readers(&self) -> Result<()>;

    /// Fails if another process has taken over. Writes nothing.
    fn check_owner(&self) -> Result<()>;
}

pub(crate) struct Lease {
    witness: Box<dyn Witness>,
    runtime: Runtime,
    began: Instant,
    /// When the lease ends, in ms after `began`.
    until_ms: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Since when successors know of the readers.
    announced: Option<Instant>,
    is_renewing: bool,
    /// When and why the last renewal has failed.
    failure: Option<(Instant, String)>,
}

impl Lease {
    pub(crate) fn new(witness: impl Witness + 'static, runtime: &Runtime) -> Arc<Self> {
        let (witness, began, runtime) = (Box::new(witness), runtime.now(), runtime.clone());
        Arc::new(Lease { witness, runtime, began, until_ms: AtomicU64::new(0), state: Mutex::default() })
    }

    /// Waits until a process that could see its successor since this time has no lease.
    pub(crate) fn outwait(runtime: &Runtime, shown: Instant) {
        runtime.sleep((shown + LEASE + MARGIN).saturating_duration_since(runtime.now()));
    }

    /// Returns whether a read may begin now. Renews the lease in the background if half of it has passed.
    pub(crate) fn admits(self: &Arc<Self>) -> bool {
        if self.left() < LEASE / 2 && self.failure().is_none() && !std::mem::replace(&mut self.lock().is_renewing, true)
        {
            let own = self.clone();
            let thread = std::thread::Builder::new().name("millpond-lease".into());
            if !self.runtime.has_threads() || thread.spawn(move || own.renew()).is_err() {
                self.renew();
            }
        }
        !self.left().is_zero()
    }

    /// Returns the error for reads, if a renewal has just failed.
    pub(crate) fn failure(&self) -> Option<String> {
        let (_, why) = self.lock().failure.clone().filter(|(at, _)| self.runtime.now() < *at + PAUSE)?;
        Some(format!("state is not read, because this process cannot confirm that it is still the owner: {why}"))
    }

    /// Notes that nobody had taken over at this time.
    pub(crate) fn confirm(&self, at: Instant) {
        if self.lock().announced.is_some_and(|announced| announced <= at) {
            self.until_ms.fetch_max((at + LEASE - self.began).as_millis() as u64, Ordering::Relaxed);
        }
    }

    fn left(&self) -> Duration {
        let until = self.began + Duration::from_millis(self.until_ms.load(Ordering::Relaxed));
        until.saturating_duration_since(self.runtime.now())
    }

    fn renew(&self) {
        let panicked = |text| Err(Error::new(ErrorKind::Retry, format!("the renewal panicked: {text}")));
        let outcome = guard::caught(|| self.ask_witness()).unwrap_or_else(panicked);
        let mut state = self.lock();
        (state.is_renewing, state.failure) =
            (false, outcome.err().map(|error| (self.runtime.now(), error.to_string())));
    }

    fn ask_witness(&self) -> Result<()> {
        if self.lock().announced.is_none() {
            self.witness.announce_readers()?;
            self.lock().announced = Some(self.runtime.now());
        }
        let asked = self.runtime.now();
        self.witness.check_owner().map(|()| self.confirm(asked))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
