//! Reads the state of a running context: what [`Running::state`](crate::Running::state) returns.

mod asked;
mod collection;
mod future;
mod scan;

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use millpond_state::KeyBytes;
use serde::Serialize;

use crate::inspect;
use crate::threads::reply::Reply;
pub(crate) use asked::Queue;
use asked::{Answer, Asked, too_late};
pub(crate) use future::Step;
pub use future::{Get, GetMany};
use millpond_connector::codec;
pub(crate) use scan::Each;
pub use scan::Scan;

use crate::compute::rdd::{Key, Value};
use crate::observe::status::Status;
use crate::operators::state::{ReadState, Readable};
use crate::runtime::mailbox::Message;
use crate::storage::lease::Lease;
use millpond_connector::Process;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::time::BatchTime;

/// Default of [`LiveState::timeout`].
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the state of an operator in one context.
pub(crate) struct TaskState<K, V> {
    operator: Arc<str>,
    reads: Arc<dyn ReadState<V>>,
    is_served: bool,
    seen: Seen,
    timeout: Duration,
    links: Links,
    key: PhantomData<fn() -> K>,
}

/// The parts of a context that readers of its state need.
#[derive(Clone)]
pub(crate) struct Links {
    pub(crate) outbox: Sender<Message>,
    pub(crate) queue: Queue,
    pub(crate) status: Arc<Status>,
    pub(crate) process: Process,
    pub(crate) directory: Arc<Path>,
    pub(crate) readable: Arc<[Readable]>,
    pub(crate) lease: Option<Arc<Lease>>,
}

/// The newest batch that an answer by way of the driver has contained, to any reader of the operator.
#[derive(Clone)]
pub(crate) struct Seen {
    batch: Arc<AtomicU64>,
    status: Arc<Status>,
}

impl Seen {
    /// Returns whether an answer from this batch would not go back in time.
    #[inline]
    fn admits(&self, batch: BatchTime) -> bool {
        batch.as_ms() >= self.batch.load(Ordering::Relaxed)
    }

    /// Notes the batch of an answer. If the context has stopped because of an error, returns that one.
    fn finish<V>(&self, answer: Answer<V>) -> Answer<V> {
        match &answer {
            Ok(found) => drop(self.batch.fetch_max(found.batch.as_ms(), Ordering::Relaxed)),
            Err(error) if error.kind() == ErrorKind::Stopped => {
                if let Some(why) = self.status.read().error() {
                    return Err(why);
                }
            }
            Err(_) => {}
        }
        answer
    }
}

/// Something as it was after a batch. Dereferences to the content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AsOf<T> {
    pub(crate) batch: BatchTime,
    pub(crate) content: T,
}

impl<T> AsOf<T> {
    /// Returns the newest batch that the content includes. After a restart, the same content can have an earlier batch, if nothing has
    /// happened in those between.
    pub fn batch(&self) -> BatchTime {
        self.batch
    }

    /// Returns the content.
    pub fn into_inner(self) -> T {
        self.content
    }
}

impl<T> Deref for AsOf<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.content
    }
}

impl<K, V> Clone for TaskState<K, V> {
    fn clone(&self) -> Self {
        TaskState {
            operator: self.operator.clone(),
            reads: self.reads.clone(),
            is_served: self.is_served,
            seen: self.seen.clone(),
            timeout: self.timeout,
            links: self.links.clone(),
            key: PhantomData,
        }
    }
}

impl<K, V> fmt::Debug for TaskState<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LiveState({})", self.operator)
    }
}

/// Finds an operator by its name, and checks its types.
pub(crate) fn find_operator<'r, K: Key, V: Value>(
    name: &str,
    all: &'r [Readable],
) -> Result<(&'r Readable, Arc<dyn ReadState<V>>)> {
    let known = all.iter().find(|readable| *readable.name == *name).ok_or_else(|| {
        let names: Vec<String> = all.iter().map(|readable| format!("`{}`", readable.name)).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        Error::configuration(format!("no operator `{name}` keeps a value for each key. Operators that do: {names}"))
    })?;
    let reads = known.typed::<K, V>().ok_or_else(|| {
        let asked = std::any::type_name::<(K, V)>();
        Error::configuration(format!("operator `{name}` keeps {} for its keys, not {asked}", known.types))
    })?;
    Ok((known, reads))
}

impl<K: Key, V: Value> TaskState<K, V> {
    pub(crate) fn encode<Q: Serialize + ?Sized>(&self, key: &Q) -> millpond_state::Result<KeyBytes> {
        KeyBytes::encode_with(&self.reads.key_codec(), key)
    }

    pub(crate) fn find(name: &str, links: Links) -> Result<Self> {
        let (known, reads) = find_operator::<K, V>(name, &links.readable)?;
        Ok(TaskState::of(known, reads, links.clone()))
    }

