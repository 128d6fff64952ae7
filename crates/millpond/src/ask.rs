//! Requests: a push with an id, and the wait for its answer.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::rdd::Value;
use crate::source::{ChannelSource, Push, Pusher};
use crate::stream::Replies;
use crate::{Pending, Result};
use millpond_connector::extend::{request_channel, request_digest};
use millpond_connector::source::RequestDigest;
use millpond_engine::extend::RepliesByHand;

/// Creates an [`Asker`], and the source of its requests. Each record is an id and a request. A stream of ids and answers ends with
/// [`answer`](crate::DStream::answer). Ids and answers are remembered for at least `retention`.
///
/// ```
/// use millpond::prelude::*;
/// # let place = tempfile::tempdir().unwrap();
///
/// let (asker, source) = millpond::source::requests::<(String, u64), bool>(minutes(60));
/// let builder = StreamingContext::builder("cards").directory(place.path().join("pond"));
/// let context = builder.open(|graph| {
///     graph
///         .source("payments", source)
///         .map(|(id, (card, cents))| (card, (id, cents)))
///         .map_with_state("spent", |_, _, payment, spent: &mut State<u64>| {
///             let (id, cents) = payment?;
///             let total = spent.get().unwrap_or(&0) + cents;
///             if total <= 100 {
///                 spent.update(total);
///             }
///             Some((id, total <= 100))
///         })
///         .answer("payments", &asker);
///     Ok(())
/// })?;
/// let running = context.start()?;
/// let pay = |id| asker.ask(id, ("ada".into(), 70), seconds(60)).wait();
/// assert_eq!([pay("first")?, pay("second")?, pay("first")?], [true, false, true]);
/// # running.stop_gracefully()?;
/// # Ok::<_, millpond::Error>(())
/// ```
pub fn requests<Q, A>(retention: Duration) -> (Asker<Q, A>, ChannelSource<(String, Q)>)
where
    Q: Serialize + DeserializeOwned + Send + 'static,
{
    let (pusher, source) = request_channel(retention);
    (Asker { pusher, digest: request_digest, replies: Replies::default() }, source)
}

/// Sends requests of the type `Q` into a pipeline, and gets its answers. It can be cloned, and used with any async runtime.
pub struct Asker<Q, A> {
    pusher: Pusher<(String, Q)>,
    digest: fn(&Q) -> Option<RequestDigest>,
    replies: Replies<A>,
}

impl<Q, A: Send + 'static> Asker<Q, A> {
    /// Pushes a request, and returns its answer once that is committed. Within the retention, only the first request with an id
    /// counts, and its repetitions get its answer, also after a crash. An id has 1 to 255 bytes.
    ///
    /// # Errors
    /// [`Program`](crate::ErrorKind::Program) if the request has failed, or was filtered out.
    /// [`Configuration`](crate::ErrorKind::Configuration) if the id belongs to another request.
    /// [`Retry`](crate::ErrorKind::Retry) after the timeout, and [`Stopped`](crate::ErrorKind::Stopped) if the context ends first;
    /// the request may count then, so ask again with the same id. Also the errors of [`Pusher::push_with_id`].
    pub fn ask(&self, id: &str, request: Q, timeout: Duration) -> Ask<Q, A> {
        let digest = (self.digest)(&request);
        let push = self.pusher.push_with_id(id, (id.to_owned(), request));
        match self.replies.fetch(id, digest, timeout) {
            Some((answer, pushed)) => Ask { push: Some(push), answer, pushed: Some(pushed) },
            None => Ask { push: Some(push.quietly()), answer: self.replies.expect(id, digest, timeout), pushed: None },
        }
    }

    /// Like [`DStream::schema`](crate::DStream::schema), for the stored answers. Call it before the context is opened.
    ///
    /// ```
    /// let (asker, source) = millpond::source::requests::<u64, (bool, Option<u64>)>(millpond::minutes(60));
    /// let asker = asker.schema(2, |may_pay: bool| (may_pay, None::<u64>));
    /// ```
    #[must_use]
    pub fn schema<Old: Value, New: Value>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + Clone + 'static,
    ) -> Self {
        self.replies.add_migration(version, migrate);
        self
    }
}

/// The future of [`Asker::ask`]. If it is dropped after its first poll, the request may still count.
#[must_use = "a request is sent when it is polled"]
pub struct Ask<Q, A> {
    push: Option<Push<(String, Q)>>,
    answer: Pending<A>,
    /// In a cluster, the wait for the answer begins after the push.
    pushed: Option<std::sync::mpsc::Sender<()>>,
}

impl<Q, A> Ask<Q, A> {
    /// Blocks until the answer arrives, for a thread without an async runtime.
    ///
    /// # Errors
    /// Those of the future.
    pub fn wait(self) -> Result<A> {
        millpond_connector::block_on(self)
    }
}

impl<Q, A> Future for Ask<Q, A> {
    type Output = Result<A>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<A>> {
        let answer = Pin::new(&mut self.answer).poll(context);
        if answer.is_pending()
            && let Some(push) = &mut self.push
            && Pin::new(push).poll(context)?.is_ready()
        {
            self.push = None;
            self.pushed.iter().for_each(|pushed| _ = pushed.send(()));
        }
        answer
    }
}

impl<Q, A> AsRef<Replies<A>> for Asker<Q, A> {
    fn as_ref(&self) -> &Replies<A> {
        &self.replies
    }
}

impl<Q, A> Clone for Asker<Q, A> {
    fn clone(&self) -> Self {
        Asker { pusher: self.pusher.clone(), digest: self.digest, replies: self.replies.clone() }
    }
}

impl<Q, A> fmt::Debug for Asker<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Asker").finish_non_exhaustive()
    }
}

impl<Q, A> fmt::Debug for Ask<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ask").finish_non_exhaustive()
    }
}
