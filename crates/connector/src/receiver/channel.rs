//! Records pushed by the program. Each one is durable when its push completes.

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::block::{Once, Run};
use super::claims::Claim;
use super::decode::Decoder;
use super::encode::Encoder;
use super::intake::Intake;
use super::limits::Limits;
use super::positions::Producers;
use super::push_all::PushAll;
use super::ticket::Ticket;
use super::values::Values;
use super::{logger, partition};
use crate::error::Result;
use crate::source::{
    Backlog, Capabilities, FedRecord, OnMalformed, Pacing, Plan, PlanRequest, Prefetch, Replay, Source,
    SourcePartition, SourceStart, SourceStatus,
};
use crate::time::BatchTime;

/// Maximum time that a graceful stop waits for pushed records to be logged.
const CLOSE_LIMIT: Duration = Duration::from_secs(60);

/// Creates a channel: a [`Pusher`], and the source of the records it pushes.
pub fn channel<T: Serialize + DeserializeOwned + Send + 'static>() -> (Pusher<T>, ChannelSource<T>) {
    let encoder = Encoder::values();
    let intake = Intake::new(Limits::default(), encoder.layout(), Producers::Many);
    let decoder = Decoder::new(Values::new(), OnMalformed::Stop);
    (
        Pusher { intake: Arc::clone(&intake), encoder },
        ChannelSource { intake, decoder, id_retention: None, key_of: None },
    )
}

/// Pushes records into a running pipeline. Can be cloned, and used from any thread and any async runtime.
///
/// After a push returns `Ok`, its record is in the log and counts exactly once, whatever fails later. After an error of
/// kind [`Retry`](crate::ErrorKind::Retry) the record is not in the log. If the process dies or the future is dropped
/// before the push completes, the record may or may not be in the log, and pushing it again may count it twice. To
/// avoid that, give each push an id with [`push_with_id`](Pusher::push_with_id), or a sequence number with
/// [`push_once`](Pusher::push_once).
///
/// ```
/// use millpond::prelude::*;
/// use millpond::source::channel;
/// # let place = tempfile::tempdir().unwrap();
///
/// let (pusher, orders) = channel::<String>();
/// let context = StreamingContext::builder("orders").directory(place.path().join("pond")).open(|graph| {
///     graph.source("orders", orders).sink("out", FileSink::text(place.path().join("out")));
///     Ok(())
/// })?;
/// let running = context.start()?;
/// pusher.push_blocking("a coffee".to_owned())?;
/// pusher.push_once_blocking("till-7", 1, "a tea".to_owned())?;
/// # async fn f(pusher: millpond::source::Pusher<String>) -> millpond::Result<()> {
/// // In async code:
/// pusher.push("a cake".to_owned()).await?;
/// # Ok(())
/// # }
/// running.stop_gracefully()?;
/// # Ok::<_, millpond::Error>(())
/// ```
pub struct Pusher<T> {
    intake: Arc<Intake>,
    encoder: Encoder<T>,
}

impl<T> Pusher<T> {
    /// Pushes a record. The future completes when the record is durable. Concurrent pushes share a sync of the log.
    ///
    /// # Errors
    /// The future returns [`Retry`](crate::ErrorKind::Retry) before the context has started and while the log cannot be
    /// written, [`Stopped`](crate::ErrorKind::Stopped) after the context has stopped, and
    /// [`Program`](crate::ErrorKind::Program) for a value that cannot be encoded.
    pub fn push(&self, record: T) -> Push<T> {
        self.begin(record, None)
    }

    /// Like [`push`](Pusher::push), but counts the record once even if it is pushed several times. Use it to retry a
    /// push whose outcome is unknown, after an error or a restart of the producer.
    ///
    /// `producer` is a name of 1 to 200 bytes that stays the same across restarts. There can be at most 10,000
    /// producers. The sequence numbers of a producer must increase, and may have gaps. A push whose number is in the log
    /// completes immediately. One whose number was passed over fails, so concurrent handlers that share a counter need
    /// [`push_with_id`](Pusher::push_with_id).
    ///
    /// Several pushes of a producer can be in flight, and their futures can be polled in any order: they reach the log
    /// in sequence order. If the log rejects one, the later ones in flight fail too. Retry them in order, starting with the
    /// lowest number.
    ///
    /// ```
    /// # async fn f(pusher: millpond::source::Pusher<String>) -> millpond::Result<()> {
    /// let next = pusher.last_sequence("till-7").map_or(0, |last| last + 1);
    /// pusher.push_once("till-7", next, "a coffee".to_owned()).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Like [`push`](Pusher::push), and [`Configuration`](crate::ErrorKind::Configuration) for an invalid producer name
    /// or too many producers. [`Program`](crate::ErrorKind::Program) for a number that was passed over.
    pub fn push_once(&self, producer: &str, sequence: u64, record: T) -> Push<T> {
        self.begin(record, Some(Once::Number(producer, sequence)))
    }

