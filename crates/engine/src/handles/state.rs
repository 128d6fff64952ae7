//! [`LiveState`]: reads the state of a running application.

use std::borrow::Borrow;
use std::fmt;
use std::time::Duration;

use millpond_connector::error::Result;
use serde::Serialize;

use super::Either;
use crate::cluster::ClusterState;
use crate::compute::rdd::{Key, Value};
use crate::context::live_state::{AsOf, Get, GetMany, Scan, TaskState};
use crate::operators::collections::Contents;

/// The committed state of an operator in a running context, from [`Running::state`](crate::Running::state).
///
/// An answer contains only committed batches. With sinks that do not keep positions, or without sinks, these are the batches
/// that have been computed. One call sees one batch. Only a scan can be older than an earlier answer.
///
/// By default, the context reads the keys between two batches, and answers once the batch before has committed. This takes up
/// to two batch intervals, and costs batches nothing without questions. An operator with [`served`](crate::DStream::served)
/// is read by the calling thread, in microseconds: most keys from memory, the others from the database.
///
/// Kafka confirms a commit some milliseconds before readers see it, so an answer may be that much earlier than they are.
///
/// ```
/// use millpond::prelude::*;
///
/// # fn f(running: &Running) -> millpond::Result<()> {
/// let counts = running.state::<String, u64>("counts")?;
/// println!("apple: {:?}", counts.get("apple")?);
///
/// let fruit = counts.get_many(["apple", "pear"])?;
/// println!("as of batch {}: {:?} and {:?}", fruit.batch(), fruit[0], fruit[1]);
/// # Ok(())
/// # }
/// ```
pub struct LiveState<K, V>(pub(super) Either<TaskState<K, V>, ClusterState<K, V>>);

impl<K, V> Clone for LiveState<K, V> {
    fn clone(&self) -> Self {
        LiveState(self.0.clone())
    }
}

impl<K, V> fmt::Debug for LiveState<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        either!(&self.0, inner => inner.fmt(f))
    }
}

