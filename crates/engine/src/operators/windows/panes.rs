//! The panes of one partition of a window: the records of each parent batch, stored as rows of keyed state.
//!
//! A pane consists of a header row, with the number of chunks and the next pane, and the chunks. One more row stores
//! the ends of the list. A batch therefore only reads the panes that enter or leave, regardless of the window's length,
//! and an empty pane takes no space. The keys of the rows are chosen so that they are in the partition whose task needs
//! them.
//!
//! A window can divide its records into groups. Each group has panes and a list of its own.

use millpond_connector::codec::{Codec, KeyCodec};
use std::sync::Arc;
use std::time::Duration;

use millpond_state::{Partition, Slot};

use super::rows::List;
pub(super) use super::rows::Row;
use crate::compute::rdd::{RddEnv, Value, filled};
use crate::operators::calls::{Due, json};
use crate::operators::state::PartitionKeys;
use millpond_connector::error::{Error, ErrorKind, Result};

/// Approximate size of an encoded chunk, far below the limit for a state value.
const CHUNK_BYTES: usize = 256 << 10;
/// Maximum number of records per chunk.
pub(super) const CHUNK_RECORDS: usize = 2048;

/// A pane that is not empty.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pane {
    pub(super) time: u64,
    chunks: u32,
    pub(super) next: Option<u64>,
}

/// The panes of one partition, locked by its task.
pub(super) struct Panes<T: Value> {
    rows: Partition<Row<T>>,
    partition: usize,
    keys: PartitionKeys,
    /// The codecs of the records, and of their keys.
    codec: Codec<T>,
    pub(super) key_codec: KeyCodec,
    /// The group that all functions are about.
    group: u32,
    /// By group: the list now, and before.
    lists: Vec<(List, List)>,
    /// Whether this task has come across a chunk that was dropped as unreadable.
    pub(super) has_lost: bool,
    label: Arc<str>,
}

/// Group 0 has all records of a window without groups, and those that an earlier version wrote.
pub(super) const UNGROUPED: u32 = 0;
/// Place of the group in the number of a row.
pub(super) const GROUP_SHIFT: u32 = 24;

impl<T: Value> Panes<T> {
    /// Opens the panes of groups 0 to `groups`.
    pub(super) fn open(
        rows: Partition<Row<T>>,
        partition: usize,
        keys: PartitionKeys,
        key_codec: KeyCodec,
        groups: u32,
        label: &Arc<str>,
    ) -> Result<Panes<T>> {
        let mut panes = Panes {
            rows,
            partition,
            keys,
            codec: Codec::new(),
            key_codec,
            group: UNGROUPED,
            lists: Vec::new(),
            has_lost: false,
            label: label.clone(),
        };
        let mut slots = Vec::new();
        for group in 0..=groups {
            panes.select(group);
            slots.push(panes.slot(0, 0)?);
        }
        panes.rows.load_misses()?;
        for slot in slots {
            let list = match panes.rows.get(slot) {
                None => List::default(),
                Some(Row::List(list)) => *list,
                Some(_) => return Err(panes.damaged("its list")),
            };
            panes.lists.push((list, list));
        }
        panes.select(UNGROUPED);
        Ok(panes)
    }

    /// Chooses the group that the other functions are about.
    pub(super) fn select(&mut self, group: u32) {
        self.group = group;
    }

    pub(super) fn list(&mut self) -> &mut List {
        &mut self.lists[self.group as usize].0
    }

    /// Divides panes without groups.
    pub(super) fn divide(&mut self, group_of: impl Fn(&T) -> Result<u32>) -> Result<()> {
        self.select(UNGROUPED);
        let (whole, groups) = (*self.list(), self.lists.len());
        for pane in self.until(u64::MAX)? {
            let mut parts: Vec<Vec<T>> = filled(groups, Vec::new);
            self.read(&pane, |records| {
                for record in records {
                    parts[group_of(record)? as usize].push(record.clone());
                }
                Ok(())
            })?;
            for (group, part) in (0..).zip(parts) {
                self.select(group);
                let mut chunks = Chunks::new(pane.time);
                part.into_iter().try_for_each(|record| chunks.push(self, record))?;
                let entering = self.list().entering;
                self.enter(chunks)?;
                // Most panes have been part of a window already.
                if whole.entering.is_none_or(|first| pane.time < first) {
                    self.list().entering = entering;
                }
                self.list().turned = whole.turned;
            }
            self.select(UNGROUPED);
        }
        let all = self.until(u64::MAX)?;
        self.delete(&all)?;
        *self.list() = List::default();
        Ok(())
    }

