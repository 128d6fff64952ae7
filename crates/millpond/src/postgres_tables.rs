//! `of_table` and `as_tables`. They are here because the engine and the Postgres source do not depend on each other.

use std::sync::Arc;

use millpond_connector::sink::{MirrorAll, RowChange};
use millpond_connector::source::{Origin, TextRow};
use millpond_connector::walk::Asked;
use millpond_postgres::extend::{TextKey, patch_texts, text_edit};
use millpond_postgres::{AnyChange, Change};
use serde::de::DeserializeOwned;

use crate::extend::{MirroredTable, StreamOrigin, StreamPieces, TableEdits};
use crate::{DStream, Difference, Graph, MaterializedTable};

/// Divides the changes of several Postgres tables. Part of the [`prelude`](crate::prelude).
pub trait PostgresTables<'g> {
    /// Returns the changes of one table, with rows of the type `R`. The state of `as_table` is then named `NAME.table`.
    ///
    /// Write `table` as in the source's list. Another name, or a row that is not an `R`, fails like an error of
    /// [`try_map`](DStream::try_map).
    ///
    /// ```
    /// # use millpond::{postgres::AnyChange, prelude::*};
    /// # type Order = std::collections::BTreeMap<String, String>;
    /// # fn f(shop: DStream<'_, AnyChange>) {
    /// shop.of_table::<Order>("orders", "sales.orders").print();
    /// # }
    /// ```
    fn of_table<R: DeserializeOwned + Send + 'static>(&self, name: &str, table: &str) -> DStream<'g, Change<R>>;

    /// Keeps the rows of all tables as the state `name`, in Postgres's own texts, so that you can mirror them.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(graph: &Graph<'_>) {
    /// let shop = graph.source("shop", PostgresSource::schema("postgres://db/shop", "public").all_changes()).as_tables("rows");
    /// shop.mirror("copy", PostgresSink::to("postgres://reports/shop", "public"));
    /// shop.mirror("lake", DeltaSink::to("s3://lake/shop"));
    /// # }
    /// ```
    fn as_tables(&self, name: &str) -> Tables<'g>;
}

/// The rows of all tables of a Postgres source. [`as_tables`](PostgresTables::as_tables) returns it.
pub struct Tables<'g> {
    graph: Graph<'g>,
    rows: MaterializedTable<'g, TextKey, TextRow>,
    origin: Option<Arc<dyn Origin>>,
}

impl Tables<'_> {
    /// Keeps a copy of each table: in a schema of Postgres, in folders of Delta tables, or in a namespace of Iceberg. Missing tables and
    /// columns are created with the types of the source. A new mirror gets the existing rows first.
    pub fn mirror(&self, name: &str, sink: impl MirrorAll) {
        let Some(origin) = self.origin.clone() else {
            return self
                .graph
                .fail(format!("mirror `{name}`: as_tables needs the changes of a single Postgres source"));
        };
        match sink.into_mirror_of(origin) {
            Err(error) => self.graph.fail(format!("mirror `{name}`: {error}")),
            Ok((sink, encode)) => self.rows.mirror_differences(name, sink, move |(table, _), rows, out| match rows {
                Difference { before: None, after: Some(row) } => encode(table, row, RowChange::Inserted, out),
                Difference { after: Some(row), .. } => encode(table, row, RowChange::Updated, out),
                Difference { before, .. } => {
                    before.iter().try_for_each(|row| encode(table, row, RowChange::Removed, out))
                }
            }),
        }
    }
}

impl std::fmt::Debug for Tables<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Tables").field(&self.rows).finish()
    }
}

impl<'g> PostgresTables<'g> for DStream<'g, AnyChange> {
    fn of_table<R: DeserializeOwned + Send + 'static>(&self, name: &str, table: &str) -> DStream<'g, Change<R>> {
        self.origin().iter().for_each(|origin| origin.expect_fields(Some(table), Asked::by::<R>().fields));
        let wanted = table.to_owned();
        self.clone().try_map_within(name, move |change| change.of(&wanted)).flat_map(|change| change).named(name, table)
    }

    fn as_tables(&self, name: &str) -> Tables<'g> {
        let edits = self.clone().try_map(|change| text_edit(&change)).flat_map(|edit| edit);
        Tables {
            graph: self.graph(),
            rows: MaterializedTable::of_edits(name, edits, patch_texts),
            origin: self.origin(),
        }
    }
}
