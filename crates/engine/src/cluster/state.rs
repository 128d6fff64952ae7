//! Reads the state of an application in a cluster: a key is answered by its task. Without peers, the error names
//! the process that has it.

use crate::context::live_state::{AsOf, Each, GetMany, Scan, Step};
use millpond_connector::time::BatchTime;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::questions::{Answer, Question};
use super::running::RunningCluster;
use crate::compute::rdd::{Key, Value};
use crate::context::live_state::{TIMEOUT, TaskState, find_operator};
use crate::graph::scope::Home;
use crate::operators::collections::{Contents, Reader};
use crate::threads::pending::Pending;
use millpond_connector::cluster::{SHARDS, task_of_record_key, task_of_shard};
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_state::{KeyBytes, hash};

/// Reads the state of an operator in all tasks. It stays valid when tasks move.
pub(crate) struct ClusterState<K, V> {
    running: RunningCluster,
    operator: String,
    home: Home,
    timeout: Duration,
    keys: codec::KeyCodec,
    types: PhantomData<fn() -> (K, V)>,
}

impl RunningCluster {
    pub(crate) fn state<K: Key, V: Value>(&self, name: &str) -> Result<ClusterState<K, V>> {
        let tasks = &self.0.tasks;
        let keys = find_operator::<K, V>(name, &tasks.readable)?.1.key_codec();
        let home = if tasks.storage.count == 1 { Some(Home::FirstTask) } else { tasks.homes.get(name).copied() };
        let home = home.ok_or_else(|| {
            Error::configuration(format!(
                "each task has its own state of `{name}`, so a key does not say which one to ask. Ask each of running.tasks()"
            ))
        })?;
        Ok(ClusterState {
            running: self.clone(),
            operator: name.to_owned(),
            home,
            timeout: TIMEOUT,
            keys,
            types: PhantomData,
        })
    }
}

impl<K, V> Clone for ClusterState<K, V> {
    fn clone(&self) -> Self {
        Self { running: self.running.clone(), operator: self.operator.clone(), ..*self }
    }
}

impl<K, V> fmt::Debug for ClusterState<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LiveState({})", self.operator)
    }
}

/// For each task, the places of its keys in a question, and those keys.
type ByTask = BTreeMap<u32, (Vec<usize>, Vec<KeyBytes>)>;

