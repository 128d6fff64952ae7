//! [`MaterializedTable`]: the newest version of each row of a change stream, as keyed state that any number of streams can read.
//!
//! - `edits` turns changes into edits, and brings them to the task of their key
//! - `batch` collects the edits of a batch, and writes them to the state after all outputs
//! - `times` says since when a row is valid, and `versioned` offers that to joins
//! - `joins` makes a table of two others, `derived` of one, and `groups` of its groups, with `sums`
//! - `fills` gives a new reader the existing rows, and `skips` lets one leave out a change that fails
//! - `readers` computes differences and joins from the state and the collected edits, and `look_ups` single rows

mod batch;
pub(crate) mod derived;
mod edits;
pub(crate) mod fills;
mod groups;
pub(crate) mod handles;
pub(crate) mod joins;
pub(crate) mod keyed;
pub(crate) mod loads;
mod look_ups;
pub(crate) mod once;
mod readers;
pub(crate) mod skips;
mod sums;
mod times;
pub(crate) mod versioned;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::batch::{Patch, Stored, TableBatch, TableOperator};
use self::edits::Stamped;
pub(crate) use self::fills::Fill;
pub(crate) use self::fills::RENAME_READER;
use self::fills::Share;
pub(crate) use self::groups::GROUPS;
pub use self::groups::Grouped;
use self::loads::{TableJoins, TableLoad, Waiting};
pub use self::look_ups::Lookup;
pub(crate) use self::look_ups::{Offered, OpenTable};
pub(crate) use self::readers::count_unmatched;
use self::readers::{Differences, Joined};
use self::skips::Skips;
pub use self::sums::Summand;
use self::times::Times;
pub(crate) use self::times::Version;
pub(crate) use self::versioned::{CompleteUntil, History};
pub use self::versioned::{LatestRows, RowsForEvents, VersionedTable};
use super::state::{Part, Stateful, Types, WindowValues};
use crate::compute::rdd::{Compute, Key, Rdd, RddEnv, Value, shuffle};
use crate::graph::fingerprint::TABLE;
use crate::graph::part_info::PartInfo;
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use millpond_connector::source::{Origin, OriginTable, TableChange};

/// The newest version of each row, by primary key. [`DStream::as_table`] creates it.
pub struct MaterializedTable<'g, K, R: Value> {
    /// An empty stream with the table's place in the graph.
    place: DStream<'g, ()>,
    operator: Arc<TableOperator<K, R>>,
    /// Its index among the tables of the graph.
    number: usize,
    /// Its source orders the changes, and can remove all rows.
    has_generations: bool,
    /// Set if it has the rows of a table in a database.
    origin: Option<OriginTable>,
}

/// A row before and after a batch. The two always differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference<R> {
    /// `None` if the row was inserted.
    pub before: Option<R>,
    /// `None` if the row was removed.
    pub after: Option<R>,
}

impl<'g, C: TableChange<Row: Value>> DStream<'g, C> {
    /// Keeps the newest version of each row as keyed state.
    ///
    /// `key` must return the primary key, because a delete carries nothing else. For several columns, return a tuple in the
    /// order of the key. Any other result stops the pipeline with an error.
    ///
    /// The state is named after the source: `orders.table` for `orders`. [`named`](Self::named) sets another prefix. In a
    /// cluster, the changes pass through a [`shuffle`](Self::shuffle) named `orders.table.edits`.
    ///
    /// ```
    /// # use millpond::{prelude::*, source::TableChange};
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct Order {
    ///     id: i64,
    ///     cents: i64,
    /// }
    ///
    /// # fn f<'g>(orders: DStream<'g, impl TableChange<Row = Order>>, parcels: DStream<'g, (i64, String)>) {
    /// let orders = orders.as_table(|row| row.id);
    /// parcels.join_table(&orders).map(|(_id, (parcel, order))| (parcel, order.cents)).print();
    /// # }
    /// ```
    pub fn as_table<K: Key>(
        self,
        key: impl Fn(&C::Row) -> K + Send + Sync + 'static,
    ) -> MaterializedTable<'g, K, C::Row> {
        let name = format!("{}.table", self.upstream.join("."));
        let is_input = |part: &&PartInfo| self.upstream.contains(&part.name);
        let in_source = self.graph.with_parts(|parts| Some(parts.named.iter().find(is_input)?.parameters.clone()));
        MaterializedTable::of_edits(&name, edits::of_changes(self, key), |row, patch| {
            row.map(|row| C::patch(row, patch)).transpose()
        })
        .in_source(in_source)
    }
}

