//! State per key, shared by `map_with_state` and the `update_..._by_key` family. With a timeout, each state is stored
//! with its last use, which is a different kind of value. The store migrates the values when a program adds or removes
//! the timeout.

use std::any::Any;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use super::PageTable;
use millpond_state::{Operator, OperatorSpec, PartitionGuard, StateStore};
use serde::{Deserialize, Serialize};

use super::initial::{GivenStates, Initial};
use super::salts::Salts;
use super::times::{Row, RowKey, RunHeader, TimerRow, Times};
use super::{Access, AnyOperator, KeyType, Part, Stateful, Types};
use crate::rdd::{Key, RddEnv, Value};
use millpond_connector::error::{Error, ErrorKind, Result};

/// Suffix of the operator's name for the rows stored in addition to its state. User-defined names cannot contain a
/// slash.
const TIMES: &str = "/times";

/// Suffix of the operator's name for the timers of its keys.
pub(super) const TIMERS: &str = "/timers";

/// Suffix of the operator's kind if its states are stored with their times.
pub(crate) const TIMED: &str = ", timeout";

/// A state with its last use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Timed<S> {
    pub(crate) state: S,
    /// Time of the batch that last used the state; 0 if that was before the timeout existed.
    pub(crate) updated_ms: u64,
    /// The bucket that contains the key's entry.
    pub(crate) bucket: u64,
}

/// The operator's state in an open store.
pub(crate) struct Opened<S> {
    pub(crate) held: Held<S>,
    pub(crate) times: Option<Operator<Row>>,
    /// Set if the program uses timers.
    pub(crate) timers: Option<Operator<TimerRow>>,
    salts: Arc<Salts>,
    /// Whether the state was empty when the store was opened.
    was_empty: bool,
}

impl<S> Clone for Opened<S> {
    fn clone(&self) -> Self {
        Opened {
            held: self.held.clone(),
            times: self.times.clone(),
            timers: self.timers.clone(),
            salts: self.salts.clone(),
            was_empty: self.was_empty,
        }
    }
}

/// The states, stored as is or with their times.
pub(crate) enum Held<S> {
    Plain(Operator<S>),
    Timed(Operator<Timed<S>>, u64),
}

impl<S> Clone for Held<S> {
    fn clone(&self) -> Self {
        match self {
            Held::Plain(operator) => Held::Plain(operator.clone()),
            Held::Timed(operator, timeout_ms) => Held::Timed(operator.clone(), *timeout_ms),
        }
    }
}

/// How a batch finds a partition.
pub(crate) enum Resumed {
    /// This is the operator's first batch.
    Now,
    /// There is state, but no header.
    Unnoted,
    Before(RunHeader),
}

impl Resumed {
    /// Returns the header to go on with, and whether every key needs a new entry because there are none for this timeout.
    pub(crate) fn header(&self, timeout_ms: u64, bucket_ms: u64, now_ms: u64) -> (RunHeader, bool) {
        let fresh = |generation| RunHeader { timeout_ms: Some(timeout_ms), bucket_ms, generation, checked_ms: now_ms };
        match self {
            Resumed::Now => (fresh(0), false),
            Resumed::Unnoted => (fresh(0), true),
            Resumed::Before(begun) if begun.timeout_ms == Some(timeout_ms) => (begun.clone(), false),
            Resumed::Before(begun) => (fresh(begun.generation + 1), true),
        }
    }
}

impl<S: Value> Opened<S> {
    /// Returns the states of an operator without timeouts.
    pub(crate) fn plain(&self, name: &str) -> Result<&Operator<S>> {
        match &self.held {
            Held::Plain(operator) => Ok(operator),
            Held::Timed(..) => Err(Error::new(ErrorKind::Restart, format!("the states of `{name}` have times"))),
        }
    }

    /// Returns whether it is known that no key of a partition is due in this batch.
    pub(crate) fn has_nothing_due(&self, partition: usize, timeout_ms: Option<u64>, env: &RddEnv) -> bool {
        self.times.as_ref().is_none_or(|times| Times::earliest_ms(times, partition, timeout_ms) >= env.batch.as_ms())
    }

