//! Reads the state of an operator from outside of its batches, for [`Running::state`](crate::Running::state).

use std::any::{Any, TypeId};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError};

use millpond_connector::codec::{self, Codec, KeyCodec};
use millpond_state::{AnySpec, KeyBytes, ValueType};

use super::keyed::KeyedState;
use super::{DStream, Stateful, States};
use crate::compute::rdd::{Key, Value};
use crate::graph::output::Output;
use crate::graph::stream::Node;
use crate::operators::output::computing;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

/// Returns the output that a stream needs if the complete graph has no reader of it.
pub(crate) type Unread = Box<dyn Fn() -> Option<Box<dyn Output>> + Send>;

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

/// The tables of an operator's collections, without their type.
pub(crate) trait AnyCollection: Any + Send + Sync {
    /// Returns the text of the shape of an entry.
    fn shape(&self) -> &'static str;

    /// Passes the encoded entries of a key to `each`. Returns `None` if they cannot be read before the next write to the database.
    fn entries(&self, of: &Readable, key: &KeyBytes, each: &mut dyn FnMut(Vec<u8>) -> Result<()>)
    -> Result<Option<()>>;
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
    /// An `Arc<dyn Rows<V>>`.
    rows: Arc<dyn Any + Send + Sync>,
    /// The same for another process: encoded values, and the text of their shape.
    pub(crate) encoded: Arc<dyn ReadState<Vec<u8>>>,
    pub(crate) shape: fn() -> &'static str,
    pub(super) access: Arc<Access>,
    pub(crate) collection: Option<Arc<dyn AnyCollection>>,
    /// The newest batch, in ms, that an answer by way of the driver has contained.
    pub(crate) answered: Arc<AtomicU64>,
}

impl Readable {
    pub(crate) fn is_hidden(&self) -> bool {
        self.access.is_hidden.load(Ordering::Relaxed)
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
}

impl Access {
    /// Adds the settings to an operator's spec.
    pub(super) fn spec(&self, of: ValueType, name: &str, kind: &str) -> AnySpec {
        let mut spec = AnySpec::new(of, name.into(), kind.into());
        spec.is_served = self.is_served.load(Ordering::Relaxed);
        spec.is_hidden = self.is_hidden.load(Ordering::Relaxed);
        spec.declared_type = self.declared_type.get().cloned();
        spec
    }
}

impl Readable {
    /// Notes that the service has learned of a commit. The view of a served operator follows that by a moment.
    pub(crate) fn show_no_older_than(&self, batch: BatchTime) {
        self.answered.fetch_max(batch.as_ms(), Ordering::Relaxed);
    }

    pub(crate) fn new<K: 'static, V: Value>(name: &Arc<str>, rows: Arc<dyn Rows<V>>, access: &Arc<Access>) -> Self {
        let (types, shape) = (std::any::type_name::<(K, V)>(), || Codec::<V>::new().shape().text());
        let encoded = Box::new(Encoded(rows.clone(), Codec::new()));
        Readable::of_any(name, types, TypeId::of::<K>(), shape, Box::new(rows), encoded, access)
    }

    fn of_any(
        name: &Arc<str>,
        types: &'static str,
        key: TypeId,
        shape: fn() -> &'static str,
        rows: Box<dyn Any + Send + Sync>,
        encoded: Box<dyn Rows<Vec<u8>>>,
        access: &Arc<Access>,
    ) -> Self {
        let (rows, encoded) = (rows.into(), Arc::new(Arc::<dyn Rows<_>>::from(encoded)));
        Readable {
            name: name.clone(),
            types,
            key,
            rows,
            encoded,
            shape,
            access: access.clone(),
            collection: None,
            answered: Arc::default(),
        }
    }

    /// Returns the operator's state if these are its types.
    pub(crate) fn typed<K: 'static, V: 'static>(&self) -> Option<Arc<dyn ReadState<V>>> {
        let rows = self.rows.downcast_ref::<Arc<dyn Rows<V>>>()?;
        (self.key == TypeId::of::<K>()).then(|| Arc::new(rows.clone()) as _)
    }

    pub(crate) fn is_served(&self) -> bool {
        self.access.is_served.load(Ordering::Relaxed)
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Lets other threads read the committed state of the preceding operator at any time, and thousands of times per
    /// second. [`Running::state`](crate::Running::state) then answers from memory instead of waiting for the running batch.
    /// The state is computed even if the stream goes nowhere, so a program needs no other output.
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
        let (label, node, inner) = (self.label.clone(), self.node(), self.node());
        self.set_node(Node::new(move |run| inner.rdd(run)));
        let readers = Arc::downgrade(&self.node().0);
        let unread = move || (readers.strong_count() == 0).then(|| computing(&label, node.clone()));
        self.graph.with_program(|parts| parts.state.served.push(Box::new(unread)));
        self.with_view()
    }