/// Methods of `MaterializedTable` for extensions.
#[easy_ext::ext(TableEdits)]
impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Makes a table whose rows need not show their key, for the Python package.
    pub fn of_edits(name: &str, edits: DStream<'g, Stamped<K, R>>, patch: Patch<R>) -> Self {
        Self::keeping(name, edits::to_tasks(edits, &format!("{name}.edits")), patch)
    }

    /// Notes that the table copies one of a source, with its name there if the source has several. The source decides the types of the
    /// keys, and a new copy replaces all rows.
    pub fn in_source(mut self, name: Option<String>) -> Self {
        let table = name.clone().filter(|name| !name.is_empty());
        self.origin = self.place.origin().map(|origin| OriginTable { origin, table });
        self.place.graph.with_program(|parts| {
            parts.tables.joins[self.number].in_source = name;
            parts.graph.take_keys_of_any_type(&parts.tables.joins[self.number].name);
        });
        self
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(StreamOrigin)]
impl<T> DStream<'_, T> {
    /// Returns the database of the stream's source, if it has a single one that reads changes.
    pub fn origin(&self) -> Option<Arc<dyn Origin>> {
        let source = self.lineage.sources.first().filter(|_| self.lineage.sources.len() == 1)?;
        self.graph.with_parts(|parts| parts.sources.get(*source)?.origin())
    }
}

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Makes a table of edits that have reached their task.
    fn keeping(name: &str, edits: DStream<'g, Stamped<K, R>>, patch: Patch<R>) -> Self {
        let graph = edits.graph();
        edits.needs_whole_keys(name);
        let name = graph.name(name, TABLE, "", &edits.upstream);
        let types = Types::new(graph.key_type::<K>(&name), Part::at::<Stored<R>>(&[]));
        let state = Stateful::<Stored<R>>::with_types::<K>(name.clone(), TABLE, Some(types));
        graph.add_operator(state.clone());
        graph.add_readable(WindowValues::readable(&state, |_: &K, stored| Some(stored.row.clone())));
        let operator = Arc::new(TableOperator {
            name: name.clone(),
            first_pass: graph.helper_of(&name),
            edits: edits.node(),
            patch,
            state: state.clone(),
            memo: graph.next_memo(),
            times: Times::new(),
            forms: Default::default(),
        });
        // Windows and tables that read this one are added later, so their upkeep runs before the state changes.
        graph.with_parts(|parts| parts.upkeep.insert(0, Box::new(operator.clone())));
        let load = TableLoad::new(graph.tasks().unwrap_or(0), edits.lineage.hops);
        let number = graph.with_program(|parts| {
            // If there are shuffles, that of the edits was added last.
            if let Some(inbox) = parts.shuffles.inboxes.last() {
                inbox.table.get_or_init(|| load.clone());
            }
            let (of_rows, of_streams) = (edits.lineage.sources.clone(), Default::default());
            parts.tables.joins.push(TableJoins {
                name: name.clone(),
                waiting: Waiting::Always,
                first_load: None,
                is_joined_by_time: false,
                in_source: None,
                of_rows,
                of_streams,
                load,
            });
            parts.tables.joins.len() - 1
        });
        let upstream = edits.as_upstream().operator(name.clone());
        let mut place = DStream::new(graph, name, upstream, |run| Ok(Rdd::nothing(run.env.clone())));
        place.set_operator(state);
        MaterializedTable {
            place: place.in_scope(Scope::WholeKeys),
            operator,
            number,
            has_generations: true,
            origin: None,
        }
    }

    /// Returns the rows that each batch has changed, once per key and in no particular order.
    ///
    /// A row is left out if its encoded bytes are the same after the batch as before. A second copy of the table therefore
    /// yields only what the first one lacked. An empty batch yields nothing. A sink or an operator with state that you add later
    /// gets each existing row once, as an insertion.
    ///
    /// ```
    /// # fn f(prices: millpond::MaterializedTable<'_, String, i64>) {
    /// let raised = prices.differences().filter(|(_, price)| price.before.is_some() && price.after > price.before);
    /// # raised.print();
    /// # }
    /// ```
    pub fn differences(&self) -> DStream<'g, (K, Difference<R>)> {
        let skips = Skips::new::<K>(&self.place.graph, &self.operator.name);
        let own = skips.clone();
        let (stream, fill) = self.reader("differences", move |table, wants_all, env| Differences {
            table,
            wants_all,
            skips: Some((own.clone(), env.clone())),
        });
        fill.skips.get_or_init(|| skips);
        stream
    }

    /// Returns a stream whose new readers get the existing rows. The flag of `read` asks for those.
    fn reader<T: Send + 'static, C: Compute<T> + 'static>(
        &self,
        what: &str,
        read: impl Fn(Arc<TableBatch<K, R>>, bool, &Arc<RddEnv>) -> C + Send + Sync + 'static,
    ) -> (DStream<'g, T>, Arc<Fill>) {
        let (operator, fill) = (self.operator.clone(), Fill::register(&self.place));
        let (own, upstream) = (fill.clone(), self.place.as_upstream().operator(fill.stream.clone()));
        let stream =
            DStream::new(self.place.graph(), format!("{}.{what}", self.place.label).into(), upstream, move |run| {
                Ok(match own.share(run)? {
                    Share::Nothing => Rdd::nothing(run.env.clone()),
                    share => Rdd::new(run.env.clone(), read(operator.batch(run)?, share == Share::All, &run.env)),
                })
            });
        (stream.in_scope(Scope::WholeKeys), fill)
    }

    /// Like `differences`. In a batch for which `wants_all` holds, every row is new.
    fn differences_or_all(&self, wants_all: joins::IsFirst) -> DStream<'g, (K, Difference<R>)> {
        let (operator, label) = (self.operator.clone(), format!("{}.differences", self.place.label));
        let stream = DStream::new(self.place.graph(), label.into(), self.place.as_upstream(), move |run| {
            Ok(Rdd::new(
                run.env.clone(),
                Differences { table: operator.batch(run)?, wants_all: wants_all(run)?, skips: None },
            ))
        });
        stream.in_scope(Scope::WholeKeys)
    }

    /// Makes joins wait until the table is loaded, also with `align_sources`. This is the default.
    pub fn loaded_first(self) -> Self {
        self.with_waiting(Waiting::Always)
    }

    /// Lets joins run while the table is loading or out of reach. They miss the rows that have not arrived.
    pub fn without_waiting(self) -> Self {
        self.with_waiting(Waiting::Never)
    }

    fn with_waiting(self, waiting: Waiting) -> Self {
        self.place.graph.with_program(|parts| parts.tables.joins[self.number].waiting = waiting);
        self
    }

    /// Sets the schema version of the row type, like [`DStream::schema`].
    ///
    /// ```
    /// # fn f(prices: millpond::MaterializedTable<'_, String, i64>) {
    /// let prices = prices.schema(2, |stored: i32| i64::from(stored));
    /// # }
    /// ```
    pub fn schema<Old: Value>(self, version: u32, migrate: impl Fn(Old) -> R + Send + Sync + Clone + 'static) -> Self {
        let migrate = move |old: Stored<Old>| Stored { row: migrate(old.row), generation: old.generation };
        self.note_schema(version);
        MaterializedTable { place: self.place.schema(version, migrate), ..self }
    }

    /// Converts the rows of an older schema version, like [`DStream::migrate_from`].
    ///
    /// ```
    /// # fn f(prices: millpond::MaterializedTable<'_, u64, (u64, i64)>) {
    /// let prices = prices.migrate_from(1, |(id, cents): (u64, u32)| (id, cents.into()));
    /// # }
    /// ```
    pub fn migrate_from<Old: Value>(self, version: u32, migrate: impl Fn(Old) -> R + Send + Sync + 'static) -> Self {
        let migrate = move |old: Stored<Old>| Stored { row: migrate(old.row), generation: old.generation };
        self.note_schema(version.saturating_add(1));
        MaterializedTable { place: self.place.migrate_from(version, migrate), ..self }
    }

    /// Replaces or removes the rows that cannot be decoded, like [`DStream::on_unreadable`].
    ///
    /// ```
    /// # fn f(prices: millpond::MaterializedTable<'_, u64, (u64, i64)>) {
    /// let prices = prices.on_unreadable(|id, _bytes| Some((*id, 0)));
    /// # }
    /// ```
    pub fn on_unreadable(self, rescue: impl Fn(&K, &[u8]) -> Option<R> + Send + Sync + 'static) -> Self {
        // The next copy of the table replaces or removes a row of the oldest generation.
        let rescue = move |key: &K, bytes: &[u8]| rescue(key, bytes).map(|row| Stored { row, generation: 0 });
        MaterializedTable { place: self.place.on_unreadable(rescue), ..self }
    }

    /// Lets your service read rows without waiting for a batch, like [`DStream::served`].
    pub fn served(self) -> Self {
        MaterializedTable { place: self.place.with_view(), ..self }
    }

    /// Keeps the rows out of the console and the command line, like [`DStream::hidden`].
    pub fn hidden(self) -> Self {
        MaterializedTable { place: self.place.hidden(), ..self }
    }
}

