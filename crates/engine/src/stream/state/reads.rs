//! Reads the state of an operator from outside of its batches, for [`Running::state`](crate::Running::state).

use std::any::{Any, TypeId};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError};

use millpond_connector::codec::{self, KeyCodec};
use millpond_state::{KeyBytes, Operator, OperatorSpec};

use super::keyed::{Held, KeyedState};
use super::{DStream, Stateful};
use crate::rdd::{Key, Value};
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

/// Receives the position of a key and its value.
pub(crate) type Found<'a, V> = &'a mut dyn FnMut(usize, Option<V>);

/// Reads the values of an operator's keys.
pub(crate) trait ReadState<V>: Send + Sync {
    fn key_codec(&self) -> KeyCodec;

    /// Reads the state after the last computed batch. Called on the compute thread, between two batches. Returns false if
    /// some keys cannot be read before the next write to the database.
    fn read(&self, keys: &[KeyBytes], found: Found<'_, V>) -> Result<bool>;

    /// Reads the newest committed batch, on any thread. Returns `None` if the operator is not served, or not now.
    fn read_served(&self, keys: &[KeyBytes], found: Found<'_, V>) -> Result<Option<BatchTime>>;

    /// Passes the keys and values of the newest checkpoint to `each`.
    fn scan(&self, scan: ScanStored<'_>, each: &mut dyn FnMut(&[u8], V) -> Result<bool>) -> Result<()>;
}

/// The state of an operator in a checkpoint.
pub(crate) struct ScanStored<'a> {
    pub(crate) reader: &'a millpond_state::StateReader,
    pub(crate) operator: &'a str,
}

/// An operator whose state can be read, without its types.
#[derive(Clone)]
pub(crate) struct Readable {
    pub(crate) name: Arc<str>,
    /// The types of keys and values, for messages.
    pub(crate) types: &'static str,
    key: TypeId,
    /// An `Arc<dyn ReadState<V>>`.
    reads: Arc<dyn Any + Send + Sync>,
    pub(super) access: Arc<Access>,
    /// The newest batch, in ms, that an answer by way of the driver has contained.
    pub(crate) answered: Arc<AtomicU64>,
}

impl Readable {
    pub(crate) fn is_hidden(&self) -> bool {
        self.access.is_hidden.load(Ordering::Relaxed)
    }

    pub(crate) fn set_collection(&self, tables: Arc<dyn Any + Send + Sync>, name: &'static str) {
        self.access.collection.get_or_init(|| (tables, name));
    }

    pub(crate) fn collection(&self) -> Option<(Arc<dyn Any + Send + Sync>, &'static str)> {
        self.access.collection.get().cloned()
    }

    /// Keeps tools from showing keys and values.
    pub(crate) fn hide(&self) {
        self.access.is_hidden.store(true, Ordering::Relaxed);
    }
}

/// Who may read an operator's state.
#[derive(Default)]
pub(crate) struct Access {
    is_served: AtomicBool,
    is_hidden: AtomicBool,
    declared_type: OnceLock<String>,
    /// The tables of its collections, and the name of their type.
    collection: OnceLock<(Arc<dyn Any + Send + Sync>, &'static str)>,
}

impl Access {
    /// Adds the settings to an operator's spec.
    pub(super) fn apply<V: Value>(&self, spec: OperatorSpec<V>) -> OperatorSpec<V> {
        spec.served(self.is_served.load(Ordering::Relaxed))
            .hidden(self.is_hidden.load(Ordering::Relaxed))
            .declared_type(self.declared_type.get().cloned())
    }
}

impl Readable {
    pub(crate) fn new<K: 'static, V: 'static>(
        name: &Arc<str>,
        reads: Arc<dyn ReadState<V>>,
        access: &Arc<Access>,
    ) -> Self {
        Readable {
            name: name.clone(),
            types: std::any::type_name::<(K, V)>(),
            key: TypeId::of::<K>(),
            reads: Arc::new(reads),
            access: access.clone(),
            answered: Arc::default(),
        }
    }

    /// Returns the operator's state if these are its types.
    pub(crate) fn typed<K: 'static, V: 'static>(&self) -> Option<Arc<dyn ReadState<V>>> {
        let reads = self.reads.downcast_ref::<Arc<dyn ReadState<V>>>()?;
        (self.key == TypeId::of::<K>()).then(|| reads.clone())
    }

    pub(crate) fn is_served(&self) -> bool {
        self.access.is_served.load(Ordering::Relaxed)
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Lets other threads read the committed state of the preceding operator at any time, and thousands of times per
    /// second. [`Running::state`](crate::Running::state) then answers from memory instead of waiting for the running batch.
    ///
    /// Every changed key is copied once more, and up to a quarter of the context's memory for state holds these copies. Must be
    /// called directly on the operator's result; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(views: DStream<'_, (String, u64)>) {
    /// let counts = views.fold_state("counts", 0, |all, more| all + more).served();
    /// counts.sink("counts-out", FileSink::text("counts"));
    /// # }
    /// ```
    pub fn served(self) -> DStream<'g, T> {
        self.set_access("served()", |access| access.is_served.store(true, Ordering::Relaxed))
    }

    /// Keeps tools from showing the keys and values of the preceding operator, for example because they are personal data.
    /// `millpond state` then only shows their number and size. The files of a checkpoint still contain them.
    ///
    /// Must be called directly on the operator's result; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(payments: DStream<'_, (String, u64)>) {
    /// let cards = payments.fold_state("cards", 0, |spent, cents| spent + cents).hidden();
    /// cards.filter(|(_, spent)| *spent > 1_000_000).sink("alerts", FileSink::text("alerts"));
    /// # }
    /// ```
    pub fn hidden(self) -> DStream<'g, T> {
        self.set_access("hidden()", |access| access.is_hidden.store(true, Ordering::Relaxed))
    }

    /// Describes the states of this operator, if their Rust type does not: a [`Datum`](millpond_connector::Datum), for example. A
    /// start with another description is refused like a changed type, until [`schema`](Self::schema) migrates the states.
    /// The descriptions of Python's classes list their defaults, and may gain fields that have one.
    ///
    /// ```
    /// # use millpond::{Datum, prelude::*};
    /// # fn f(documents: DStream<'_, (String, Datum)>) -> DStream<'_, (String, Datum)> {
    /// documents.update_active_by_key("newest", |new, _| new.last()).declared_type("order.v3.json")
    /// # }
    /// ```
    pub fn declared_type(self, description: &str) -> DStream<'g, T> {
        self.set_access("declared_type()", |access| drop(access.declared_type.set(description.to_owned())))
    }

    fn set_access(self, what: &str, set: impl Fn(&Access)) -> DStream<'g, T> {
        match self.graph.readable(&self.label) {
            Some(readable) => set(&readable.access),
            None => self.graph.fail(format!("{what} on `{}`, which keeps no value for each key", self.label)),
        }
        self
    }
}