    /// Like [`push`](Pusher::push), but of all pushes with the same id, only the first in the log counts. Pushes can come in any
    /// order, and from any process of a cluster. An id has 1 to 255 bytes.
    ///
    /// The source needs an [`id_retention`](ChannelSource::id_retention). A repetition is logged and returns `Ok` too; its batch drops it.
    ///
    /// ```
    /// # use millpond::{minutes, source::channel};
    /// # async fn f(idempotency_key: &str) -> millpond::Result<()> {
    /// let (pusher, orders) = channel::<String>();
    /// let orders = orders.id_retention(minutes(60));
    /// // Once the context runs:
    /// pusher.push_with_id(idempotency_key, "a coffee".to_owned()).await?;
    /// pusher.push_with_id_blocking("order-18", "a tea".to_owned())?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Like [`push`](Pusher::push), and [`Configuration`](crate::ErrorKind::Configuration) for an invalid id or a source
    /// without a retention.
    pub fn push_with_id(&self, id: &str, record: T) -> Push<T> {
        self.begin(record, Some(Once::Id(id)))
    }

    fn begin(&self, record: T, once: Option<Once<'_>>) -> Push<T> {
        let mut bytes = Vec::new();
        let encoded = self.encoder.append(&record, &mut bytes);
        let step = encoded.and_then(|()| match once {
            None => Ok(Step::Encoded(bytes, None)),
            Some(Once::Id(id)) => Ok(Step::Encoded(bytes, Some(id.to_owned()))),
            Some(Once::Number(producer, number)) => {
                self.intake.claim(producer.to_owned(), number, bytes).map(Step::Numbered)
            }
        });
        let step = step.unwrap_or_else(Step::Failed);
        Push { intake: Arc::clone(&self.intake), step, is_quiet: false, record: PhantomData }
    }

    /// Pushes all items of an asynchronous stream in order. The future completes when the stream has ended and all
    /// records are durable, and returns their number.
    ///
    /// It runs on any async runtime. At most 1,024 records are taken from the stream before they are durable. A crash
    /// loses those.
    ///
    /// # Errors
    /// The future returns the error of the first failed push, see [`push`](Pusher::push). Later records are dropped.
    pub fn push_all<S: futures_core::Stream<Item = T>>(&self, stream: S) -> PushAll<T, S> {
        PushAll::new(self.clone(), stream)
    }

    /// Returns the last logged sequence number of a producer, even from an earlier process; `None` if there is none, or
    /// before the context has started.
    pub fn last_sequence(&self, producer: &str) -> Option<u64> {
        self.intake.last_number(producer)
    }

    /// Like [`push`](Pusher::push), but blocks until the record is durable.
    ///
    /// # Errors
    /// The same as [`push`](Pusher::push).
    pub fn push_blocking(&self, record: T) -> Result<()> {
        self.store(&record, None)
    }

    /// Like [`push_once`](Pusher::push_once), but blocks until the record is durable.
    ///
    /// # Errors
    /// The same as [`push_once`](Pusher::push_once).
    pub fn push_once_blocking(&self, producer: &str, sequence: u64, record: T) -> Result<()> {
        self.push_once(producer, sequence, record).wait()
    }

    /// Like [`push_with_id`](Pusher::push_with_id), but blocks until the record is durable.
    ///
    /// # Errors
    /// The same as [`push_with_id`](Pusher::push_with_id).
    pub fn push_with_id_blocking(&self, id: &str, record: T) -> Result<()> {
        self.store(&record, Some(Once::Id(id)))
    }

    fn store(&self, record: &T, once: Option<Once<'_>>) -> Result<()> {
        self.encoder.with_content(std::slice::from_ref(record), |content| {
            self.intake.store_durably(Run::pushed(content, once))
        })?;
        crate::failpoints::reach(super::failpoints::SOURCE_ACKNOWLEDGED);
        Ok(())
    }
}

impl<T> Clone for Pusher<T> {
    fn clone(&self) -> Self {
        Pusher { intake: Arc::clone(&self.intake), encoder: self.encoder }
    }
}

impl<T> fmt::Debug for Pusher<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pusher").finish_non_exhaustive()
    }
}

/// A push in progress. If it is dropped before the first poll, nothing is pushed, unless a higher number of the same
/// producer was pushed in the meantime.
#[must_use = "a push begins when it is polled"]
pub struct Push<T> {
    intake: Arc<Intake>,
    step: Step,
    is_quiet: bool,
    // The record is already encoded, so the future is `Send` and `Unpin` for any `T`.
    record: PhantomData<fn(T)>,
}

enum Step {
    /// The record and its id.
    Encoded(Vec<u8>, Option<String>),
    /// Has its place in the sequence order of its producer.
    Numbered(Arc<Claim>),
    Logged(Arc<Ticket>),
    Failed(crate::error::Error),
    Done,
}

impl<T> Push<T> {
    /// Blocks until the push is complete, for a thread without an async runtime.
    ///
    /// ```
    /// # fn f(pusher: millpond::source::Pusher<u64>) -> millpond::Result<()> {
    /// // The push has its place in the order from here on, whenever the thread runs.
    /// let push = pusher.push_once("till-7", 1, 250);
    /// std::thread::spawn(|| push.wait()).join().unwrap()
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of the future.
    pub fn wait(self) -> Result<()> {
        crate::block_on(self)
    }

