//! State per key, shared by `map_with_state` and the `update_..._by_key` family. With a timeout, each state is stored
//! with its last use, which is a different kind of value. The store migrates the values when a program adds or removes
//! the timeout.

use std::any::Any;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use super::migrations::ToRow;
use super::{Access, AnyOperator, KeyType, PageTable, Part, Stateful, States, Trees, Types};
use millpond_state::{AnySpec, Operator, Partition, StateStore, Untyped, ValueType};
use serde::{Deserialize, Serialize};

use super::initial::{GivenStates, Initial};
use super::map_with_state::FOREVER_MS;
use super::salts::Salts;
use super::times::{Row, RunHeader, TimerRow, Times};
use crate::compute::rdd::{Key, RddEnv, Value, unboxed};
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
#[derive(Clone)]
pub(crate) struct Opened {
    pub(crate) states: States,
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) times: Option<Operator<Row>>,
    /// Set if the operator can have timers.
    pub(crate) timers: Option<Operator<TimerRow>>,
    /// Their schedule. It is `times`, unless a timeout has that.
    pub(super) timer_times: Option<Operator<Row>>,
    has_initial: bool,
    salts: Arc<Salts>,
    /// Whether the state was empty when the store was opened.
    was_empty: bool,
}

/// The states, stored as is or with their times.
pub(crate) enum Held<S> {
    Plain(Operator<S>),
    Timed(Operator<Timed<S>>, u64),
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

impl Opened {
    pub(crate) fn held<S>(&self) -> Held<S> {
        match self.timeout_ms {
            None => Held::Plain(self.states.typed()),
            Some(timeout_ms) => Held::Timed(self.states.typed(), timeout_ms),
        }
    }

    fn has_timers(&self) -> bool {
        self.timers.as_ref().is_some_and(|timers| timers.keys() > 0)
    }

    /// Returns whether a batch needs the schedule of timers. Its header also says whether the initial states are stored.
    pub(crate) fn uses_timers(&self) -> bool {
        self.has_timers() || self.has_initial && self.timeout_ms.is_none()
    }

    /// Returns the schedules that can have deadlines, each with the timeout in its headers.
    fn schedules(&self) -> impl Iterator<Item = (&Operator<Row>, u64)> {
        let of_timers = self.timer_times.as_ref().filter(|_| self.uses_timers()).map(|times| (times, FOREVER_MS));
        self.times.as_ref().zip(self.timeout_ms).into_iter().chain(of_timers)
    }

    /// Returns whether it is known that no key of a partition is due in this batch.
    pub(crate) fn has_nothing_due(&self, partition: usize, env: &RddEnv) -> bool {
        let is_later = |times, timeout_ms| Times::earliest_ms(times, partition, timeout_ms) >= env.batch.as_ms();
        match self.timers {
            Some(_) => self.schedules().all(|(times, timeout_ms)| is_later(times, Some(timeout_ms))),
            None => self.times.as_ref().is_none_or(|times| is_later(times, None)),
        }
    }

    /// Locks the additional rows of a partition. Always lock them after the state itself.
    pub(crate) fn times(&self, partition: usize, env: &RddEnv) -> Result<Option<(Times, Resumed)>> {
        self.times.as_ref().map(|times| self.lock(times, partition, env)).transpose()
    }

    /// Locks the timers of a partition with their schedule, after the state itself.
    pub(crate) fn timers(&self, partition: usize, env: &RddEnv) -> Result<(Times, Resumed, Partition<TimerRow>)> {
        let (times, timers) = self.timer_times.as_ref().zip(self.timers.as_ref()).expect("the operator has timers");
        let (times, began) = self.lock(times, partition, env)?;
        Ok((times, began, timers.partition(partition)))
    }

    fn lock(&self, times: &Operator<Row>, partition: usize, env: &RddEnv) -> Result<(Times, Resumed)> {
        let (times, noted) = Times::of(times, &self.salts, partition, env)?;
        Ok((times, noted.map_or(if self.was_empty { Resumed::Now } else { Resumed::Unnoted }, Resumed::Before)))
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
    pub(crate) any: Arc<AnyKeyed>,
    pub(crate) initial: Initial<K, S>,
}

impl<K, S> std::ops::Deref for KeyedState<K, S> {
    type Target = AnyKeyed;

    fn deref(&self) -> &AnyKeyed {
        &self.any
    }
}

/// The part of a [`KeyedState`] that does not depend on its types.
pub(crate) struct AnyKeyed {
    of: ValueType,
    set_keys: fn(&mut AnySpec),
    pub(crate) name: Arc<str>,
    kind: &'static str,
    /// Set if the operator can have a timeout and timers.
    timeouts: Option<Timeouts>,
    times: Arc<Stateful<Row>>,
    timers: Arc<Stateful<TimerRow>>,
    pub(crate) timer_pages: Arc<PageTable<u64>>,
    /// The schedule of the timers, if `times` is that of a timeout.
    timer_times: Arc<Stateful<Row>>,
    /// The program has said that there will be deadlines, so each plan has their clock.
    pub(super) expects_deadlines: OnceLock<()>,
    salts: Arc<Salts>,
    pub(crate) types: Types,
    pub(super) timeout_ms: OnceLock<u64>,
    /// Memos of the batch's output and of its snapshots, if snapshots are used.
    pub(crate) snapshots: OnceLock<(usize, usize)>,
    pub(crate) access: Arc<Access>,
    /// The collections that go with the state of a key.
    pub(crate) beside: OnceLock<Vec<Arc<dyn Trees>>>,
    pub(super) open: RwLock<Option<Opened>>,
}

impl<K: Key, S: Value> KeyedState<K, S> {
    pub(crate) fn new(name: Arc<str>, kind: &'static str, keys: Arc<KeyType>, timeouts: Option<Timeouts>) -> Arc<Self> {
        Self::with_initial(name, kind, keys, timeouts, Initial::accepted())
    }

