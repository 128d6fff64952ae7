//! Tables with some rows of another one, with other values, or with other keys.

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::guard;
use millpond_connector::incidents::{Incident, Incidents};
use millpond_state::KeyBytes;

use super::groups::{GROUPS, was_never_added};
use super::{Difference, MaterializedTable, TABLE};
use crate::compute::rdd::{Key, Value};
use crate::graph::input_rules::GraphInputRules;
use crate::graph::stream::DStream;
use crate::operators::state::or_fail;

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Returns the changes of each batch as rows with weights: -1 for a row that has left, and then 1 for one that has come.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// orders.weighted().map(|(_id, ((shop, cents), weight))| (shop, cents * weight)).print();
    /// # }
    /// ```
    pub fn weighted(&self) -> DStream<'g, (K, (R, i64))>
    where
        K: Clone,
    {
        self.differences()
            .flat_map_values(|Difference { before, after }| before.zip(Some(-1)).into_iter().chain(after.zip(Some(1))))
    }

    /// Returns a table of the rows for which the function returns true. It is stored as `name`, so change that with the function.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let large = orders.filter("large", |_id, (_shop, cents)| *cents > 10_000);
    /// # }
    /// ```
    pub fn filter(&self, name: &str, f: impl Fn(&K, &R) -> bool + Send + Sync + 'static) -> Self {
        let rows = self.updates().map(move |(key, row)| {
            let row = row.filter(|row| f(&key, row));
            (key, row)
        });
        rows.to_table(name).derived("a filter", self.state_name())
    }

    /// Returns a table with the same keys, and the function's results as rows. It is stored as `name`, so change that with the function.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(orders: MaterializedTable<'g, u64, (String, i64)>) {
    /// let amounts = orders.map("amounts", |_id, (_shop, cents)| cents);
    /// # }
    /// ```
    pub fn map<U: Value>(
        &self,
        name: &str,
        f: impl Fn(&K, R) -> U + Send + Sync + 'static,
    ) -> MaterializedTable<'g, K, U> {
        let rows = self.updates().map(move |(key, row)| {
            let row = row.map(|row| f(&key, row));
            (key, row)
        });
        rows.to_table(name).derived("a map", self.state_name())
    }

    /// Returns a table of the same rows under another unique key, which can change hands within a batch. A row that takes the key of
    /// another one fails its batch. In a cluster, that is the incident `contested_key`, and the first row stays.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # fn f<'g>(logins: MaterializedTable<'g, u64, String>) {
    /// let by_login = logins.key_by("by-login", |_user, login| login.to_lowercase());
    /// # }
    /// ```
    pub fn key_by<N: Value>(
        &self,
        name: &str,
        f: impl Fn(&K, &R) -> N + Send + Sync + 'static,
    ) -> MaterializedTable<'g, N, R>
    where
        K: Clone,
    {
        // Each task sends its changes when it has them, so a row can take a key before another has given it up.
        let (has_tasks, inherited) = (self.place.graph.tasks().is_some(), self.place.graph.inherited());
        let duplicate = format!("several rows have the same key in `{name}`. Choose a unique key, or use group_by");
        let (codec, place) = (KeyCodec::of::<K>(), format!("{name}{GROUPS}"));
        let owners = self.group_by(move |key, row| {
            (f(key, &row), (or_fail(KeyBytes::encode_with(&codec, key)).as_bytes().to_vec(), row))
        });
        let claim = |mut owners: Vec<(Vec<u8>, Option<R>)>, (owner, row), weight| {
            // An update keeps the place of its row.
            match owners.iter_mut().find(|(known, _)| *known == owner) {
                Some((_, known)) => *known = (weight > 0).then_some(row),
                None if weight > 0 => owners.push((owner, Some(row))),
                None => was_never_added(),
            }
            owners
        };
        owners.keep_totals(name, "a new key", Vec::new, claim, move |owners| {
            owners.retain(|(_, row)| row.is_some());
            if owners.len() > 1 && has_tasks {
                let others = owners.len() as u64 - 1;
                Incidents::here().at(&*place).note(
                    Incident::ContestedKey,
                    others,
                    "several rows have the same new key",
                );
            } else if owners.len() > 1 && !inherited.of_batch().is_committed {
                guard::fail(Error::new(ErrorKind::Program, duplicate.clone()));
            }
            owners.first().and_then(|(_, row)| row.clone()).unwrap_or_else(|| was_never_added())
        })
    }

    /// A migration changes rows, and the tables that are made of them do not see that.
    pub(super) fn note_schema(&self, version: u32) {
        self.place.graph.with_program(|parts| parts.tables.schemas.push((self.state_name().clone(), version)));
    }

    fn schema_of(&self, name: &str) -> Option<u32> {
        let schemas = self.place.graph.with_program(|parts| parts.tables.schemas.clone());
        schemas.iter().filter(|(table, _)| **table == *name).map(|(_, version)| *version).max()
    }
}

/// Methods of `MaterializedTable` for extensions.
#[easy_ext::ext(DerivedTable)]
impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Returns the version of the rows, if they have migrations. It is public for the views of SQL.
    pub fn schema_version(&self) -> Option<u32> {
        self.schema_of(self.state_name())
    }

    /// Notes how this table is made of another one, because its rows fit no other way.
    pub fn derived(self, kind: &str, from: &str) -> Self {
        let schema = self.schema_of(from);
        let schema = schema.map(|version| format!("schema {version} in ")).unwrap_or_default();
        self.place.graph.add_parameter(self.state_name(), TABLE, &format!("{kind} from {schema}`{from}`"));
        self.place
            .graph
            .with_program(|parts| parts.state.companions.push((self.state_name().to_string(), GROUPS.into())));
        self
    }
}