/// Reads with a function that shows a stored value as the program knows it.
fn read<T: Value, V>(
    operator: &Operator<T>,
    keys: &[KeyBytes],
    show: impl Fn(&[u8], &T) -> Result<Option<V>>,
    found: Found<'_, V>,
) -> Result<bool> {
    let mut failure = Ok(());
    let is_read = operator.read(keys, |number, stored| show_to(&show, keys, number, stored, found, &mut failure))?;
    failure.map(|()| is_read)
}

/// Like [`read`], from the operator's view.
fn read_served<T: Value, V>(
    operator: &Operator<T>,
    keys: &[KeyBytes],
    show: impl Fn(&[u8], &T) -> Result<Option<V>>,
    found: Found<'_, V>,
) -> Result<Option<BatchTime>> {
    let mut failure = Ok(());
    let batch =
        operator.read_served(keys, &mut |number, stored| show_to(&show, keys, number, stored, found, &mut failure))?;
    failure.map(|()| batch.map(BatchTime::from_ms))
}

fn show_to<T, V>(
    show: &impl Fn(&[u8], &T) -> Result<Option<V>>,
    keys: &[KeyBytes],
    number: usize,
    stored: Option<&T>,
    found: Found<'_, V>,
    failure: &mut Result<()>,
) {
    match stored.map_or(Ok(None), |stored| show(keys[number].as_bytes(), stored)) {
        Ok(value) => found(number, value),
        Err(error) => *failure = Err(error),
    }
}

