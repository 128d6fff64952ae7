//! A long sequence of a key, stored as a tree of small rows in the key's shard. A change costs one row for each level.
//!
//! Branches know how many items each child has, the rank of its first item, and its earliest deadline. One tree therefore serves as
//! a list, as a sorted map and as the index of expiry. Pages are split when they are full and removed when they are empty.
//!
//! Functions of the program use these trees, so a failed read fails the task by unwinding.

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use millpond_connector::{codec, guard};
use millpond_state::{KeyBlock, Partition, Slot, hash, is_larger};
use serde::{Deserialize, Serialize};

use crate::compute::rdd::Value;

/// Maximum number of items of a leaf, and of children of a branch.
const WIDTH: usize = 32;
/// A leaf with large items has fewer, so that it takes about this much.
const LEAF_BYTES: usize = 8 << 10;
/// The deadline of an item that never expires.
pub(crate) const NEVER: u64 = u64::MAX;

/// What a tree holds.
pub(crate) trait Item: Value {
    /// The part by which items are ordered.
    type Rank: Value;

    fn rank(&self) -> &Self::Rank;

    /// Returns the last batch time at which the item exists.
    fn deadline_ms(&self) -> u64 {
        NEVER
    }
}

/// The batch that has created a page, and a number within its task.
type PageId = (u64, u32);
const ROOT: PageId = (0, 0);

/// The encoded key of the owner, and the page. The last part is always `None`: it has a start refuse another type of ranks.
pub(crate) type PageKey<R> = (Vec<u8>, PageId, Option<R>);

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "millpond page")]
pub(crate) enum Page<T, R> {
    Branch(Vec<Child<R>>),
    Leaf(Vec<T>),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "millpond child")]
pub(crate) struct Child<R> {
    page: PageId,
    first: R,
    len: usize,
    deadline_ms: u64,
}

pub(crate) type PageOf<T> = Page<T, <T as Item>::Rank>;

impl<T: Item> PageOf<T> {
    fn width(&self) -> usize {
        match self {
            Page::Branch(children) => children.len(),
            Page::Leaf(items) => items.len(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Page::Branch(children) => children.iter().map(|child| child.len).sum(),
            Page::Leaf(items) => items.len(),
        }
    }

    fn deadline_ms(&self) -> u64 {
        match self {
            Page::Branch(children) => children.iter().map(|child| child.deadline_ms).fold(NEVER, u64::min),
            Page::Leaf(items) => items.iter().map(T::deadline_ms).fold(NEVER, u64::min),
        }
    }

    /// Returns what the parent knows about this page, unless it is empty.
    fn as_child(&self, page: PageId) -> Option<Child<T::Rank>> {
        let first = match self {
            Page::Branch(children) => &children.first()?.first,
            Page::Leaf(items) => items.first()?.rank(),
        };
        Some(Child { page, first: first.clone(), len: self.len(), deadline_ms: self.deadline_ms() })
    }

    /// Returns whether the page must be split after a change at this place.
    fn is_full(&self, at: usize) -> bool {
        let is_heavy = |items: &[T]| items.get(at).is_some_and(|item| is_larger(item, LEAF_BYTES / items.len()));
        self.width() > WIDTH || matches!(self, Page::Leaf(items) if items.len() > 1 && is_heavy(items))
    }

    fn split_off(&mut self, at: usize) -> Self {
        fn split<T>(all: &mut Vec<T>, at: usize) -> Vec<T> {
            let rest = all.split_off(at);
            // The meter does not see unused room.
            all.shrink_to_fit();
            rest
        }
        match self {
            Page::Branch(children) => Page::Branch(split(children, at)),
            Page::Leaf(items) => Page::Leaf(split(items, at)),
        }
    }
}

/// A page on the way to an item, and the place in it.
#[derive(Clone, Copy)]
struct Step {
    page: PageId,
    slot: Slot,
    at: usize,
}

/// The trees of a partition, locked by its task. All functions are about the tree of the selected key.
pub(crate) struct Pages<T: Item> {
    pub(crate) rows: Partition<PageOf<T>>,
    owner: Vec<u8>,
    /// The owner's hash, and how many bytes of `key` name it. Many keys are selected without a use of their trees.
    prefix: Option<(u64, usize)>,
    key: Vec<u8>,
    newest: PageId,
    /// The way to the last leaf that was used, and the positions of its items. Most uses are close to the one before.
    path: Vec<Step>,
    covered: std::ops::Range<usize>,
    len: Option<usize>,
    has_changed: bool,
}

impl<T: Item> Pages<T> {
    /// Returns the encoded keys that have items, and that pass a test.
    pub(crate) fn owners(&mut self, is_wanted: &mut dyn FnMut(&[u8]) -> Result<bool>) -> Result<Vec<Vec<u8>>> {
        let mut owners = Vec::new();
        self.rows.visit_all(|row| {
            if let Some((owner, ROOT)) = codec::take::<(Vec<u8>, PageId)>(&mut row.key())
                && is_wanted(&owner)?
            {
                owners.push(owner);
            }
            Ok::<_, Error>(())
        })?;
        Ok(owners)
    }

