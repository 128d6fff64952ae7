//! Passes committed records on to the service that runs the pipeline.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use millpond_connector::error::Error;
use millpond_connector::guard::{self, Place};
use millpond_connector::time::BatchTime;

use super::{AfterCommit, each_batch};
use crate::graph::stream::DStream;

/// The committed records of a stream, for any number of subscribers in this process. Connect it with [`DStream::publish`].
///
/// A subscriber gets a record at most once, and a crash can cost it some. Use a sink for records
/// that must not be missed.
pub struct Feed<T>(Arc<Mutex<Subscribers<T>>>);

struct Subscribers<T> {
    capacity: usize,
    queues: Vec<Weak<Mutex<Queue<T>>>>,
    has_ended: bool,
}

/// The records of a [`Feed`], as a `Stream` that ends when the pipeline stops.
pub struct Subscription<T>(Arc<Mutex<Queue<T>>>);

struct Queue<T> {
    batches: VecDeque<Arc<Vec<T>>>,
    /// Of the first batch.
    read: usize,
    unread: usize,
    missed: u64,
    has_ended: bool,
    waker: Option<Waker>,
}

/// The number of records that a slow subscriber has missed. Later ones follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lagged(pub u64);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> Feed<T> {
    /// Creates a feed. A subscriber that has more than `capacity` unread records when a batch commits loses the oldest batches. It
    /// never holds up the pipeline.
    pub fn new(capacity: usize) -> Self {
        Feed(Arc::new(Mutex::new(Subscribers { capacity, queues: Vec::new(), has_ended: false })))
    }

    /// Returns the records that commit from now on. In a cluster, these are the records of the tasks in this process.
    pub fn subscribe(&self) -> Subscription<T> {
        let mut all = lock(&self.0);
        let queue =
            Queue { batches: VecDeque::new(), read: 0, unread: 0, missed: 0, has_ended: all.has_ended, waker: None };
        let queue = Arc::new(Mutex::new(queue));
        all.queues.retain(|queue| queue.strong_count() > 0);
        all.queues.push(Arc::downgrade(&queue));
        Subscription(queue)
    }

    /// Changes all queues, and wakes their readers. `change` also gets the capacity.
    fn notify(&self, change: impl Fn(&mut Queue<T>, usize)) {
        let all = lock(&self.0);
        let changed = |queue: Arc<Mutex<Queue<T>>>| {
            let mut queue = Some(lock(&queue)).filter(|queue| !queue.has_ended)?;
            change(&mut queue, all.capacity);
            queue.waker.take()
        };
        let wakers: Vec<Waker> = all.queues.iter().filter_map(Weak::upgrade).filter_map(changed).collect();
        drop(all);
        wakers.into_iter().for_each(|waker| guard::call_or_log(Place::Waker, "a subscriber", || waker.wake()));
    }
}

impl<T> Queue<T> {
    fn push(&mut self, batch: &Arc<Vec<T>>, capacity: usize) {
        while self.unread > capacity
            && let Some(oldest) = self.batches.pop_front()
        {
            let missed = oldest.len() - std::mem::take(&mut self.read);
            (self.unread, self.missed) = (self.unread - missed, self.missed + missed as u64);
        }
        self.unread += batch.len();
        self.batches.push_back(batch.clone());
    }
}

impl<T: Clone> Subscription<T> {
    /// Returns the next record, or `None` when the pipeline has stopped. Dropping the future loses nothing.
    pub async fn recv(&mut self) -> Option<Result<T, Lagged>> {
        std::future::poll_fn(|context| futures_core::Stream::poll_next(Pin::new(&mut *self), context)).await
    }
}

impl<T: Clone> futures_core::Stream for Subscription<T> {
    type Item = Result<T, Lagged>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let queue = &mut *lock(&self.0);
        if queue.missed > 0 {
            return Poll::Ready(Some(Err(Lagged(std::mem::take(&mut queue.missed)))));
        }
        let Some(batch) = queue.batches.front() else {
            queue.waker = Some(context.waker().clone());
            return if queue.has_ended { Poll::Ready(None) } else { Poll::Pending };
        };
        let record = batch[queue.read].clone();
        (queue.read, queue.unread) = ((queue.read + 1) % batch.len(), queue.unread - 1);
        if queue.read == 0 {
            queue.batches.pop_front();
        }
        Poll::Ready(Some(Ok(record)))
    }
}

impl<T: Clone + Send + Sync + 'static> DStream<'_, T> {
    /// Passes the records of each batch to the subscribers of a feed, once all sinks have committed the batch.
    ///
    /// In a cluster, a feed has only the results of its own process, so `open` fails unless [`per_task`](Self::per_task) precedes it.
    pub fn publish(self, feed: &Feed<T>) {
        self.needs_complete_results();
        if self.graph.storage().is_some() && !self.lineage.is_per_task {
            self.graph.fail(format!(
                "in a cluster, subscribers to `{}` would miss the results that other processes compute. Write the results to a topic; \
                 or add .per_task() before `publish` if those of this process are enough",
                self.label
            ));
        }
        lock(&feed.0).has_ended = false;
        let publisher = Arc::new(Publisher { feed: feed.clone(), uncommitted: Mutex::default() });
        self.graph.with_program(|parts| parts.calls.after_commit.push(publisher.clone()));
        let (node, outside) = (self.node(), self.graph.outside());
        self.graph.add_output(each_batch(&format!("{}.publish", self.label).into(), move |run| {
            let (records, occasion) = (node.rdd(run)?.collect()?, outside.occasion());
            if occasion.is_news && !records.is_empty() {
                lock(&publisher.uncommitted).push((occasion.batch, Arc::new(records)));
            }
            Ok(())
        }));
    }
}

struct Publisher<T> {
    feed: Feed<T>,
    uncommitted: Mutex<Vec<(BatchTime, Arc<Vec<T>>)>>,
}

impl<T: Send + Sync> AfterCommit for Publisher<T> {
    fn committed(&self, batch: BatchTime) {
        let committed = Vec::from_iter(lock(&self.uncommitted).extract_if(.., |(of, _)| *of <= batch));
        committed.iter().for_each(|(_, records)| self.feed.notify(|queue, capacity| queue.push(records, capacity)));
    }

    fn undo(&self, batch: BatchTime) {
        lock(&self.uncommitted).retain(|(of, _)| *of != batch);
    }

    fn reset(&self) {
        lock(&self.uncommitted).clear();
    }

    fn end(&self, _: Option<&Error>) {
        lock(&self.feed.0).has_ended = true;
        self.feed.notify(|queue, _| queue.has_ended = true);
    }
}

impl<T> Clone for Feed<T> {
    fn clone(&self) -> Self {
        Feed(self.0.clone())
    }
}

impl<T> fmt::Debug for Feed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Subscription({} unread)", lock(&self.0).unread)
    }
}

impl fmt::Display for Lagged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a subscriber has missed {} records. Read faster, or raise the capacity of the feed", self.0)
    }
}

impl std::error::Error for Lagged {}
