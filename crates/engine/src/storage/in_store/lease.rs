//! Keeps a process that was replaced from answering reads with its old state.
//!
//! A read needs a lease: proof that no successor had put its fence less than [`LEASE`] ago. Each object of the log is such a proof,
//! and so is a listing without a newer fence. A successor waits that long after its fence. It need not if no process has ever served
//! a read, so the first lease is preceded by the object [`READERS`].

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;

use super::fence::Objects;

const LEASE: Duration = Duration::from_secs(2);
/// A successor waits this much longer, because two clocks do not run equally fast.
const MARGIN: Duration = Duration::from_millis(100);
/// After a renewal has failed, reads fail for this long without another one.
const PAUSE: Duration = Duration::from_millis(250);
const READERS: &str = "readers";

pub(crate) struct Lease {
    objects: Objects,
    /// The number of this process's fence.
    fence: u64,
    began: Instant,
    /// When the lease ends, in ms after `began`.
    until_ms: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Since when the store has [`READERS`].
    announced: Option<Instant>,
    is_renewing: bool,
    /// When and why the last renewal has failed.
    failure: Option<(Instant, String)>,
}

impl Lease {
    pub(super) fn new(objects: Objects, fence: u64) -> Arc<Self> {
        let began = objects.runtime.now();
        Arc::new(Lease { objects, fence, began, until_ms: AtomicU64::new(0), state: Mutex::default() })
    }

    /// Returns whether a read may begin now. Renews the lease in the background if half of it has passed.
    pub(crate) fn admits(self: &Arc<Self>) -> bool {
        if self.left() < LEASE / 2 && self.failure().is_none() && !std::mem::replace(&mut self.lock().is_renewing, true)
        {
            let own = self.clone();
            let thread = std::thread::Builder::new().name("millpond-lease".into());
            if !self.objects.runtime.has_threads() || thread.spawn(move || own.renew()).is_err() {
                self.renew();
            }
        }
        !self.left().is_zero()
    }

    /// Returns the error for reads, if a renewal has just failed.
    pub(crate) fn failure(&self) -> Option<String> {
        let (_, why) = self.lock().failure.clone().filter(|(at, _)| self.objects.runtime.now() < *at + PAUSE)?;
        Some(format!("state is not read, because this process cannot confirm that it is still the owner: {why}"))
    }

    /// Notes that nobody had taken over at this time.
    pub(super) fn confirm(&self, at: Instant) {
        if self.lock().announced.is_some_and(|announced| announced <= at) {
            self.until_ms.fetch_max((at + LEASE - self.began).as_millis() as u64, Ordering::Relaxed);
        }
    }

    fn left(&self) -> Duration {
        let until = self.began + Duration::from_millis(self.until_ms.load(Ordering::Relaxed));
        until.saturating_duration_since(self.objects.runtime.now())
    }

    fn renew(&self) {
        let panicked = |text| Err(Error::new(ErrorKind::Retry, format!("the store panicked: {text}")));
        let outcome = guard::caught(|| self.ask_store()).unwrap_or_else(panicked);
        let mut state = self.lock();
        (state.is_renewing, state.failure) =
            (false, outcome.err().map(|error| (self.objects.runtime.now(), error.to_string())));
    }

    /// Fences are never deleted, so a listing shows a successor after any pause.
    fn ask_store(&self) -> Result<()> {
        if self.lock().announced.is_none() {
            let _ = self.objects.store.write_once(Path::new(READERS), &[])?;
            self.lock().announced = Some(self.objects.runtime.now());
        }
        let asked = self.objects.runtime.now();
        if self.objects.list()?.range(self.fence + 1..).any(|(_, is_fence)| *is_fence) {
            return Err(self.objects.taken_over());
        }
        self.confirm(asked);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Objects {
    /// Waits until a process that was fenced at this time has no lease.
    pub(super) fn outwait_lease(&self, fenced: Instant) -> Result<()> {
        if self.files().read(Path::new(READERS))?.is_some() {
            self.runtime.sleep((fenced + LEASE + MARGIN).saturating_duration_since(self.runtime.now()));
        }
        Ok(())
    }
}