    pub(crate) fn with_view(self) -> DStream<'g, T> {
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

/// Takes the position of a key, the key, and its stored row. A scan ends if it returns false.
type EachRow<'a> = &'a mut dyn FnMut(usize, &[u8], Option<&dyn Any>) -> Result<bool>;

fn read(states: &States, keys: &[KeyBytes], each: EachRow<'_>) -> Result<bool> {
    let mut failure = None;
    let is_read =
        states.read(keys, &mut |at, row| failure = each(at, keys[at].as_bytes(), row).err().or(failure.take()))?;
    failure.map_or(Ok(is_read), Err)
}

fn read_served(states: Option<&States>, keys: &[KeyBytes], each: EachRow<'_>) -> Result<Option<BatchTime>> {
    let (Some(states), mut failure) = (states, None) else { return Ok(None) };
    let batch = states
        .read_served(keys, &mut |at, row| failure = each(at, keys[at].as_bytes(), row).err().or(failure.take()))?;
    failure.map_or(Ok(batch.map(BatchTime::from_ms)), Err)
}

fn scan(scan: &ScanStored<'_>, of: ValueType, each: EachRow<'_>) -> Result<()> {
    scan.reader.scan_untyped(scan.operator, of, |key, row| each(0, key, row))
}

/// An operator with a stored row for each key, from which its value is made.
pub(crate) trait Rows<V>: Send + Sync {
    fn keys_and_rows(&self) -> (KeyCodec, ValueType);
    fn states(&self) -> Result<States>;
    /// Holds a lock while it reads, so that a recovery waits before it opens the database again.
    fn served(&self, keys: &[KeyBytes], each: EachRow<'_>) -> Result<Option<BatchTime>>;
    fn value(&self, key: &[u8], row: Option<&dyn Any>) -> Result<Option<V>>;
}

impl<V> ReadState<V> for Arc<dyn Rows<V>> {
    fn key_codec(&self) -> KeyCodec {
        self.keys_and_rows().0
    }

    fn read(&self, keys: &[KeyBytes], found: Found<'_, V>) -> Result<bool> {
        read(&self.states()?, keys, &mut |at, key, row| {
            found(at, self.value(key, row)?);
            Ok(true)
        })
    }

    fn read_served(&self, keys: &[KeyBytes], found: Found<'_, V>) -> Result<Option<BatchTime>> {
        self.served(keys, &mut |at, key, row| {
            found(at, self.value(key, row)?);
            Ok(true)
        })
    }

    fn scan(&self, stored: ScanStored<'_>, each: &mut dyn FnMut(&[u8], V) -> Result<bool>) -> Result<()> {
        scan(&stored, self.keys_and_rows().1, &mut |_, key, row| {
            if let Some(value) = self.value(key, row)? { each(key, value) } else { Ok(true) }
        })
    }
}

impl<K: Key, S: Value> Rows<S> for KeyedState<K, S> {
    fn keys_and_rows(&self) -> (KeyCodec, ValueType) {
        (self.types.keys.codec(), self.rows().0)
    }

    fn states(&self) -> Result<States> {
        Ok(self.opened()?.states)
    }

    fn served(&self, keys: &[KeyBytes], each: EachRow<'_>) -> Result<Option<BatchTime>> {
        read_served(
            self.open.read().unwrap_or_else(PoisonError::into_inner).as_ref().map(|opened| &opened.states),
            keys,
            each,
        )
    }

    fn value(&self, _: &[u8], row: Option<&dyn Any>) -> Result<Option<S>> {
        Ok(row.and_then(self.rows().1).and_then(<dyn Any>::downcast_ref).cloned())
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
}

impl<T: Value, K: Key, V: Value> Rows<V> for WindowValues<T, K, V> {
    fn keys_and_rows(&self) -> (KeyCodec, ValueType) {
        (self.keys.key_codec(), self.keys.of)
    }

    fn states(&self) -> Result<States> {
        self.keys.states()
    }

    fn served(&self, keys: &[KeyBytes], each: EachRow<'_>) -> Result<Option<BatchTime>> {
        read_served(self.keys.open.read().unwrap_or_else(PoisonError::into_inner).as_ref(), keys, each)
    }

    fn value(&self, key: &[u8], row: Option<&dyn Any>) -> Result<Option<V>> {
        let Some(row) = row.and_then(<dyn Any>::downcast_ref) else { return Ok(None) };
        Ok((self.show)(&codec::decode(key)?, row))
    }
}

/// Encodes the values of an operator.
struct Encoded<V>(Arc<dyn Rows<V>>, Codec<V>);

impl<V: Value> Rows<Vec<u8>> for Encoded<V> {
    fn keys_and_rows(&self) -> (KeyCodec, ValueType) {
        self.0.keys_and_rows()
    }

    fn states(&self) -> Result<States> {
        self.0.states()
    }

    fn served(&self, keys: &[KeyBytes], each: EachRow<'_>) -> Result<Option<BatchTime>> {
        self.0.served(keys, each)
    }

    fn value(&self, key: &[u8], row: Option<&dyn Any>) -> Result<Option<Vec<u8>>> {
        let Some(value) = self.0.value(key, row)? else { return Ok(None) };
        let mut bytes = Vec::new();
        self.1.encode(&value, &mut bytes)?;
        Ok(Some(bytes))
    }
}
