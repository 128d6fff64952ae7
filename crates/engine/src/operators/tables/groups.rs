//! Aggregates over the groups of a table, from its rows with weights. A change costs about the same in a group of any size.

use std::sync::Arc;

use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::guard;

use super::{MaterializedTable, Summand};
use crate::compute::rdd::{Key, Value};
use crate::graph::stream::DStream;
use crate::operators::collections::{Collection, Map, SortedMap};
use crate::operators::tables::derived::DerivedTable;

/// Follows the name of a table in that of the state from which its rows are computed.
pub(crate) const GROUPS: &str = ".groups";

/// The values of a table's rows by group. [`MaterializedTable::group_by`] creates it.
///
/// Each method returns a table with a row for each group that has rows. It is stored as `name` and `NAME.groups`. If you change a
/// function or a type, change `name` too, and the next start computes it anew. A cluster adds the shuffle `NAME.weights`.
#[derive(Debug)]
#[must_use = "choose what to compute for each group, such as count or sum"]
pub struct Grouped<'g, G, V> {
    table: Arc<str>,
    weighted: DStream<'g, (G, (V, i64))>,
}

impl<'g, K: Key + Clone, R: Value> MaterializedTable<'g, K, R> {
    /// Divides the rows into groups. The function returns the group of a row and the value to aggregate, and must be deterministic.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let turnover = orders.group_by(|_id, (shop, cents)| (shop, cents)).sum("turnover");
    /// # }
    /// ```
    pub fn group_by<G: Value, V: Value>(
        &self,
        f: impl Fn(&K, R) -> (G, V) + Send + Sync + 'static,
    ) -> Grouped<'g, G, V> {
        let weighted = self.weighted().map(move |(key, (row, weight))| {
            let (group, value) = f(&key, row);
            (group, (value, weight))
        });
        Grouped { table: self.state_name().clone(), weighted }
    }
}