    pub(super) fn with_initial(
        name: Arc<str>,
        kind: &'static str,
        keys: Arc<KeyType>,
        timeouts: Option<Timeouts>,
        initial: Initial<K, S>,
    ) -> Arc<Self> {
        let types = Types::new(keys, Part::at::<S>(&[]));
        Arc::new(KeyedState {
            any: AnyKeyed::new(ValueType::of::<S>(), AnySpec::set_keys::<K>, name, kind, types, timeouts),
            initial,
        })
    }

    /// Returns the operator of a stream that `keyed_operator` has made with these types.
    pub(crate) fn of(operator: &dyn AnyOperator) -> &Self {
        operator.keyed().and_then(|keyed| keyed.downcast_ref()).expect("the operator has these keys and states")
    }

    /// Prepares a partition without a timeout: stores the initial state in the operator's first batch and updates the
    /// header.
    pub(crate) fn begin(
        &self,
        opened: &Opened,
        state: &mut Partition<S>,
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
}

impl<K, S> KeyedState<K, S> {
    /// Returns the states of an operator that cannot have a timeout.
    pub(crate) fn plain(&self) -> Result<Operator<S>> {
        Ok(self.opened()?.states.typed())
    }
}

impl AnyKeyed {
    fn new(
        of: ValueType,
        set_keys: fn(&mut AnySpec),
        name: Arc<str>,
        kind: &'static str,
        types: Types,
        timeouts: Option<Timeouts>,
    ) -> Arc<Self> {
        let times = Stateful::schedule(format!("{name}{TIMES}"), "times");
        let timers = Stateful::with_spec(format!("{name}{TIMERS}").into(), "timers", None, set_keys);
        Arc::new(AnyKeyed {
            of,
            set_keys,
            timer_pages: PageTable::overflow(timers.name(), None),
            timer_times: Stateful::schedule(format!("{name}{TIMERS}{TIMES}"), "times"),
            name,
            kind,
            timeouts,
            times,
            timers,
            expects_deadlines: OnceLock::new(),
            salts: Arc::default(),
            types,
            timeout_ms: OnceLock::new(),
            snapshots: OnceLock::new(),
            access: Arc::default(),
            beside: OnceLock::new(),
            open: RwLock::default(),
        })
    }

    /// Returns the operator's state for one batch.
    pub(crate) fn opened(&self) -> Result<Opened> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.clone().ok_or_else(|| Error::new(ErrorKind::Restart, format!("the state of `{}` is not open", self.name)))
    }

    /// Returns the type of the stored rows, and the function that finds the state in one.
    pub(super) fn rows(&self) -> (ValueType, StateIn) {
        self.timeout_ms.get().and(self.timeouts).map_or((self.of, |row| Some(row)), |timed| (timed.of, timed.state))
    }

    /// Returns whether the operator has a deadline, or is known to get some.
    pub(super) fn has_deadlines(&self) -> bool {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        self.expects_deadlines.get().is_some() || open.as_ref().is_some_and(Opened::has_timers)
    }

    /// Returns when its next timer or timeout can be due.
    pub(super) fn due_ms(&self, env: &RddEnv) -> Result<u64> {
        let opened = self.opened()?;
        opened
            .schedules()
            .try_fold(u64::MAX, |due_ms, (times, _)| Ok(due_ms.min(Times::due_ms(times, &self.salts, env)?)))
    }

    fn tables(&self) -> Vec<&str> {
        let of_timers =
            self.timeouts.iter().flat_map(|_| [self.times.name(), self.timers.name(), self.timer_pages.name()]);
        [&*self.name]
            .into_iter()
            .chain(of_timers)
            .chain(self.timeout_ms.get().map(|_| self.timer_times.name()))
            .collect()
    }

    fn close(&self) {
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.times.close();
        self.timers.close();
        self.timer_pages.close();
        self.timer_times.close();
    }

    fn set_timeout(&self, timeout_ms: u64) -> Result<(), String> {
        if self.timeouts.is_none() {
            return Err("it has no timeouts: only map_with_state has".into());
        }
        self.timeout_ms.set(timeout_ms).map_err(|_| "it has a timeout already".to_owned())
    }

    fn expect_deadlines(&self) -> Result<(), String> {
        self.timeouts.ok_or("it has no timers: only map_with_state has")?;
        self.expects_deadlines.get_or_init(|| ());
        Ok(())
    }

