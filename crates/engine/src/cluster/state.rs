//! Reads the state of an application in a cluster: a key is answered by its task. Without peers, the error names
//! the process that has it.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::time::Instant;

use serde::Serialize;

use super::questions::{Answer, Question};
use super::running::RunningCluster;
use crate::compute::rdd::{Key, Value};
use crate::context::live_state::{LiveState, TIMEOUT, find_operator};
use crate::graph::scope::Home;
use crate::operators::collections::{Collection, CollectionSize, Reader};
use crate::threads::pending::Pending;
use millpond_connector::cluster::{SHARDS, task_of_record_key, task_of_shard};
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_state::{KeyBytes, hash};

/// The committed state of an operator in all tasks of this process, from [`RunningCluster::state`]. It stays valid when tasks move.
///
/// A process that is cut off from Kafka does not know that it was replaced, and answers from its last committed batch.
#[derive(Clone, Debug)]
pub struct ClusterState<K, V> {
    running: RunningCluster,
    operator: String,
    home: Home,
    keys: codec::KeyCodec,
    types: PhantomData<fn() -> (K, V)>,
}

impl RunningCluster {
    /// Returns the committed state of an operator, for reading, like [`Running::state`](crate::Running::state).
    ///
    /// ```
    /// # fn f(running: &millpond::RunningCluster) -> millpond::Result<()> {
    /// let counts = running.state::<String, u64>("counts")?;
    /// println!("{:?}", counts.get("pond")?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration) if there is no such operator, if it has other types, or if it follows
    /// `per_task`. Ask each of the [`tasks`](Self::tasks) in the last case.
    pub fn state<K: Key, V: Value>(&self, name: &str) -> Result<ClusterState<K, V>> {
        let tasks = &self.0.tasks;
        let keys = find_operator::<K, V>(name, &tasks.readable)?.1.key_codec();
        let home = if tasks.storage.count == 1 { Some(Home::FirstTask) } else { tasks.homes.get(name).copied() };
        let home = home.ok_or_else(|| {
            Error::configuration(format!(
                "each task has its own state of `{name}`, so a key does not say which one to ask. Ask each of running.tasks()"
            ))
        })?;
        Ok(ClusterState { running: self.clone(), operator: name.to_owned(), home, keys, types: PhantomData })
    }
}

impl<K: Key, V: Value> ClusterState<K, V> {
    /// Returns the value of a key; `None` if it has none.
    ///
    /// ```
    /// # fn f(running: &millpond::RunningCluster) -> millpond::Result<()> {
    /// let counts = running.state::<String, u64>("counts")?;
    /// let count = counts.get("pond")?.unwrap_or(0);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Retry`](ErrorKind::Retry) if this process does not run the key's task. The message names its owner. Also the errors of
    /// [`LiveState::get`].
    pub fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<V>>
    where
        K: Borrow<Q>,
    {
        Ok(self.get_from(self.task_of(key)?, vec![self.encode(key)?])?.pop().flatten())
    }

    /// Returns the states of several keys. Those of one task are from the same batch, but each task commits by itself.
    ///
    /// ```
    /// # fn f(balances: millpond::state::ClusterState<String, i64>) -> millpond::Result<()> {
    /// let total: i64 = balances.get_many(["ada", "bob"])?.into_iter().flatten().sum();
    /// balances.for_each(100, |account, cents| Ok(println!("{account}: {cents}")))
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub fn get_many<'q, Q: Serialize + ?Sized + 'q>(
        &self,
        keys: impl IntoIterator<Item = &'q Q>,
    ) -> Result<Vec<Option<V>>>
    where
        K: Borrow<Q>,
    {
        let (mut by_task, mut values) = (BTreeMap::<u32, (Vec<_>, Vec<_>)>::new(), Vec::new());
        for key in keys {
            by_task.entry(self.task_of(key)?).or_default().extend([(values.len(), self.encode(key)?)]);
            values.push(None);
        }
        for (task, (places, keys)) in by_task {
            places.into_iter().zip(self.get_from(task, keys)?).for_each(|(place, value)| values[place] = value);
        }
        Ok(values)
    }