    /// Returns the number of the partition.
    pub(super) fn partition(&self) -> usize {
        self.partition
    }

    /// Appends a pane, which must be newer than all others. An empty pane is not stored.
    pub(super) fn enter(&mut self, pane: Chunks<T>) -> Result<()> {
        let time = pane.time;
        let chunks = pane.finish(self)?;
        if chunks == 0 {
            return Ok(());
        }
        self.put(time, 0, Some(Row::Pane { chunks, next: None }))?;
        if let Some(newest) = self.list().newest {
            let slot = self.loaded(newest, 0)?;
            match self.rows.get_mut(slot) {
                Some(Row::Pane { next, .. }) => *next = Some(time),
                _ => return Err(self.damaged(&format!("the pane of {newest} ms"))),
            }
        }
        let list = self.list();
        list.newest = Some(time);
        list.oldest.get_or_insert(time);
        list.entering.get_or_insert(time);
        Ok(())
    }

    /// Returns the panes up to a time that have not been part of a window yet, and marks them as such.
    pub(super) fn take_entering(&mut self, until: u64) -> Result<Vec<Pane>> {
        let entering = self.list().entering.take();
        self.walk(entering, until)
    }

    /// Leaves records out of the panes that have not been part of a window yet.
    pub(super) fn screen_entering(&mut self, due: &mut Due) -> Result<()> {
        let entering = self.list().entering;
        for pane in self.walk(entering, u64::MAX)? {
            let mut kept = Vec::new();
            self.read(&pane, |records| {
                kept.extend(
                    records.iter().filter(|record| due.admits("a record", &[], pane.time, &|| json(record))).cloned(),
                );
                Ok(())
            })?;
            self.replace(&pane, kept)?;
        }
        Ok(())
    }

    /// Returns the panes from the oldest up to a time.
    pub(super) fn until(&mut self, until: u64) -> Result<Vec<Pane>> {
        let oldest = self.list().oldest;
        self.walk(oldest, until)
    }

    fn walk(&mut self, from: Option<u64>, until: u64) -> Result<Vec<Pane>> {
        let (mut panes, mut next) = (Vec::new(), from);
        while let Some(time) = next.filter(|&time| time <= until) {
            let slot = self.loaded(time, 0)?;
            let Some(Row::Pane { chunks, next: after }) = self.rows.get(slot) else {
                return Err(self.damaged(&format!("the pane of {time} ms")));
            };
            panes.push(Pane { time, chunks: *chunks, next: *after });
            next = *after;
        }
        Ok(panes)
    }

    /// Reads the records of a pane in order, chunk by chunk.
    pub(super) fn read(&mut self, pane: &Pane, mut each: impl FnMut(&[T]) -> Result<()>) -> Result<()> {
        self.read_with(pane, &mut each)
    }

    fn read_with(&mut self, pane: &Pane, each: &mut dyn FnMut(&[T]) -> Result<()>) -> Result<()> {
        let mut slots = Vec::new();
        for index in 1..=pane.chunks {
            slots.push(self.slot(pane.time, index)?);
        }
        self.rows.load_misses()?;
        for slot in slots {
            match self.rows.get(slot) {
                Some(Row::Chunk(records)) => each(records)?,
                Some(Row::Pane { chunks: 0, .. }) => self.has_lost = true,
                _ => return Err(self.damaged(&format!("a chunk of the pane of {} ms", pane.time))),
            }
        }
        // A window can be larger than the memory.
        Ok(self.rows.release()?)
    }

    /// Replaces the records of a pane.
    pub(super) fn replace(&mut self, pane: &Pane, records: Vec<T>) -> Result<()> {
        let mut chunks = Chunks::new(pane.time);
        records.into_iter().try_for_each(|record| chunks.push(self, record))?;
        let written = chunks.finish(self)?;
        for index in written + 1..=pane.chunks {
            self.put(pane.time, index, None)?;
        }
        self.put(pane.time, 0, Some(Row::Pane { chunks: written, next: pane.next }))
    }

