//! Lets the engine tell a source that waits for its server from one that hangs. A restart helps only against the second.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

thread_local! {
    static HERE: RefCell<Option<ServerWaits>> = const { RefCell::new(None) };
}

/// The number of threads that wait for a server.
#[derive(Clone, Debug, Default)]
pub struct ServerWaits(Arc<AtomicUsize>);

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
        self.0.load(Ordering::Relaxed) > 0
    }
}

/// Marks a wait for a server. It must have a time limit, and must not run the program's functions.
pub fn for_server<R>(wait: impl FnOnce() -> R) -> R {
    let Some(ServerWaits(count)) = HERE.with_borrow(Clone::clone) else { return wait() };
    count.fetch_add(1, Ordering::Relaxed);
    let _ends = AtEnd(|| _ = count.fetch_sub(1, Ordering::Relaxed));
    wait()
}
