//! Runs work on a thread of its own: beside other work, or with a lower priority.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// A thread with this nice value gets about a tenth of the time of the others if the processors are busy.
const NICE: i32 = 10;

/// Runs `aside` on a thread of its own beside `work`, or after it if there is no thread. Returns the results of both, that of
/// `work` first.
pub(crate) fn beside<A: Send, B>(
    has_threads: bool,
    aside: impl FnOnce() -> A + Send,
    work: impl FnOnce() -> B,
) -> (B, A) {
    let aside = Mutex::new(Some(aside));
    let run = || aside.lock().unwrap_or_else(PoisonError::into_inner).take().map(|aside| aside());
    std::thread::scope(|scope| {
        let thread = has_threads.then(|| std::thread::Builder::new().spawn_scoped(scope, run).ok()).flatten();
        let done = work();
        let aside = match thread.map(|thread| thread.join()) {
            Some(Ok(aside)) => aside,
            Some(Err(panic)) => resume_unwind(panic),
            None => run(),
        };
        (done, aside.expect("it runs once"))
    })
}

/// Lets this thread, and those that it starts, give way to batches. This cannot be undone.
pub(crate) fn lower_priority() {
    // Only on Linux does each thread have a priority of its own. If it stays, batches are only slower.
    if cfg!(target_os = "linux") {
        let _ = rustix::process::nice(NICE);
    }
}

/// Runs `work` with a lower priority, and waits for it.
pub(crate) fn at_low_priority<R: Send>(has_threads: bool, work: impl FnOnce() -> R + Send) -> R {
    let caller = std::thread::current().id();
    let lowered = || {
        if std::thread::current().id() != caller {
            lower_priority();
        }
        work()
    };
    beside(has_threads, lowered, || ()).1
}

/// Runs a function for `0..count` on up to `threads` scoped threads. The pool cannot run borrowed work.
pub(crate) fn on_threads(threads: usize, count: usize, work: &(dyn Fn(usize) + Sync)) {
    let next = AtomicUsize::new(0);
    let draw = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= count {
                return;
            }
            work(index);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads.min(count) {
            // If no more threads are available, the work only takes longer.
            if std::thread::Builder::new().spawn_scoped(scope, draw).is_err() {
                break;
            }
        }
        draw();
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_work_has_the_lower_priority() {
        let nice = || rustix::process::getpriority_process(None).expect("a priority");
        let before = nice();
        assert_eq!(at_low_priority(true, nice), (before + NICE).min(19));
        assert_eq!(nice(), before);
    }
}
