//! The sinks' cursors during a recovery: reading and fencing them, and checking that they belong to this directory.

use super::commit_queue::Order;
use super::{Outputs, SinkInfo};
use crate::protocol::manifest::Manifest;
use crate::protocol::settings::Settings;
use crate::storage::directory::Directory;
use crate::storage::fit;
use crate::storage::journal::Journal;
use millpond_connector::error::Result;
use millpond_connector::sink::{Cursor, SinkStart};
use millpond_connector::time::BatchTime;

impl Outputs {
    pub(crate) fn starts(&self, application: &str, journal: &Journal, directory: &Directory) -> Vec<SinkStart> {
        let start = |sink: &SinkInfo| SinkStart {
            run: journal.run,
            buffer_bytes: self.buffer_bytes,
            ..fit::sink_start(&sink.name, application, &journal.manifest, directory.path(), &self.shared)
        };
        self.sinks.iter().map(start).collect()
    }

    /// Reads the cursor of every sink. With `fence`, first shuts out earlier processes and epochs.
    pub(crate) fn cursors(&self, fence: bool, starts: &[SinkStart]) -> Result<Vec<Option<Cursor>>> {
        self.cursors_of(fence, starts, |_| true)
    }

    /// Like [`cursors`](Self::cursors), for the chosen sinks. The others get `None`.
    pub(crate) fn cursors_of(
        &self,
        fence: bool,
        starts: &[SinkStart],
        is_chosen: impl Fn(usize) -> bool,
    ) -> Result<Vec<Option<Cursor>>> {
        let starts = self.numbered(fence, starts).filter(|(sink, _)| is_chosen(*sink)).collect();
        let mut found = self.committer.ask(|answer| Order::Cursors { fence, starts, answer })??.into_iter();
        Ok((0..self.sinks.len()).map(|sink| is_chosen(sink).then(|| found.next()?)?).collect())
    }

    /// Returns the starts as [`Order::Cursors`] takes them.
    pub(crate) fn numbered(&self, fence: bool, starts: &[SinkStart]) -> impl Iterator<Item = (usize, SinkStart)> {
        let epoch = if fence { self.epoch.get() } else { 0 };
        starts.iter().map(move |start| SinkStart { epoch, ..start.clone() }).enumerate()
    }

    /// Drops cursors that do not count: those of other deployments in sinks that this one may take over from a
    /// savepoint (H25), and those from before a sink was removed and added again.
    pub(crate) fn without_taken_over(
        &self,
        cursors: Vec<Option<Cursor>>,
        manifest: &Manifest,
        settings: &Settings,
    ) -> Vec<Option<Cursor>> {
        let may_take = |sink: &SinkInfo| {
            let named = settings.taken_over.iter().any(|name| **name == *sink.name);
            named && settings.savepoint.is_some() && !sink.introduced
        };
        let own = |(sink, cursor): (&SinkInfo, Option<Cursor>)| {
            let is_own = |cursor: &Cursor| cursor.deployment == manifest.deployment;
            // A sink that returns after an absence starts again at the checkpoint. So does one whose addition has failed before.
            let is_past = |cursor: &Cursor| {
                (sink.has_returned || !sink.introduced) && is_own(cursor) && cursor.batch < manifest.batch
            };
            cursor.filter(|cursor| (is_own(cursor) || !may_take(sink)) && !is_past(cursor))
        };
        self.sinks.iter().zip(cursors).map(own).collect()
    }

    /// Returns the sinks that keep cursors, each with its cursor.
    fn with_cursors<'a>(
        &'a self,
        cursors: &'a [Option<Cursor>],
    ) -> impl Iterator<Item = (&'a SinkInfo, Option<&'a Cursor>)> {
        let pairs = self.sinks.iter().zip(cursors.iter().map(Option::as_ref));
        pairs.filter(|(sink, _)| sink.keeps_cursors())
    }

    /// Checks cursors that were read without fencing.
    pub(crate) fn check_peeked(&self, cursors: &[Option<Cursor>], journal: &Journal) -> Result<()> {
        journal.check(|stored| {
            self.with_cursors(cursors).try_for_each(|(sink, cursor)| stored.check_peeked(&sink.name, cursor))
        })
    }

    /// Checks cursors that were read after fencing.
    pub(crate) fn check_cursors(&self, cursors: &[Option<Cursor>], journal: &Journal) -> Result<()> {
        journal.check(|stored| {
            self.with_cursors(cursors).try_for_each(|(sink, cursor)| match cursor {
                Some(cursor) => stored.check_cursor(&sink.name, cursor),
                None => stored.check_no_cursor(&sink.name, sink.introduced),
            })
        })
    }

    /// Stores the cursors and returns C, their minimum. A sink counts as being at S if its cursor is older, because it has had
    /// no output since, or if it has none, because it is new or at-least-once.
    pub(crate) fn take_cursors(&mut self, cursors: Vec<Option<Cursor>>, snapshot: BatchTime) -> BatchTime {
        for ((sink, cursor), transaction) in self.sinks.iter_mut().zip(cursors).zip(self.committer.transactions()) {
            sink.transaction = transaction;
            sink.cursor = cursor.filter(|_| sink.keeps_cursors());
        }
        self.committed(snapshot)
    }

    /// Returns C.
    pub(crate) fn committed(&self, snapshot: BatchTime) -> BatchTime {
        let at = |sink: &SinkInfo| sink.cursor.as_ref().map_or(snapshot, |cursor| cursor.batch.max(snapshot));
        // Without sinks, it is unknown what was committed: everything after S runs again, at least once.
        self.sinks.iter().map(at).min().unwrap_or(snapshot)
    }

    /// Returns the newest committed batch of any sink, at least C.
    pub(crate) fn replayed(&self, committed: BatchTime) -> BatchTime {
        let cursors = self.sinks.iter().filter_map(|sink| sink.cursor.as_ref());
        cursors.map(|cursor| cursor.batch).max().unwrap_or(committed).max(committed)
    }

    /// Continues from what a checkpoint says about the sinks.
    pub(crate) fn recover(&mut self, manifest: &Manifest) {
        for sink in &mut self.sinks {
            let kept = manifest.sink(&sink.name);
            (sink.written, sink.uncommitted_records) = (kept.map(|kept| kept.written).unwrap_or_default(), 0);
            if kept.is_some_and(|kept| kept.introduced && !kept.absent) {
                (sink.introduced, sink.has_returned) = (true, false);
            }
        }
    }
}
