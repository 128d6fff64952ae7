//! Shows other threads where the running batch is and whether it advances, and lets them interrupt it.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use super::Owners;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;
use millpond_connector::source::server_waits::ServerWaits;
use millpond_connector::time::BatchTime;

/// The Python package adds its stacks to what is logged with this target.
pub(crate) const OVERDUE: &str = "millpond_engine::overdue";

/// The operator whose function a task runs.
pub(super) type Whereabouts = Mutex<Option<Arc<str>>>;

#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// Somebody wants a sign of life. Tasks only read this until then.
    is_asked: AtomicBool,
    is_interrupted: AtomicBool,
    batch: Mutex<Option<Watched>>,
    /// Those of the sources that the batch reads. Each is a sign of life.
    pub(crate) server_waits: ServerWaits,
    pub(crate) owners: OnceLock<Owners>,
}

#[derive(Debug)]
struct Watched {
    batch: BatchTime,
    began: Instant,
    last_sign: Instant,
    output: String,
    tasks: Vec<Weak<Whereabouts>>,
}

/// The running batch at one moment.
pub(crate) struct Sighting {
    pub(crate) batch: BatchTime,
    /// That of the oldest task, or else the output.
    pub(crate) operator: Arc<str>,
    pub(crate) age: Duration,
    pub(crate) silence: Duration,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes each call of a reduction a sign of life.
pub(crate) fn pulsing<A, B, R>(watch: impl Deref<Target = Watch>, f: impl Fn(A, B) -> R) -> impl Fn(A, B) -> R {
    move |one, other| {
        watch.pulse();
        f(one, other)
    }
}

impl Watch {
    pub(crate) fn during<R>(&self, batch: BatchTime, compute: impl FnOnce() -> R) -> R {
        let began = Instant::now();
        *lock(&self.batch) = Some(Watched { batch, began, last_sign: began, output: String::new(), tasks: Vec::new() });
        let result = compute();
        *lock(&self.batch) = None;
        result
    }

    /// Notes the output that runs next.
    pub(crate) fn enter(&self, output: &str) -> Result<()> {
        lock(&self.batch).iter_mut().for_each(|watched| output.clone_into(&mut watched.output));
        self.go_on()
    }

    pub(super) fn add(&self, task: &Arc<Whereabouts>) {
        if let Some(Watched { tasks, .. }) = &mut *lock(&self.batch) {
            tasks.retain(|task| task.strong_count() > 0);
            tasks.push(Arc::downgrade(task));
        }
    }

    /// Gives a sign of life. Fails if the batch is no longer needed.
    #[inline]
    pub(crate) fn go_on(&self) -> Result<()> {
        if self.is_asked.load(Ordering::Relaxed) { self.answer() } else { Ok(()) }
    }

    /// Like [`go_on`](Self::go_on), for each record of a loop that cannot fail.
    #[inline]
    pub(crate) fn pulse(&self) {
        if let Err(error) = self.go_on()
            && cfg!(panic = "unwind")
        {
            guard::fail(error)
        }
    }

    #[cold]
    fn answer(&self) -> Result<()> {
        self.is_asked.store(false, Ordering::SeqCst);
        if !self.is_interrupted() {
            return Ok(());
        }
        self.is_asked.store(true, Ordering::SeqCst);
        Err(Error::new(ErrorKind::Stopped, "the batch is interrupted, and will be computed again"))
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::SeqCst)
    }

    pub(crate) fn set_interrupted(&self, is_interrupted: bool) {
        self.is_interrupted.store(is_interrupted, Ordering::SeqCst);
        self.is_asked.store(true, Ordering::SeqCst);
    }

    /// Returns the running batch, if there is one. A sign since the last look counts as given now.
    pub(crate) fn look(&self, now: Instant) -> Option<Sighting> {
        let mut watched = lock(&self.batch);
        let Watched { batch, began, last_sign, output, tasks } = watched.as_mut()?;
        if !self.is_asked.swap(true, Ordering::SeqCst) || self.server_waits.is_any() {
            *last_sign = now;
        }
        let operator =
            tasks.iter().find_map(|task| lock(&*task.upgrade()?).clone()).unwrap_or_else(|| output.as_str().into());
        Some(Sighting { batch: *batch, operator, age: now - *began, silence: now - *last_sign })
    }
}
