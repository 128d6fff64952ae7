//! Reads a collection or an entity between two batches, or a copy of it in another process.

use std::any::{Any, TypeId, type_name};
use std::marker::PhantomData;
use std::sync::Arc;

use millpond_connector::codec::{Codec, Shaped};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use millpond_state::{KeyBytes, StateBackend, StateStore, StoreOptions};

use super::{Collection, CollectionSize, List, Map, Selected, SortedMap, Tables};
use crate::compute::rdd::Value;
use crate::graph::Graph;
use crate::operators::state::{AnyCollection, ReadState, Readable};

/// No stored page has this time.
pub(super) const READ_TIME: BatchTime = BatchTime::from_ms(u64::MAX);

/// An entity is sent in sections: its value, and then each collection. The first byte of a piece says whether it begins a section, with
/// a name and a shape, or is an entry.
const SECTION: u8 = 0;
const ENTRY: u8 = 1;

/// All that an operator keeps for a key, as [`LiveState::read`](crate::state::LiveState::read) shows it: a collection or an
/// [entity](crate::stream::entity).
pub trait Contents: Sized + 'static {
    /// What [`LiveState::get`](crate::state::LiveState::get) returns for the key.
    type Value: Value;

    /// Puts the parts together.
    fn of(value: Option<Self::Value>, collections: &mut Collections) -> Self;
}

macro_rules! contents {
    ($collection:ty, $($generics:tt)*) => {
        impl<$($generics)*> Contents for $collection {
            type Value = CollectionSize;

            fn of(_: Option<CollectionSize>, collections: &mut Collections) -> Self {
                collections.take()
            }
        }
    };
}

contents!(Map<E, V>, E: Value, V: Value);
contents!(SortedMap<E, V>, E: Value + Ord, V: Value);
contents!(List<V>, V: Value);

/// The collections of a key, in the order in which they were declared.
pub struct Collections(std::vec::IntoIter<Box<dyn Selected>>);

impl Collections {
    pub(crate) fn new(all: Vec<Box<dyn Selected>>) -> Self {
        Collections(all.into_iter())
    }

    /// Returns whether the next one has this type.
    pub fn is_next<C: Collection>(&self) -> bool {
        self.0.as_slice().first().is_some_and(|next| (&**next as &dyn Any).is::<C>())
    }

    /// Takes the next one.
    ///
    /// # Panics
    /// Unless it has this type.
    pub fn take<C: Collection>(&mut self) -> C {
        *self.0.next().and_then(|next| (next as Box<dyn Any>).downcast().ok()).expect("the collections are as declared")
    }
}

/// Which tables the [`Contents`] of an operator are made of.
pub(crate) struct Layout {
    of: (TypeId, &'static str),
    is_entity: bool,
    collections: Vec<Arc<Tables>>,
}

impl Layout {
    pub(super) fn of_collection(of: (TypeId, &'static str), tables: &Arc<Tables>) -> Self {
        Layout { of, is_entity: false, collections: vec![tables.clone()] }
    }

    pub(crate) fn of_entity<E: Contents>(collections: Vec<Arc<Tables>>) -> Self {
        Layout { of: (TypeId::of::<E>(), type_name::<E>()), is_entity: true, collections }
    }

    /// Lets the service read the operator with this name.
    pub(crate) fn offer(self, graph: &Graph<'_>, name: &str) {
        graph.with_program(|parts| {
            let readable = parts.state.readable.iter_mut().find(|readable| *readable.name == *name);
            readable.expect("a keyed operator can be read").collection = Some(Arc::new(self));
        });
    }

    /// Returns `None` if the key cannot be read before the next write to the database.
    fn of_key(&self, key: &KeyBytes) -> Result<Option<Vec<Box<dyn Selected>>>> {
        let of_key = |tables: &Arc<Tables>| {
            let mut collection = tables.lock(tables.partition_of(key)?, READ_TIME)?;
            collection.select(key.as_bytes());
            Ok(collection.can_be_read().then_some(collection))
        };
        self.collections.iter().map(of_key).collect()
    }
}

/// Returns the value of a key, or `None` if it cannot be read before the next write to the database.
fn value_of<V>(values: &dyn ReadState<V>, key: &KeyBytes) -> Result<Option<Option<V>>> {
    let mut value = None;
    Ok(values.read(std::slice::from_ref(key), &mut |_, found| value = found)?.then_some(value))
}

impl AnyCollection for Layout {
    fn shape(&self) -> &'static str {
        if self.is_entity { "" } else { (self.collections[0].kind.shape)() }
    }

