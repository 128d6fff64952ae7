//! Reads all keys of an operator from the newest checkpoint.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use millpond_connector::codec;

use super::AsOf;
use crate::compute::rdd::{Key, Value};
use crate::inspect;
use crate::operators::state::ReadState;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

type Filter<K> = Box<dyn Fn(&K) -> bool + Send>;

/// A scan of an operator's state, from [`LiveState::scan`](super::LiveState::scan). The order of the keys is unspecified.
///
/// It reads files, so it takes longer than a single answer. In asynchronous code, run it on a thread for blocking work.
#[must_use = "a scan reads nothing before `collect` or `for_each`"]
pub struct Scan<K, V> {
    operator: Arc<str>,
    reads: Arc<dyn ReadState<V>>,
    directory: Arc<Path>,
    filter: Option<Filter<K>>,
    limit: u64,
}

impl<K, V> fmt::Debug for Scan<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scan({})", self.operator)
    }
}

impl<K: Key, V: Value> Scan<K, V> {
    pub(super) fn new(operator: Arc<str>, reads: Arc<dyn ReadState<V>>, directory: Arc<Path>) -> Self {
        Scan { operator, reads, directory, filter: None, limit: u64::MAX }
    }

    /// Returns only keys that begin with this text.
    ///
    /// ```
    /// # use millpond::state::LiveState;
    /// fn pages(views: &LiveState<String, u64>) -> millpond::Result<Vec<(String, u64)>> {
    ///     Ok(views.scan().prefix("/docs/").collect()?.into_inner())
    /// }
    /// ```
    pub fn prefix(self, prefix: &str) -> Self
    where
        K: AsRef<str>,
    {
        let prefix = prefix.to_owned();
        Scan { filter: Some(Box::new(move |key: &K| key.as_ref().starts_with(&prefix))), ..self }
    }

    /// Returns at most this many keys.
    ///
    /// ```
    /// # use millpond::state::LiveState;
    /// fn sample(views: &LiveState<String, u64>) -> millpond::Result<Vec<(String, u64)>> {
    ///     Ok(views.scan().limit(100).collect()?.into_inner())
    /// }
    /// ```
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
        let saved = inspect::read_state(&self.directory)?;
        let mut left = self.limit;
        saved.scan_typed(&self.operator, &*self.reads, &mut |key, value| {
            if left == 0 {
                return Ok(false);
            }
            let key: K = codec::decode(key)?;
            if self.filter.as_ref().is_none_or(|is_wanted| is_wanted(&key)) {
                left -= 1;
                each(key, value)?;
            }
            Ok(true)
        })?;
        Ok(saved.batch())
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
