//! Notifies the producers of a block when it is durable or has failed.

use std::sync::{Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::error::{Error, ErrorKind, Result};
use crate::guard::{self, Place};

/// An error that can be returned to several callers.
#[derive(Clone, Debug)]
pub(crate) struct SharedResult {
    kind: ErrorKind,
    message: String,
}

impl SharedResult {
    pub(crate) fn of(error: &Error) -> Self {
        SharedResult { kind: error.kind(), message: error.to_string() }
    }

    pub(crate) fn error(&self) -> Error {
        Error::new(self.kind, self.message.clone())
    }
}

/// Wakes all wakers, even if one panics. They belong to the program's runtime.
pub(crate) fn wake(wakers: Vec<Waker>) {
    for waker in wakers {
        guard::call_or_log(Place::Waker, "the future of a push", || waker.wake());
    }
}

/// The outcome of one block, shared by all producers with records in it. Supports blocking and async waiting.
#[derive(Debug, Default)]
pub(crate) struct Ticket {
    state: Mutex<State>,
    done: Condvar,
}

#[derive(Debug, Default)]
struct State {
    outcome: Option<Result<(), SharedResult>>,
    wakers: Vec<Waker>,
    /// They are woken only by an error.
    on_failure: Vec<Waker>,
}

impl Ticket {
    /// Notifies all waiters. Only the first outcome counts.
    pub(crate) fn complete(&self, outcome: Result<(), SharedResult>) {
        let wakers = {
            let mut state = self.lock();
            let on_failure = std::mem::take(&mut state.on_failure);
            if state.outcome.get_or_insert(outcome).is_err() {
                state.wakers.extend(on_failure);
            }
            std::mem::take(&mut state.wakers)
        };
        self.done.notify_all();
        wake(wakers);
    }

    /// Blocks until the outcome is known. It always arrives: the log reports every block, and code that drops a block
    /// completes its ticket.
    pub(crate) fn wait(&self) -> Result<()> {
        let mut state = self.lock();
        loop {
            if let Some(outcome) = &state.outcome {
                return outcome.clone().map_err(|told| told.error());
            }
            state = self.done.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<Result<()>> {
        self.poll_with(context, false)
    }

    pub(crate) fn poll_with(&self, context: &Context<'_>, is_quiet: bool) -> Poll<Result<()>> {
        let mut state = self.lock();
        if let Some(outcome) = &state.outcome {
            return Poll::Ready(outcome.clone().map_err(|told| told.error()));
        }
        let wakers = if is_quiet { &mut state.on_failure } else { &mut state.wakers };
        if !wakers.iter().any(|waker| waker.will_wake(context.waker())) {
            wakers.push(context.waker().clone());
        }
        Poll::Pending
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    use super::*;

    struct Alarm(AtomicBool);

    impl Wake for Alarm {
        fn wake(self: Arc<Self>) {
            assert!(!self.0.swap(true, Ordering::Relaxed), "woken twice");
        }
    }

    #[test]
    fn a_waker_that_panics_leaves_no_other_push_waiting() {
        let ticket = Ticket::default();
        // The first waker panics.
        let alarms = [true, false].map(|woken| Arc::new(Alarm(AtomicBool::new(woken))));
        for alarm in &alarms {
            assert!(ticket.poll(&Context::from_waker(&Waker::from(alarm.clone()))).is_pending());
        }
        ticket.complete(Ok(()));
        assert!(alarms[1].0.load(Ordering::Relaxed));
    }
}