    /// Calls a function for up to `limit` keys, from the newest checkpoint of each task.
    ///
    /// # Errors
    /// Fails if a task of another process cannot be asked, or has more than 32 MiB of these keys and states.
    pub fn for_each(&self, mut limit: u64, mut each: impl FnMut(K, V) -> Result<()>) -> Result<()> {
        for task in 0..if self.home == Home::FirstTask { 1 } else { self.running.0.tasks.storage.count } {
            let left = limit;
            let mut counted = |key, value| {
                limit -= 1;
                each(key, value)
            };
            if let Some(running) = self.running.owned(task) {
                running.state::<K, V>(&self.operator)?.scan().limit(left).for_each(counted)?;
            } else if left > 0 {
                let answer = self.ask(task, &Question::Scan { operator: self.operator.clone(), limit: left })?;
                answer
                    .keys
                    .iter()
                    .zip(values_of(&answer)?.into_iter().flatten())
                    .try_for_each(|(key, value)| counted(codec::decode(key)?, value))?;
            }
        }
        Ok(())
    }

    /// Like `clone`, also for keys that cannot be cloned.
    fn share(&self) -> Self {
        Self { running: self.running.clone(), operator: self.operator.clone(), ..*self }
    }

    fn is_forwarded(&self, task: u32) -> bool {
        self.running.0.tasks.port.is_some() && self.running.owned(task).is_none()
    }

    fn ask(&self, task: u32, question: &Question) -> Result<Answer> {
        self.running.insist(task, question, Instant::now(), TIMEOUT)
    }

    fn get_from(&self, task: u32, keys: Vec<KeyBytes>) -> Result<Vec<Option<V>>> {
        if !self.is_forwarded(task) {
            return Ok(self.of_task(task)?.get_encoded(keys)?.into_inner());
        }
        let keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        values_of(&self.ask(task, &Question::Get { operator: self.operator.clone(), keys })?)
    }

    /// Like [`get`](Self::get), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::RunningCluster) -> millpond::Result<()> {
    /// let counts = running.state::<String, u64>("counts")?;
    /// let count = counts.get_async("pond").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as [`get`](Self::get).
    pub async fn get_async<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<V>>
    where
        K: Borrow<Q>,
    {
        let task = self.task_of(key)?;
        if self.is_forwarded(task) {
            let (state, key) = (self.share(), self.encode(key)?);
            return Pending::of_thread(move || Ok(state.get_from(task, vec![key])?.pop().flatten())).await;
        }
        let answer = self.of_task(task)?.get_async(key);
        answer.await
    }

    /// Returns the `member_address` of the process to ask for a key; `None` if it is this one.
    ///
    /// ```
    /// # fn f(running: &millpond::RunningCluster) -> millpond::Result<()> {
    /// let counts = running.state::<String, u64>("counts")?;
    /// let redirect = counts.owner_of("pond")?.map(|address| format!("http://{address}/counts/pond"));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Retry`](ErrorKind::Retry) while no process runs the key's task.
    pub fn owner_of<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<String>>
    where
        K: Borrow<Q>,
    {
        Ok(match self.find(self.task_of(key)?)? {
            Found::Here(_) => None,
            Found::At(address) => Some(address),
        })
    }

    fn encode<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<KeyBytes> {
        // Only the state of a task knows whether its decimals keep their trailing zeros.
        if self.keys.with_exact_decimals().has_exact_decimals() {
            let own =
                self.running.0.lock().slots.values().find_map(|slot| slot.owned()?.state::<K, V>(&self.operator).ok());
            if let Some(state) = own {
                return Ok(state.encode(key)?);
            }
        }
        Ok(KeyBytes::encode_with(&self.keys, key)?)
    }

    fn task_of<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<u32> {
        let (key, tasks) = (self.encode(key)?, self.running.0.tasks.storage.count);
        Ok(match self.home {
            Home::ByShard => task_of_shard(hash::shard_of(hash::key_hash(key.as_bytes()), SHARDS) as u8, tasks),
            Home::ByRecordKey => task_of_record_key(codec::decode::<String>(key.as_bytes())?.as_bytes(), tasks),
            Home::FirstTask => 0,
        })
    }