    pub(crate) fn new(rows: Partition<PageOf<T>>, batch: BatchTime) -> Self {
        let (owner, key, path, newest) = (Vec::new(), Vec::new(), Vec::new(), (batch.as_ms(), 0));
        Pages { rows, owner, prefix: None, key, newest, path, covered: 0..0, len: None, has_changed: false }
    }

    /// Turns to the tree of an encoded key.
    #[inline]
    pub(crate) fn select(&mut self, owner: &[u8]) {
        if self.owner != owner {
            owner.clone_into(&mut self.owner);
            (self.prefix, self.len, self.covered) = (None, None, 0..0);
        }
        self.has_changed = false;
    }

    pub(crate) fn owner(&self) -> &[u8] {
        &self.owner
    }

    /// Returns whether items were added, removed or given another deadline since [`select`](Self::select).
    pub(crate) fn has_changed(&self) -> bool {
        self.has_changed
    }

    pub(crate) fn len(&mut self) -> usize {
        let len = self.len.unwrap_or_else(|| self.root().map_or(0, Page::len));
        *self.len.insert(len)
    }

    /// Returns the earliest deadline.
    pub(crate) fn deadline_ms(&mut self) -> u64 {
        self.root().map_or(NEVER, Page::deadline_ms)
    }

    /// Like [`slice::partition_point`].
    pub(crate) fn partition_point(&mut self, is_before: impl Fn(&T::Rank) -> bool) -> usize {
        let covered = self.covered.clone();
        if let Some(leaf) = self.path.last().filter(|_| !covered.is_empty())
            && let Page::Leaf(items) = self.page(leaf.slot)
            && (covered.start == 0 || is_before(items[0].rank()))
            && (self.len == Some(covered.end) || !is_before(items[items.len() - 1].rank()))
        {
            return covered.start + items.partition_point(|item| is_before(item.rank()));
        }
        self.descend(&|page, _| match page {
            Page::Branch(children) => children.partition_point(|child| is_before(&child.first)).saturating_sub(1),
            Page::Leaf(items) => items.partition_point(|item| is_before(item.rank())),
        })
    }

    pub(crate) fn get(&mut self, index: usize) -> Option<&T> {
        let Step { slot, at, .. } = (index < self.len()).then(|| self.seek(index))?;
        let Some(Page::Leaf(items)) = self.rows.get(slot) else { damaged() };
        items.get(at)
    }

    /// Returns an item for a change that keeps its rank and its deadline.
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        let Step { slot, at, .. } = (index < self.len()).then(|| self.seek(index))?;
        // Earlier changes may have made it grow.
        if self.page(slot).is_full(at) {
            self.edit(index, |_, _| ());
        }
        let Step { slot, at, .. } = self.seek(index);
        let Page::Leaf(items) = self.page_mut(slot) else { damaged() };
        items.get_mut(at)
    }

    pub(crate) fn insert(&mut self, index: usize, item: T) {
        self.edit(index, |items, at| items.insert(at, item));
    }

