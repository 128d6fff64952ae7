//! Attaches threads of the engine to the interpreter, and handles its end.
//!
//! Python makes a thread state for each attach of a foreign thread, and deletes it afterwards. That takes several microseconds, and
//! empties `threading.local()`. So each thread keeps its state until it ends.

use std::ffi::{c_int, c_void};
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock};

use millpond::kafka::KafkaConnection;
use millpond::{Error, ErrorKind, Result};
use pyo3::ffi;
use pyo3::prelude::*;

/// Set by `atexit`, which runs before the interpreter deletes its thread states.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);
/// Read while a thread makes or deletes its state, and written to set `IS_CLOSED`.
static CLOSING: RwLock<()> = RwLock::new(());
/// Set in a child that was forked after a start. It has the engine's locks, but not the threads that would release them.
static IS_FORKED: AtomicBool = AtomicBool::new(false);
/// Number of calls in progress, of the engine from Python and of Python from the engine.
static BUSY: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static KEPT: Option<KeptState> = KeptState::new();
}

/// The state of a thread that Python has not started. It never leaves that thread.
struct KeptState {
    state: *mut ffi::PyThreadState,
    ensured: ffi::PyGILState_STATE,
}

impl KeptState {
    fn new() -> Option<Self> {
        // SAFETY: the caller has seen that the interpreter is not closed, and this only reads a thread-local pointer.
        if !unsafe { ffi::PyGILState_GetThisThreadState() }.is_null() {
            return None;
        }
        let _open = CLOSING.read().unwrap_or_else(PoisonError::into_inner);
        // SAFETY: the interpreter cannot be finalized while `_open` is held. The thread had no state, so it was not attached.
        // `PyEval_SaveThread` detaches it again, but keeps the count of `PyGILState_Ensure`.
        (!IS_CLOSED.load(Ordering::Acquire)).then(|| unsafe {
            let ensured = ffi::PyGILState_Ensure();
            KeptState { ensured, state: ffi::PyEval_SaveThread() }
        })
    }
}

impl Drop for KeptState {
    fn drop(&mut self) {
        let _open = CLOSING.read().unwrap_or_else(PoisonError::into_inner);
        if !IS_CLOSED.load(Ordering::Acquire) {
            // SAFETY: as in `new`, whose two calls these undo on the same thread. It is ending, so every attach has returned.
            unsafe {
                ffi::PyEval_RestoreThread(self.state);
                ffi::PyGILState_Release(self.ensured);
            }
        }
    }
}

/// Runs `f` attached to the interpreter, unless that is shutting down.
pub(crate) fn attach<R>(f: impl FnOnce(Python<'_>) -> Result<R>) -> Result<R> {
    let closed = || Err(Error::new(ErrorKind::Stopped, "the Python interpreter is shutting down"));
    if IS_CLOSED.load(Ordering::Acquire) {
        return closed();
    }
    KEPT.with(|_| ());
    busy(|| Python::try_attach(f)).unwrap_or_else(closed)
}

/// Runs a call between the two languages that may outlast the interpreter.
pub(crate) fn busy<R>(f: impl FnOnce() -> R) -> R {
    struct Counted;
    impl Drop for Counted {
        fn drop(&mut self) {
            BUSY.fetch_sub(1, Ordering::Release);
        }
    }
    BUSY.fetch_add(1, Ordering::Relaxed);
    let _counted = Counted;
    f()
}

/// Lets other threads attach while its value is dropped. A forked child leaks the value.
///
/// The last handle of a cluster joins the threads that have run its functions, and each of those attaches to delete its state.
pub(crate) struct DroppedDetached<T: Send>(Option<T>);

impl<T: Send> DroppedDetached<T> {
    pub(crate) fn new(value: T) -> Self {
        DroppedDetached(Some(value))
    }
}

impl<T: Send> Deref for DroppedDetached<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only `drop` takes the value")
    }
}

impl<T: Send> Drop for DroppedDetached<T> {
    fn drop(&mut self) {
        let value = self.0.take();
        if IS_FORKED.load(Ordering::Relaxed) {
            std::mem::forget(value);
        } else if !IS_CLOSED.load(Ordering::Acquire) {
            busy(|| Python::try_attach(|py| py.detach(|| drop(value))));
        }
    }
}

/// Called in a child that was forked after a start.
#[pyfunction]
pub(crate) fn note_fork() {
    IS_FORKED.store(true, Ordering::Relaxed);
}

/// Keeps threads of the engine away from the interpreter from now on.
///
/// If one of them is still busy or has a Kafka client when Python has finished, the process ends before the exit handlers of
/// RocksDB and OpenSSL.
#[pyfunction]
pub(crate) fn close(py: Python<'_>) {
    extern "C" fn end_if_used(status: c_int, _: *mut c_void) {
        if KafkaConnection::begin_exit() > 0 || BUSY.load(Ordering::Acquire) > 0 {
            _exit(status)
        }
    }
    on_exit(end_if_used, std::ptr::null_mut());
    py.detach(|| {
        let _closing = CLOSING.write().unwrap_or_else(PoisonError::into_inner);
        IS_CLOSED.store(true, Ordering::Release);
    });
}

// SAFETY: the signatures are those of glibc. `on_exit` only stores its arguments, and `_exit` takes no pointer.
unsafe extern "C" {
    safe fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
    safe fn _exit(status: c_int) -> !;
}

/// Lets the process end with its status once Python has finished, but before the destructors of C++ libraries. Those of RocksDB
/// crash in a forked child, which lacks its threads, and while a task still uses a database.
#[pyfunction]
pub(crate) fn skip_destructors_at_exit() {
    extern "C" fn end(status: c_int, _: *mut c_void) {
        _exit(status)
    }
    // Handlers run in the reverse order of their registration.
    on_exit(end, std::ptr::null_mut());
}
