//! The handlers that wait for answers, and the answers that wait for their commit.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use smallvec::SmallVec;

use super::AfterCommit;
use crate::threads::pending::{Pending, Promise};

/// Minimum time between two searches for late waits.
const TIMER_STEP: Duration = Duration::from_millis(5);

/// Where [`answer`](crate::DStream::answer) delivers. Each `Asker` has one.
pub struct Replies<A>(pub(super) Arc<Mutex<Desk<A>>>);

/// An id, and its answer if it has one.
pub(super) type Answered<A> = (String, Option<A>);

pub(super) struct Desk<A> {
    pub(super) is_connected: bool,
    pub(super) uncommitted: Vec<(BatchTime, Vec<Answered<A>>)>,
    waiting: HashMap<String, SmallVec<Waiter<A>, 1>>,
    /// The thread that ends late waits, and when it looks next. The driver could be waiting for its log then.
    timer: Option<(Thread, Instant)>,
    /// Why the context has stopped.
    end: Option<String>,
    /// In a cluster: waits until a pushed request is processed, and reads its answer.
    pub(super) remote: Option<Arc<Remote<A>>>,
}

type Remote<A> = dyn Fn(&str, Duration) -> Result<Option<A>> + Send + Sync;

/// Waits until all pushes are processed, and reads a key of an operator in the first task. Returns the shape and the value.
pub(crate) type Fetch = Arc<dyn Fn(&str, Vec<u8>, Duration) -> Result<Option<(String, Vec<u8>)>> + Send + Sync>;

struct Waiter<A> {
    promise: Promise<A>,
    deadline: Option<Instant>,
}

impl<A: Send + 'static> Replies<A> {
    /// Returns when no waiter has a deadline.
    fn end_late_waits(&self) {
        loop {
            let (mut desk, now, mut late) = (self.lock(), Instant::now(), Vec::new());
            desk.waiting.retain(|_, waiters| {
                for waiter in std::mem::take(waiters) {
                    if waiter.deadline.is_some_and(|at| at <= now) { late.push(waiter) } else { waiters.push(waiter) }
                }
                !waiters.is_empty()
            });
            let next = desk.waiting.values().flatten().filter_map(|waiter| waiter.deadline).min();
            desk.timer = next.map(|next| (thread::current(), next));
            drop(desk);
            late.iter().for_each(|waiter| waiter.promise.set(Err(too_late())));
            let Some(next) = next else { return };
            thread::park_timeout(next.saturating_duration_since(Instant::now()).max(TIMER_STEP));
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Desk<A>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Methods of `Replies` for extensions.
#[easy_ext::ext(RepliesByHand)]
impl<A: Send + 'static> Replies<A> {
    /// Returns the next committed answer for an id. Call it before the request is pushed.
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
        match (&mut desk.timer, deadline) {
            (Some((timer, at)), Some(deadline)) if deadline < *at => {
                *at = deadline;
                timer.unpark();
            }
            (None, Some(deadline)) => {
                let replies = self.clone();
                match thread::Builder::new().name("millpond-wait".into()).spawn(move || replies.end_late_waits()) {
                    Ok(timer) => desk.timer = Some((timer.thread().clone(), deadline)),
                    Err(error) => {
                        return Pending::ready(Err(
                            Error::new(ErrorKind::Retry, "cannot start a thread").with_source(error)
                        ));
                    }
                }
            }
            _ => {}
        }
        let (promise, pending) = Pending::new();
        desk.waiting.entry(id.into()).or_default().push(Waiter { promise, deadline });
        pending
    }

    /// In a cluster, returns the answer to a request, and a sender on which to say that its push is acknowledged.
    pub fn fetch(&self, id: &str, timeout: Duration) -> Option<(Pending<A>, mpsc::Sender<()>)> {
        let remote = self.lock().remote.clone()?;
        let ((pushed, is_pushed), id, since) = (mpsc::channel(), id.to_owned(), Instant::now());
        let answer = Pending::of_thread(move || {
            is_pushed.recv_timeout(timeout).map_err(|_| too_late())?;
            let found = remote(&id, timeout.saturating_sub(since.elapsed()));
            found
                .map_err(|error| if error.kind() == ErrorKind::Retry { too_late().with_source(error) } else { error })?
                .ok_or_else(|| no_answer(&id))
        });
        Some((answer, pushed))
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
            waiters.iter().for_each(|waiter| waiter.promise.set(answer.clone().ok_or_else(|| no_answer(&id))));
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
        self.lock().timer.iter().for_each(|(timer, _)| timer.unpark());
        waiting
            .values()
            .flatten()
            .for_each(|waiter| waiter.promise.set(Err(Error::new(ErrorKind::Stopped, why.clone()))));
    }
}

impl<A> Default for Replies<A> {
    fn default() -> Self {
        let desk = Desk {
            is_connected: false,
            uncommitted: Vec::new(),
            waiting: HashMap::new(),
            timer: None,
            end: None,
            remote: None,
        };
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

fn no_answer(id: &str) -> Error {
    let what = format!(
        "request {id:?} has no answer: the pipeline has filtered it out, or skipped it because it failed; or it was processed before the program had answers. Asking again with this id gives the same error"
    );
    Error::new(ErrorKind::Program, what)
}

fn too_late() -> Error {
    let what =
        "a request was not answered within its timeout. It may still be processed, so ask again with the same id";
    Error::new(ErrorKind::Retry, what)
}
