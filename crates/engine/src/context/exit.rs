//! Stops running contexts when the process exits.
//!
//! `exit` destroys the globals of C++ libraries while other threads are still running. Closing RocksDB at that moment
//! aborts the process ("pthread lock: Invalid argument"). `atexit` handlers run before that.

use std::ffi::c_int;
use std::sync::{LazyLock, Once, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;

use super::running::RunningContext;
use crate::observe::status::{ContextState, Status};
use crate::runtime::mailbox::Message;
use crate::threads::fork::ForkMutex;
use millpond_connector::Process;
use millpond_connector::guard;

/// Maximum time to wait for all contexts at exit. One of them may be waiting for the thread that called `exit`.
const LIMIT: Duration = Duration::from_secs(2);

static RUNNING: LazyLock<ForkMutex<Vec<Stoppable>>> = LazyLock::new(ForkMutex::default);

struct Stoppable {
    status: Weak<Status>,
    outbox: Sender<Message>,
    /// A forked child has a copy of this entry, but no context to stop.
    process: Process,
}

// SAFETY: the signature is that of the C standard. `atexit` can be called from any thread, and the handler is a static
// function.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// Registers the context to be stopped at exit. Call this after its state is open: handlers run in reverse order of
/// registration, and this one must run before RocksDB's.
pub(crate) fn stop_at_exit(running: &RunningContext) {
    let mut all = RUNNING.lock();
    all.retain(|one| one.status.upgrade().is_some_and(|status| status.read().state != ContextState::Stopped));
    let (status, outbox) = (std::sync::Arc::downgrade(&running.status), running.outbox.clone());
    all.push(Stoppable { status, outbox, process: running.process });
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(|| {
        if atexit(stop_all) != 0 {
            tracing::warn!("contexts that run when the process ends will not be stopped: call stop() before");
        }
    });
}

extern "C" fn stop_all() {
    // A panic must not cross into C.
    let _ = guard::caught(|| {
        let mut all = std::mem::take(&mut *RUNNING.lock());
        all.retain(|one| one.process.is_this());
        let deadline = Instant::now() + LIMIT;
        all.iter().for_each(|one| drop(one.outbox.send(Message::StopNow)));
        for status in all.iter().filter_map(|one| one.status.upgrade()) {
            let left = deadline.saturating_duration_since(Instant::now());
            status.wait(Some(left), |shown| (shown.state == ContextState::Stopped).then_some(()));
        }
    });
}
