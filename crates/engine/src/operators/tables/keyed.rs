//! Tables from records that carry their key, such as those of a compacted topic, and such records from tables.

use std::sync::atomic::Ordering;

use super::{Difference, MaterializedTable};
use crate::compute::rdd::{Key, Value};
use crate::graph::Graph;
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use crate::operators::tables::TableEdits;
use crate::operators::tables::versioned::RankedTable;
use millpond_connector::error::Result;
use millpond_connector::sink::{IntoSink, Mirror, Records};
use millpond_connector::source::{KeyedChange, OriginTable, Source, TableEdit};

impl<'g> Graph<'g> {
    /// Reads a source, and keeps the newest row of each key as the state `NAME.table`. A tombstone removes its row. Outside of a
    /// cluster, a Kafka source keeps its records in the log, so that compaction cannot disturb a replay.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond::source::Utf8;
    /// # fn f<'g>(graph: &Graph<'g>, sales: DStream<'g, (String, u64)>) {
    /// let prices = graph.table("prices", KafkaSource::subscribe("kafka:9092", ["prices"]).json::<u64>().records(Utf8));
    /// sales.join_table(&prices).map_values(|(count, price)| count * price).print();
    /// # }
    /// ```
    pub fn table<C: KeyedChange<Key: Key, Row: Value>>(
        &self,
        name: &str,
        source: impl Source<Item = C>,
    ) -> MaterializedTable<'g, C::Key, C::Row> {
        self.source(name, source).to_table(&format!("{name}.table"))
    }
}

impl<'g, C: KeyedChange<Key: Key, Row: Value>> DStream<'g, C> {
    /// Keeps the newest row of each key as state. In pairs of a key and an `Option`, `None` removes the row. In a cluster, the records
    /// pass through a [`shuffle`](Self::shuffle) named `NAME.edits`.
    ///
    /// ```
    /// # fn f(stock: millpond::DStream<'_, (String, u64)>) {
    /// let available = stock.map_values(|count| (count > 0).then_some(count)).to_table("available");
    /// # }
    /// ```
    pub fn to_table(self, name: &str) -> MaterializedTable<'g, C::Key, C::Row> {
        self.graph.with_program(|parts| {
            parts.graph.removals.needs_removals(&self.upstream);
            // A function before the table, or another reader of the source, would see them.
            let source =
                self.source.map(|source| source.number).filter(|number| !parts.graph.cloned_sources.contains(number));
            if let Some(number) = source.filter(|_| C::HAS_PLACEHOLDERS) {
                self.graph.has_table(number).store(true, Ordering::Relaxed);
            }
            parts.replacements.tables.push((name.to_owned(), self.lineage.results.clone()));
            parts.replacements.rekeyed.extend((self.scope != Scope::WholeKeys).then(|| name.to_owned()));
        });
        let edits = self.try_map(|change| {
            let stamp = change.stamp();
            change.into_edit().map(|(key, edit)| (stamp, TableEdit::Row { key, generation: 0, edit }))
        });
        let table = MaterializedTable::of_edits(name, edits, |row, patch| C::patch(row, patch).map(Some));
        let table = MaterializedTable { has_generations: false, ..table };
        if C::HAS_PARTITIONS { table.ranked() } else { table }
    }
}

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Returns the rows that each batch has changed, with `None` for a removed one. A Kafka sink writes that as a tombstone,
    /// and an upsert into Postgres deletes the row.
    pub fn updates(&self) -> DStream<'g, (K, Option<R>)> {
        self.differences().map_values(|difference| difference.after).replacing().with_removals()
    }

    /// Keeps a copy of the table in Postgres, in a compacted topic, or in a Delta or Iceberg table, exactly once. A new mirror gets
    /// the existing rows first. It refuses a target that cannot become a copy, unless the sink is `shared`.
    pub fn mirror(&self, name: &str, mut sink: impl Mirror<K, R>) {
        self.origin().into_iter().for_each(|table| sink.copies(table));
        match sink.into_mirror() {
            Err(error) => self.place.graph.fail(format!("mirror `{name}`: {error}")),
            Ok((sink, encode)) => self.mirrored(name).replacing().sink_encoded(
                name,
                sink,
                |(key, (row, is_removed))| serde_json::to_value((key, (!is_removed).then_some(row))),
                move |(key, (row, is_removed)), _, out| encode(key, row, *is_removed, out),
            ),
        }
    }
}

/// Methods of `MaterializedTable` for extensions.
#[easy_ext::ext(MirroredTable)]
impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Returns the table in a database whose rows it has, if any.
    pub fn origin(&self) -> Option<OriginTable> {
        self.origin.clone()
    }

    /// Like `mirror`, for an encoder that needs the rows before and after each change.
    pub fn mirror_differences(
        &self,
        name: &str,
        sink: impl IntoSink,
        encode: impl Fn(&K, &Difference<R>, &mut Records) -> Result<()> + Send + Sync + 'static,
    ) {
        self.place.graph.with_program(|parts| parts.tables.mirrors.push(name.into()));
        self.differences().replacing().sink_encoded(
            name,
            sink,
            |(key, difference)| serde_json::to_value((key, &difference.after)),
            move |(key, difference), _, out| encode(key, difference, out),
        );
    }

    /// Returns the records of a mirror: each new row, and each removed one with `true`.
    pub fn mirrored(&self, sink: &str) -> DStream<'g, (K, (R, bool))> {
        self.place.graph.with_program(|parts| parts.tables.mirrors.push(sink.into()));
        let rows = self.differences().flat_map(|(key, difference)| {
            let is_removed = difference.after.is_none();
            Some((key, (difference.after.or(difference.before)?, is_removed)))
        });
        rows.in_scope(Scope::WholeKeys)
    }
}

impl<'g, K: Key, R: Value> DStream<'g, (K, R)> {
    /// Keeps the newest value of each key as a table, for example the states that [`fold_state`](Self::fold_state) returns.
    ///
    /// ```
    /// # fn f(sales: millpond::DStream<'_, (String, u64)>) {
    /// let totals = sales.fold_state("sums", 0, |sum, cents| sum + cents).into_table("totals");
    /// # }
    /// ```
    pub fn into_table(self, name: &str) -> MaterializedTable<'g, K, R> {
        self.map_values(Some).to_table(name)
    }
}

impl<K, R> DStream<'_, (K, Option<R>)> {
    /// Makes an upsert into Postgres directly after it delete the keys that come with `None`, as after [`MaterializedTable::updates`].
    ///
    /// ```
    /// # fn f(stock: millpond::DStream<'_, (String, u64)>) {
    /// let available = stock.map_values(|count| (count > 0).then_some(count)).with_removals();
    /// # }
    /// ```
    pub fn with_removals(self) -> Self {
        DStream { is_removal: Some(|(_, row)| row.is_none()), ..self }
    }
}
