//! Joins of two tables. Each change says which rows to make again, from what both tables have after the batch.

use std::sync::Arc;

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::{Error, Result};
use millpond_state::KeyBytes;

use super::fills::set_marks;
use super::{Difference, MaterializedTable, TABLE};
use crate::compute::rdd::{Key, Value};
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use crate::operators::calls::each_batch;
use crate::operators::collections::Map;
use crate::operators::extend::StreamSlides;
use crate::operators::state::{FILLED, Stateful, or_fail};

/// Keys with their rows in both tables.
type Both<'g, K, R, W> = DStream<'g, (K, (Option<R>, Option<W>))>;
pub(super) type IsFirst = Arc<dyn Fn(&BatchRun) -> Result<bool> + Send + Sync>;
type ForeignKey<R, F> = Arc<dyn Fn(&R) -> Option<F> + Send + Sync>;

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Returns a table with the rows of both for each key that is in both. It follows every change, and is stored as `name`.
    pub fn join<W: Value>(&self, name: &str, right: &MaterializedTable<'g, K, W>) -> MaterializedTable<'g, K, (R, W)> {
        self.by_key(name, right)
            .map_values(|(left, right)| left.zip(right))
            .to_table(name)
            .joined("inner", [&self.operator.name, &right.operator.name])
    }

    /// Like [`join`](Self::join), with all keys of this table.
    pub fn left_join<W: Value>(
        &self,
        name: &str,
        right: &MaterializedTable<'g, K, W>,
    ) -> MaterializedTable<'g, K, (R, Option<W>)> {
        self.by_key(name, right)
            .map_values(|(left, right)| Some((left?, right)))
            .to_table(name)
            .joined("left", [&self.operator.name, &right.operator.name])
    }

    /// Like [`join`](Self::join), with all keys of either table.
    pub fn outer_join<W: Value>(
        &self,
        name: &str,
        right: &MaterializedTable<'g, K, W>,
    ) -> MaterializedTable<'g, K, (Option<R>, Option<W>)> {
        self.by_key(name, right)
            .map_values(|both| (both.0.is_some() || both.1.is_some()).then_some(both))
            .to_table(name)
            .joined("outer", [&self.operator.name, &right.operator.name])
    }

    /// Returns a table that pairs each row of this one with the row of `right` that it refers to, if there is one. A change in
    /// `right` changes all rows that refer to it. If you change `foreign_key`, change `name` too.
    ///
    /// The references are stored as `NAME.index`. A cluster adds the shuffles `NAME.references` and `NAME.replies`.
    ///
    /// ```
    /// # use millpond::MaterializedTable;
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (u32, i64)>, shops: MaterializedTable<'g, u32, String>) {
    /// orders.join_by("orders-with-shops", &shops, |(shop, _cents)| Some(*shop)).updates().print();
    /// # }
    /// ```
    pub fn join_by<F: Value, W: Value>(
        &self,
        name: &str,
        right: &MaterializedTable<'g, F, W>,
        foreign_key: impl Fn(&R) -> Option<F> + Send + Sync + 'static,
    ) -> MaterializedTable<'g, K, (R, W)>
    where
        K: Clone,
    {
        self.by_foreign_key(name, right, Arc::new(foreign_key))
            .map_values(|(left, right)| left.zip(right))
            .to_table(name)
            .joined("inner foreign-key", [&self.operator.name, &right.operator.name])
    }

    /// Like [`join_by`](Self::join_by), with all rows of this table.
    ///
    /// ```
    /// # use millpond::MaterializedTable;
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (u32, i64)>, shops: MaterializedTable<'g, u32, String>) {
    /// orders.left_join_by("orders-with-shops", &shops, |(shop, _cents)| Some(*shop)).updates().print();
    /// # }
    /// ```
    pub fn left_join_by<F: Value, W: Value>(
        &self,
        name: &str,
        right: &MaterializedTable<'g, F, W>,
        foreign_key: impl Fn(&R) -> Option<F> + Send + Sync + 'static,
    ) -> MaterializedTable<'g, K, (R, Option<W>)>
    where
        K: Clone,
    {
        self.by_foreign_key(name, right, Arc::new(foreign_key))
            .map_values(|(left, right)| Some((left?, right)))
            .to_table(name)
            .joined("left foreign-key", [&self.operator.name, &right.operator.name])
    }

    /// Returns the same table without its slide, as one side of a join.
    fn in_each_batch(&self, join: &str, side: &str) -> Self {
        let place = self.place.clone().named(&format!("{join}.{side}"), "").without_slide();
        MaterializedTable { place, operator: self.operator.clone(), origin: self.origin.clone(), ..*self }
    }
}

