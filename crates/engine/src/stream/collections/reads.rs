//! Reads a collection between two batches.

use std::sync::Arc;

use millpond_connector::error::{Error, Result};

use millpond_connector::time::BatchTime;
use millpond_state::KeyBytes;

use super::Collection;
use super::operator::Tables;
use crate::stream::Readable;

/// The collections of an operator.
pub(crate) struct Reader<C>(Arc<Tables<C>>);

impl<C: Collection> Reader<C> {
    pub(crate) fn of(readable: &Readable) -> Result<Self> {
        let (tables, kept) = readable.collection().unzip();
        tables.and_then(|tables| tables.downcast().ok()).map(Reader).ok_or_else(|| {
            let (kept, asked) = (kept.unwrap_or(readable.types), std::any::type_name::<C>());
            Error::configuration(format!("operator `{}` keeps {kept} for its keys, not {asked}", readable.name))
        })
    }

    /// Calls a function with the collection of a key, and undoes its changes. Returns `None` if the key cannot be read before the
    /// next write to the database.
    pub(crate) fn read<R>(&self, key: &KeyBytes, f: impl FnOnce(&mut C) -> R) -> Result<Option<R>> {
        // No stored page has this time.
        let mut collection = self.0.lock(self.0.partition_of(key)?, BatchTime::from_ms(u64::MAX))?;
        collection.pages().select(key.as_bytes());
        Ok(collection.is_readable().then(|| f(&mut collection)))
    }
}
