//! The place where an answer arrives. A thread waits for it, or a future.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use millpond_connector::guard::{self, Place};

pub(crate) struct Reply<T> {
    state: Mutex<State<T>>,
    arrived: Condvar,
}

enum State<T> {
    Waiting(Option<Waker>),
    Arrived(T),
    Taken,
}

impl<T> Reply<T> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Reply { state: Mutex::new(State::Waiting(None)), arrived: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the answer, unless there is one.
    pub(crate) fn set(&self, answer: T) {
        let mut state = self.lock();
        let State::Waiting(waker) = &mut *state else { return };
        let waker = waker.take();
        *state = State::Arrived(answer);
        drop(state);
        match waker {
            Some(waker) => guard::call_or_log(Place::Waker, "a future", || waker.wake()),
            None => self.arrived.notify_one(),
        }
    }

    /// Blocks until the answer arrives. Returns `None` if `until` passes first.
    pub(crate) fn wait(&self, until: Instant) -> Option<T> {
        let mut state = self.lock();
        while matches!(*state, State::Waiting(_)) {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return None;
            }
            state = self.arrived.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        take(&mut state)
    }

    /// Returns the answer, or asks for a call of the task's waker. Returns `None` after the answer was taken.
    pub(crate) fn poll(&self, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut state = self.lock();
        if let State::Waiting(waker) = &mut *state {
            *waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(take(&mut state))
    }
}

fn take<T>(state: &mut State<T>) -> Option<T> {
    match std::mem::replace(state, State::Taken) {
        State::Arrived(answer) => Some(answer),
        _ => None,
    }
}