    pub(crate) fn of(known: &Readable, reads: Arc<dyn ReadState<V>>, links: Links) -> Self {
        TaskState {
            operator: known.name.clone(),
            reads,
            is_served: known.is_served(),
            seen: Seen { batch: known.answered.clone(), status: links.status.clone() },
            timeout: TIMEOUT,
            links,
            key: PhantomData,
        }
    }

    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        TaskState { timeout, ..self }
    }

    pub(crate) fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<V>>
    where
        K: Borrow<Q>,
    {
        self.check_caller()?;
        let key = [self.encode(key)?];
        let mut value = None;
        if self.read_served(&key, &mut |_, found| value = found)?.is_some() {
            return Ok(value);
        }
        Ok(self.ask(self.reading(key.into()))?.content.pop().flatten())
    }

    pub(crate) fn get_many<'q, Q: Serialize + ?Sized + 'q>(
        &self,
        keys: impl IntoIterator<Item = &'q Q>,
    ) -> Result<AsOf<Vec<Option<V>>>>
    where
        K: Borrow<Q>,
    {
        let keys = keys.into_iter().map(|key| self.encode(key)).collect::<millpond_state::Result<Vec<_>>>()?;
        self.get_encoded(keys)
    }

    pub(crate) fn get_encoded(&self, keys: Vec<KeyBytes>) -> Result<AsOf<Vec<Option<V>>>> {
        match self.get_served(&keys)? {
            Some(found) => Ok(found),
            None => self.ask(self.reading(keys)),
        }
    }

    pub(crate) fn get_many_async<'q, Q: Serialize + ?Sized + 'q>(
        &self,
        keys: impl IntoIterator<Item = &'q Q>,
    ) -> GetMany<V>
    where
        K: Borrow<Q>,
    {
        self.get_encoded_async(keys.into_iter().map(|key| Ok(self.encode(key)?)).collect())
    }

    pub(crate) fn get_encoded_async(&self, keys: Result<Vec<KeyBytes>>) -> GetMany<V> {
        let asked = keys.and_then(|keys| match self.get_served(&keys)? {
            Some(found) => Ok(Step::Done(Some(Ok(found)))),
            None => self.send(self.reading(keys)).map(|reply| Step::Waiting(reply, self.seen.clone())),
        });
        GetMany(asked.unwrap_or_else(|error| Step::Done(Some(Err(error)))))
    }

    pub(crate) fn scan(&self) -> Scan<K, V> {
        let (operator, reads, directory) = (self.operator.clone(), self.reads.clone(), self.links.directory.clone());
        let read = move |_, each: &mut Each<'_, K, V>| {
            let saved = inspect::read_state(&directory)?;
            saved.scan_typed(&operator, &*reads, &mut |key, value| each(codec::decode(key)?, value))?;
            Ok(saved.batch())
        };
        Scan::new(self.operator.clone(), Box::new(read))
    }

    /// Refuses a forked process, and a function of the pipeline: the answer would wait for its
    /// batch.
    fn check_caller(&self) -> Result<()> {
        self.links.process.check()?;
        match guard::here() {
            None | Some(Place::Listener | Place::Waker) => Ok(()),
            Some(place) => Err(Error::configuration(format!(
                "the state of `{}` cannot be read by a function of the pipeline ({place:?}): join the streams instead",
                self.operator
            ))),
        }
    }

    fn get_served(&self, keys: &[KeyBytes]) -> Result<Option<AsOf<Vec<Option<V>>>>> {
        self.check_caller()?;
        if !self.is_served {
            return Ok(None);
        }
        let mut content: Vec<Option<V>> = Vec::new();
        content.resize_with(keys.len(), || None);
        let batch = self.read_served(keys, &mut |number, value| content[number] = value)?;
        Ok(batch.map(|batch| AsOf { batch, content }))
    }

    /// Reads a served operator. Returns `None` if it is not served, not yet up to the batch of an earlier answer, or without a lease.
    fn read_served(&self, keys: &[KeyBytes], found: &mut dyn FnMut(usize, Option<V>)) -> Result<Option<BatchTime>> {
        if !self.is_served || self.links.lease.as_ref().is_some_and(|lease| !lease.admits()) {
            return Ok(None);
        }
        let batch = self.reads.read_served(keys, found)?;
        Ok(batch.filter(|batch| self.seen.admits(*batch)))
    }

    fn reading(&self, keys: Vec<KeyBytes>) -> asked::Read<V> {
        let served = self.is_served.then(|| {
            let (reads, seen, keys) = (self.reads.clone(), self.seen.clone(), keys.clone());
            Box::new(move || {
                let mut content = vec![None; keys.len()];
                let batch = reads.read_served(&keys, &mut |number, value| content[number] = value)?;
                Ok(batch.filter(|batch| seen.admits(*batch)).map(|batch| AsOf { batch, content }))
            }) as _
        });
        let reads = self.reads.clone();
        let between_batches = Box::new(move || {
            let mut values = vec![None; keys.len()];
            Ok(reads.read(&keys, &mut |number, value| values[number] = value)?.then_some(values))
        });
        asked::Read { between_batches, served }
    }

    fn ask<R: Send + 'static>(&self, read: asked::Read<R>) -> Answer<R> {
        let until = Instant::now() + self.timeout;
        let answer = self.send(read)?.wait(until);
        self.seen.finish(answer.unwrap_or_else(|| Err(too_late(&self.operator, self.timeout))))
    }

    fn send<R: Send + 'static>(&self, read: asked::Read<R>) -> Result<Arc<Reply<Answer<R>>>> {
        let asked = Asked::new(&self.operator, read, self.timeout, &self.links.queue)?;
        let reply = asked.reply();
        // If the driver is gone, dropping the question answers it.
        let _ = self.links.outbox.send(Message::Ask(Box::new(asked)));
        Ok(reply)
    }
}