    fn of_task(&self, task: u32) -> Result<LiveState<K, V>> {
        match self.find(task)? {
            Found::Here(state) => Ok(state),
            Found::At(address) => Err(self.not_here(task, &format!("runs at {address}. Ask there"))),
        }
    }

    fn find(&self, task: u32) -> Result<Found<K, V>> {
        self.running.0.tasks.process.check()?;
        let state = self.running.0.lock();
        if let Some(running) = state.slots.get(&task).and_then(|slot| slot.owned()) {
            return running.state(&self.operator).map(Found::Here);
        }
        let owner =
            state.roster.owner(task).ok_or_else(|| self.not_here(task, "has no owner at the moment. Ask again"))?;
        Ok(Found::At(owner.address.clone()))
    }

    fn not_here(&self, task: u32, which: &str) -> Error {
        Error::new(ErrorKind::Retry, format!("this key of `{}` belongs to task {task}, which {which}", self.operator))
    }
}

impl<K: Key> ClusterState<K, CollectionSize> {
    /// Like [`LiveState::read`]. If another process has the key, the function gets a copy of the collection, which may have 32 MiB.
    ///
    /// # Errors
    ///
    /// Those of [`get`](Self::get), a panic of the function, and another type of collection.
    ///
    /// ```
    /// # use millpond::{collections::*, state::ClusterState};
    /// # fn f(carts: ClusterState<String, CollectionSize>) -> millpond::Result<Option<u32>> {
    /// carts.read("ann", |cart: &mut Map<String, u32>| cart.get("tea").copied())
    /// # }
    /// ```
    pub fn read<Q: Serialize + ?Sized, C: Collection, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<R>
    where
        K: Borrow<Q>,
    {
        let task = self.task_of(key)?;
        if self.is_forwarded(task) {
            self.read_from(task, &self.encode(key)?, f)
        } else {
            self.of_task(task)?.read(key, f)
        }
    }

    /// Like [`read`](Self::read), without blocking the thread.
    ///
    /// # Errors
    ///
    /// Those of [`get`](Self::get), a panic of the function, and another type of collection.
    ///
    /// ```
    /// # use millpond::{collections::*, state::ClusterState};
    /// # async fn f(carts: ClusterState<String, CollectionSize>) -> millpond::Result<Option<u32>> {
    /// carts.read_async("ann", |cart: &mut Map<String, u32>| cart.get("tea").copied()).await
    /// # }
    /// ```
    pub async fn read_async<Q: Serialize + ?Sized, C: Collection, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<R>
    where
        K: Borrow<Q>,
    {
        let task = self.task_of(key)?;
        if self.is_forwarded(task) {
            let (state, key) = (self.share(), self.encode(key)?);
            return Pending::of_thread(move || state.read_from(task, &key, f)).await;
        }
        self.of_task(task)?.read_async(key, f).await
    }

    fn read_from<C: Collection, R>(&self, task: u32, key: &KeyBytes, f: impl Fn(&mut C) -> R) -> Result<R> {
        let reader = Reader::of(find_operator::<K, CollectionSize>(&self.operator, &self.running.0.tasks.readable)?.0)?;
        let answer =
            self.ask(task, &Question::Entries { operator: self.operator.clone(), key: key.as_bytes().into() })?;
        let entries = answer.values.iter().flatten().map(|entry| codec::Shaped::new(&answer.shape, entry));
        guard::call(Place::ReadState, || reader.read_copy(entries, f))?
    }
}

enum Found<K, V> {
    Here(LiveState<K, V>),
    At(String),
}

fn values_of<V: Value>(answer: &Answer) -> Result<Vec<Option<V>>> {
    let codec = codec::Codec::new();
    answer
        .values
        .iter()
        .map(|value| value.as_ref().map(|value| codec::Shaped::new(&answer.shape, value).read(&codec)).transpose())
        .collect()
}
