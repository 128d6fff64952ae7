//! State for each key, and what all operators with state share.
//!
//! An operator is described once, and opens its tables at each start and after each recovery ([`AnyOperator`]). In a batch, records
//! move to the partition of their key. Its task locks that partition, calls the program's function, and stages the changed rows, which
//! count only if the task succeeds.
//!
//! - `batch` adds such an operator to a graph, and `keyed` is its state. `update` and `map_with_state` are built on both.
//! - `by_batch` has one call for a whole batch, `distinct` drops duplicates, and `global` one value for a whole stream.
//! - `migrations` and `schema` change stored types, `initial` gives first states, and `rescale` divides rows among new tasks.
//! - `reads` and `snapshots` show the state, and `forget` drops a key.
//! - `times`, `timeline` and `pages` are the further rows of a key: its deadlines, and sequences too long for one row.

mod batch;
pub(crate) mod by_batch;
pub(crate) mod checkpoint;
mod distinct;
mod forget;
pub(crate) mod global;
mod initial;
mod keyed;
mod look_up;
pub(crate) mod map_with_state;
mod migrations;
mod page_table;
mod pages;
mod reads;
pub(crate) mod rescale;
mod salts;
mod schema;
mod snapshots;
mod time_rows;
mod timeline;
mod times;
pub(crate) mod update;
pub(crate) mod updates;

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use millpond_state::{AnySpec, Operator, Partition, StateStore, ValueType};

use crate::compute::exec::Effect;
use crate::compute::rdd::{Key, Value};
use millpond_connector::codec::KeyCodec;
use millpond_connector::error::{Error, ErrorKind, Result};

use crate::graph::stream::DStream;

pub(crate) use self::rescale::{Parent, Rescaled, Rows, Share};
pub(crate) use crate::graph::key_types::KeyType;
pub(crate) use batch::KeyedBatch;
pub(crate) use forget::{FORGOTTEN, IsDropped, ShowKey, forgets, whole_rows};
pub(crate) use initial::GivenStates;
pub(crate) use keyed::{AnyKeyed, Held, KeyedState, Opened, Resumed, TIMED, Timed, Timeouts};
pub(crate) use look_up::{DUE_KEYS, find, for_each_due, for_each_looked_up, look_up, look_up_encoded};
pub(crate) use migrations::{Part, Step, Types};
pub(crate) use page_table::{PAGES, PageTable, Trees};
pub(crate) use pages::{Item, NEVER, Pages, damaged, or_fail};
pub(crate) use reads::{Access, AnyCollection, ReadState, Readable, ScanStored, Unread, WindowValues};
pub(crate) use salts::{PartitionKeys, Salts};
pub(crate) use snapshots::{Gathered, Snapshots};
pub(crate) use time_rows::as_bytes;
pub(crate) use timeline::{Overflow, Timeline};
pub(crate) use times::{Entered, Entries, Row, RunHeader, TimerRow, Times, keys, push_key};

