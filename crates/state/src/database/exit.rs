//! Keeps databases from closing while the process exits.
//!
//! `exit` destroys the globals of RocksDB while other threads still run, and closing a database then aborts the process. So the
//! exit waits for the databases that are closing, and the others stay open, as in a kill.

use std::ffi::c_int;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

/// Maximum time that the exit waits.
const LIMIT: Duration = Duration::from_secs(30);

static CLOSING: AtomicUsize = AtomicUsize::new(0);
static IS_EXITING: AtomicBool = AtomicBool::new(false);
/// The process that has opened a database last. A forked child has the count of its parent, but not its threads.
static PROCESS: AtomicU32 = AtomicU32::new(0);

// SAFETY: the signature is that of the C standard. `atexit` can be called from any thread, and the handler is a static
// function that does not panic.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// An open database, which is closed when this is dropped, unless the process exits.
pub(super) struct ClosedBeforeExit<T> {
    database: Option<T>,
    close: fn(T),
}

impl<T> ClosedBeforeExit<T> {
    /// The database is open, so the globals exist, and are destroyed after the handler has run.
    pub(super) fn new(database: T, close: fn(T)) -> Self {
        static REGISTERED: Once = Once::new();
        REGISTERED.call_once(|| _ = atexit(await_closing));
        PROCESS.store(std::process::id(), SeqCst);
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
        CLOSING.fetch_add(1, SeqCst);
        self.database.take().into_iter().for_each(if IS_EXITING.load(SeqCst) { std::mem::forget } else { self.close });
        CLOSING.fetch_sub(1, SeqCst);
    }
}

extern "C" fn await_closing() {
    IS_EXITING.store(true, SeqCst);
    let began = Instant::now();
    while CLOSING.load(SeqCst) > 0 && PROCESS.load(SeqCst) == std::process::id() && began.elapsed() < LIMIT {
        std::thread::sleep(Duration::from_millis(1));
    }
}