    /// Locks the additional rows of a partition. Always lock them after the state itself.
    pub(crate) fn times(&self, partition: usize, env: &RddEnv) -> Result<Option<(Times, Resumed)>> {
        let Some(operator) = &self.times else { return Ok(None) };
        let (times, noted) = Times::of(operator, &self.salts, partition, env)?;
        Ok(Some((
            times,
            match noted {
                Some(begun) => Resumed::Before(begun),
                None if self.was_empty => Resumed::Now,
                None => Resumed::Unnoted,
            },
        )))
    }
}

impl<S> Timed<S> {
    pub(super) fn map<N>(self, change: impl FnOnce(S) -> N) -> Timed<N> {
        Timed { state: change(self.state), updated_ms: self.updated_ms, bucket: self.bucket }
    }

    pub(super) fn unscheduled(state: S) -> Self {
        Timed { state, updated_ms: 0, bucket: 0 }
    }
}

/// A named operator that keeps a state for each key.
pub(crate) struct KeyedState<K, S> {
    name: Arc<str>,
    kind: &'static str,
    timeouts: Timeouts<K, S>,
    times: Arc<Stateful<Row>>,
    timers: Arc<Stateful<TimerRow>>,
    pub(crate) timer_pages: Arc<PageTable<u64>>,
    has_timers: OnceLock<()>,
    salts: Arc<Salts>,
    pub(crate) types: Types,
    pub(super) timeout_ms: OnceLock<u64>,
    pub(crate) initial: Initial<K, S>,
    /// Memos of the batch's output and of its snapshots, if snapshots are used.
    pub(crate) snapshots: OnceLock<(usize, usize)>,
    pub(crate) access: Arc<Access>,
    pub(super) open: RwLock<Option<Opened<S>>>,
}

impl<K: Key, S: Value> KeyedState<K, S> {
    pub(crate) fn new(name: Arc<str>, kind: &'static str, keys: Arc<KeyType>, timeouts: Timeouts<K, S>) -> Arc<Self> {
        let times = Stateful::new::<(RowKey, u32)>(format!("{name}{TIMES}").into(), "times");
        let timers = Stateful::new::<K>(format!("{name}{TIMERS}").into(), "timers");
        Arc::new(KeyedState {
            timer_pages: PageTable::overflow(timers.name(), None),
            name,
            kind,
            timeouts,
            times,
            timers,
            has_timers: OnceLock::new(),
            salts: Arc::default(),
            types: Types::new(keys, Part::at::<S>(&[])),
            timeout_ms: OnceLock::new(),
            initial: Initial::default(),
            snapshots: OnceLock::new(),
            access: Arc::default(),
            open: RwLock::default(),
        })
    }

    /// Returns the operator's state for one batch.
    pub(crate) fn opened(&self) -> Result<Opened<S>> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.clone().ok_or_else(|| Error::new(ErrorKind::Restart, format!("the state of `{}` is not open", self.name)))
    }

    /// Prepares a partition without a timeout: stores the initial state in the operator's first batch and updates the
    /// header.
    pub(crate) fn begin(
        &self,
        opened: &Opened<S>,
        state: &mut PartitionGuard<S>,
        partition: usize,
        env: &RddEnv,
    ) -> Result<Option<Times>> {
        let Some((mut times, began)) = opened.times(partition, env)? else { return Ok(None) };
        match began {
            Resumed::Before(RunHeader { timeout_ms: None, .. }) => return Ok(Some(times)),
            Resumed::Before(RunHeader { generation, .. }) => {
                // An earlier program had a timeout.
                times.forget_others(generation + 1)?;
                times.note(RunHeader { generation: generation + 1, ..RunHeader::default() });
            }
            Resumed::Unnoted => times.note(RunHeader::default()),
            Resumed::Now => {
                self.initial.put(state, partition, env, |state| state)?;
                times.note(RunHeader::default());
            }
        }
        Ok(Some(times))
    }

    /// Returns the spec of the states. `row` makes of each what is stored.
    fn spec<V: Value>(&self, store: &StateStore, kind: &str, row: fn(Timed<S>) -> V) -> Result<OperatorSpec<V>> {
        let stored = store.unopened_operators();
        self.types.keys.settle(&stored);
        let spec = self.types.keys.apply(OperatorSpec::new(&*self.name, kind).keys::<K>());
        let stored =
            stored.iter().find(|record| *record.name == *self.name && record.kind.trim_end_matches(TIMED) == self.kind);
        self.types.apply(self.access.apply(spec), stored, row)
    }

    /// Opens the states of an operator that can have a timeout, now or in an earlier program.
    pub(crate) fn with_timeouts(&self, store: &StateStore) -> Result<Held<S>> {
        let (version, timed_kind) = (self.types.version(), format!("{}{TIMED}", self.kind));
        Ok(match self.timeout_ms.get() {
            Some(timeout_ms) => {
                let spec = self.spec(store, &timed_kind, |timed| timed)?;
                Held::Timed(
                    store.operator(spec.migrate_from_kind(self.kind, version, Timed::unscheduled))?,
                    *timeout_ms,
                )
            }
            None => {
                let spec = self.spec(store, self.kind, |timed| timed.state)?;
                Held::Plain(store.operator(spec.migrate_from_kind(timed_kind, version, |timed: Timed<S>| timed.state))?)
            }
        })
    }
}

