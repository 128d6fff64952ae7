//! The parts that all stateful operators share: access to the state store, and the task that locks a partition.

mod batch;
mod initial;
mod keyed;
mod look_up;
mod reads;
mod salts;
mod snapshots;
mod time_rows;
mod times;

use millpond_connector::codec;
use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use millpond_state::{Operator, OperatorSpec, PartitionGuard, StateStore};

use crate::exec::Effect;
use crate::rdd::{Key, Value};
use millpond_connector::error::{Error, ErrorKind, Result};

use super::DStream;

pub(crate) use batch::KeyedBatch;
pub(crate) use initial::GivenStates;
pub(crate) use keyed::{Held, KeyedState, Opened, Resumed, SchemaStep, TIMED, Timed};
pub(crate) use look_up::{find, for_each_looked_up, look_up, look_up_encoded};
pub(crate) use reads::{Access, ReadState, Readable, ScanStored, WindowValues};
pub(crate) use salts::{PartitionKeys, Salts};
pub(crate) use snapshots::{Gathered, Snapshots};
pub(crate) use times::{Entered, Entries, Row, RowKey, RunHeader, TimerRow, Times, keys};

/// A type-erased stateful operator, which the engine opens at every recovery.
pub(crate) trait AnyOperator: Send + Sync {
    fn name(&self) -> &str;
    fn open(&self, store: &StateStore) -> Result<()>;
    fn close(&self);
    /// Sets the schema version of the state's type (a boxed [`SchemaStep`]). Returns false if the type does not match.
    fn set_schema(&self, step: Box<dyn Any>) -> bool;
    /// Adapts the rows that are stored by partition to a task that has inherited them. `is_own` accepts the hashes of its keys.
    fn divide(&self, _store: &StateStore, _is_own: IsOwn<'_>) -> Result<()> {
        Ok(())
    }
    /// Sets a timeout. Returns the reason if the operator cannot have one.
    fn set_timeout(&self, _timeout_ms: u64) -> Result<(), String> {
        Err("it has no timeouts: only map_with_state has".into())
    }
    /// Gives the operator timers. Returns the reason if it cannot have any.
    fn set_timers(&self) -> Result<(), String> {
        Err("it has no timers: only map_with_state has".into())
    }
    /// Sets the initial state.
    fn give_initial(&self, _states: GivenStates) -> Result<()> {
        Err(Error::configuration("it keeps no state for each key"))
    }
    /// Returns the [`KeyedState`], if it is one, for callers that need its types.
    fn keyed(&self) -> Option<&dyn Any> {
        None
    }
    /// Returns the types of keys and states, for messages.
    fn types(&self) -> &'static str {
        "not one for each key"
    }
}

/// Returns whether the key with a hash belongs to this task.
pub(crate) type IsOwn<'a> = &'a dyn Fn(u64) -> bool;

/// Returns whether a stored operator has rows for each partition, such as a schedule or panes, instead of a row for each key.
pub(crate) fn is_by_partition(stored: &str) -> bool {
    stored.contains('/') && !stored.ends_with(keyed::TIMERS)
}

/// Adds a version and a migration to an operator's spec.
pub(crate) type Step<V> = Box<dyn Fn(OperatorSpec<V>) -> OperatorSpec<V> + Send + Sync>;

/// A stateful operator's handle to its state, set when the store is opened.
pub(crate) struct Stateful<V> {
    name: Arc<str>,
    kind: &'static str,
    /// Adds the type of its keys to a spec.
    keys: fn(OperatorSpec<V>) -> OperatorSpec<V>,
    schema: Mutex<Option<Step<V>>>,
    /// Adapts a row in [`AnyOperator::divide`].
    pub(crate) divide: OnceLock<fn(&mut V, IsOwn<'_>)>,
    access: Arc<Access>,
    open: RwLock<Option<Operator<V>>>,
}

impl<V: Value> Stateful<V> {
    /// Creates an operator with keys of type `K`.
    pub(crate) fn new<K: Key>(name: Arc<str>, kind: &'static str) -> Arc<Self> {
        let keys = OperatorSpec::keys::<K>;
        Arc::new(Stateful {
            name,
            kind,
            keys,
            schema: Mutex::default(),
            divide: OnceLock::new(),
            access: Arc::default(),
            open: RwLock::default(),
        })
    }

    /// Returns the operator's state for one batch.
    pub(crate) fn operator(&self) -> Result<Operator<V>> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.clone().ok_or_else(|| Error::new(ErrorKind::Restart, format!("the state of `{}` is not open", self.name)))
    }
}

