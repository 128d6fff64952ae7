//! The column family in which an operator has its [`Pages`].

use std::collections::HashSet;
use std::sync::Arc;

use millpond_connector::codec;
use millpond_connector::error::{Error, Result};
use millpond_connector::time::BatchTime;
use millpond_state::{StateStore, hash};

use super::pages::{Item, PageKey, PageOf, Pages};
use super::{AnyOperator, Stateful, Types};

/// The names of these families end with it.
pub(crate) const PAGES: &str = "/pages";

pub(crate) struct PageTable<T: Item> {
    rows: Arc<Stateful<PageOf<T>>>,
    /// It only has what does not fit into the operator's own rows.
    is_overflow: bool,
}

impl<T: Item> PageTable<T> {
    /// Returns the pages of a collection.
    pub(crate) fn whole(owner: &str, types: Types) -> Arc<Self> {
        PageTable::new(owner, Some(types), false)
    }

    /// Returns the pages of a [`Timeline`](super::Timeline).
    pub(crate) fn overflow(owner: &str, types: Option<Types>) -> Arc<Self> {
        PageTable::new(owner, types, true)
    }

    pub(crate) fn new(owner: &str, types: Option<Types>, is_overflow: bool) -> Arc<Self> {
        let rows = Stateful::with_types::<PageKey<T::Rank>>(format!("{owner}{PAGES}").into(), "pages", types);
        Arc::new(PageTable { rows, is_overflow })
    }

    /// Locks a partition, after the operator's own rows. Fails if the table is not open.
    pub(crate) fn lock(&self, partition: usize, batch: BatchTime) -> Result<Pages<T>> {
        Ok(Pages::new(self.rows.operator()?.partition(partition), batch))
    }

    /// Removes the trees of some encoded keys.
    fn remove(&self, store: &StateStore, owners: &HashSet<&Vec<u8>>) -> Result<()> {
        let operator = self.rows.operator()?;
        (0..operator.partitions()).try_for_each(|partition| {
            let (mut rows, mut pages) = (operator.partition(partition), Vec::new());
            store.hold_changes(false);
            rows.visit_all(|row| {
                pages.extend(owners.contains(&owner_of(row.key())).then(|| row.key().to_vec()));
                Ok::<_, Error>(())
            })?;
            let slots = Vec::from_iter(
                pages.iter().map(|page| rows.slot(hash::beside(hash::key_hash(&owner_of(page)), page), page)),
            );
            rows.load_misses()?;
            slots.into_iter().for_each(|slot| rows.put(slot, None));
            // The first batch could not read a partition that has spilled.
            store.hold_changes(true);
            Ok(rows.commit_task()?)
        })
    }
}

/// A [`PageTable`] of any type.
pub(crate) trait Trees: Send + Sync {
    /// Removes the tree of an encoded key, as a task of its own.
    fn clear(&self, partition: usize, batch: BatchTime, owner: &[u8]) -> Result<()>;
}

impl<T: Item> Trees for PageTable<T> {
    fn clear(&self, partition: usize, batch: BatchTime, owner: &[u8]) -> Result<()> {
        let mut pages = self.lock(partition, batch)?;
        pages.select(owner);
        while pages.take_front().is_some() {}
        Ok(pages.rows.commit_task()?)
    }
}

fn owner_of(mut page_key: &[u8]) -> Vec<u8> {
    codec::take(&mut page_key).unwrap_or_default()
}

impl<T: Item> AnyOperator for PageTable<T> {
    fn name(&self) -> &str {
        self.rows.name()
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        let Some(types) = self.rows.stored_types().filter(|types| types.has_rescue()) else {
            return self.rows.open(store);
        };
        if !self.is_overflow {
            let name = self.name().trim_end_matches(PAGES);
            return Err(Error::configuration(format!(
                "the entries of `{name}` cannot be dropped. Convert them with schema(..)"
            )));
        }
        // A tree is of no use without one of its pages, or without the row of its key.
        let known = types.dropped().len();
        self.rows.open(store)?;
        let mut dropped = types.dropped();
        dropped[known..].iter_mut().for_each(|key| *key = owner_of(key));
        if dropped.is_empty() { Ok(()) } else { self.remove(store, &dropped.iter().collect()) }
    }

    fn close(&self) {
        self.rows.close();
    }

    fn stored_types(&self) -> Option<&Types> {
        self.rows.stored_types().filter(|types| !types.follows)
    }
}