impl<K: Key, V: Value> LiveState<K, V> {
    /// Sets how long a call may wait for an answer. Default: 30 s.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        // A longer one never passes, but must not overflow the clock.
        let timeout = timeout.min(Duration::from_secs(1 << 30));
        LiveState(match self.0 {
            Either::Alone(state) => Either::Alone(state.timeout(timeout)),
            Either::Cluster(state) => Either::Cluster(state.timeout(timeout)),
        })
    }

    /// Returns the value of a key; `None` if it has none. Blocks until the answer has arrived; in asynchronous code, use
    /// [`get_async`](LiveState::get_async).
    ///
    /// In a cluster without `peers`, a key of another process is a `Retry` that names its owner.
    ///
    /// # Errors
    /// [`Retry`](millpond_connector::ErrorKind::Retry) if there is no answer within the
    /// [`timeout`](LiveState::timeout), or if 10,000 questions are waiting.
    /// [`Stopped`](millpond_connector::ErrorKind::Stopped), or the error that stopped the context.
    /// [`Configuration`](millpond_connector::ErrorKind::Configuration) in a function of the pipeline, because the read
    /// would wait for its own batch. Read errors.
    pub fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<V>>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Either::Alone(state) => state.get(key),
            Either::Cluster(state) => Ok(state.get_many([key])?.into_inner().pop().flatten()),
        }
    }

    /// Returns the values of several keys in the order of the keys, all from the same batch.
    ///
    /// In a cluster, each task commits by itself. The answer then names the oldest of their batches.
    ///
    /// # Errors
    /// The same as [`get`](LiveState::get).
    pub fn get_many<'q, Q: Serialize + ?Sized + 'q>(
        &self,
        keys: impl IntoIterator<Item = &'q Q>,
    ) -> Result<AsOf<Vec<Option<V>>>>
    where
        K: Borrow<Q>,
    {
        either!(&self.0, state => state.get_many(keys))
    }

    /// Like [`get`](LiveState::get), without blocking the thread. Works with any async runtime.
    ///
    /// ```
    /// # use millpond::Running;
    /// async fn count(running: &Running, page: &str) -> millpond::Result<u64> {
    ///     let counts = running.state::<String, u64>("counts")?;
    ///     Ok(counts.get_async(page).await?.unwrap_or(0))
    /// }
    /// ```
    ///
    /// # Errors
    /// The future returns the same errors as [`get`](LiveState::get).
    pub fn get_async<Q: Serialize + ?Sized>(&self, key: &Q) -> Get<V>
    where
        K: Borrow<Q>,
    {
        Get(self.get_many_async([key]))
    }

    /// Like [`get_many`](LiveState::get_many), without blocking the thread. Works with any async runtime.
    ///
    /// ```
    /// # use millpond::Running;
    /// async fn fruit(running: &Running) -> millpond::Result<u64> {
    ///     let counts = running.state::<String, u64>("counts")?;
    ///     Ok(counts.get_many_async(["apple", "pear"]).await?.iter().flatten().sum())
    /// }
    /// ```
    ///
    /// # Errors
    /// The future returns the same errors as [`get`](LiveState::get).
    pub fn get_many_async<'q, Q: Serialize + ?Sized + 'q>(&self, keys: impl IntoIterator<Item = &'q Q>) -> GetMany<V>
    where
        K: Borrow<Q>,
    {
        either!(&self.0, state => state.get_many_async(keys))
    }

    /// Reads all keys and values in the newest checkpoint, which may be some seconds old.
    ///
    /// In a cluster, it reads one task after the other. One of another process may have 32 MiB of keys and states.
    ///
    /// ```
    /// # use millpond::Running;
    /// # fn f(running: &Running) -> millpond::Result<()> {
    /// let counts = running.state::<String, u64>("counts")?;
    /// for (word, count) in counts.scan().prefix("ap").limit(10).collect()?.into_inner() {
    ///     println!("{word}: {count}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn scan(&self) -> Scan<K, V> {
        either!(&self.0, state => state.scan())
    }

    /// Returns the `member_address` of the process to ask for a key; `None` if it is this one.
    ///
    /// ```
    /// # fn f(running: &millpond::Running) -> millpond::Result<()> {
    /// let counts = running.state::<String, u64>("counts")?;
    /// let redirect = counts.owner_of("pond")?.map(|address| format!("http://{address}/counts/pond"));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Retry`](millpond_connector::ErrorKind::Retry) while no process runs the key's task.
    pub fn owner_of<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<String>>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Either::Alone(_) => Ok(None),
            Either::Cluster(state) => state.owner_of(key),
        }
    }

    /// Calls a function with the collection or the [entity](crate::stream::entity) of a key, and returns its result once that state is committed. The function runs between
    /// two batches, even if the operator is served, so the next one waits for it. Its changes are undone. An unknown key has empty
    /// collections and the default value.
    ///
    /// If another process of a cluster has the key, the function gets a copy, which may have 32 MiB.
    ///
    /// # Errors
    ///
    /// Those of [`get`](Self::get), a panic of the function, and another type of collection or entity.
    ///
    /// ```
    /// # use millpond::{collections::*, state::LiveState};
    /// # fn f(carts: LiveState<String, CollectionSize>) -> millpond::Result<Option<u32>> {
    /// carts.read("ann", |cart: &mut Map<String, u32>| cart.get("tea").copied())
    /// # }
    /// ```
    pub fn read<Q: Serialize + ?Sized, C: Contents<Value = V>, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<R>
    where
        K: Borrow<Q>,
    {
        either!(&self.0, state => state.read(key, f))
    }

    /// Like [`read`](Self::read), without blocking the thread.
    ///
    /// # Errors
    ///
    /// Those of [`get`](Self::get), a panic of the function, and another type of collection or entity.
    ///
    /// ```
    /// # use millpond::{collections::*, state::LiveState};
    /// # async fn f(carts: LiveState<String, CollectionSize>) -> millpond::Result<Option<u32>> {
    /// carts.read_async("ann", |cart: &mut Map<String, u32>| cart.get("tea").copied()).await
    /// # }
    /// ```
    pub async fn read_async<Q: Serialize + ?Sized, C: Contents<Value = V>, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<R>
    where
        K: Borrow<Q>,
    {
        either!(&self.0, state => state.read_async(key, f).await)
    }
}