    fn entries(
        &self,
        of: &Readable,
        key: &KeyBytes,
        each: &mut dyn FnMut(Vec<u8>) -> Result<()>,
    ) -> Result<Option<()>> {
        let Some(value) = value_of(&*of.encoded, key)? else { return Ok(None) };
        let Some(collections) = self.of_key(key)? else { return Ok(None) };
        let section = |name: &str, shape: &str| [&[SECTION], name.as_bytes(), b"\n", shape.as_bytes()].concat();
        if let Some(value) = value.filter(|_| self.is_entity) {
            each(section("", (of.shape)()))?;
            each([&[ENTRY], &value[..]].concat())?;
        }
        for (tables, mut collection) in self.collections.iter().zip(collections) {
            if self.is_entity {
                each(section(&tables.sizes.name, (tables.kind.shape)()))?;
            }
            for at in 0.. {
                let mut bytes = Vec::from_iter(self.is_entity.then_some(ENTRY));
                if !collection.send(at, &mut bytes)? {
                    break;
                }
                each(bytes)?;
            }
        }
        Ok(Some(()))
    }
}

/// Reads the [`Contents`] of an operator's keys.
pub(crate) struct Reader<C: Contents> {
    layout: Arc<Layout>,
    values: Arc<dyn ReadState<C::Value>>,
    contents: PhantomData<fn() -> C>,
}

impl<C: Contents> Reader<C> {
    pub(crate) fn of((readable, values): (&Readable, Arc<dyn ReadState<C::Value>>)) -> Result<Self> {
        let layout = readable
            .collection
            .clone()
            .and_then(|layout| (layout as Arc<dyn Any + Send + Sync>).downcast::<Layout>().ok());
        match layout {
            Some(layout) if layout.of.0 == TypeId::of::<C>() => Ok(Reader { layout, values, contents: PhantomData }),
            other => Err(Error::configuration(format!(
                "operator `{}` keeps {} for its keys, not {}",
                readable.name,
                other.map_or(readable.types, |layout| layout.of.1),
                type_name::<C>()
            ))),
        }
    }

    /// Calls a function with the contents of a key, and undoes its changes. Returns `None` if the key cannot be read before the
    /// next write to the database.
    pub(crate) fn read<R>(&self, key: &KeyBytes, f: impl FnOnce(&mut C) -> R) -> Result<Option<R>> {
        let Some(value) = value_of(&*self.values, key)? else { return Ok(None) };
        Ok(self.layout.of_key(key)?.map(|collections| f(&mut C::of(value, &mut Collections::new(collections)))))
    }

    /// Calls a function with the [entries](AnyCollection::entries) that another process has sent. That may be of another version.
    pub(crate) fn read_copy<'e, R>(
        &self,
        mut shape: &'e str,
        pieces: impl Iterator<Item = &'e [u8]>,
        f: impl FnOnce(&mut C) -> R,
    ) -> Result<R> {
        let Layout { collections: all, is_entity, .. } = &*self.layout;
        let stores = all.iter().map(|_| scratch_store()).collect::<Result<Vec<_>>>()?;
        let copies = all.iter().zip(&stores).map(|(tables, store)| (tables.kind.detached)(store));
        let (mut copies, mut value) = (copies.collect::<Result<Vec<_>>>()?, None);
        let mut name = if *is_entity { "" } else { &*all[0].sizes.name };
        for piece in pieces {
            let entry = match piece {
                [SECTION, head @ ..] if *is_entity => {
                    (name, shape) =
                        str::from_utf8(head).ok().and_then(|head| head.split_once('\n')).unwrap_or_default();
                    continue;
                }
                _ => Shaped::new(shape, piece.get(usize::from(*is_entity)..).unwrap_or_default()),
            };
            if name.is_empty() {
                value = Some(entry.read(&Codec::new())?);
            } else if let Some(at) = all.iter().position(|tables| *tables.sizes.name == *name) {
                copies[at].receive(entry)?;
            }
        }
        Ok(f(&mut C::of(value, &mut Collections::new(copies))))
    }
}

/// Returns a store that never spills, and so needs its directory only to open.
fn scratch_store() -> Result<StateStore> {
    let directory = tempfile::tempdir()
        .map_err(|error| Error::new(ErrorKind::Retry, "cannot create a temporary directory").with_source(error))?;
    let options = StoreOptions {
        backend: StateBackend::Memory,
        memory_limit_bytes: 1 << 40,
        partitions: 1,
        ..StoreOptions::default()
    };
    Ok(StateStore::open(directory.path(), None, options)?)
}
