//! Keeps databases from opening and closing while the process exits.
//!
//! `exit` destroys the globals of RocksDB while other threads still run, and opening or closing a database then aborts the process.
//! So the exit waits for those that have begun. No other one opens, and the open ones stay open, as in a kill.

use std::ffi::c_int;
use std::io::Write;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};

/// Maximum time that the exit waits. Then the process ends without destroying anything.
const LIMIT: Duration = Duration::from_secs(30);

/// Number of databases that are opening or closing.
static BUSY: AtomicUsize = AtomicUsize::new(0);
static IS_EXITING: AtomicBool = AtomicBool::new(false);
/// The process that has opened a database last. A forked child has the count of its parent, but not its threads.
static PROCESS: AtomicU32 = AtomicU32::new(0);

// SAFETY: the signatures are those of POSIX. Both can be called from any thread, and the handler is a static
// function that does not panic.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
    safe fn _exit(status: c_int) -> !;
}

/// Makes the exit wait.
pub(super) struct Busy(());

impl Busy {
    /// Returns `None` if the process is exiting.
    fn new() -> Option<Busy> {
        BUSY.fetch_add(1, SeqCst);
        let busy = Busy(());
        (!IS_EXITING.load(SeqCst)).then_some(busy)
    }

    /// Call it before anything of RocksDB.
    pub(super) fn opening() -> Result<Busy> {
        static REGISTERED: Once = Once::new();
        PROCESS.store(std::process::id(), SeqCst);
        REGISTERED.call_once(|| _ = atexit(await_busy));
        Busy::new().ok_or_else(|| Error::misuse("the state cannot be opened, because the process is exiting"))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        BUSY.fetch_sub(1, SeqCst);
    }
}

/// An open database, which is closed when this is dropped, unless the process exits.
pub(super) struct ClosedBeforeExit<T> {
    database: Option<T>,
    close: fn(T),
}

impl<T> ClosedBeforeExit<T> {
    /// The first database creates more globals, so this registers the handler again, to run before those are destroyed.
    pub(super) fn new(database: T, close: fn(T)) -> Self {
        static REGISTERED: Once = Once::new();
        REGISTERED.call_once(|| _ = atexit(await_busy));
        ClosedBeforeExit { database: Some(database), close }
    }
}

impl<T> std::ops::Deref for ClosedBeforeExit<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.database.as_ref().expect("only dropping takes it")
    }
}

impl<T> Drop for ClosedBeforeExit<T> {
    fn drop(&mut self) {
        let busy = Busy::new();
        self.database.take().into_iter().for_each(if busy.is_some() { self.close } else { std::mem::forget });
    }
}

extern "C" fn await_busy() {
    if IS_EXITING.swap(true, SeqCst) {
        return;
    }
    let began = Instant::now();
    while BUSY.load(SeqCst) > 0 && PROCESS.load(SeqCst) == std::process::id() {
        if began.elapsed() > LIMIT {
            // The logger may be destroyed already.
            let advice = "Nothing is lost. Stop each context before the process exits";
            _ = writeln!(
                std::io::stderr(),
                "millpond: the exit has waited {LIMIT:?} for RocksDB to open or close. {advice}"
            );
            _exit(1);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}
