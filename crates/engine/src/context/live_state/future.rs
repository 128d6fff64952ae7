//! Futures of answers.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use super::asked::Answer;
use super::{AsOf, Seen};
use crate::threads::pending::Pending;
use crate::threads::reply::Reply;
use millpond_connector::error::Result;

/// A future of the values of several keys, from [`LiveState::get_many_async`](crate::state::LiveState::get_many_async).
#[must_use = "an answer arrives when the future is polled"]
pub struct GetMany<V>(pub(crate) Step<V>);

/// A future of the value of a key, from [`LiveState::get_async`](crate::state::LiveState::get_async).
#[must_use = "an answer arrives when the future is polled"]
pub struct Get<V>(pub(crate) GetMany<V>);

pub(crate) enum Step<V> {
    Waiting(Arc<Reply<Answer<V>>>, Seen),
    /// A thread asks several tasks, or another process.
    OnThread(Pending<AsOf<Vec<Option<V>>>>),
    /// `None` once the answer was taken.
    Done(Option<Answer<V>>),
}

impl<V> Unpin for GetMany<V> {}
impl<V> Unpin for Get<V> {}

impl<V> Future for GetMany<V> {
    type Output = Result<AsOf<Vec<Option<V>>>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = match &mut self.0 {
            Step::OnThread(pending) => return Pin::new(pending).poll(context),
            Step::Waiting(reply, seen) => {
                let answer = ready!(reply.poll(context)).map(|answer| seen.finish(answer));
                self.0 = Step::Done(None);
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
