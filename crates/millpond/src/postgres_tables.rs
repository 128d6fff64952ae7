//! `of_table`. It is here because the engine and the Postgres source do not depend on each other.

use millpond_postgres::{AnyChange, Change};
use serde::de::DeserializeOwned;

use crate::DStream;
use crate::extend::StreamPieces;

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
}

impl<'g> PostgresTables<'g> for DStream<'g, AnyChange> {
    fn of_table<R: DeserializeOwned + Send + 'static>(&self, name: &str, table: &str) -> DStream<'g, Change<R>> {
        let wanted = table.to_owned();
        self.clone().try_map_within(name, move |change| change.of(&wanted)).flat_map(|change| change).named(name, table)
    }
}
