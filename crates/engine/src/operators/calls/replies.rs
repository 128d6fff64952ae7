//! The handlers that wait for answers, and the answers that wait for their commit.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::RequestDigest;
use millpond_connector::time::BatchTime;
use smallvec::SmallVec;

use super::AfterCommit;
use crate::compute::rdd::Value;
use crate::operators::sources::repeated::First;
use crate::operators::state::Step;
use crate::threads::pending::{Pending, Promise};

/// Minimum time between two searches for late waits.
const TIMER_STEP: Duration = Duration::from_millis(5);

/// Where [`answer`](crate::DStream::answer) delivers. Each `Asker` has one.
pub struct Replies<A>(pub(super) Arc<Mutex<Desk<A>>>);

/// What has become of the first request with an id.
#[derive(Clone)]
pub(super) struct Outcome<A> {
    pub(super) id: String,
    pub(super) first: First,
    pub(super) answer: Option<A>,
}

impl<A: Clone> Outcome<A> {
    /// Returns what a request with this id and this digest gets.
    pub(super) fn of_request(&self, digest: Option<RequestDigest>) -> Result<A> {
        let Outcome { id, first, answer } = self;
        if first.digest.zip(digest).is_some_and(|(first, own)| first.contradicts(own)) {
            return Err(Error::configuration(format!(
                "the id {id:?} belongs to another request, so this one was not processed. Give each request an id of its own"
            )));
        }
        answer.clone().filter(|_| first.failure.is_none()).ok_or_else(|| {
            let what = match &first.failure {
                Some(why) => format!("has failed, and has changed nothing: {why}"),
                None => {
                    "has no answer: the pipeline has filtered it out or skipped it, or its answer was dropped".into()
                }
            };
            Error::new(
                ErrorKind::Program,
                format!("request {id:?} {what}. Asking again with this id gives the same error"),
            )
        })
    }
}

pub(super) struct Desk<A> {
    pub(super) is_connected: bool,
    pub(super) uncommitted: Vec<(BatchTime, Vec<Outcome<A>>)>,
    /// The migrations of stored answers. Each task of a cluster makes its own.
    pub(super) steps: Vec<Box<dyn Fn() -> Step + Send>>,
    waiting: HashMap<String, SmallVec<Waiter<A>, 1>>,
    /// The thread that ends late waits, and when it looks next. The driver could be waiting for its log then.
    timer: Option<(Thread, Instant)>,
    /// Why the context has stopped.
    end: Option<String>,
    /// In a cluster: waits until a pushed request is processed, and reads its answer.
    pub(super) remote: Option<Arc<Remote<A>>>,
}

type Remote<A> = dyn Fn(&str, Option<RequestDigest>, Duration) -> Result<A> + Send + Sync;

/// Waits until all pushes are processed, and reads a key of some operators in the first task. Returns the shapes and the values.
pub(crate) type Fetch = Arc<dyn Fn(&[&str], &[u8], Duration) -> Result<Vec<Option<(String, Vec<u8>)>>> + Send + Sync>;

struct Waiter<A> {
    promise: Promise<A>,
    digest: Option<RequestDigest>,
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
    /// Adds a migration of the stored answers to `version`.
    pub fn add_migration<Old: Value, New: Value>(
        &self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + Clone + 'static,
    ) {
        self.lock().steps.push(Box::new(move || Step::new(version.saturating_sub(1), false, migrate.clone())));
    }

    /// Returns the next committed answer for an id. Call it before the request is pushed.
    pub fn expect(&self, id: &str, digest: Option<RequestDigest>, timeout: Duration) -> Pending<A> {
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
        desk.waiting.entry(id.into()).or_default().push(Waiter { promise, digest, deadline });
        pending
    }

    /// In a cluster, returns the answer to a request, and a sender on which to say that its push is acknowledged.
    pub fn fetch(
        &self,
        id: &str,
        digest: Option<RequestDigest>,
        timeout: Duration,
    ) -> Option<(Pending<A>, mpsc::Sender<()>)> {
        let remote = self.lock().remote.clone()?;
        let ((pushed, is_pushed), id, since) = (mpsc::channel(), id.to_owned(), Instant::now());
        let answer = Pending::of_thread(move || {
            is_pushed.recv_timeout(timeout).map_err(|_| too_late())?;
            remote(&id, digest, timeout.saturating_sub(since.elapsed()))
                .map_err(|error| if error.kind() == ErrorKind::Retry { too_late().with_source(error) } else { error })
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
        let awaited = Vec::from_iter(committed.filter_map(|outcome| Some((waiting.remove(&outcome.id)?, outcome))));
        drop(desk);
        for (waiters, outcome) in awaited {
            waiters.iter().for_each(|waiter| waiter.promise.set(outcome.of_request(waiter.digest)));
        }
    }

    fn undo(&self, batch: BatchTime) {
        self.lock().uncommitted.retain(|(of, _)| *of != batch);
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
            steps: Vec::new(),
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

fn too_late() -> Error {
    let what =
        "a request was not answered within its timeout. It may still be processed, so ask again with the same id";
    Error::new(ErrorKind::Retry, what)
}
