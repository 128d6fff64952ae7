//! Lets the engine tell a source that waits for its server from one that hangs. A restart helps only against the second.
//! Also shows it the calls that connectors make on threads of their own.

use std::cell::RefCell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};
use crate::printable::first_line;

thread_local! {
    static HERE: RefCell<Option<ServerWaits>> = const { RefCell::new(None) };
}

/// What some threads wait for.
#[derive(Clone, Debug, Default)]
pub struct ServerWaits(Arc<Waits>);

#[derive(Debug, Default)]
struct Waits {
    /// The number of threads that wait for a server.
    count: AtomicUsize,
    /// Why the newest attempt has failed.
    reason: Mutex<Option<String>>,
    in_background: Mutex<Vec<Weak<Background>>>,
}

/// Calls its function when it is dropped, also by a panic.
struct AtEnd<F: FnMut()>(F);

impl<F: FnMut()> Drop for AtEnd<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl ServerWaits {
    /// Counts the waits of this thread during `work`.
    pub fn count<R>(&self, work: impl FnOnce() -> R) -> R {
        let mut outer = HERE.replace(Some(self.clone()));
        let _restores = AtEnd(|| HERE.set(outer.take()));
        work()
    }

    /// Returns whether a thread waits now.
    pub fn is_any(&self) -> bool {
        self.0.count.load(Ordering::Relaxed) > 0
    }

    /// Returns the reason that [`tries_again`] has noted last.
    pub fn reason(&self) -> MutexGuard<'_, Option<String>> {
        lock(&self.0.reason)
    }

    /// Returns the calls in the background that fail or are overdue, and for how long.
    pub fn in_trouble(&self) -> Vec<(String, Duration)> {
        lock(&self.0.in_background).iter().filter_map(|calls| calls.upgrade()?.trouble()).collect()
    }
}

/// Marks a wait for a server. It must have a time limit, and must not run the program's functions.
pub fn for_server<R>(wait: impl FnOnce() -> R) -> R {
    let Some(ServerWaits(waits)) = HERE.with_borrow(Clone::clone) else { return wait() };
    waits.count.fetch_add(1, Ordering::Relaxed);
    let _ends = AtEnd(|| _ = waits.count.fetch_sub(1, Ordering::Relaxed));
    wait()
}

/// Notes why a call waits, if it repeats its attempts by itself.
pub fn tries_again(error: &Error) {
    HERE.with_borrow(|here| here.iter().for_each(|waits| *waits.reason() = Some(first_line(error))));
}

/// The calls that one thread of a connector makes while batches go on.
#[derive(Debug)]
pub struct Background {
    what: String,
    overdue: Duration,
    /// When the first call after the last success began, and the newest error.
    open: Mutex<Option<(Instant, Option<String>)>>,
}

impl Background {
    /// Call this while the engine starts a source or calls a sink. `what` completes "waiting for".
    pub fn new(what: String, overdue: Duration) -> Arc<Self> {
        let calls = Arc::new(Background { what, overdue, open: Mutex::default() });
        if let Some(ServerWaits(waits)) = HERE.with_borrow(Clone::clone) {
            let mut all = lock(&waits.in_background);
            all.retain(|earlier| earlier.strong_count() > 0);
            all.push(Arc::downgrade(&calls));
        }
        calls
    }

    /// Makes a call. Its error is shown until a later one succeeds.
    pub fn call<R>(&self, call: impl FnOnce() -> Result<R>) -> Result<R> {
        let since = lock(&self.open).get_or_insert_with(|| (Instant::now(), None)).0;
        let outcome = call();
        *lock(&self.open) = outcome.as_ref().err().map(|error| (since, Some(first_line(error))));
        outcome
    }

    fn trouble(&self) -> Option<(String, Duration)> {
        match lock(&self.open).as_ref()? {
            (since, Some(error)) => Some((format!("{}: {error}", self.what), since.elapsed())),
            (since, None) => (since.elapsed() >= self.overdue).then(|| (self.what.clone(), since.elapsed())),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