    /// Deletes the oldest panes. `leaving` must be a result of [`until`](Panes::until).
    pub(super) fn delete(&mut self, leaving: &[Pane]) -> Result<()> {
        let Some(last) = leaving.last() else { return Ok(()) };
        for pane in leaving {
            for index in 0..=pane.chunks {
                self.put(pane.time, index, None)?;
            }
        }
        let list = self.list();
        list.oldest = last.next;
        if last.next.is_none() {
            list.newest = None;
        }
        if list.entering.is_some_and(|entering| entering <= last.time) {
            list.entering = last.next;
        }
        Ok(())
    }

    /// Returns the end of the previous slide of a window whose slides must not overlap, and notes the next. It is known only in and
    /// after batches with the common zero time, because slides move when the zero time changes.
    pub(super) fn previous_end(&mut self, env: &RddEnv, slide_ms: u64, slides: bool) -> Result<u64> {
        let slot = self.loaded(0, 1)?;
        let stored = if let Some(Row::Pane { next, .. }) = self.rows.get(slot) { *next } else { None };
        let by_own_zero = (env.batch - Duration::from_millis(1)).floor_from(Duration::from_millis(slide_ms), env.zero);
        let previous = stored.or(env.has_common_zero.then_some(by_own_zero.as_ms()));
        let next = if slides { env.has_common_zero.then_some(env.batch.as_ms()) } else { previous };
        let next = next.filter(|_| self.lists.iter().any(|(list, _)| list.oldest.is_some()));
        if next != stored {
            self.rows.put(slot, next.map(|_| Row::Pane { chunks: 0, next }));
        }
        Ok(previous.unwrap_or(0))
    }

    /// Returns the changed rows for staging.
    pub(super) fn finish(mut self) -> Result<Partition<Row<T>>> {
        for (group, (list, before)) in (0..).zip(std::mem::take(&mut self.lists)) {
            if list != before {
                self.select(group);
                self.put(0, 0, (list != List::default()).then_some(Row::List(list)))?;
            }
        }
        Ok(self.rows)
    }

    fn put(&mut self, time: u64, index: u32, row: Option<Row<T>>) -> Result<()> {
        let slot = self.loaded(time, index)?;
        self.rows.put(slot, row);
        Ok(())
    }

    fn loaded(&mut self, time: u64, index: u32) -> Result<Slot> {
        let slot = self.slot(time, index)?;
        self.rows.load_misses()?;
        Ok(slot)
    }

    /// Returns the slot of a row. Index 0 is the pane's header, and its chunks start at 1. Time 0, which is never a
    /// batch time, has the list and the end of the previous slide.
    fn slot(&mut self, time: u64, index: u32) -> Result<Slot> {
        let (hash, key) = self.keys.key(&(time, self.group << GROUP_SHIFT | index))?;
        Ok(Partition::slot(&mut self.rows, hash, &key))
    }

    fn damaged(&self, what: &str) -> Error {
        Error::new(
            ErrorKind::Restore,
            format!("the panes of window `{}` in partition {} lack {what}", self.label, self.partition),
        )
    }
}

/// Writes the records of a pane in chunks.
pub(super) struct Chunks<T> {
    time: u64,
    written: u32,
    waiting: Vec<T>,
    /// The encoded bytes of the waiting records.
    bytes: Vec<u8>,
}

impl<T: Value> Chunks<T> {
    pub(super) fn new(time: u64) -> Self {
        Chunks { time, written: 0, waiting: Vec::new(), bytes: Vec::new() }
    }

    pub(super) fn push(&mut self, panes: &mut Panes<T>, record: T) -> Result<()> {
        panes
            .codec
            .encode(&record, &mut self.bytes)
            .map_err(|error| error.context(format!("a record of window `{}`", panes.label)))?;
        self.waiting.push(record);
        let is_full = self.waiting.len() >= CHUNK_RECORDS || self.bytes.len() >= CHUNK_BYTES;
        if is_full { self.write(panes) } else { Ok(()) }
    }

    fn write(&mut self, panes: &mut Panes<T>) -> Result<()> {
        let records = std::mem::take(&mut self.waiting);
        self.bytes.clear();
        self.written += 1;
        panes.put(self.time, self.written, Some(Row::Chunk(records)))
    }

    /// Writes the remaining records and returns the number of chunks.
    fn finish(mut self, panes: &mut Panes<T>) -> Result<u32> {
        if !self.waiting.is_empty() {
            self.write(panes)?;
        }
        Ok(self.written)
    }
}