/// A type-erased stateful operator, which the engine opens at every recovery.
pub(crate) trait AnyOperator: Send + Sync {
    fn name(&self) -> &str;
    fn open(&self, store: &StateStore) -> Result<()>;
    fn close(&self);
    /// Returns the tables that it usually opens in a new store.
    fn tables(&self) -> Vec<&str> {
        vec![self.name()]
    }
    /// Returns what it knows about the program's types, if it stores values of them.
    fn stored_types(&self) -> Option<&Types> {
        None
    }
    /// Adapts the rows that are stored by partition to a task that has inherited them. `is_own` accepts the hashes of its keys.
    fn divide(&self, _: &Rescaled<'_>) -> Result<()> {
        Ok(())
    }
    /// Sets a timeout. Returns the reason if the operator cannot have one.
    fn set_timeout(&self, _timeout_ms: u64) -> Result<(), String> {
        Err("it has no timeouts: only map_with_state has".into())
    }
    /// Notes that the operator will have timers or timeouts. Returns the reason if it cannot have any.
    fn expect_deadlines(&self) -> Result<(), String> {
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

/// Follows the name of an operator in that of the entries of its maps.
pub(crate) const ENTRIES: &str = "/entries";
/// The same for the marks that a join of tables has got the rows that were there before it.
pub(crate) const FILLED: &str = "/filled";
/// The same for the marks of another reader that was added to a table.
pub(crate) const ADDED: &str = "/added";
/// The same for the rows that a reader has, where it has skipped a change of its table.
pub(crate) const SKIPPED: &str = "/skipped";
/// The same for the times at which a table has lost keys.
pub(crate) const REMOVALS: &str = "/removals";
/// The same for the mark that a table has been loaded.
pub(crate) const LOADED: &str = "/loaded";

/// Returns whether a stored operator only has notes, which nobody misses once the program does not open it.
pub(crate) fn is_dispensable(stored: &str) -> bool {
    [ADDED, SKIPPED, REMOVALS, LOADED].iter().any(|notes| stored.ends_with(notes))
}

/// Returns whether a stored operator has rows for each partition, such as a schedule or panes, instead of a row for each key.
pub(crate) fn is_by_partition(stored: &str) -> bool {
    stored.contains('/')
        && ![keyed::TIMERS, PAGES, ENTRIES, FILLED, ADDED, SKIPPED, REMOVALS, LOADED]
            .iter()
            .any(|by_key| stored.ends_with(by_key))
}

/// How a table stays consistent when the program drops what is unreadable.
struct Repair {
    lost: fn() -> Box<dyn Any>,
    after_lost_keys: Option<ChangeRows>,
}

type ChangeRows = Box<dyn Fn(&States, &StateStore) -> Result<()> + Send + Sync>;

/// Changes all rows of a table between two batches.
fn change_all<V: Value>(operator: &Operator<V>, store: &StateStore, change: &dyn Fn(&mut V)) -> Result<()> {
    for partition in 0..store.options().partitions {
        let mut rows = operator.partition(partition);
        rows.visit_all(|row| {
            if let Some(row) = row.get_mut() {
                change(row);
            }
            Ok::<_, Error>(())
        })?;
        rows.commit_task()?;
    }
    Ok(())
}

/// A stateful operator's handle to its state, set when the store is opened.
pub(crate) struct Stateful<V> {
    table: StateTable,
    /// Fits the rows of whole partitions to a task of a rescaled application.
    pub(crate) divide: OnceLock<rescale::Divide<V>>,
}

impl<V> std::ops::Deref for Stateful<V> {
    type Target = StateTable;

    fn deref(&self) -> &StateTable {
        &self.table
    }
}

/// The part of a [`Stateful`] that does not depend on its type.
pub(crate) struct StateTable {
    of: ValueType,
    name: Arc<str>,
    kind: &'static str,
    /// Adds the type of its keys to a spec.
    keys: fn(&mut AnySpec),
    /// Set if the rows have values of the program.
    types: Option<Types>,
    access: Arc<Access>,
    /// Set if rows refer to each other, so that an unreadable one cannot be removed.
    repair: OnceLock<Repair>,
    open: RwLock<Option<States>>,
}

/// The open state of an operator of any type.
type States = Arc<millpond_state::AnyOperator>;

impl StateTable {
    fn new(of: ValueType, name: Arc<str>, kind: &'static str, types: Option<Types>, keys: fn(&mut AnySpec)) -> Self {
        StateTable {
            of,
            name,
            kind,
            keys,
            types,
            access: Arc::default(),
            repair: OnceLock::new(),
            open: RwLock::default(),
        }
    }

    /// Returns whether the store has this operator, and has not opened it yet.
    pub(crate) fn is_in(&self, store: &StateStore) -> bool {
        store.unopened_operators().iter().any(|stored| *stored.name == *self.name)
    }

    /// Returns the codec of the program's keys.
    pub(crate) fn key_codec(&self) -> KeyCodec {
        self.types.as_ref().map_or_else(KeyCodec::of::<()>, |types| types.keys.codec())
    }

    fn states(&self) -> Result<States> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        open.clone().ok_or_else(|| Error::new(ErrorKind::Restart, format!("the state of `{}` is not open", self.name)))
    }

    fn set(&self, states: Option<States>) {
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = states;
    }

    fn open_in(&self, store: &StateStore) -> Result<()> {
        let mut spec = self.access.spec(self.of, &self.name, self.kind);
        (self.keys)(&mut spec);
        if let Some(types) = &self.types {
            let stored = store.unopened_operators();
            types.keys.settle(&stored);
            if !self.name.contains('/') {
                types.keys.apply(&mut spec);
            }
            let stored = stored.iter().find(|record| *record.name == *self.name && record.kind == self.kind);
            types.apply(&mut spec, stored, |row| row.state)?;
            if let Some(&Repair { lost, .. }) = self.repair.get().filter(|_| types.has_rescue()) {
                spec.rescue = Some(Box::new(move |_, _| Ok(Some(lost()))));
            }
        }
        let states = store.any_operator(spec)?;
        if let Some(Repair { after_lost_keys: Some(adapt), .. }) = self.repair.get()
            && self.has_lost_keys()
        {
            adapt(&states, store)?;
        }
        self.set(Some(states));
        Ok(())
    }

    /// Returns whether keys have been dropped as unreadable since the last call.
    fn has_lost_keys(&self) -> bool {
        self.types.as_ref().is_some_and(|types| !std::mem::take(&mut *types.dropped()).is_empty())
    }
}

impl<V: Value> Stateful<V> {
    /// Creates an operator with keys of type `K`.
    pub(crate) fn new<K: Key>(name: Arc<str>, kind: &'static str) -> Arc<Self> {
        Stateful::with_types::<K>(name, kind, None)
    }