impl<'g, G: Value, V: Value> Grouped<'g, G, V> {
    /// Counts the rows of each group.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let counts = orders.group_by(|_id, order| order).count("counts");
    /// # }
    /// ```
    pub fn count(self, name: &str) -> MaterializedTable<'g, G, u64> {
        self.keep_totals(name, "counts", || 0, |count, _, weight| counted(count, weight), |count| *count)
    }

    /// Adds up the values exactly, also floats. `None` counts only if there is nothing else. A sum that does not fit its type fails
    /// the batch. For decimals, use [`aggregate`](Self::aggregate).
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let turnover = orders.group_by(|_id, order| order).sum("turnover");
    /// # }
    /// ```
    pub fn sum(self, name: &str) -> MaterializedTable<'g, G, V>
    where
        V: Summand,
    {
        let overflow = || {
            guard::fail(Error::new(
                ErrorKind::Program,
                "a sum does not fit its type. Sum a wider type, under a new name",
            ))
        };
        self.keep_totals(name, "sums", V::Total::default, V::add_to, move |total| {
            V::of_total(total).unwrap_or_else(overflow)
        })
    }

    /// Computes an aggregate of your own. `subtract` must undo `add`, and the order of the values must not matter.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// // Count and sum, for an average.
    /// let parts = orders.group_by(|_id, order| order).aggregate(
    ///     "parts",
    ///     (0_u64, 0_i64),
    ///     |(count, sum), cents| (count + 1, sum + cents),
    ///     |(count, sum), cents| (count - 1, sum - cents),
    /// );
    /// # }
    /// ```
    pub fn aggregate<A: Value + Sync>(
        self,
        name: &str,
        zero: A,
        add: impl Fn(A, V) -> A + Send + Sync + 'static,
        subtract: impl Fn(A, V) -> A + Send + Sync + 'static,
    ) -> MaterializedTable<'g, G, A> {
        let apply = move |total, value, weight| if weight > 0 { add(total, value) } else { subtract(total, value) };
        self.keep_totals(name, "aggregates", move || zero.clone(), apply, |total| total.clone())
    }

    /// Returns the least value of each group.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let smallest = orders.group_by(|_id, order| order).min("smallest");
    /// # }
    /// ```
    pub fn min(self, name: &str) -> MaterializedTable<'g, G, V>
    where
        V: Ord,
    {
        self.keep_sorted(name, "minima", |values| Some(values.nth(0)?.0))
    }

    /// Returns the greatest value of each group.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let largest = orders.group_by(|_id, order| order).max("largest");
    /// # }
    /// ```
    pub fn max(self, name: &str) -> MaterializedTable<'g, G, V>
    where
        V: Ord,
    {
        self.keep_sorted(name, "maxima", |values| Some(values.iter().next_back()?.0))
    }

    /// Returns the `n` greatest values of each group, the greatest first. To rank by a part of the value, put it first in a tuple.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let largest = orders.group_by(|id, (shop, cents)| (shop, (cents, *id))).top("largest", 3);
    /// # }
    /// ```
    pub fn top(self, name: &str, n: usize) -> MaterializedTable<'g, G, Vec<V>>
    where
        V: Ord,
    {
        self.keep_sorted(name, &format!("the top {n}"), move |values| {
            let repeated = |(value, count): (V, u64)| std::iter::repeat_n(value, count as usize);
            (!values.is_empty()).then(|| values.iter().rev().flat_map(repeated).take(n).collect())
        })
    }

    /// Counts the different values of each group. They are compared like [keys](Key).
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let amounts = orders.group_by(|_id, order| order).count_distinct("amounts");
    /// # }
    /// ```
    pub fn count_distinct(self, name: &str) -> MaterializedTable<'g, G, u64> {
        let apply =
            |counts: &mut Map<V, u64>, value, weight| match counted(counts.get(&value).copied().unwrap_or(0), weight) {
                0 => counts.remove(&value),
                count => counts.insert(value, count),
            };
        self.keep_counts(name, "distinct counts", apply, |counts| Some(counts.len() as u64).filter(|count| *count > 0))
    }

    /// Keeps the number of rows and one total for each group. `finish` makes the row of a group that has any, once in a batch.
    pub(super) fn keep_totals<S: Value, A: Value>(
        self,
        name: &str,
        kind: &str,
        zero: impl Fn() -> S + Send + Sync + 'static,
        apply: impl Fn(S, V, i64) -> S + Send + Sync + 'static,
        finish: impl Fn(&mut S) -> A + Send + Sync + 'static,
    ) -> MaterializedTable<'g, G, A> {
        let weighted = self.weighted.shuffle(&format!("{name}.weights"));
        let totals = weighted.update_active_by_key_with_removals(
            &format!("{name}{GROUPS}"),
            move |values, before: Option<(u64, S, A)>| {
                let before = before.map_or_else(|| (0, zero()), |(rows, total, _)| (rows, total));
                let (rows, mut total) = values.fold(before, |(rows, total), (value, weight)| {
                    (counted(rows, weight), apply(total, value, weight))
                });
                let row = (rows > 0).then(|| finish(&mut total))?;
                Some((rows, total, row))
            },
        );
        totals.hidden().map_values(|total| Some(total?.2)).to_table(name).derived(kind, &self.table)
    }

    fn keep_sorted<A: Value>(
        self,
        name: &str,
        kind: &str,
        finish: impl Fn(&mut SortedMap<V, u64>) -> Option<A> + Send + Sync + 'static,
    ) -> MaterializedTable<'g, G, A>
    where
        V: Ord,
    {
        let apply = |counts: &mut SortedMap<V, u64>, value, weight| match counted(
            counts.get(&value).copied().unwrap_or(0),
            weight,
        ) {
            0 => counts.remove(&value),
            count => counts.insert(value, count),
        };
        self.keep_counts(name, kind, apply, finish)
    }

    /// Keeps how often each group has each value.
    fn keep_counts<C: Collection, A: Value>(
        self,
        name: &str,
        kind: &str,
        apply: fn(&mut C, V, i64) -> Option<u64>,
        finish: impl Fn(&mut C) -> Option<A> + Send + Sync + 'static,
    ) -> MaterializedTable<'g, G, A> {
        let weighted = self.weighted.shuffle(&format!("{name}.weights")).group_by_key();
        let rows = weighted.map_with_collection(&format!("{name}{GROUPS}"), move |_, group, values, counts: &mut C| {
            values.into_iter().for_each(|(value, weight)| _ = apply(counts, value, weight));
            [(group.clone(), finish(counts))]
        });
        rows.hidden().to_table(name).derived(kind, &self.table)
    }
}

fn counted(count: u64, weight: i64) -> u64 {
    count.checked_add_signed(weight).unwrap_or_else(|| was_never_added())
}

pub(super) fn was_never_added() -> ! {
    let what = "a row leaves a group that it has never entered, so the function that groups the rows has changed, or is not \
                deterministic. Give the result a new name, and it is computed anew";
    guard::fail(Error::configuration(what))
}
