//! What the changes of a batch do to one key: to its `totals`, to the two sides of a `join`, to its `top` rows, to the figures of `over`,
//! and to the matches of a `pattern`, which is an `automaton`. `collected` has the aggregates that need all rows.

pub(super) mod automaton;
mod cell;
pub(super) mod collected;
pub(super) mod join;
pub(super) mod over;
pub(super) mod pattern;
pub(super) mod summary;
pub(super) mod top;
pub(super) mod totals;

use std::collections::BTreeMap;
use std::ops::Range;

use datafusion::common::{exec_datafusion_err, exec_err};
use datafusion::error::{DataFusionError, Result};
use millpond::collections::SortedMap;
use millpond::rdd::Value;

use super::row::{Change, Row};

pub(super) trait Operator: Send + Sync + 'static {
    type Entry: Value;

    /// Applies the changes of a key, and returns those of the result.
    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Self::Entry>) -> Result<Vec<Change>>;
}

/// The entries of a key. Those of a window that has closed need not outlive their batch.
pub(super) trait Store<V> {
    fn read(&mut self, key: &Row) -> Option<V>;

    fn write(&mut self, key: Row, value: Option<V>);

    fn starting_with(&mut self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = (Row, V)>;
}

/// No cell begins with the highest byte.
fn range(prefix: &[u8]) -> Range<Row> {
    Row::of(&[prefix])..Row::of(&[prefix, &[u8::MAX]])
}

impl<V: Value> Store<V> for SortedMap<Row, V> {
    fn read(&mut self, key: &Row) -> Option<V> {
        self.get(key).cloned()
    }

    fn write(&mut self, key: Row, value: Option<V>) {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        };
    }

    fn starting_with(&mut self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = (Row, V)> {
        self.range(range(prefix))
    }
}

impl<V: Value> Store<V> for BTreeMap<Row, V> {
    fn read(&mut self, key: &Row) -> Option<V> {
        self.get(key).cloned()
    }

    fn write(&mut self, key: Row, value: Option<V>) {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        };
    }

    fn starting_with(&mut self, prefix: &[u8]) -> impl DoubleEndedIterator<Item = (Row, V)> {
        self.range(range(prefix)).map(|(key, value)| (key.clone(), value.clone()))
    }
}

pub(super) fn counted(count: i64, weight: i64) -> Result<i64> {
    match added(count, weight)? {
        count @ 0.. => Ok(count),
        _ => exec_err!(
            "a row leaves the view that has never entered it, so a function has changed, or is not deterministic. Give the view a new name, and it is computed anew"
        ),
    }
}

/// Like [`counted`], for a part of the changes, in which a row may leave before it comes.
#[inline]
fn added(count: i64, weight: i64) -> Result<i64> {
    count.checked_add(weight).ok_or_else(too_many_rows)
}

#[cold]
fn too_many_rows() -> DataFusionError {
    exec_datafusion_err!("a view has more than {} rows. Join on more columns", i64::MAX)
}
