//! The items of a key in the order of their times. The first ones are in the key's own row, and the others in [`Pages`].
//!
//! Most keys have few items, and never use pages. A row with fewer than [`LEAST`] items has none. A longer row without pages
//! moves into pages when it is first used.

use super::pages::{Item, Pages};
use crate::compute::rdd::Value;

/// Minimum number of items in a row that continues in pages. Stored state depends on it.
const LEAST: usize = 24;
/// A row with more items keeps only the first [`LEAST`].
const MOST: usize = 64;

impl Item for u64 {
    type Rank = u64;

    fn rank(&self) -> &u64 {
        self
    }
}

impl<A: Value> Item for (u64, A) {
    type Rank = u64;

    fn rank(&self) -> &u64 {
        &self.0
    }
}

impl<A: Value, B: Value> Item for (u64, A, B) {
    type Rank = u64;

    fn rank(&self) -> &u64 {
        &self.0
    }
}

/// The pages of the selected key, unless the operator has none.
pub(crate) type Overflow<T> = Option<Pages<T>>;

pub(crate) struct Timeline<'a, T: Item> {
    row: &'a mut Vec<T>,
    pages: &'a mut Overflow<T>,
}

impl<'a, T: Item<Rank = u64>> Timeline<'a, T> {
    #[inline]
    pub(crate) fn new(row: &'a mut Vec<T>, pages: &'a mut Overflow<T>) -> Self {
        let mut timeline = Timeline { row, pages };
        timeline.overflow();
        timeline
    }

    /// Returns whether a row is too short to continue in pages.
    pub(crate) fn is_whole(row: &[T]) -> bool {
        row.len() < LEAST
    }

    /// Returns the pages if they have items.
    #[inline]
    fn rest(&mut self) -> Option<&mut Pages<T>> {
        let pages = self.pages.as_mut().filter(|_| self.row.len() >= LEAST)?;
        (pages.len() > 0).then_some(pages)
    }

    /// Returns the position of the first item at or after a time.
    #[inline]
    pub(crate) fn position(&mut self, time_ms: u64) -> usize {
        match self.row.partition_point(|item| *item.rank() < time_ms) {
            at if at < self.row.len() => at,
            all => all + self.rest().map_or(0, |rest| rest.partition_point(|at_ms| *at_ms < time_ms)),
        }
    }

    /// Like [`slice::binary_search`].
    pub(crate) fn search(&mut self, time_ms: u64) -> Result<usize, usize> {
        let at = self.position(time_ms);
        if self.get(at).is_some_and(|item| *item.rank() == time_ms) { Ok(at) } else { Err(at) }
    }

    /// Returns the first item at or after a time.
    pub(crate) fn next(&mut self, time_ms: u64) -> Option<&T> {
        let at = self.position(time_ms);
        self.get(at)
    }

    #[inline]
    pub(crate) fn get(&mut self, index: usize) -> Option<&T> {
        match index.checked_sub(self.row.len()) {
            None => self.row.get(index),
            Some(index) => self.rest()?.get(index),
        }
    }

    /// Returns an item for a change that keeps its time.
    #[inline]
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        match index.checked_sub(self.row.len()) {
            None => self.row.get_mut(index),
            Some(index) => self.rest()?.get_mut(index),
        }
    }

    /// Adds an item after all others with the same time.
    #[inline]
    pub(crate) fn add(&mut self, item: T) {
        let at = self.position(item.rank().saturating_add(1));
        self.insert(at, item);
    }

    #[inline]
    pub(crate) fn insert(&mut self, index: usize, item: T) {
        match self.pages {
            Some(pages) if index > self.row.len() => pages.insert(index - self.row.len(), item),
            _ => self.row.insert(index, item),
        }
        self.overflow();
    }

    #[inline]
    pub(crate) fn remove(&mut self, index: usize) -> Option<T> {
        if let Some(index) = index.checked_sub(self.row.len()) {
            return self.rest()?.remove(index);
        }
        let (may_continue, item) = (self.row.len() >= LEAST, self.row.remove(index));
        self.refill(may_continue);
        Some(item)
    }

    /// Removes the item with this time. Returns whether there was one.
    pub(crate) fn cancel(&mut self, time_ms: u64) -> bool {
        self.search(time_ms).is_ok_and(|at| self.remove(at).is_some())
    }

    /// Removes the first items as long as they are over, and passes them on.
    #[inline]
    pub(crate) fn drain(&mut self, is_over: impl Fn(&T) -> bool, mut each: impl FnMut(T)) {
        while let over @ 1.. = self.row.partition_point(&is_over) {
            let may_continue = self.row.len() >= LEAST;
            self.row.drain(..over).for_each(&mut each);
            self.refill(may_continue);
        }
    }

    #[inline]
    fn refill(&mut self, may_continue: bool) {
        while may_continue
            && self.row.len() < LEAST
            && let Some(items) = self.pages.as_mut().and_then(Pages::take_front)
        {
            self.row.extend(items);
        }
    }

    #[inline]
    fn overflow(&mut self) {
        if self.row.len() > MOST
            && let Some(pages) = self.pages
        {
            self.row.drain(LEAST..).enumerate().for_each(|(at, item)| pages.insert(at, item));
            self.row.shrink_to(MOST + 1);
        }
    }
}
