//! The state of an operator, and its partitions.

use crate::StateValue;
use crate::erased::AnyOperator;
use crate::error::Result;
use crate::key::KeyBytes;
use crate::partition::Partition;
use crate::place::other_type;
use std::any::{Any, TypeId};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The state of one operator. Clones are handles of the same state.
///
/// ```
/// use millpond_state::{Error, OperatorSpec, StateStore, StoreOptions};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// let store = StateStore::open(&live, None, StoreOptions::default())?;
/// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// let mut sum = 0;
/// // One task for each partition. They could also run in parallel.
/// for index in 0..counts.partitions() {
///     let mut partition = counts.partition(index);
///     partition.visit_all(|visit| {
///         sum += visit.get().copied().unwrap_or(0);
///         Ok::<_, Error>(())
///     })?;
///     partition.commit_task()?;
/// }
/// println!("{}: {} keys with a total of {sum}", counts.name(), counts.keys());
/// # Ok::<(), millpond_state::Error>(())
/// ```
pub struct Operator<V> {
    pub(crate) core: Arc<AnyOperator>,
    values: PhantomData<fn(V) -> V>,
}

impl<V> Clone for Operator<V> {
    fn clone(&self) -> Self {
        self.core.typed()
    }
}

impl AnyOperator {
    /// Returns a handle for values of a type, which is checked whenever a task locks a partition.
    pub fn typed<V>(self: &Arc<Self>) -> Operator<V> {
        Operator { core: self.clone(), values: PhantomData }
    }
}

impl<V: StateValue> Operator<V> {
    /// Returns the name given by the user.
    pub fn name(&self) -> &str {
        &self.core.shared.name
    }

    /// Returns the types of some keys that were stored at the start, if they are datums.
    pub fn stored_key_forms(&self) -> &std::collections::BTreeSet<String> {
        &self.core.shared.notes.stored_forms
    }

    /// Compares the types of encoded keys with the stored ones, before they get rows.
    pub fn show_keys(&self, keys: &mut dyn Iterator<Item = crate::KeyBytes>) {
        self.core.shared.watch_forms(keys.map(|key| self.core.shared.form_of(key.as_bytes())));
    }

    /// Returns the number of partitions, which is the same for all operators of a store.
    pub fn partitions(&self) -> usize {
        self.core.partitions.len()
    }

    /// Locks a partition for a task. Blocks while another task or the store holds it.
    ///
    /// # Panics
    /// If there is no such partition.
    pub fn partition(&self, index: usize) -> Partition<V> {
        if self.core.shared.of.id != TypeId::of::<V>() {
            other_type()
        }
        Partition { core: self.core.task(index), values: Vec::new() }
    }

    /// Returns the exact number of keys with a value, after the last finished task.
    pub fn keys(&self) -> u64 {
        self.core.shared.keys.load(Ordering::Relaxed).max(0) as u64
    }

    /// Returns the same operator for code that does not know its type.
    pub fn erased(self) -> Arc<AnyOperator> {
        self.core
    }

    /// Passes the value of each key to `found`, with the key's position. Call it between two batches.
    ///
    /// Returns false if a key cannot be looked up before changes outside the database have been written behind, or if the
    /// store is unusable.
    ///
    /// ```
    /// use millpond_state::{KeyBytes, OperatorSpec, StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
    /// let mut apples = None;
    /// let is_read = counts.read(&[KeyBytes::encode("apple")?], |_, count| apples = count.copied())?;
    /// assert_eq!((is_read, apples), (true, None));
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// A failed or corrupt read.
    pub fn read(&self, keys: &[KeyBytes], mut found: impl FnMut(usize, Option<&V>)) -> Result<bool> {
        self.core.read(keys, &mut |number, value| found(number, value.and_then(<dyn Any>::downcast_ref)))
    }

    /// Passes the committed value of each key to `found`, with the key's position. All are from the batch that is
    /// returned. Any thread can call it at any time. `found` may get the same key again, with another value.
    ///
    /// Returns `None` if the operator is not [`served`](crate::OperatorSpec::served), if no batch has been
    /// [shown](crate::StateStore::show) yet, or if batches replace each other faster than the keys are read.
    ///
    /// ```
    /// use millpond_state::{KeyBytes, OperatorSpec, StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count").served(true))?;
    /// store.computed(1);
    /// // Once the batch has committed:
    /// store.show(1);
    /// let mut apples = None;
    /// let batch = counts.read_served(&[KeyBytes::encode("apple")?], &mut |_, count| apples = count.copied())?;
    /// assert_eq!((batch, apples), (Some(1), None));
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// A failed or corrupt read.
    pub fn read_served(&self, keys: &[KeyBytes], found: &mut dyn FnMut(usize, Option<&V>)) -> Result<Option<u64>> {
        self.core.read_served(keys, &mut |number, value| found(number, value.and_then(<dyn Any>::downcast_ref)))
    }
}
