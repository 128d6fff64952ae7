//! A question about the state of one operator, on its way through the driver and the compute thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::AsOf;
use crate::runtime::state::questions::Question;
use crate::threads::reply::Reply;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

/// Maximum number of questions that wait for an answer, for all operators of a context.
const WAITING_LIMIT: usize = 10_000;

pub(super) type Answer<V> = Result<AsOf<Vec<Option<V>>>>;

/// The number of questions of a context that wait for an answer.
#[derive(Clone, Default)]
pub(crate) struct Queue(Arc<AtomicUsize>);

/// A place in the queue, which is free again once it is dropped.
struct Place(Queue);

impl Queue {
    fn enter(&self) -> Result<Place> {
        let place = Place(self.clone());
        if self.0.fetch_add(1, Ordering::Relaxed) >= WAITING_LIMIT {
            return Err(Error::new(
                ErrorKind::Retry,
                format!(
                    "{WAITING_LIMIT} questions about the state are waiting for an answer. Ask for several keys at once with \
                     get_many, or add .served() to the operator"
                ),
            ));
        }
        Ok(place)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the values of a question, or `None` if they cannot be read yet.
type Attempt<T> = Box<dyn FnMut() -> Result<Option<T>> + Send>;

/// The ways to read the values of a question.
pub(super) struct Read<V> {
    pub(super) between_batches: Attempt<Vec<Option<V>>>,
    pub(super) served: Option<Attempt<AsOf<Vec<Option<V>>>>>,
}

pub(super) struct Asked<V> {
    operator: Arc<str>,
    read: Read<V>,
    values: Vec<Option<V>>,
    reply: Arc<Reply<Answer<V>>>,
    timeout: Duration,
    due: Instant,
    place: Option<Place>,
}

impl<V> Asked<V> {
    pub(super) fn new(operator: &Arc<str>, read: Read<V>, timeout: Duration, queue: &Queue) -> Result<Self> {
        let place = Some(queue.enter()?);
        let due = Instant::now() + timeout;
        let (operator, reply) = (operator.clone(), Reply::new());
        Ok(Asked { operator, read, values: Vec::new(), reply, timeout, due, place })
    }

    pub(super) fn reply(&self) -> Arc<Reply<Answer<V>>> {
        self.reply.clone()
    }

    /// Whoever has an answer can ask again at once.
    fn end(&mut self, answer: Answer<V>) {
        self.place = None;
        self.reply.set(answer);
    }
}

impl<V: Send> Question for Asked<V> {
    fn read(&mut self) -> Result<bool> {
        Ok((self.read.between_batches)()?.map(|values| self.values = values).is_some())
    }

    fn is_served(&self) -> bool {
        self.read.served.is_some()
    }

    fn read_served(&mut self) -> Result<Option<BatchTime>> {
        let Some(found) = self.read.served.as_mut().map_or(Ok(None), |read| read())? else { return Ok(None) };
        self.values = found.content;
        Ok(Some(found.batch))
    }

    fn answer(mut self: Box<Self>, outcome: Result<BatchTime>) {
        let values = std::mem::take(&mut self.values);
        self.end(outcome.map(|batch| AsOf { batch, content: values }));
    }

    fn due(&self) -> Instant {
        self.due
    }

    fn expire(mut self: Box<Self>) {
        self.end(Err(too_late(&self.operator, self.timeout)));
    }
}

impl<V> Drop for Asked<V> {
    fn drop(&mut self) {
        self.reply.set(Err(Error::new(ErrorKind::Stopped, "the context has stopped")));
    }
}

pub(super) fn too_late(operator: &str, timeout: Duration) -> Error {
    Error::new(
        ErrorKind::Retry,
        format!(
            "the state of `{operator}` could not be read within {timeout:?}: an answer waits until the running batch has committed, and \
             during a recovery until all batches are computed again"
        ),
    )
}
