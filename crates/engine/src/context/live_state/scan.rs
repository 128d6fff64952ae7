//! Reads all keys of an operator from the newest checkpoint.

use std::fmt;
use std::sync::Arc;

use super::AsOf;
use crate::compute::rdd::{Key, Value};
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

/// Takes a key with its state, and returns whether it wants more.
pub(crate) type Each<'a, K, V> = dyn FnMut(K, V) -> Result<bool> + 'a;
/// Passes on the keys, of which no more than the given number are wanted. Returns the batch of their checkpoint.
type Read<K, V> = Box<dyn FnOnce(u64, &mut Each<'_, K, V>) -> Result<BatchTime> + Send>;
type Filter<K> = Box<dyn Fn(&K) -> bool + Send>;

/// A scan of an operator's state, from [`LiveState::scan`](crate::state::LiveState::scan). The order of the keys is unspecified.
///
/// It reads files, so it takes longer than a single answer. In asynchronous code, run it on a thread for blocking work.
#[must_use = "a scan reads nothing before `collect` or `for_each`"]
pub struct Scan<K, V> {
    operator: Arc<str>,
    read: Read<K, V>,
    filter: Option<Filter<K>>,
    limit: u64,
}

impl<K, V> fmt::Debug for Scan<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scan({})", self.operator)
    }
}

impl<K: Key, V: Value> Scan<K, V> {
    /// Passes on all keys, for a scan of several tasks.
    pub(crate) fn visit(self, each: &mut Each<'_, K, V>) -> Result<BatchTime> {
        (self.read)(u64::MAX, each)
    }

    pub(crate) fn new(operator: Arc<str>, read: Read<K, V>) -> Self {
        Scan { operator, read, filter: None, limit: u64::MAX }
    }

    /// Returns only keys that begin with this text.
    pub fn prefix(self, prefix: &str) -> Self
    where
        K: AsRef<str>,
    {
        let prefix = prefix.to_owned();
        Scan { filter: Some(Box::new(move |key: &K| key.as_ref().starts_with(&prefix))), ..self }
    }

    /// Returns at most this many keys.
    pub fn limit(self, keys: u64) -> Self {
        Scan { limit: keys, ..self }
    }

    /// Passes each key with its value to `each`. Returns the batch of the checkpoint.
    ///
    /// ```
    /// # use millpond::state::LiveState;
    /// fn total(views: &LiveState<String, u64>) -> millpond::Result<u64> {
    ///     let mut total = 0;
    ///     views.scan().for_each(|_page, count| {
    ///         total += count;
    ///         Ok(())
    ///     })?;
    ///     Ok(total)
    /// }
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](millpond_connector::error::ErrorKind::Configuration) if the newest checkpoint was written before the type of the state has changed. Read
    /// errors, and errors of `each`.
    pub fn for_each(self, mut each: impl FnMut(K, V) -> Result<()>) -> Result<BatchTime> {
        let mut left = self.limit;
        (self.read)(if self.filter.is_some() { u64::MAX } else { left }, &mut |key, value| {
            if left > 0 && self.filter.as_ref().is_none_or(|is_wanted| is_wanted(&key)) {
                left -= 1;
                each(key, value)?;
            }
            Ok(left > 0)
        })
    }

    /// Returns the keys with their values.
    ///
    /// ```
    /// # use millpond::state::LiveState;
    /// fn most_viewed(views: &LiveState<String, u64>) -> millpond::Result<Option<String>> {
    ///     let all = views.scan().collect()?.into_inner();
    ///     Ok(all.into_iter().max_by_key(|(_, count)| *count).map(|(page, _)| page))
    /// }
    /// ```
    ///
    /// # Errors
    /// The same as [`for_each`](Scan::for_each).
    pub fn collect(self) -> Result<AsOf<Vec<(K, V)>>> {
        let mut content = Vec::new();
        let batch = self.for_each(|key, value| {
            content.push((key, value));
            Ok(())
        })?;
        Ok(AsOf { batch, content })
    }
}
