//! Tables whose rows have the time from which they are valid.

use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::Result;

use super::MaterializedTable;
use super::fills::Share;
use super::readers::Versions;
use super::times::{StoredRemovals, Version};
use crate::rdd::{Key, Value};
use crate::stream::state::{REMOVALS, Stateful};
use crate::stream::{BatchRun, DStream, Waiting};

/// Returns the time before which a table has brought all its versions, with those of this batch. It is 0 while that is unknown.
pub(in crate::stream) type CompleteUntil = Box<dyn Fn(&BatchRun) -> Result<u64> + Send + Sync>;

/// What a join by time reads of its table.
pub(in crate::stream) struct History<'g, K, R> {
    pub(in crate::stream) versions: DStream<'g, (u64, (K, Version<R>))>,
    pub(in crate::stream) complete_until: CompleteUntil,
    /// The changes of a key arrive in their order, whatever their times are.
    pub(in crate::stream) is_ordered: bool,
}

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Makes [`EventStream::join_table`](crate::stream::event::EventStream::join_table) find the row that was valid at the time of each
    /// record. A row is valid from Kafka's timestamp or Postgres's commit, unless you call [`valid_from`](Self::valid_from).
    ///
    /// `delay` is how long after its time a change can reach the source, including any difference between the clocks. A record waits
    /// until the table has all that its source had this long after the record's time.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(prices: MaterializedTable<'g, String, i64>) {
    /// let prices = prices.versioned(seconds(2));
    /// # }
    /// ```
    pub fn versioned(self, delay: Duration) -> Self {
        let (graph, name) = (&self.place.graph, &self.operator.name);
        if graph.with_parts(|parts| parts.fingerprint.join_of(name).is_some()) {
            graph.fail(format!("`{name}` is made of other tables, and misses the versions within a batch. Call versioned on those, and join them"));
        }
        if self.operator.times.versioning.set(delay.as_millis().try_into().unwrap_or(u64::MAX)).is_err() {
            graph.fail(format!("`{name}` is versioned already"));
        }
        self.ranked()
    }

    /// Takes the times of a [versioned](Self::versioned) table from its rows, in milliseconds since the Unix epoch. A removal has no
    /// row, so it keeps the time from its source.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(prices: MaterializedTable<'g, String, (u64, i64)>) {
    /// let prices = prices.versioned(seconds(2)).valid_from(|(since_ms, _cents)| *since_ms);
    /// # }
    /// ```
    pub fn valid_from(self, time_ms: impl Fn(&R) -> u64 + Send + Sync + 'static) -> Self {
        let times = &self.operator.times;
        if times.versioning.get().is_none() || times.valid_from.set(Box::new(time_ms)).is_err() {
            self.place.graph.fail(format!("valid_from() on `{}`: call it once, after versioned()", self.operator.name));
        }
        self
    }

    /// Lets stamps order the changes of a key, unless the source does. It is public for the Python package.
    #[doc(hidden)]
    pub fn ranked(self) -> Self {
        let removals = Arc::new(StoredRemovals(Stateful::new::<K>(
            format!("{}{REMOVALS}", self.operator.name).into(),
            "removals",
        )));
        if !self.has_generations && self.operator.times.removals.set(removals.clone()).is_ok() {
            self.place.graph.add_operator(removals);
            self.place
                .graph
                .schedule(Box::new(|env| Ok((env.batch.as_ms() + 1).next_multiple_of(super::times::SWEEP_MS))));
        }
        self
    }

    pub(in crate::stream) fn state_name(&self) -> &Arc<str> {
        &self.operator.name
    }

    /// Returns the versions for a join with `records`, if the table has any.
    pub(in crate::stream) fn history<T>(&self, records: &DStream<'g, T>) -> Option<History<'g, K, R>> {
        let delay_ms = *self.operator.times.versioning.get()?;
        self.place.graph.with_parts(|parts| {
            let table = &mut parts.tables[self.number];
            table.of_streams.extend(&records.lineage.sources);
            table.is_joined_by_time = true;
            if table.waiting == Waiting::UnlessAligned {
                table.waiting = Waiting::Always;
            }
        });
        let ((mut versions, fill), outside) = (self.reader("versions", Versions), self.place.graph.outside());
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