    fn open_states(&self, store: &StateStore, kind: &str) -> Result<States> {
        let stored = store.unopened_operators();
        self.types.keys.settle(&stored);
        let mut spec = self.access.spec(self.rows().0, &self.name, kind);
        (self.set_keys)(&mut spec);
        self.types.keys.apply(&mut spec);
        let stored =
            stored.iter().find(|record| *record.name == *self.name && record.kind.trim_end_matches(TIMED) == self.kind);
        let timed = self.timeout_ms.get().and(self.timeouts);
        self.types.apply(&mut spec, stored, timed.map_or(|row| row.state, |timed| timed.row))?;
        match (timed, self.timeouts) {
            (Some(timed), _) => spec.migrate_from_kind(self.kind.into(), self.of, timed.add),
            (None, Some(timed)) => spec.migrate_from_kind(format!("{kind}{TIMED}"), timed.of, timed.remove),
            (None, None) => {}
        }
        Ok(store.any_operator(spec)?)
    }

    fn open_with(&self, store: &StateStore, has_initial: bool) -> Result<()> {
        let timed_kind = format!("{}{TIMED}", self.kind);
        self.types.dropped().clear();
        let (has_timers, timeout_ms) = (self.timeouts.is_some(), self.timeout_ms.get().copied());
        let stored = store.unopened_operators();
        let found = |name: &str| stored.iter().find(|record| record.name == name);
        let kind = if timeout_ms.is_some() { &*timed_kind } else { self.kind };
        let was_empty = found(&self.name).is_none_or(|record| record.keys == 0);
        // Migrated and rescued states have no entries. Without this, the first batch would assume that they do. The header of an
        // operator without states still says that it has had its initial ones.
        let migrates = found(&self.name).is_some_and(|record| {
            (!was_empty || !has_initial) && (record.kind != kind || timeout_ms.is_some() && self.types.has_rescue())
        });
        let wants_times = has_timers || has_initial;
        let unwanted = [(&self.times, migrates || !wants_times), (&self.timer_times, timeout_ms.is_none())];
        for (table, _) in unwanted.iter().filter(|(table, is_unwanted)| *is_unwanted && found(table.name()).is_some()) {
            store.remove_operator(table.name())?;
        }
        let states = self.open_states(store, kind)?;
        let open = |table: &Stateful<Row>| table.open(store).and_then(|()| table.operator());
        let times = wants_times.then(|| open(&self.times)).transpose()?;
        let (mut timers, mut timer_times) = (None, None);
        if has_timers {
            self.timers.open(store)?;
            self.timer_pages.open(store)?;
            timers = Some(self.timers.operator()?);
            timer_times = if timeout_ms.is_some() { Some(open(&self.timer_times)?) } else { times.clone() };
        }
        let salts = self.salts.clone();
        let opened = Opened { states, timeout_ms, times, timers, timer_times, has_initial, salts, was_empty };
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = Some(opened);
        Ok(())
    }
}

type StateIn = fn(&dyn Any) -> Option<&dyn Any>;

/// The states of an operator with their times. They are not compiled for operators that cannot have a timeout.
#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    of: ValueType,
    row: ToRow,
    state: StateIn,
    add: fn(Untyped) -> Untyped,
    remove: fn(Untyped) -> Untyped,
}

impl Timeouts {
    pub(crate) fn of<S: Value>() -> Self {
        Timeouts {
            of: ValueType::of::<Timed<S>>(),
            row: |row| Box::new(row.map(unboxed::<S>)),
            state: |row| Some(&row.downcast_ref::<Timed<S>>()?.state),
            add: |state| Box::new(Timed::<S>::unscheduled(unboxed(state))),
            remove: |row| Box::new(unboxed::<Timed<S>>(row).state),
        }
    }
}

impl<K: Key, S: Value> AnyOperator for KeyedState<K, S> {
    fn name(&self) -> &str {
        &self.name
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        self.open_with(store, self.initial.is_given())
    }

    fn tables(&self) -> Vec<&str> {
        self.any.tables()
    }

    fn close(&self) {
        self.any.close()
    }

    fn stored_types(&self) -> Option<&Types> {
        Some(&self.types)
    }

    fn divide(&self, heritage: &super::Rescaled<'_>) -> Result<()> {
        self.times.divide(heritage).and_then(|()| self.timer_times.divide(heritage))
    }

    fn set_timeout(&self, timeout_ms: u64) -> Result<(), String> {
        self.any.set_timeout(timeout_ms)
    }

    fn expect_deadlines(&self) -> Result<(), String> {
        self.any.expect_deadlines()
    }

    fn give_initial(&self, states: GivenStates) -> Result<()> {
        if self.kind == super::global::KIND {
            return Err(Error::configuration("a global state has its initial value as an argument"));
        }
        self.initial.give(states)
    }

    fn keyed(&self) -> Option<&dyn Any> {
        (self.kind != super::global::KIND).then_some(self)
    }

    fn types(&self) -> &'static str {
        std::any::type_name::<(K, S)>()
    }
}
