//! The handlers that wait for answers, and the answers that wait for their commit.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::time::BatchTime;
use smallvec::SmallVec;

use super::AfterCommit;
use crate::pending::{Pending, Promise};

/// Where [`answer`](crate::DStream::answer) delivers. Each `Asker` has one.
pub struct Replies<A>(pub(super) Arc<Mutex<Desk<A>>>);

/// An id, and its answer if it has one.
pub(super) type Answered<A> = (String, Option<A>);

pub(super) struct Desk<A> {
    pub(super) is_connected: bool,
    pub(super) uncommitted: Vec<(BatchTime, Vec<Answered<A>>)>,
    waiting: HashMap<String, SmallVec<[Waiter<A>; 1]>>,
    /// No waiter has an earlier one.
    deadline: Option<Instant>,
    /// Why the context has stopped.
    end: Option<String>,
}

struct Waiter<A> {
    promise: Promise<A>,
    deadline: Option<Instant>,
}

impl<A: Send + 'static> Replies<A> {
    /// Returns the next committed answer for an id. Call it before the request is pushed.
    #[doc(hidden)]
    pub fn expect(&self, id: &str, timeout: Duration) -> Pending<A> {
        let (mut desk, deadline) = (self.lock(), Instant::now().checked_add(timeout));
        if let Some(why) = &desk.end {
            return Pending::ready(Err(Error::new(ErrorKind::Stopped, why.clone())));
        }
        if !desk.is_connected {
            return Pending::ready(Err(Error::configuration(
                "nothing answers these requests: end a stream with answer(), and start its context",
            )));
        }
        let (promise, pending) = Pending::new();
        desk.deadline = desk.deadline.into_iter().chain(deadline).min();
        desk.waiting.entry(id.into()).or_default().push(Waiter { promise, deadline });
        pending
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Desk<A>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Promises are kept without the lock, because their wakers may ask again at once.
impl<A: Clone + Send + 'static> AfterCommit for Replies<A> {
    fn committed(&self, batch: BatchTime) {
        let mut desk = self.lock();
        let Desk { uncommitted, waiting, .. } = &mut *desk;
        let committed = uncommitted.extract_if(.., |(of, _)| *of <= batch).flat_map(|(_, answers)| answers);
        let awaited = Vec::from_iter(committed.filter_map(|(id, answer)| Some((waiting.remove(&id)?, id, answer))));
        drop(desk);
        for (waiters, id, answer) in awaited {
            let none = || {
                let what = format!(
                    "request {id:?} has no answer: the pipeline has filtered it out, or skipped it because it failed. Asking again with this id gives the same error"
                );
                Error::new(ErrorKind::Program, what)
            };
            waiters.iter().for_each(|waiter| waiter.promise.set(answer.clone().ok_or_else(none)));
        }
    }

    fn reset(&self) {
        self.lock().uncommitted.clear();
    }

    fn end(&self, failure: Option<&Error>) {
        let why = failure.map(|error| format!(". It has failed: {error}")).unwrap_or_default();
        let why = format!("the context has stopped. After its next start, ask again with the same id{why}");
        self.lock().end = Some(why.clone());
        let waiting = std::mem::take(&mut self.lock().waiting);
        waiting
            .values()
            .flatten()
            .for_each(|waiter| waiter.promise.set(Err(Error::new(ErrorKind::Stopped, why.clone()))));
    }

    fn deadline(&self) -> Option<Instant> {
        self.lock().deadline
    }

    fn expire(&self, now: Instant) {
        let (mut desk, mut late) = (self.lock(), Vec::new());
        let is_over = |deadline: Option<Instant>| deadline.is_some_and(|deadline| deadline <= now);
        if !is_over(desk.deadline) {
            return;
        }
        desk.waiting.retain(|_, waiters| {
            for waiter in std::mem::take(waiters) {
                if is_over(waiter.deadline) { late.push(waiter) } else { waiters.push(waiter) }
            }
            !waiters.is_empty()
        });
        desk.deadline = desk.waiting.values().flatten().filter_map(|waiter| waiter.deadline).min();
        drop(desk);
        let what =
            "a request was not answered within its timeout. It may still be processed, so ask again with the same id";
        late.iter().for_each(|waiter| waiter.promise.set(Err(Error::new(ErrorKind::Retry, what))));
    }
}

impl<A> Default for Replies<A> {
    fn default() -> Self {
        let desk =
            Desk { is_connected: false, uncommitted: Vec::new(), waiting: HashMap::new(), deadline: None, end: None };
        Replies(Arc::new(Mutex::new(desk)))
    }
}

impl<A> Clone for Replies<A> {
    fn clone(&self) -> Self {
        Replies(self.0.clone())
    }
}

impl<A> fmt::Debug for Replies<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replies").finish_non_exhaustive()
    }
}