/// Methods of `MaterializedTable` for extensions.
#[easy_ext::ext(TableJoinParts)]
impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Notes of which tables this one is the join, because its rows fit no other join.
    pub fn joined(self, kind: &str, [left, right]: [&str; 2]) -> Self {
        self.place.graph.add_parameter(
            &self.operator.name,
            TABLE,
            &format!("{kind} join between `{left}` and `{right}`"),
        );
        self
    }

    /// Returns the changes for the table `name`.
    pub fn by_key<W: Value>(&self, name: &str, right: &MaterializedTable<'g, K, W>) -> Both<'g, K, R, W> {
        if self.place.slide_ms != right.place.slide_ms {
            return self.in_each_batch(name, "left").by_key(name, &right.in_each_batch(name, "right"));
        }
        let (is_first, tables) = (first_batch(&self.place, name), (self.operator.clone(), right.operator.clone()));
        let is_first: IsFirst = Arc::new(move |run| {
            let old =
                match [tables.0.state.key_codec(), tables.1.state.key_codec()].map(|keys| keys.has_exact_decimals()) {
                    [true, false] => &tables.0.name,
                    [false, true] => &tables.1.name,
                    _ => return is_first(run),
                };
            Err(Error::configuration(format!(
                "`{old}` has stored 1.5 and 1.50 as two keys, so it cannot be joined with a newer table. Read it again under a new name"
            )))
        });
        let of_left = self
            .differences_or_all(is_first.clone())
            .with_rows_now(right, None)
            .map_values(|(left, right)| (left.after, right));
        of_left.union(
            right
                .differences_or_all(is_first)
                .with_rows_now(self, None)
                .map_values(|(right, left)| (left, right.after)),
        )
    }

    /// Returns the changes for the table `name`.
    pub fn by_foreign_key<F: Value, W: Value>(
        &self,
        name: &str,
        right: &MaterializedTable<'g, F, W>,
        foreign_key: ForeignKey<R, F>,
    ) -> Both<'g, K, R, W>
    where
        K: Clone,
    {
        if self.place.slide_ms != right.place.slide_ms {
            return self.in_each_batch(name, "left").by_foreign_key(
                name,
                &right.in_each_batch(name, "right"),
                foreign_key,
            );
        }
        self.place.graph.with_program(|parts| parts.state.companions.push((name.to_owned(), ".index".into())));
        // Either can have been dropped without the other.
        let [of_rows, of_index] = [name, &format!("{name}.index")].map(|name| first_batch(&self.place, name));
        let is_first: IsFirst = Arc::new(move |run| Ok(of_rows(run)? || of_index(run)?));
        let (of_row, codec) = (foreign_key.clone(), KeyCodec::of::<F>());
        let encoded = move |key: &Option<F>| key.as_ref().map(|key| or_fail(KeyBytes::encode_with(&codec, key)));
        let changed = self
            .differences_or_all(is_first)
            .map_values(move |Difference { before, after }| [before, after].map(|row| of_row(&row?)));
        // `Some` adds or removes a reference, and `None` says that the row on the right has changed.
        let references = changed.clone().flat_map(move |(key, [before, after])| {
            let left = if encoded(&before) == encoded(&after) { None } else { before };
            [(left, false), (after, true)]
                .into_iter()
                .filter_map(move |(foreign, refers)| Some((foreign?, Some((key.clone(), refers)))))
        });
        let news = references
            .shuffle(&format!("{name}.references"))
            .union(right.differences_or_all(Arc::new(|_| Ok(false))).map_values(|_| None));
        let affected =
            news.map_with_collection(&format!("{name}.index"), |_, foreign, news, referring: &mut Map<K>| match news {
                None => referring.iter().map(|(key, ())| (foreign.clone(), key)).collect(),
                Some((key, true)) => {
                    referring.get_or_default(key.clone());
                    vec![(foreign.clone(), key)]
                }
                Some((key, false)) => {
                    referring.remove(&key);
                    Vec::new()
                }
            });
        let replies = affected.hidden().in_scope(Scope::WholeKeys).with_rows_now(right, None);
        let replies =
            replies.map(|(foreign, (key, row))| (key, (Some(foreign), row))).shuffle(&format!("{name}.replies"));
        let without = changed.flat_map_values(|[_, after]| after.is_none().then_some((None, None)));
        // In a cluster, a reply can arrive after its row refers to another key. The reply for that one follows.
        replies.union(without).with_rows_now(self, None).flat_map_values(move |((foreign, right), left)| {
            (encoded(&left.as_ref().and_then(&*foreign_key)) == encoded(&foreign)).then_some((left, right))
        })
    }
}

/// Finds the first batch of a join, which joins the rows that the tables have already.
fn first_batch(table: &DStream<'_, ()>, name: &str) -> IsFirst {
    let (graph, slide_ms) = (&table.graph, table.slide_ms);
    let (marks, memo) = (Stateful::<()>::new::<u8>(format!("{name}{FILLED}").into(), "marks"), graph.next_memo());
    graph.add_operator(marks.clone());
    let found = marks.clone();
    let is_first: IsFirst = Arc::new(move |run| run.once(memo, || Ok(found.operator()?.keys() == 0)));
    let must_mark = is_first.clone();
    let mark = each_batch(&name.into(), move |run| {
        if !run.env.is_slide(slide_ms) || !must_mark(run)? {
            return Ok(());
        }
        set_marks(&marks, &run.env)
    });
    graph.with_parts(|parts| parts.upkeep.push(mark));
    is_first
}