/// Methods of `MaterializedTable` for extensions.
#[easy_ext::ext(TableKeyForms)]
impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Like `DStream::key_forms`.
    pub fn key_forms(&self) -> crate::graph::key_forms::KeyForms {
        self.operator.forms.clone()
    }
}

impl<K, R: Value> std::fmt::Debug for MaterializedTable<'_, K, R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MaterializedTable({})", self.place.label)
    }
}

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Like [`left_join_table`](Self::left_join_table), but drops the records whose key has no row. The incident
    /// `unmatched_records` counts them, at the name of the table.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(sales: DStream<'g, (String, i64)>, prices: millpond::MaterializedTable<'g, String, i64>) {
    /// sales.join_table(&prices).map_values(|(pieces, price)| pieces * price).print();
    /// # }
    /// ```
    #[track_caller]
    pub fn join_table<R: Value>(self, table: &MaterializedTable<'g, K, R>) -> DStream<'g, (K, (V, R))> {
        let place = table.place.label.clone();
        let drop_unmatched =
            |all: DStream<'g, (K, (V, Option<R>))>| all.flat_map(|(key, (value, row))| Some((key, (value, row?))));
        let joined = drop_unmatched(self.with_rows(table, Some(place)));
        joined.in_scope(Scope::WholeKeys)
    }

    /// Pairs each record with the row of its key, as it is after the changes of the same batch.
    ///
    /// After each start, the sources of this stream wait until the table has all rows that existed at that start. From then on,
    /// a record does not wait for its row, and a later change of the row yields no output. Records of a key keep their order.
    /// In a cluster, [`shuffle`](Self::shuffle) the stream first; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(sales: DStream<'g, (String, i64)>, prices: millpond::MaterializedTable<'g, String, i64>) {
    /// let without_price = sales.left_join_table(&prices).filter(|(_, (_, price))| price.is_none());
    /// # without_price.print();
    /// # }
    /// ```
    #[track_caller]
    pub fn left_join_table<R: Value>(self, table: &MaterializedTable<'g, K, R>) -> DStream<'g, (K, (V, Option<R>))> {
        self.with_rows(table, None)
    }

    #[track_caller]
    fn with_rows<R: Value>(
        self,
        table: &MaterializedTable<'g, K, R>,
        drops_at: Option<Arc<str>>,
    ) -> DStream<'g, (K, (V, Option<R>))> {
        self.graph.with_program(|parts| parts.tables.joins[table.number].of_streams.extend(&self.lineage.sources));
        self.with_rows_now(table, drops_at)
    }

    /// Like `with_rows`, without waiting for the table.
    #[track_caller]
    fn with_rows_now<R: Value>(
        self,
        table: &MaterializedTable<'g, K, R>,
        drops_at: Option<Arc<str>>,
    ) -> DStream<'g, (K, (V, Option<R>))> {
        let label: Arc<str> = format!("{}.join_table", self.label).into();
        self.needs_the_same_tasks(&table.place, &label);
        let mut upstream = self.as_upstream();
        // A table has rows at any time, so the slide is always that of the stream.
        if self.slide_ms == table.place.slide_ms {
            upstream = upstream.and(table.place.as_upstream());
        }
        // A later join holds back the records, and not the rows that they have found here.
        upstream.lineage.sources.clone_from(&self.lineage.sources);
        let (node, operator) = (self.node(), table.operator.clone());
        let step = self.graph.step("join_table", &label, &mut upstream.lineage);
        let stream = DStream::new(self.graph, label, upstream, move |run| {
            let records = shuffle(node.rdd(run)?, &step, Some(operator.state.key_codec()));
            let (label, drops_at) = (step.clone(), drops_at.clone());
            Ok(Rdd::new(run.env.clone(), Joined { table: operator.batch(run)?, records, label, drops_at }))
        });
        stream.in_scope(Scope::WholeKeys)
    }
}
