//! Handling of SIGTERM and SIGINT while a context runs in the foreground, and afterwards.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};

use millpond_connector::error::{Error, ErrorKind, Result};

/// The signals that stop a context gracefully.
const STOPPING: [i32; 2] = [SIGTERM, SIGINT];

/// Number of contexts waiting for signals. Global, because signals are delivered to the process.
static WAITING: AtomicUsize = AtomicUsize::new(0);

/// Calls a function on the first signal, until dropped. When no context is waiting any more, the signals have their
/// default effect again, so that a process can be terminated while it sleeps before a retry.
pub(crate) struct StopSignals(Handle);

impl StopSignals {
    pub(crate) fn new(stop: impl FnOnce() + Send + 'static) -> Result<Self> {
        let cannot = |error| Error::new(ErrorKind::Retry, "cannot listen for signals").with_source(error);
        let nobody_waits = restore_default_afterwards().map_err(cannot)?;
        let mut signals = Signals::new(STOPPING).map_err(cannot)?;
        let handle = signals.handle();
        WAITING.fetch_add(1, Ordering::AcqRel);
        nobody_waits.store(false, Ordering::Release);
        let guard = StopSignals(handle);
        let listen = move || {
            if signals.forever().next().is_some() {
                stop();
            }
        };
        std::thread::Builder::new().name("signals".into()).spawn(listen).map_err(cannot)?;
        Ok(guard)
    }
}

impl Drop for StopSignals {
    fn drop(&mut self) {
        if WAITING.fetch_sub(1, Ordering::AcqRel) == 1
            && let Ok(nobody_waits) = restore_default_afterwards()
        {
            nobody_waits.store(true, Ordering::Release);
        }
        self.0.close();
    }
}

/// Installs a signal handler that has the default effect while the returned flag is set. Handlers cannot be removed
/// once installed.
fn restore_default_afterwards() -> std::io::Result<Arc<AtomicBool>> {
    static NOBODY_WAITS: OnceLock<Arc<AtomicBool>> = OnceLock::new();
    if let Some(flag) = NOBODY_WAITS.get() {
        return Ok(flag.clone());
    }
    let flag = Arc::new(AtomicBool::new(false));
    for signal in STOPPING {
        signal_hook::flag::register_conditional_default(signal, flag.clone())?;
    }
    Ok(NOBODY_WAITS.get_or_init(|| flag).clone())
}
