//! Tables from records that carry their key, such as those of a compacted topic.

use super::MaterializedTable;
use crate::rdd::{Key, Value};
use crate::stream::{DStream, Graph};
use millpond_connector::source::{KeyedChange, Source, TableEdit};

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
        mut source: impl Source<Item = C>,
    ) -> MaterializedTable<'g, C::Key, C::Row> {
        if self.storage().is_none() {
            source.expect_compaction();
        }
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
        let edits =
            self.try_map(|change| change.into_edit().map(|(key, edit)| TableEdit::Row { key, generation: 0, edit }));
        MaterializedTable::of_edits(name, edits, |row, patch| C::patch(row, patch).map(Some))
    }
}

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Returns the rows that each batch has changed, with `None` for a removed one. A Kafka sink writes that as a tombstone.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(prices: millpond::MaterializedTable<'_, String, u64>) {
    /// prices.updates().sink("copy", KafkaSink::to("kafka:9092", "copy").keyed_json());
    /// # }
    /// ```
    pub fn updates(&self) -> DStream<'g, (K, Option<R>)> {
        self.differences().map_values(|difference| difference.after)
    }
}