impl<V: Value> AnyOperator for Stateful<V> {
    fn name(&self) -> &str {
        &self.name
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        let mut spec = self.access.apply((self.keys)(OperatorSpec::new(&*self.name, self.kind)));
        if let Some(step) = &*self.schema.lock().unwrap_or_else(PoisonError::into_inner) {
            spec = step(spec);
        }
        let operator = store.operator(spec)?;
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = Some(operator);
        Ok(())
    }

    fn close(&self) {
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn divide(&self, store: &StateStore, is_own: IsOwn<'_>) -> Result<()> {
        let Some(divide) = self.divide.get() else { return Ok(()) };
        self.open(store)?;
        let operator = self.operator()?;
        self.close();
        (0..store.options().partitions).try_for_each(|partition| {
            let mut rows = operator.partition(partition);
            rows.visit_all(|row| {
                row.get_mut().iter_mut().for_each(|row| divide(row, is_own));
                Ok::<_, Error>(())
            })?;
            Ok(rows.commit_task()?)
        })
    }

    fn set_schema(&self, step: Box<dyn Any>) -> bool {
        let step = step.downcast::<SchemaStep<V>>().ok();
        step.map(|step| *self.schema.lock().unwrap_or_else(PoisonError::into_inner) = Some(step.plain())).is_some()
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Sets the schema version of the preceding operator's state type. `migrate` converts a state of the previous
    /// version. All stored states are migrated once, at the next start.
    ///
    /// Must be called directly on the operator's result; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, (String, u64)>) {
    /// words
    ///     .update_active_by_key("counts", |ones, total: Option<i64>| Some(total.unwrap_or(0) + ones.sum() as i64))
    ///     .schema(2, |stored: u64| stored as i64)
    ///     .sink("out", FileSink::text("out"));
    /// # }
    /// ```
    pub fn schema<Old: Value, New: Value>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + Clone + 'static,
    ) -> DStream<'g, T> {
        let step = SchemaStep::new(version, migrate);
        match &self.operator {
            Some(operator) if operator.set_schema(Box::new(step)) => {}
            Some(operator) => self.graph.fail(format!(
                "schema({version}, ..) of `{}`: its state is not a {}",
                operator.name(),
                std::any::type_name::<New>()
            )),
            None => self.graph.fail(format!("schema({version}, ..) on `{}`, which keeps no state", self.label)),
        }
        self
    }
}

/// Staged changes of a partition, which are kept if the task succeeds.
pub(crate) struct StagedState<V: Value> {
    pub(crate) state: PartitionGuard<V>,
    /// The additional rows, if any.
    pub(crate) times: Option<Times>,
    pub(crate) timers: Option<PartitionGuard<TimerRow>>,
    pub(crate) once: ComputeOnce,
}

impl<V: Value> Effect for StagedState<V> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.once.kept();
        if let Some(times) = self.times {
            times.into_rows().commit_task()?;
        }
        if let Some(mut timers) = self.timers {
            timers.commit_task()?;
        }
        Ok(self.state.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        // Dropping the additional rows rolls them back.
        self.state.rollback_task();
    }
}

/// Prevents a partition of keyed state from being computed twice in one batch, which would count its records twice.
/// Users' functions cannot cause this, because they get a cached copy. Failed attempts do not count.
pub(crate) struct ComputeOnce {
    computed: Arc<AtomicBool>,
    kept: bool,
}

impl ComputeOnce {
    pub(crate) fn begin(computed: &Arc<AtomicBool>, name: &str) -> Result<Self> {
        if computed.swap(true, Ordering::Relaxed) {
            return Err(Error::new(
                ErrorKind::Restart,
                format!("the state of `{name}` was to be computed twice in one batch"),
            ));
        }
        Ok(ComputeOnce { computed: computed.clone(), kept: false })
    }

    /// Marks the partition as computed after the task succeeds.
    pub(crate) fn kept(&mut self) {
        self.kept = true;
    }
}

impl Drop for ComputeOnce {
    fn drop(&mut self) {
        if !self.kept {
            self.computed.store(false, Ordering::Relaxed);
        }
    }
}

/// Checks that the first state of a task survives a round trip through the codec, before anything is committed (H16).
pub(crate) fn check_first<V: Value>(checked: &mut bool, value: &V, name: &str) -> Result<()> {
    if !*checked {
        *checked = true;
        codec::check_round_trip(value).map_err(|error| error.context(format!("the state of `{name}`")))?;
    }
    Ok(())
}
