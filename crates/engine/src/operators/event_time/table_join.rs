//! Joins each record with the row that was valid at its time.
//!
//! A record waits only for the table. The watermark of the stream says which versions no record needs any more.

use std::sync::Arc;

use millpond_connector::error::{Error, Result};
use millpond_connector::incidents::{Incident, Incidents};
use serde::{Deserialize, Serialize};

use super::logic::{CallOf, Holds, Rules};
use super::{EventStream, Side};
use crate::compute::rdd::{Key, Value};
use crate::graph::fingerprint::TABLE_JOIN;
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::operators::calls::{Show, json};
use crate::operators::state::{Part, Timeline};
use crate::operators::tables::{CompleteUntil, History, MaterializedTable, RowsForEvents, Version, count_unmatched};

/// The shortest and the longest time after which a key looks for versions to drop. In between, it waits as long as the stream is behind.
const TIDY_MS: (u64, u64) = (1000, 600_000);

impl<'g, K: Key, V: Value> EventStream<'g, (K, V)> {
    /// Like [`left_join_table`](Self::left_join_table), but drops the records without a row. The incident
    /// `unmatched_records` counts them, at the name of the table.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(sales: EventStream<'g, (String, i64)>, prices: MaterializedTable<'g, String, i64>) {
    /// let cents = sales.join_table(&prices.versioned(seconds(2))).map_values(|(pieces, price)| pieces * price);
    /// # }
    /// ```
    pub fn join_table<R: Value>(self, table: &impl RowsForEvents<'g, K, R>) -> EventStream<'g, (K, (V, R))> {
        let place = table.rows().0.state_name().clone();
        let matched = move |chunk: Vec<_>| {
            let (all, with_row) =
                (chunk.len(), |(time_ms, (key, (value, row)))| Option::map(row, |row| (time_ms, (key, (value, row)))));
            let kept = Vec::from_iter(chunk.into_iter().filter_map(with_row));
            count_unmatched(&place, (all - kept.len()) as u64);
            Ok::<_, Error>(kept)
        };
        self.left_join_table(table)
            .convert(|joined| joined.apply(|records| records.try_map_chunks(matched).in_scope(Scope::WholeKeys)))
    }

    /// Pairs each record with the row that a [versioned](MaterializedTable::versioned) table had at the record's time, which the result
    /// keeps. A record that is older than all known versions of its key has no row. In a cluster, [`shuffle`](Self::shuffle) first.
    ///
    /// The join stores the versions and the records that wait, as `STREAM.TABLE` after the last name in this stream. A record that is
    /// older than the watermark is late. Those of [`split_late`](Self::split_late) are `(K, V)`.
    ///
    /// With [`latest`](MaterializedTable::latest), each record gets the newest row instead. That join stores nothing.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(sales: EventStream<'g, (String, i64)>, prices: MaterializedTable<'g, String, i64>) {
    /// let unpriced = sales.left_join_table(&prices.versioned(seconds(2))).filter(|(_, (_, price))| price.is_none());
    /// # }
    /// ```
    pub fn left_join_table<R: Value>(
        self,
        table: &impl RowsForEvents<'g, K, R>,
    ) -> EventStream<'g, (K, (V, Option<R>))> {
        let (table, is_by_time) = table.rows();
        let history = if is_by_time { table.history(&self.records) } else { None };
        let Some(History { versions, complete_until, is_ordered }) = history else {
            return self.with_newest_rows(table);
        };
        let (graph, name) = (self.records.graph(), format!("{}.{}", self.trail.name, table.state_name()));
        if graph.readable(&name).is_some() {
            graph.fail(format!("two joins would be stored as `{name}`. Call named() on one of their streams"));
        }
        self.records.needs_the_same_tasks(&versions, &name);
        let versions = versions.map(|(time_ms, (key, version))| (time_ms, (key, Side::Right(version))));
        // The versions of a batch come before its records.
        let both = self.map_values(Side::Left).apply(|records| versions.union(records).in_scope(Scope::WholeKeys));
        let rules = AtItsTime { table: table.state_name().clone(), complete_until, is_ordered };
        let joined = both
            .keyed_with(&name, rules, 0, None, |side| if let Side::Left(value) = side { Some(value) } else { None });
        if graph.readable(table.state_name()).is_some_and(|rows| rows.is_hidden()) { joined.hidden() } else { joined }
    }