/// [`KeyedState::with_timeouts`], if the operator can have them. For the others, states with times are not compiled.
pub(crate) type Timeouts<K, S> = Option<fn(&KeyedState<K, S>, &StateStore) -> Result<Held<S>>>;

impl<K: Key, S: Value> AnyOperator for KeyedState<K, S> {
    fn name(&self) -> &str {
        &self.name
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        let timed_kind = format!("{}{TIMED}", self.kind);
        self.types.dropped().clear();
        let has_timers = self.has_timers.get().is_some();
        let wants_times = self.timeout_ms.get().is_some() || has_timers || self.initial.is_given();
        let stored = store.unopened_operators();
        let found = |name: &str| stored.iter().find(|record| record.name == name);
        let kind = if self.timeout_ms.get().is_some() { &*timed_kind } else { self.kind };
        // Migrated and rescued states have no entries. Without this, the first batch would assume that they do.
        let migrates = found(&self.name).is_some_and(|record| {
            record.keys > 0 && (record.kind != kind || self.timeout_ms.get().is_some() && self.types.has_rescue())
        });
        if found(self.times.name()).is_some() && (migrates || !wants_times) {
            store.remove_operator(self.times.name())?;
        }
        let held = match self.timeouts {
            Some(open) => open(self, store)?,
            None => Held::Plain(store.operator(self.spec(store, self.kind, |timed| timed.state)?)?),
        };
        let was_empty = found(&self.name).is_none_or(|record| record.keys == 0);
        let times = if wants_times {
            self.times.open(store)?;
            Some(self.times.operator()?)
        } else {
            None
        };
        let timers = if has_timers {
            self.timers.open(store)?;
            self.timer_pages.open(store)?;
            Some(self.timers.operator()?)
        } else {
            let mut left = [self.timers.name(), self.timer_pages.name()].into_iter().filter_map(found);
            left.try_for_each(|table| store.remove_operator(&table.name))?;
            None
        };
        let opened = Opened { held, times, timers, salts: self.salts.clone(), was_empty };
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = Some(opened);
        Ok(())
    }

    fn close(&self) {
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.times.close();
        self.timers.close();
        self.timer_pages.close();
    }

    fn stored_types(&self) -> Option<&Types> {
        Some(&self.types)
    }

    fn set_timeout(&self, timeout_ms: u64) -> Result<(), String> {
        if self.timeouts.is_none() {
            return Err("it has no timeouts: only map_with_state has".into());
        }
        if self.has_timers.get().is_some() {
            return Err("it has timers: set one instead".into());
        }
        self.timeout_ms.set(timeout_ms).map_err(|_| "it has a timeout already".to_owned())
    }

    fn set_timers(&self) -> Result<(), String> {
        if self.timeouts.is_none() {
            return Err("it has no timers: only map_with_state has".into());
        }
        if self.timeout_ms.get().is_some() {
            return Err("it has a timeout: set a timer instead".into());
        }
        self.has_timers.set(()).map_err(|()| "it has timers already".to_owned())
    }

    fn give_initial(&self, states: GivenStates) -> Result<()> {
        if self.kind == crate::stream::global::KIND {
            return Err(Error::configuration("a global state has its initial value as an argument"));
        }
        self.initial.give(states)
    }

    fn keyed(&self) -> Option<&dyn Any> {
        (self.kind != crate::stream::global::KIND).then_some(self)
    }

    fn types(&self) -> &'static str {
        std::any::type_name::<(K, S)>()
    }
}
