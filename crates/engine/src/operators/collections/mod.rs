//! A [`Map`], a [`SortedMap`] or a [`List`] for each key, of which a change reads and writes only a small part.

mod list;
mod map;
mod operator;
mod reads;
mod relatives;
mod sorted;
mod tables;

use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;
use millpond_state::StateStore;
use serde::{Deserialize, Serialize};

use super::state::{AnyOperator, Entered, IsDropped, Item, KeyType, PageTable, Pages, Part, Types};
use crate::compute::exec::Effect;
use crate::compute::rdd::Value;
use crate::graph::Graph;

pub use list::List;
pub use map::Map;
pub use reads::{Collections, Contents};
pub(crate) use reads::{Layout, Reader};
pub(crate) use relatives::keep_best;
pub use sorted::SortedMap;
pub(crate) use tables::{Kind, Selected, Tables, Upkeep};

/// What [`map_with_collection`](crate::graph::stream::DStream::map_with_collection) can keep for each key.
///
/// Entries are read from the disk when they are needed, so even a look-up takes `&mut self`.
#[expect(private_bounds, reason = "other crates cannot add collections")]
#[diagnostic::on_unimplemented(note = "only the first field of an entity is a value: move this one into it")]
pub trait Collection: Stored + Contents<Value = CollectionSize> {}

/// The state of a key with a collection, as [`Running::state`](crate::Running::state) shows it. A key without entries has none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CollectionSize {
    /// The number of its entries.
    pub entries: u64,
    entered: Entered,
}

/// Locks the collections of a partition for a batch.
pub(crate) type Lock<C> = Box<dyn Fn(usize, BatchTime) -> Result<C> + Send + Sync>;

/// How a collection is stored. A value stands for a whole partition, and shows the key that its pages have selected.
pub(crate) trait Stored: Sized + 'static {
    /// The kind of the operator, in checkpoints.
    const KIND: &'static str;
    type Item: Item;
    /// An entry as another process gets it.
    type Sent: Value;

    /// Adds the tables. Also returns the one with the values of the program.
    fn register(graph: &Graph<'_>, name: &str, keys: Arc<KeyType>) -> (Lock<Self>, Arc<dyn AnyOperator>);

    fn pages(&mut self) -> &mut Pages<Self::Item>;

    /// Creates an empty collection in a store of its own.
    fn detached(store: &StateStore) -> Result<Self>;

    /// Returns the entry at a position.
    fn sent(&mut self, at: usize) -> Option<Self::Sent>;

    /// Adds an entry that follows all others.
    fn append(&mut self, entry: Self::Sent);

    /// Removes what else belongs to items that have left the pages.
    fn forget(&mut self, _: Vec<Self::Item>) {}

    /// Removes the entries that are gone at this time.
    fn expire(&mut self, now_ms: u64) {
        while let Some(items) = self.pages().take_expired(now_ms) {
            self.forget(items);
        }
    }

    fn is_readable(&mut self) -> bool {
        self.pages().rows.is_readable()
    }

    fn commit(&mut self) -> Result<()> {
        Ok(self.pages().rows.commit_task()?)
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "millpond entry")]
pub(crate) struct Entry<R, V> {
    key: R,
    value: V,
    /// The first batch time without the entry, or [`FOR_EVER`].
    until_ms: u64,
}

const FOR_EVER: u64 = 0;

/// Returns the stored form of a time of expiry.
fn until(at_ms: impl Into<u64>) -> u64 {
    at_ms.into().max(FOR_EVER + 1)
}

impl<R: Value, V: Value> Item for Entry<R, V> {
    type Rank = R;

    fn rank(&self) -> &R {
        &self.key
    }

    fn deadline_ms(&self) -> u64 {
        self.until_ms.wrapping_sub(1)
    }
}

/// [`Stored::register`] for a collection that is only a tree.
fn register_tree<R: Value, V: Value, C: 'static>(
    graph: &Graph<'_>,
    name: &str,
    keys: Arc<KeyType>,
    wrap: fn(Pages<Entry<R, V>>) -> C,
) -> (Lock<C>, Arc<dyn AnyOperator>) {
    let table = PageTable::whole(name, Types::new(keys, Part::at::<V>(&["Leaf", "*", "value"])));
    let operator: Arc<dyn AnyOperator> = table.clone();
    graph.add_operator(operator.clone());
    (Box::new(move |partition, batch| table.lock(partition, batch).map(wrap)), operator)
}

fn detached_tree<T: Item>(store: &StateStore) -> Result<Pages<T>> {
    let table = PageTable::new("copy", None, false);
    table.open(store)?;
    table.lock(0, reads::READ_TIME)
}

/// Empties the collections of a partition that an order names.
pub(crate) fn sweep(mut collections: impl Stored, is_dropped: IsDropped<'_>) -> Result<()> {
    let keys = collections.pages().owners(&mut |key| is_dropped(key, &|| None))?;
    for key in &keys {
        collections.pages().select(key);
        clear(&mut collections);
    }
    collections.commit()
}

fn clear(collection: &mut impl Stored) {
    while let Some(items) = collection.pages().take_front() {
        collection.forget(items);
    }
}

/// The changes of a partition's collections, which are kept if the task succeeds.
pub(crate) struct Staged<C>(pub(crate) C);

impl<C: Collection> Effect for Staged<C> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.0.commit()
    }

    /// Dropping the rows rolls them back.
    fn undo(self: Box<Self>) {}
}
