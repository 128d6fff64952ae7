//! [`Rows`]: the result of a query, with the changes that the log has brought since then.

use std::collections::BTreeMap;
use std::ops::Range;

use super::record::{Layout, Value};

/// Encoded keys and rows. Those of the query share one buffer, because most never change.
#[derive(Default)]
pub(super) struct Rows {
    bytes: Vec<u8>,
    /// Where each key and its row are, in the order of the query.
    read: Vec<[Range<usize>; 2]>,
    /// The numbers of those rows, sorted by their encoded keys. The first change fills it.
    index: Vec<usize>,
    /// `None` is a removed row.
    changed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl Rows {
    /// Adds a row of the query. Returns `false` instead if it is not the first, and all would exceed the limit.
    pub(super) fn push(&mut self, layout: &Layout, values: &[Value<'_>], limit_bytes: usize) -> bool {
        let start = self.bytes.len();
        let places = [&layout.key, &layout.kept].map(|columns| {
            let start = self.bytes.len();
            layout.write(columns, values, &mut self.bytes);
            start..self.bytes.len()
        });
        let fits = self.bytes.len() <= limit_bytes || self.read.is_empty();
        if fits {
            self.read.push(places)
        } else {
            self.bytes.truncate(start)
        }
        fits
    }

    /// Returns the keys and rows of the query.
    pub(super) fn as_read(&self) -> impl DoubleEndedIterator<Item = [&[u8]; 2]> + ExactSizeIterator {
        self.read.iter().map(|places| places.clone().map(|place| &self.bytes[place]))
    }

    /// Returns the keys and rows after the changes.
    pub(super) fn present(&self) -> impl Iterator<Item = [&[u8]; 2]> {
        let changed = self.changed.iter().filter_map(|(key, row)| Some([key, row.as_deref()?]));
        self.as_read().filter(|[key, _]| !self.changed.contains_key(*key)).chain(changed)
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Option<&[u8]> {
        if let Some(row) = self.changed.get(key) {
            return row.as_deref();
        }
        let part = |row: usize, part: usize| &self.bytes[self.read[row][part].clone()];
        if self.index.is_empty() {
            self.index.extend(0..self.read.len());
            self.index.sort_by_key(|row| part(*row, 0));
        }
        self.index.binary_search_by_key(&key, |row| part(*row, 0)).ok().map(|at| part(self.index[at], 1))
    }

    pub(super) fn set(&mut self, key: Vec<u8>, row: Option<Vec<u8>>) {
        self.changed.insert(key, row);
    }
}
