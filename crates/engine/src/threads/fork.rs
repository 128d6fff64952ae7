//! [`ForkMutex`]: a lock for what a handle shows, which a forked process can take too.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use millpond_connector::Process;

/// A mutex that ignores poison, and never waits for a thread of the process that this one was forked from.
#[derive(Debug)]
pub(crate) struct ForkMutex<T> {
    process: Process,
    value: Mutex<T>,
    forked: OnceLock<Box<ForkMutex<T>>>,
}

impl<T: Default> ForkMutex<T> {
    pub(crate) fn new(value: T) -> Self {
        ForkMutex { process: Process::this(), value: Mutex::new(value), forked: OnceLock::new() }
    }

    /// A forked process gets the value as it was at the fork, or the default if it was locked then.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        if self.process.is_this() {
            return self.value.lock().unwrap_or_else(PoisonError::into_inner);
        }
        let inherited = || self.value.try_lock().map(|mut value| std::mem::take(&mut *value)).unwrap_or_default();
        self.forked.get_or_init(|| Box::new(ForkMutex::new(inherited()))).lock()
    }
}

impl<T: Default> Default for ForkMutex<T> {
    fn default() -> Self {
        ForkMutex::new(T::default())
    }
}