    fn with_newest_rows<R: Value>(self, table: &MaterializedTable<'g, K, R>) -> EventStream<'g, (K, (V, Option<R>))> {
        self.apply(|records| {
            let scope = records.scope.clone();
            let joined =
                records.map(|(time_ms, (key, value))| (key, (time_ms, value))).in_scope(scope).left_join_table(table);
            joined.map(|(key, ((time_ms, value), row))| (time_ms, (key, (value, row)))).in_scope(Scope::WholeKeys)
        })
    }
}

struct AtItsTime {
    table: Arc<str>,
    complete_until: CompleteUntil,
    is_ordered: bool,
}

/// The versions of a key, and its records that wait for the table, both ascending.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "millpond versions")]
pub(super) struct Versions<V, R> {
    rows: Vec<(u64, Option<R>)>,
    records: Vec<(u64, V)>,
    /// Only records before this time, or before the watermark, can have been joined.
    joined_ms: Option<u64>,
    /// When to look for versions to drop.
    tidy_ms: Option<u64>,
}

impl<V, R> Default for Versions<V, R> {
    fn default() -> Self {
        Versions { rows: Vec::new(), records: Vec::new(), joined_ms: None, tidy_ms: None }
    }
}

type Call<V, R> = CallOf<AtItsTime, Side<V, Version<R>>>;

impl<V: Value, R: Value> Versions<V, R> {
    #[inline]
    fn join(&mut self, time_ms: u64, value: V, call: &mut Call<V, R>) {
        let mut rows = Timeline::new(&mut self.rows, &mut call.first);
        let row = rows.position(time_ms + 1).checked_sub(1).and_then(|place| rows.get(place)?.1.clone());
        self.joined_ms = self.joined_ms.max(Some(time_ms + 1));
        call.out.push((time_ms, (value, row)));
    }

    /// Drops the versions that have ended before the watermark.
    fn tidy(&mut self, call: &mut Call<V, R>) {
        let mut rows = Timeline::new(&mut self.rows, &mut call.first);
        (1..rows.position(call.before_ms + 1)).for_each(|_| drop(rows.remove(0)));
        if matches!(self.rows[..], [(removed_ms, None)] if removed_ms < call.before_ms) {
            self.rows.clear();
        }
        self.tidy_ms = None;
    }

    fn plan_tidying(&mut self, call: &Call<V, R>) {
        let is_tidy = match self.rows[..] {
            [] => self.joined_ms <= Some(call.before_ms),
            [(_, Some(_))] => true,
            _ => false,
        };
        if !is_tidy && self.tidy_ms.is_none() {
            let behind_ms = call.after_ms.saturating_sub(call.before_ms);
            self.tidy_ms = Some(call.after_ms + behind_ms.clamp(TIDY_MS.0, TIDY_MS.1));
        }
    }
}

impl<V: Value, R: Value> Rules<Side<V, Version<R>>> for AtItsTime {
    const KIND: &'static str = TABLE_JOIN;
    const FORGETS_ROWS: bool = false;
    type State = Versions<V, R>;
    type Output = (V, Option<R>);
    const SHOW: Show<Self::Output> = json;
    type First = (u64, Option<R>);
    type Second = (u64, V);

