//! Reads a collection between two batches, or a copy of it in another process.

use std::any::{Any, type_name};
use std::sync::Arc;

use millpond_connector::codec::{Codec, Shaped};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use millpond_state::{KeyBytes, StateBackend, StateStore, StoreOptions};

use super::Collection;
use super::operator::Tables;
use crate::operators::state::{AnyCollection, Readable};

/// No stored page has this time.
pub(super) const READ_TIME: BatchTime = BatchTime::from_ms(u64::MAX);

/// The collections of an operator.
pub(crate) struct Reader<C>(Arc<Tables<C>>);

impl<C: Collection> Reader<C> {
    pub(crate) fn of(readable: &Readable) -> Result<Self> {
        let tables = readable.collection();
        let kept = tables.as_ref().map_or(readable.types, |tables| tables.type_name());
        tables.and_then(|tables| (tables as Arc<dyn Any + Send + Sync>).downcast().ok()).map(Reader).ok_or_else(|| {
            Error::configuration(format!(
                "operator `{}` keeps {kept} for its keys, not {}",
                readable.name,
                type_name::<C>()
            ))
        })
    }

    /// Calls a function with the collection of a key, and undoes its changes. Returns `None` if the key cannot be read before the
    /// next write to the database.
    pub(crate) fn read<R>(&self, key: &KeyBytes, f: impl FnOnce(&mut C) -> R) -> Result<Option<R>> {
        Ok(self.0.of_key(key)?.as_mut().map(f))
    }

    /// Calls a function with a collection of the [entries](AnyCollection::entries) that another process has sent.
    pub(crate) fn read_copy<'e, R>(
        &self,
        entries: impl Iterator<Item = Shaped<'e>>,
        f: impl FnOnce(&mut C) -> R,
    ) -> Result<R> {
        let (store, codec) = (scratch_store()?, Codec::new());
        let mut copy = C::detached(&store)?;
        for entry in entries {
            copy.append(entry.read(&codec)?);
        }
        Ok(f(&mut copy))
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

impl<C: Collection> Tables<C> {
    fn of_key(&self, key: &KeyBytes) -> Result<Option<C>> {
        let mut collection = self.lock(self.partition_of(key)?, READ_TIME)?;
        collection.pages().select(key.as_bytes());
        Ok(collection.is_readable().then_some(collection))
    }
}

impl<C: Collection> AnyCollection for Tables<C> {
    fn type_name(&self) -> &'static str {
        type_name::<C>()
    }

    fn shape(&self) -> &'static str {
        Codec::<C::Sent>::new().shape().text()
    }

    fn entries(&self, key: &KeyBytes, each: &mut dyn FnMut(Vec<u8>) -> Result<()>) -> Result<Option<()>> {
        let Some(mut collection) = self.of_key(key)? else { return Ok(None) };
        let codec = Codec::new();
        for entry in (0..usize::MAX).map_while(|at| collection.sent(at)) {
            let mut bytes = Vec::new();
            codec.encode(&entry, &mut bytes)?;
            each(bytes)?;
        }
        Ok(Some(()))
    }
}
