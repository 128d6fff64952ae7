//! Futures of answers.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use super::asked::Answer;
use super::{AsOf, Seen};
use crate::threads::reply::Reply;
use millpond_connector::error::Result;

/// A future of the values of several keys, from [`LiveState::get_many_async`](super::LiveState::get_many_async).
#[must_use = "an answer arrives when the future is polled"]
pub struct GetMany<V> {
    pub(super) step: Step<V>,
    pub(super) seen: Seen,
}

/// A future of the value of a key, from [`LiveState::get_async`](super::LiveState::get_async).
#[must_use = "an answer arrives when the future is polled"]
pub struct Get<V>(pub(super) GetMany<V>);

pub(super) enum Step<V> {
    Waiting(Arc<Reply<Answer<V>>>),
    /// `None` once the answer was taken.
    Done(Option<Answer<V>>),
}

impl<V> Unpin for GetMany<V> {}
impl<V> Unpin for Get<V> {}

impl<V> Future for GetMany<V> {
    type Output = Result<AsOf<Vec<Option<V>>>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = match &mut self.step {
            Step::Waiting(reply) => {
                let answer = ready!(reply.poll(context)).map(|answer| self.seen.finish(answer));
                self.step = Step::Done(None);
                answer
            }
            Step::Done(answer) => answer.take(),
        };
        Poll::Ready(answer.expect("a future is not polled again after its answer"))
    }
}

impl<V> Future for Get<V> {
    type Output = Result<Option<V>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = ready!(Pin::new(&mut self.0).poll(context));
        Poll::Ready(answer.map(|found| found.into_inner().pop().flatten()))
    }
}

impl<V> fmt::Debug for GetMany<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GetMany").finish_non_exhaustive()
    }
}

impl<V> fmt::Debug for Get<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Get").finish_non_exhaustive()
    }
}
