//! Which row of a table a record with event time gets: the one that was valid at its time, or the newest.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::Result;

use super::MaterializedTable;
use super::fills::Share;
use super::readers::Versions;
use super::times::{StoredRemovals, Version};
use crate::compute::rdd::{Key, Value};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::operators::state::{REMOVALS, Stateful};

/// Returns the time before which a table has brought all its versions, with those of this batch. It is 0 while that is unknown.
pub(crate) type CompleteUntil = Box<dyn Fn(&BatchRun) -> Result<u64> + Send + Sync>;

/// What a join by time reads of its table.
pub(crate) struct History<'g, K, R> {
    pub(crate) versions: DStream<'g, (u64, (K, Version<R>))>,
    pub(crate) complete_until: CompleteUntil,
    /// The changes of a key arrive in their order, whatever their times are.
    pub(crate) is_ordered: bool,
}

/// A table whose rows have the time from which they are valid. [`MaterializedTable::versioned`] creates it.
#[derive(Debug)]
pub struct VersionedTable<'g, K, R: Value>(MaterializedTable<'g, K, R>);

/// The newest rows of a table. [`MaterializedTable::latest`] creates it.
#[derive(Debug)]
pub struct LatestRows<'t, 'g, K, R: Value>(&'t MaterializedTable<'g, K, R>);

/// What a stream with event time can join: a [`VersionedTable`] or [`LatestRows`]. A plain table does not say which row you mean:
///
/// ```compile_fail,E0277
/// # use millpond::{MaterializedTable, event::EventStream};
/// # fn f<'g>(clicks: EventStream<'g, (u64, String)>, names: MaterializedTable<'g, u64, String>) {
/// let with_names = clicks.left_join_table(&names);
/// # }
/// ```
#[diagnostic::on_unimplemented(
    message = "a stream with event time cannot join `{Self}`",
    note = "pass `&table.versioned(delay)` for the row at each record's time, or `&table.latest()` for the newest row"
)]
pub trait RowsForEvents<'g, K, R: Value> {
    /// Returns the table, and whether a join reads its versions.
    fn rows(&self) -> (&MaterializedTable<'g, K, R>, bool);
}

impl<'g, K, R: Value> RowsForEvents<'g, K, R> for VersionedTable<'g, K, R> {
    fn rows(&self) -> (&MaterializedTable<'g, K, R>, bool) {
        (&self.0, true)
    }
}

impl<'g, K, R: Value> RowsForEvents<'g, K, R> for LatestRows<'_, 'g, K, R> {
    fn rows(&self) -> (&MaterializedTable<'g, K, R>, bool) {
        (self.0, false)
    }
}

impl<'g, K, R: Value> Deref for VersionedTable<'g, K, R> {
    type Target = MaterializedTable<'g, K, R>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'g, K, R: Value> From<VersionedTable<'g, K, R>> for MaterializedTable<'g, K, R> {
    fn from(table: VersionedTable<'g, K, R>) -> Self {
        table.0
    }
}

impl<K: Key, R: Value> VersionedTable<'_, K, R> {
    /// Takes the times of the versions from the rows, in milliseconds since the Unix epoch. A removal has no
    /// row, so it keeps the time from its source.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(prices: MaterializedTable<'g, String, (u64, i64)>) {
    /// let prices = prices.versioned(seconds(2)).valid_from(|(since_ms, _cents)| *since_ms);
    /// # }
    /// ```
    pub fn valid_from(self, time_ms: impl Fn(&R) -> u64 + Send + Sync + 'static) -> Self {
        if self.operator.times.valid_from.set(Box::new(time_ms)).is_err() {
            self.place.graph.fail(format!("valid_from() on `{}`: call it once", self.operator.name));
        }
        self
    }
}

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Makes [`EventStream::join_table`](crate::operators::event_time::EventStream::join_table) find the row that was valid at the time of each
    /// record. A row is valid from Kafka's timestamp or Postgres's commit, unless you call [`valid_from`](VersionedTable::valid_from).
    ///
    /// `delay` is how long after its time a change can reach the source, including any difference between the clocks. A record waits
    /// until the table has all that its source had this long after the record's time.
    ///
    /// Call it after the other settings of the table, such as [`schema`](Self::schema).
    pub fn versioned(self, delay: Duration) -> VersionedTable<'g, K, R> {
        let (graph, name) = (&self.place.graph, &self.operator.name);
        if graph.with_parts(|parts| parts.fingerprint.join_of(name).is_some()) {
            graph.fail(format!("`{name}` is made of other tables, and misses the versions within a batch. Call versioned on those, and join them"));
        }
        if self.operator.times.versioning.set(delay.as_millis().try_into().unwrap_or(u64::MAX)).is_err() {
            graph.fail(format!("`{name}` is versioned already"));
        }
        VersionedTable(self.ranked())
    }

    /// Makes [`EventStream::join_table`](crate::operators::event_time::EventStream::join_table) find the newest row, whatever the time of the
    /// record is. Results then depend on when a record is processed, so downtime can change them.
    pub fn latest(&self) -> LatestRows<'_, 'g, K, R> {
        LatestRows(self)
    }

    pub(crate) fn state_name(&self) -> &Arc<str> {
        &self.operator.name
    }

    /// Returns the versions for a join with `records`, if the table has any.
    pub(crate) fn history<T>(&self, records: &DStream<'g, T>) -> Option<History<'g, K, R>> {
        let delay_ms = *self.operator.times.versioning.get()?;
        self.place.graph.with_program(|parts| {
            let table = &mut parts.tables.joins[self.number];
            table.of_streams.extend(&records.lineage.sources);
            table.is_joined_by_time = true;
        });
        let ((mut versions, fill), outside) =
            (self.reader("versions", |table, wants_all, _| Versions(table, wants_all)), self.place.graph.outside());
        // A later join holds back the records, and not the rows that they have found here.
        versions.lineage.sources.clear();
        let complete_until = Box::new(move |run: &BatchRun| {
            if run.is_missed || fill.share(run)? == Share::Nothing {
                return Ok(0);
            }
            let occasion = outside.occasion();
            let own = occasion.tables.iter().find(|(name, _)| **name == *fill.stream);
            Ok(own.map_or(0, |(_, complete_ms)| complete_ms.saturating_sub(delay_ms)))
        });
        Some(History { versions, complete_until, is_ordered: self.has_generations })
    }
}

/// Methods of `MaterializedTable` for extensions.
#[easy_ext::ext(RankedTable)]
impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Lets stamps order the changes of a key, unless the source does.
    pub fn ranked(self) -> Self {
        let removals = Stateful::new::<K>(format!("{}{REMOVALS}", self.operator.name).into(), "removals");
        if !self.has_generations && self.operator.times.removals.set(StoredRemovals(removals.clone())).is_ok() {
            self.place.graph.add_operator(removals);
            self.place
                .graph
                .schedule(Box::new(|env| Ok((env.batch.as_ms() + 1).next_multiple_of(super::times::SWEEP_MS))));
        }
        self
    }
}