fn scan<T: Value, V>(
    scan: &ScanStored<'_>,
    show: impl Fn(&[u8], &T) -> Result<Option<V>>,
    each: &mut dyn FnMut(&[u8], V) -> Result<bool>,
) -> Result<()> {
    scan.reader.scan_typed(scan.operator, |key, stored: T| match show(key, &stored)? {
        Some(value) => each(key, value),
        None => Ok(true),
    })
}

impl<K: Key, S: Value> ReadState<S> for KeyedState<K, S> {
    fn key_codec(&self) -> KeyCodec {
        self.types.keys.codec()
    }

    fn read(&self, keys: &[KeyBytes], found: Found<'_, S>) -> Result<bool> {
        match self.opened()?.held {
            Held::Plain(operator) => read(&operator, keys, |_, state| Ok(Some(state.clone())), found),
            Held::Timed(operator, _) => read(&operator, keys, |_, timed| Ok(Some(timed.state.clone())), found),
        }
    }

    fn read_served(&self, keys: &[KeyBytes], found: Found<'_, S>) -> Result<Option<BatchTime>> {
        // Held while reading, so that a recovery waits before it opens the database again.
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        match open.as_ref().map(|opened| &opened.held) {
            None => Ok(None),
            Some(Held::Plain(operator)) => read_served(operator, keys, |_, state| Ok(Some(state.clone())), found),
            Some(Held::Timed(operator, _)) => {
                read_served(operator, keys, |_, timed| Ok(Some(timed.state.clone())), found)
            }
        }
    }

    fn scan(&self, stored: ScanStored<'_>, each: &mut dyn FnMut(&[u8], S) -> Result<bool>) -> Result<()> {
        match self.timeout_ms.get() {
            None => scan(&stored, |_, state: &S| Ok(Some(state.clone())), each),
            Some(_) => scan(&stored, |_, timed: &super::Timed<S>| Ok(Some(timed.state.clone())), each),
        }
    }
}

type Show<K, T, V> = Box<dyn Fn(&K, &T) -> Option<V> + Send + Sync>;

/// The values of a window. `show` returns what the window would put out for a key.
pub(crate) struct WindowValues<T, K, V> {
    keys: Arc<Stateful<T>>,
    show: Show<K, T, V>,
}

impl<T: Value, K: Key, V: Value> WindowValues<T, K, V> {
    /// Returns a window whose state other threads can read.
    pub(crate) fn readable(
        keys: &Arc<Stateful<T>>,
        show: impl Fn(&K, &T) -> Option<V> + Send + Sync + 'static,
    ) -> Readable {
        let reads = Arc::new(WindowValues { keys: keys.clone(), show: Box::new(show) });
        Readable::new::<K, V>(&keys.name, reads, &keys.access)
    }

    fn show(&self, key: &[u8], stored: &T) -> Result<Option<V>> {
        Ok((self.show)(&codec::decode(key)?, stored))
    }
}

impl<T: Value, K: Key, V: Value> ReadState<V> for WindowValues<T, K, V> {
    fn key_codec(&self) -> KeyCodec {
        self.keys.key_codec()
    }

    fn read(&self, keys: &[KeyBytes], found: Found<'_, V>) -> Result<bool> {
        read(&self.keys.operator()?, keys, |key, stored| self.show(key, stored), found)
    }

    fn read_served(&self, keys: &[KeyBytes], found: Found<'_, V>) -> Result<Option<BatchTime>> {
        let open = self.keys.open.read().unwrap_or_else(PoisonError::into_inner);
        open.as_ref()
            .map_or(Ok(None), |operator| read_served(operator, keys, |key, stored| self.show(key, stored), found))
    }

    fn scan(&self, stored: ScanStored<'_>, each: &mut dyn FnMut(&[u8], V) -> Result<bool>) -> Result<()> {
        scan(&stored, |key, stored| self.show(key, stored), each)
    }
}