    /// Leaves the task asleep when the push succeeds, because it waits for something later.
    pub fn quietly(mut self) -> Self {
        self.is_quiet = true;
        self
    }

    /// Whether the record is in a block, or the push is complete.
    pub(super) fn is_taken(&self) -> bool {
        !matches!(self.step, Step::Encoded(..))
    }
}

impl<T> Future for Push<T> {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        self.intake.check_process()?;
        loop {
            match std::mem::replace(&mut self.step, Step::Done) {
                Step::Encoded(bytes, id) => {
                    match self.intake.poll_add(Run::pushed(&bytes, id.as_deref().map(Once::Id)), context) {
                        Poll::Ready(Ok(Some(ticket))) => self.step = Step::Logged(ticket),
                        Poll::Ready(Ok(None)) => return Poll::Ready(Ok(())),
                        Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                        Poll::Pending => {
                            self.step = Step::Encoded(bytes, id);
                            return Poll::Pending;
                        }
                    }
                }
                Step::Numbered(claim) => match self.intake.poll_claim(&claim, context) {
                    Poll::Ready(Ok(Some(ticket))) => self.step = Step::Logged(ticket),
                    Poll::Ready(Ok(None)) => return Poll::Ready(Ok(())),
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => {
                        self.step = Step::Numbered(claim);
                        return Poll::Pending;
                    }
                },
                Step::Logged(ticket) => {
                    let polled = ticket.poll_with(context, self.is_quiet);
                    if polled.is_pending() {
                        self.step = Step::Logged(ticket);
                    } else {
                        crate::failpoints::reach(super::failpoints::SOURCE_ACKNOWLEDGED);
                    }
                    return polled;
                }
                Step::Failed(error) => return Poll::Ready(Err(error)),
                Step::Done => panic!("a push was polled after it was done"),
            }
        }
    }
}

impl<T> Drop for Push<T> {
    fn drop(&mut self) {
        if let Step::Numbered(claim) = &self.step {
            self.intake.give_up(claim);
        }
    }
}

impl<T> fmt::Debug for Push<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Push").finish_non_exhaustive()
    }
}

/// The source of records pushed with a [`Pusher`]. A record counts exactly once as soon as its push completes.
pub struct ChannelSource<T> {
    pub(super) intake: Arc<Intake>,
    pub(super) decoder: Decoder<T>,
    pub(super) id_retention: Option<Duration>,
    pub(super) key_of: Option<super::order::KeyOf<T>>,
}

impl<T> ChannelSource<T> {
    /// Remembers each id of [`push_with_id`](Pusher::push_with_id) for at least this long after its first push. Call it before
    /// `through`. The ids are keyed state with the name of the source and `.ids`.
    #[must_use]
    pub fn id_retention(mut self, retention: Duration) -> Self {
        self.intake.lock().takes_ids = true;
        self.id_retention = Some(retention);
        self
    }
}

impl<T: Send + 'static> Source for ChannelSource<T> {
    type Item = T;

    fn kind(&self) -> &'static str {
        "channel"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::FromLog
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { deduplicates_for: self.id_retention, ..Capabilities::default() }
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.decoder.check_start(&start)?;
        logger::start(&self.intake, &start)
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.intake.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<T>>>> {
        partition::read(&self.intake, &self.decoder, plan)
    }

    fn release(&mut self, committed: BatchTime) {
        self.intake.release(committed);
    }

    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        self.intake.close(limit.min(CLOSE_LIMIT))
    }

    fn is_idle(&mut self, _: &PlanRequest, waker: &Waker) -> Result<bool> {
        Ok(self.intake.lock().is_idle(waker))
    }

    fn backlog(&self) -> Backlog {
        Backlog {
            can_hurry: true,
            is_behind: self.intake.is_behind(),
            has_pending: self.intake.has_pending(),
            ..Backlog::default()
        }
    }

    fn status(&self) -> SourceStatus {
        self.intake.lock().status()
    }

    fn stop(&mut self) {
        self.intake.abandon();
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<T>>> {
        Ok(partition::fed(self.decoder.clone(), records))
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }
}

impl<T: Send + 'static> Pacing for ChannelSource<T> {
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        self.decoder.prefetch(prefetch);
    }

    fn reload(&mut self) -> bool {
        self.intake.lock().reload();
        true
    }

    fn is_loaded(&mut self) -> bool {
        self.intake.lock().is_loaded()
    }

    fn pending_since(&mut self, _: &PlanRequest) -> Result<Option<BatchTime>> {
        Ok(self.intake.lock().pending_since())
    }

    fn follow_arrivals(&mut self, newest: BatchTime) -> Option<BatchTime> {
        Some(self.intake.lock().follow_arrivals(newest))
    }
}

impl<T> fmt::Debug for ChannelSource<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChannelSource").finish_non_exhaustive()
    }
}

impl<T> Drop for ChannelSource<T> {
    /// Fails pending pushes, and rejects later ones.
    fn drop(&mut self) {
        self.intake.abandon();
    }
}