    pub(crate) fn remove(&mut self, index: usize) -> Option<T> {
        (index < self.len()).then(|| self.edit(index, |items, at| items.remove(at)))
    }

    /// Removes some of the first items, unless there are none.
    pub(crate) fn take_front(&mut self) -> Option<Vec<T>> {
        (self.len() > 0).then(|| self.edit(0, |items, _| std::mem::take(items)))
    }

    /// Removes some of the items with a deadline before this time, unless there are none.
    pub(crate) fn take_expired(&mut self, now_ms: u64) -> Option<Vec<T>> {
        if self.deadline_ms() >= now_ms {
            return None;
        }
        let index = self.descend(&|page, _| match page {
            Page::Branch(children) => children.iter().position(|child| child.deadline_ms < now_ms).unwrap_or(0),
            Page::Leaf(_) => 0,
        });
        Some(self.edit(index, |items, _| items.extract_if(.., |item| item.deadline_ms() < now_ms).collect()))
    }

    /// Passes the leaf with a position, and the place in it, to a function that may add one item or remove any. `index` is at most
    /// the length.
    pub(crate) fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut Vec<T>, usize) -> R) -> R {
        let (len, Step { slot, at, .. }) = (self.len(), self.seek(index));
        let Page::Leaf(items) = self.rows.get_mut(slot).get_or_insert(Page::Leaf(Vec::new())) else { damaged() };
        let (before, result) = (items.len(), change(items, at));
        let grown = items.len().wrapping_sub(before);
        self.covered.end = self.covered.start + items.len();
        (self.len, self.has_changed) = (Some(len.wrapping_add(grown)), true);
        self.mend(grown, index == len);
        result
    }

    /// Brings the pages of the path in line with their leaf, whose length has changed by `grown` in two's complement.
    fn mend(&mut self, grown: usize, is_at_end: bool) {
        let mut is_only_longer = false;
        for level in (0..self.path.len()).rev() {
            let Step { page, slot, at } = self.path[level];
            let above = level.checked_sub(1).map(|above| self.path[above]);
            if is_only_longer {
                let Some(above) = above else { return };
                let child = &mut self.children(above.slot)[above.at];
                child.len = child.len.wrapping_add(grown);
                continue;
            }
            let right = self.page(slot).is_full(at).then(|| {
                // Pages that are filled in order stay full.
                let (left, width) = (self.page(slot).width() / 2, self.page(slot).width());
                let right = self.page_mut(slot).split_off(if is_at_end { width - 1 } else { left });
                self.create(right)
            });
            let Some(above) = above else { return self.mend_root(slot, right) };
            let left = self.page(slot).as_child(page);
            if left.is_none() {
                self.delete(slot);
            }
            let children = self.children(above.slot);
            match (left, right) {
                (Some(left), None) => {
                    is_only_longer = above.at > 0 && left.deadline_ms == children[above.at].deadline_ms;
                    children[above.at] = left;
                }
                (left, right) => drop(children.splice(above.at..=above.at, left.into_iter().chain(right))),
            }
        }
    }

    /// Adds a level if the root was split, and removes those that have a single child.
    fn mend_root(&mut self, root: Slot, right: Option<Child<T::Rank>>) {
        if let Some(right) = right {
            let left = self.delete(root);
            let left = self.create(left);
            self.rows.put(root, Some(Page::Branch(vec![left, right])));
        }
        while let Page::Branch(children) = self.page(root)
            && let [Child { page, .. }] = children[..]
        {
            let only = self.slot(page);
            let only = self.delete(only);
            self.rows.put(root, Some(only));
        }
        if self.page(root).width() == 0 {
            self.delete(root);
        }
    }

    fn create(&mut self, page: PageOf<T>) -> Child<T::Rank> {
        (self.newest.1, self.covered) = (self.newest.1 + 1, 0..0);
        let slot = self.slot(self.newest);
        let (None, Some(child)) = (self.rows.get(slot), page.as_child(self.newest)) else { damaged() };
        self.rows.put(slot, Some(page));
        child
    }

    fn delete(&mut self, slot: Slot) -> PageOf<T> {
        self.covered = 0..0;
        self.rows.take(slot).unwrap_or_else(|| damaged())
    }

    /// Makes the path lead to a position, and returns its last step.
    fn seek(&mut self, index: usize) -> Step {
        let is_next = index > 0 && index == self.covered.end && self.len == Some(index);
        if !is_next && !self.covered.contains(&index) {
            self.descend(&|page, mut end| match page {
                Page::Branch(children) => {
                    let has_it = |child: &Child<_>| {
                        end += child.len;
                        index < end
                    };
                    children.iter().position(has_it).unwrap_or(children.len() - 1)
                }
                Page::Leaf(_) => 0,
            });
        }
        let leaf = self.path.last_mut().expect("a path has the root");
        leaf.at = index - self.covered.start;
        *leaf
    }

    /// Goes from the root to an item, and returns its position. `choose` gets a page and the position of its first item.
    fn descend(&mut self, choose: &dyn Fn(&PageOf<T>, usize) -> usize) -> usize {
        self.path.clear();
        or_fail(self.rows.release_loaded());
        let (mut page, mut start) = (ROOT, 0);
        loop {
            let slot = self.slot(page);
            let found = self.rows.get(slot);
            let at = found.map_or(0, |found| choose(found, start));
            self.path.push(Step { page, slot, at });
            match found {
                Some(Page::Branch(children)) => {
                    start += children[..at].iter().map(|child| child.len).sum::<usize>();
                    page = children[at].page;
                }
                None if page != ROOT => damaged(),
                leaf => {
                    self.covered = start..start + leaf.map_or(0, Page::width);
                    return start + at;
                }
            }
        }
    }

    fn root(&mut self) -> Option<&PageOf<T>> {
        let slot = if self.covered.is_empty() { self.slot(ROOT) } else { self.path[0].slot };
        self.rows.get(slot)
    }

    fn page(&self, slot: Slot) -> &PageOf<T> {
        self.rows.get(slot).unwrap_or_else(|| damaged())
    }

    fn page_mut(&mut self, slot: Slot) -> &mut PageOf<T> {
        self.rows.get_mut(slot).as_mut().unwrap_or_else(|| damaged())
    }

    fn children(&mut self, slot: Slot) -> &mut Vec<Child<T::Rank>> {
        let Page::Branch(children) = self.page_mut(slot) else { damaged() };
        children
    }

    /// Prefetches the roots of some encoded keys.
    pub(crate) fn expect<'k>(&mut self, owners: impl Iterator<Item = &'k [u8]>, block: &mut KeyBlock) {
        for owner in owners {
            self.select(owner);
            block.push_encoded(self.encode_key(ROOT), &self.key);
        }
        self.rows.expect(block);
    }

    fn slot(&mut self, page: PageId) -> Slot {
        let hash = self.encode_key(page);
        let slot = self.rows.slot(hash, &self.key);
        or_fail(self.rows.load_misses());
        slot
    }

    /// Makes `key` that of a page, and returns its hash.
    fn encode_key(&mut self, page: PageId) -> u64 {
        let (owner_hash, length) = *self.prefix.get_or_insert_with(|| {
            self.key.clear();
            or_fail(codec::encode(&self.owner.len(), &mut self.key));
            self.key.extend_from_slice(&self.owner);
            (hash::key_hash(&self.owner), self.key.len())
        });
        self.key.truncate(length);
        or_fail(codec::encode(&(page, None::<()>), &mut self.key));
        hash::beside(owner_hash, &self.key)
    }
}

/// Fails the task.
#[inline]
pub(crate) fn or_fail<T>(outcome: Result<T, impl Into<Error>>) -> T {
    outcome.unwrap_or_else(|error| guard::fail(error.into()))
}

#[cold]
pub(crate) fn damaged() -> ! {
    guard::fail(Error::new(ErrorKind::Restore, "the pages of a key do not fit together. Restore a savepoint"))
}