    /// Like `new`, for rows that can have values of the program.
    pub(crate) fn with_types<K: Key>(name: Arc<str>, kind: &'static str, types: Option<Types>) -> Arc<Self> {
        Stateful::with_spec(name, kind, types, AnySpec::set_keys::<K>)
    }

    /// Like `with_types`, with a function that describes the keys.
    pub(crate) fn with_spec(
        name: Arc<str>,
        kind: &'static str,
        types: Option<Types>,
        keys: fn(&mut AnySpec),
    ) -> Arc<Self> {
        let table = StateTable::new(ValueType::of::<V>(), name, kind, types, keys);
        Arc::new(Stateful { table, divide: OnceLock::new() })
    }

    /// Keeps rows that refer to each other consistent. `lost` returns the row that takes the place of an unreadable one.
    /// `after_lost_keys` adapts each row after an earlier table of the operator has dropped keys.
    pub(crate) fn set_repair(&self, lost: fn() -> Box<dyn Any>, after_lost_keys: Option<fn(&mut V)>) {
        let after_lost_keys = after_lost_keys
            .map(|adapt| -> ChangeRows { Box::new(move |states, store| change_all(&states.typed(), store, &adapt)) });
        self.repair.get_or_init(|| Repair { lost, after_lost_keys });
    }

    /// Returns the operator's state for one batch.
    pub(crate) fn operator(&self) -> Result<Operator<V>> {
        Ok(self.states()?.typed())
    }
}

impl<V: Value> AnyOperator for Stateful<V> {
    fn name(&self) -> &str {
        &self.name
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        self.open_in(store)
    }

    fn close(&self) {
        self.set(None);
    }

    fn divide(&self, heritage: &Rescaled<'_>) -> Result<()> {
        self.divide.get().filter(|_| self.is_in(heritage.store)).map_or(Ok(()), |divide| divide(self, heritage))
    }

    fn stored_types(&self) -> Option<&Types> {
        self.types.as_ref()
    }
}

/// Staged changes of a partition, which are kept if the task succeeds.
pub(crate) struct StagedState<V: Value> {
    pub(crate) state: Partition<V>,
    /// The additional rows, if any.
    pub(crate) times: Option<Times>,
    pub(crate) once: ComputeOnce,
}

impl<V: Value> Effect for StagedState<V> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.once.kept();
        self.times.take().map_or(Ok(()), |times| times.into_rows().commit_task())?;
        Ok(self.state.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        // Dropping the additional rows rolls them back.
        self.state.rollback_task();
    }
}

impl<T: Item> Effect for Pages<T> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        Ok(self.rows.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        self.rows.rollback_task();
    }
}

/// Prevents a partition of keyed state from being computed twice in one batch, which would count its records twice.
/// Users' functions cannot cause this, because they get a cached copy. Failed attempts do not count.
pub(crate) struct ComputeOnce {
    computed: Arc<AtomicBool>,
    kept: bool,
}

impl ComputeOnce {
    /// Returns a flag for each partition of a batch.
    pub(crate) fn flags(partitions: usize) -> Vec<Arc<AtomicBool>> {
        (0..partitions).map(|_| Arc::default()).collect()
    }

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
