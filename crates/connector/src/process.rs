//! Detects forked processes.

use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};

/// Number of forks between this process and the first one that asked.
static FORKS: AtomicU32 = AtomicU32::new(0);

/// The process that created an object. A forked process has a copy of all memory but none of the threads, so waiting
/// for them would block forever.
///
/// ```
/// use millpond_connector::Process;
///
/// let creator = Process::this();
/// assert!(creator.is_this());
/// // Before waiting for a thread: after a fork, this fails, and the wait would never end.
/// creator.check()?;
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process(u32);

impl Process {
    /// Returns the current process.
    pub fn this() -> Self {
        static HANDLER: Once = Once::new();
        HANDLER.call_once(|| {
            // SAFETY: the handler only adds to an atomic, which is allowed after a fork of a process with threads.
            unsafe { libc::pthread_atfork(None, None, Some(was_forked)) };
        });
        Process(FORKS.load(Ordering::Relaxed))
    }

    /// Returns whether this is still the same process, not a fork. Costs one atomic load.
    #[inline]
    pub fn is_this(self) -> bool {
        self.0 == FORKS.load(Ordering::Relaxed)
    }

    /// Fails in a forked process, which has a copy of each context without its threads, and would block forever.
    ///
    /// # Errors
    /// [`Program`](crate::ErrorKind::Program) if this process was forked in the meantime.
    pub fn check(self) -> crate::Result<()> {
        if self.is_this() {
            return Ok(());
        }
        Err(crate::Error::new(
            crate::ErrorKind::Program,
            "this process was forked from the one that runs the context, and has a copy without its threads. Use the context in the \
             process that started it, or open another one, in a directory of its own, after the fork",
        ))
    }
}

/// Called first in a forked process.
extern "C" fn was_forked() {
    FORKS.fetch_add(1, Ordering::Relaxed);
}