    fn parts() -> Vec<Part> {
        vec![Part::at::<R>(&["state", "rows", "*", "1", "?"]), Part::at::<V>(&["state", "records", "*", "1"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![vec![Part::at::<R>(&["Leaf", "*", "1", "?"])], vec![Part::at::<V>(&["Leaf", "*", "1"])]]
    }

    fn settings(&self) -> String {
        "rows by time".to_owned()
    }

    fn holds(&self) -> Holds {
        Holds::Nothing
    }

    fn table_ms(&self, run: &BatchRun) -> Result<Option<u64>> {
        (self.complete_until)(run).map(Some)
    }

    fn can_be_late(side: &Side<V, Version<R>>) -> bool {
        matches!(side, Side::Left(_))
    }

    #[inline]
    fn pass(
        state: Option<&Versions<V, R>>,
        time_ms: u64,
        side: Side<V, Version<R>>,
    ) -> Result<Self::Output, Side<V, Version<R>>> {
        match (side, state) {
            (Side::Left(value), None) => Ok((value, None)),
            (Side::Left(value), Some(Versions { rows, records, .. }))
                if records.is_empty() && Timeline::is_whole(rows) =>
            {
                Ok((value, rows.iter().rfind(|(from_ms, _)| *from_ms <= time_ms).and_then(|(_, row)| row.clone())))
            }
            (side, _) => Err(side),
        }
    }

    fn add(&self, state: &mut Versions<V, R>, time_ms: u64, side: Side<V, Version<R>>, call: &mut Call<V, R>) {
        let joined_ms = state.joined_ms.unwrap_or(0).max(call.before_ms);
        match side {
            Side::Left(value) if time_ms < call.after_ms && state.records.is_empty() => {
                state.join(time_ms, value, call)
            }
            Side::Left(value) => Timeline::new(&mut state.records, &mut call.second).add((time_ms, value)),
            Side::Right(Version { row, is_copy }) => {
                // A row that comes back with its old time is valid again from its removal.
                let mut rows = Timeline::new(&mut state.rows, &mut call.first);
                let last = rows.position(u64::MAX).checked_sub(1).and_then(|place| rows.get(place));
                let time_ms =
                    last.filter(|last| self.is_ordered && last.1.is_none()).map_or(time_ms, |last| last.0.max(time_ms));
                if time_ms < joined_ms {
                    let detail = format!("a row arrives when the join is {} ms past its time", joined_ms - time_ms);
                    Incidents::here().at(self.table.clone()).note(Incident::LateVersion, 1, detail);
                }
                let from_ms = if is_copy && state.rows.is_empty() { 0 } else { time_ms };
                Timeline::new(&mut state.rows, &mut call.first).add((from_ms, row));
            }
        }
        state.plan_tidying(call);
    }

    fn due_ms(&self, state: &Versions<V, R>) -> Option<u64> {
        state.records.first().map(|(time_ms, _)| time_ms + 1).into_iter().chain(state.tidy_ms).min()
    }

    fn is_empty(&self, state: &Versions<V, R>) -> bool {
        state.rows.is_empty()
    }

    fn complete(&self, state: &mut Versions<V, R>, _: &[u8], until_ms: u64, call: &mut Call<V, R>) -> Result<()> {
        let (mut due, table_ms) = (Vec::new(), call.after_ms);
        Timeline::new(&mut state.records, &mut call.second)
            .drain(|(time_ms, _)| *time_ms < table_ms, |record| due.push(record));
        due.into_iter().for_each(|(time_ms, value)| state.join(time_ms, value, call));
        if state.tidy_ms.is_some_and(|tidy_ms| tidy_ms <= until_ms) {
            state.tidy(call);
        }
        state.plan_tidying(call);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_dropped_as_the_watermark_passes() {
        let mut state =
            Versions::<(), _> { rows: vec![(10, Some(1)), (20, Some(2)), (30, None)], ..Versions::default() };
        for (before_ms, versions) in [(19, 3), (20, 2), (30, 1), (31, 0)] {
            let mut call = Call::<(), u8> {
                due: Default::default(),
                before_ms,
                after_ms: 40,
                ended_ms: None,
                first: None,
                second: None,
                locked: None,
                out: Vec::new(),
            };
            state.tidy(&mut call);
            state.plan_tidying(&call);
            assert_eq!((state.rows.len(), state.tidy_ms.is_some()), (versions, versions > 0));
        }
    }
}