impl<K: Key, V: Value> ClusterState<K, V> {
    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        ClusterState { timeout, ..self }
    }

    pub(crate) fn get_many<'q, Q: Serialize + ?Sized + 'q>(
        &self,
        keys: impl IntoIterator<Item = &'q Q>,
    ) -> Result<AsOf<Vec<Option<V>>>> {
        self.get_divided(self.divide(keys)?)
    }

    pub(crate) fn get_many_async<'q, Q: Serialize + ?Sized + 'q>(
        &self,
        keys: impl IntoIterator<Item = &'q Q>,
    ) -> GetMany<V> {
        let asked = self.divide(keys).and_then(|mut by_task| match by_task.first_key_value() {
            Some((&task, _)) if by_task.len() == 1 && !self.is_forwarded(task) => {
                Ok(self.of_task(task)?.get_encoded_async(Ok(by_task.remove(&task).unwrap_or_default().1)))
            }
            _ => {
                let state = self.clone();
                Ok(GetMany(Step::OnThread(Pending::of_thread(move || state.get_divided(by_task)))))
            }
        });
        asked.unwrap_or_else(|error| GetMany(Step::Done(Some(Err(error)))))
    }

    fn divide<'q, Q: Serialize + ?Sized + 'q>(&self, keys: impl IntoIterator<Item = &'q Q>) -> Result<ByTask> {
        let mut by_task = ByTask::new();
        for (place, key) in keys.into_iter().enumerate() {
            by_task.entry(self.task_of(key)?).or_default().extend([(place, self.encode(key)?)]);
        }
        Ok(by_task)
    }

    fn get_divided(&self, by_task: ByTask) -> Result<AsOf<Vec<Option<V>>>> {
        let mut content = vec![None; by_task.values().map(|(places, _)| places.len()).sum()];
        let mut batches = Vec::new();
        for (task, (places, keys)) in by_task {
            let found = self.get_from(task, keys)?;
            batches.push(found.batch);
            places.into_iter().zip(found.content).for_each(|(place, value)| content[place] = value);
        }
        Ok(AsOf { batch: batches.into_iter().min().unwrap_or_default(), content })
    }

    fn get_from(&self, task: u32, keys: Vec<KeyBytes>) -> Result<AsOf<Vec<Option<V>>>> {
        if !self.is_forwarded(task) {
            return self.of_task(task)?.get_encoded(keys);
        }
        let keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let answer = self.ask(task, &Question::Get { operator: self.operator.clone(), keys })?;
        Ok(AsOf { batch: BatchTime::from_ms(answer.batch_ms), content: values_of(&answer)? })
    }

    pub(crate) fn scan(&self) -> Scan<K, V> {
        let state = self.clone();
        Scan::new(self.operator.as_str().into(), Box::new(move |limit, each| state.scan_tasks(limit, each)))
    }

    fn scan_tasks(&self, mut left: u64, each: &mut Each<'_, K, V>) -> Result<BatchTime> {
        let mut oldest = BatchTime::NEVER;
        for task in 0..if self.home == Home::FirstTask { 1 } else { self.running.0.tasks.storage.count } {
            let limit = left.max(1);
            let mut counted = |key, value| {
                left = if each(key, value)? { left.saturating_sub(1) } else { 0 };
                Ok(left > 0)
            };
            oldest = oldest.min(match self.running.owned(task) {
                Some(running) => running.state::<K, V>(&self.operator)?.scan().visit(&mut counted)?,
                None => {
                    let answer = self.ask(task, &Question::Scan { operator: self.operator.clone(), limit })?;
                    for (key, value) in answer.keys.iter().zip(values_of(&answer)?.into_iter().flatten()) {
                        counted(codec::decode(key)?, value)?;
                    }
                    BatchTime::from_ms(answer.batch_ms)
                }
            });
            if left == 0 {
                break;
            }
        }
        Ok(oldest)
    }

    fn is_forwarded(&self, task: u32) -> bool {
        self.running.0.tasks.port.is_some() && self.running.owned(task).is_none()
    }

    fn ask(&self, task: u32, question: &Question) -> Result<Answer> {
        self.running.insist(task, question, Instant::now(), self.timeout)
    }

    pub(crate) fn owner_of<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<String>>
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

    fn of_task(&self, task: u32) -> Result<TaskState<K, V>> {
        match self.find(task)? {
            Found::Here(state) => Ok(state),
            Found::At(address) => Err(self.not_here(task, &format!("runs at {address}. Ask there"))),
        }
    }

    fn find(&self, task: u32) -> Result<Found<K, V>> {
        self.running.0.tasks.process.check()?;
        let state = self.running.0.lock();
        if let Some(running) = state.slots.get(&task).and_then(|slot| slot.owned()) {
            return Ok(Found::Here(running.state(&self.operator)?.timeout(self.timeout)));
        }
        let owner =
            state.roster.owner(task).ok_or_else(|| self.not_here(task, "has no owner at the moment. Ask again"))?;
        Ok(Found::At(owner.address.clone()))
    }

    fn not_here(&self, task: u32, which: &str) -> Error {
        Error::new(ErrorKind::Retry, format!("this key of `{}` belongs to task {task}, which {which}", self.operator))
    }
}

impl<K: Key, V: Value> ClusterState<K, V> {
    /// Like `LiveState::read`. If another process has the key, the function gets a copy of the collection, which may have 32 MiB.
    pub(crate) fn read<Q: Serialize + ?Sized, C: Contents<Value = V>, R: Send + 'static>(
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

    /// Like `read`, without blocking the thread.
    pub(crate) async fn read_async<Q: Serialize + ?Sized, C: Contents<Value = V>, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<R>
    where
        K: Borrow<Q>,
    {
        let task = self.task_of(key)?;
        if self.is_forwarded(task) {
            let (state, key) = (self.clone(), self.encode(key)?);
            return Pending::of_thread(move || state.read_from(task, &key, f)).await;
        }
        self.of_task(task)?.read_async(key, f).await
    }

    fn read_from<C: Contents<Value = V>, R>(&self, task: u32, key: &KeyBytes, f: impl Fn(&mut C) -> R) -> Result<R> {
        let reader = Reader::of(find_operator::<K, V>(&self.operator, &self.running.0.tasks.readable)?)?;
        let answer =
            self.ask(task, &Question::Entries { operator: self.operator.clone(), key: key.as_bytes().into() })?;
        let entries = answer.values.iter().flatten().map(Vec::as_slice);
        guard::call(Place::ReadState, || reader.read_copy(&answer.shape, entries, f))?
    }
}

enum Found<K, V> {
    Here(TaskState<K, V>),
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
