//! Futures of what the threads of the engine do. They work with any async runtime.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use millpond_connector::error::{Error, ErrorKind, Result};

use super::reply::Reply;

/// A future of something that has begun already. Dropping it cancels nothing.
#[must_use = "the result arrives when the future is polled"]
pub struct Pending<T>(Arc<Reply<Result<T>>>);

/// Completes a [`Pending`]. Dropping it reports that the context has stopped.
pub(crate) struct Promise<T>(Arc<Reply<Result<T>>>);

impl<T: Send + 'static> Pending<T> {
    pub(crate) fn new() -> (Promise<T>, Pending<T>) {
        let reply = Reply::new();
        (Promise(reply.clone()), Pending(reply))
    }

    pub(crate) fn ready(result: Result<T>) -> Self {
        let (promise, pending) = Pending::new();
        promise.set(result);
        pending
    }

    /// Runs a blocking call on a thread of its own.
    pub(crate) fn of_thread(call: impl FnOnce() -> Result<T> + Send + 'static) -> Self {
        let (promise, pending) = Pending::new();
        match std::thread::Builder::new().name("millpond-wait".into()).spawn(move || promise.set(call())) {
            Ok(_) => pending,
            Err(error) => Pending::ready(Err(Error::new(ErrorKind::Retry, "cannot start a thread").with_source(error))),
        }
    }
}

impl<T> Promise<T> {
    pub(crate) fn set(&self, result: Result<T>) {
        self.0.set(result);
    }

    /// Returns whether the future still exists.
    pub(crate) fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        self.set(Err(Error::new(ErrorKind::Stopped, "the context has stopped")));
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        self.0.poll(context).map(|result| result.expect("a future is not polled again after its result"))
    }
}

impl<T> std::fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

/// The futures that wait for the end of a context or of a process.
#[derive(Default)]
pub(crate) struct EndWaiters(Vec<Promise<()>>);

impl EndWaiters {
    pub(crate) fn add(&mut self) -> Pending<()> {
        let (promise, pending) = Pending::new();
        self.0.retain(Promise::is_awaited);
        self.0.push(promise);
        pending
    }

    pub(crate) fn complete(self, failure: Option<&Error>) {
        let result = || failure.map_or(Ok(()), |error| Err(Error::new(error.kind(), error.to_string())));
        self.0.iter().for_each(|promise| promise.set(result()));
    }
}

impl std::fmt::Debug for EndWaiters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EndWaiters({})", self.0.len())
    }
}
