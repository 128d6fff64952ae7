//! [`PostgresSource`]: the rows of a table and their changes, from Postgres's log.
//!
//! - `wire` is a replication connection, `login` and `authentication` open it, and `pgoutput` parses its messages
//! - `names` finds the tables, and `origin` describes them for mirrors, whose rows are `texts`, or `typed` for a lake
//! - `catalog` describes and checks a table, `publication` publishes it, and `slot` decides where reading continues
//! - `survey` notices what the log does not show
//! - `capture` turns messages into records, and `group` stores them with their `position`
//! - `copy` reads the `rows` that existed before the slot
//! - `record` is the stored form of a change, `any_change` and `change` the decoded ones, and `text` converts its values

mod any_change;
mod authentication;
mod capture;
pub(crate) mod catalog;
mod change;
mod copy;
mod group;
pub(crate) mod interval;
mod login;
mod names;
mod origin;
mod pgoutput;
mod position;
mod publication;
mod record;
mod rows;
mod slot;
mod survey;
pub(crate) mod text;
pub(crate) mod texts;
mod typed;
mod wire;

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use millpond_connector::source::{DataLoss, Origin, OwnedRecord, RecordRef, Use};
use millpond_connector::source::{Receiver, ReceiverHandle, ReceiverSource};
use millpond_connector::walk::Asked;
use millpond_connector::{BoxError, Error, ErrorKind, Result, guard};
use serde::de::DeserializeOwned;

pub use self::any_change::AnyChange;
pub use self::change::{Change, ChangeKind, Columns};
use self::names::without_only;
use self::origin::Database;
use self::position::Position;
use crate::options::Options;
use millpond_connector::extend::ReceiverSourceHints;

/// Maximum time that a stop waits for the connections to close. A thread that is still blocked exits later.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);

type Handle = ReceiverHandle<OwnedRecord>;

/// Reads the rows of a table, and then every change, exactly once and in commit order.
///
/// It needs PostgreSQL 14 or later with `wal_level = logical`, a role with `REPLICATION`, and a table with a primary key or
/// `REPLICA IDENTITY USING INDEX`. Otherwise the context stops with an error of kind [`Configuration`](ErrorKind::Configuration) soon after its start. While the
/// server is unavailable, the source reports errors to listeners and reconnects.
///
/// The source creates a replication slot. **The server keeps its log for that slot while the pipeline is down**, so set
/// `max_slot_wal_keep_size`, and drop the slot when you retire the pipeline.
///
/// ```
/// use millpond::{prelude::*, source::DataLoss};
///
/// #[derive(Clone, serde::Serialize, serde::Deserialize)]
/// struct Order {
///     id: i64,
///     note: Option<String>,
/// }
///
/// fn pipeline(graph: &Graph<'_>) {
///     let source = PostgresSource::table("postgres://localhost/shop", "orders");
///     let orders = graph.source("orders", source.changes::<Order>()).as_table(|row| row.id);
///     orders.differences().sink("out", FileSink::json("out"));
/// }
///
/// let with_all_settings = PostgresSource::table("host=db dbname=shop sslmode=require", "sales.orders")
///     .slot("billing_orders")
///     .publication("sales")
///     .skip_columns(["scan"])
///     .on_data_loss(DataLoss::Skip)
///     .follow_rewrites(false)
///     .copy_range_rows(1_000)
///     .statement_timeout(minutes(5))
///     .root_certificate("root.crt");
/// ```
#[derive(Clone)]
pub struct PostgresSource {
    options: Options,
    /// With a schema, those that are copied first.
    tables: Arc<[String]>,
    schema: Option<String>,
    skipped_tables: Vec<String>,
    /// Whether records and the position name their tables.
    is_list: bool,
    follows_rewrites: bool,
    resolves_domains: bool,
    slot: Option<String>,
    publication: Option<String>,
    skipped_columns: Vec<String>,
    on_data_loss: DataLoss,
    range_rows: usize,
    /// The log is in a store.
    is_remote: bool,
}

impl PostgresSource {
    /// Creates a source for a table, whose name is written as in SQL. `connection` is a URL or a list of options, as for `psql`.
    /// Does not connect.
    ///
    /// The table can be partitioned. One with inheriting children needs `ONLY` before its name.
    pub fn table(connection: impl Into<String>, table: impl Into<String>) -> Self {
        let table = table.into();
        PostgresSource {
            tables: [table.clone()].into(),
            schema: None,
            skipped_tables: Vec::new(),
            is_list: false,
            follows_rewrites: true,
            resolves_domains: false,
            // The receiver repeats attempts to connect, and reports each.
            options: Options { server_timeout: Duration::ZERO, ..Options::new(connection, table) },
            slot: None,
            publication: None,
            skipped_columns: Vec::new(),
            on_data_loss: DataLoss::Stop,
            range_rows: 10_000,
            is_remote: false,
        }
    }

    /// Creates a source that reads several tables from one slot, so that a transaction stays in one batch. Read it with
    /// [`all_changes`](Self::all_changes).
    ///
    /// The tables of `join_table` are copied first, and the others in this order. One that you add to the list later is copied at the next start.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// # struct Order { id: i64 }
    /// # fn pipeline(graph: &Graph<'_>) {
    /// let source = PostgresSource::tables("postgres://localhost/shop", ["customers", "sales.orders"]);
    /// let shop = graph.source("shop", source.all_changes());
    /// let orders = shop.of_table::<Order>("orders", "sales.orders").as_table(|row| row.id);
    /// # }
    /// ```
    pub fn tables<T: Into<String>>(connection: impl Into<String>, tables: impl IntoIterator<Item = T>) -> Self {
        let tables: Arc<[String]> = tables.into_iter().map(Into::into).collect();
        let single = Self::table(connection, tables.join(", "));
        PostgresSource { tables, is_list: true, ..single }
    }

    /// Like [`tables`](Self::tables), for all tables that a schema has now or gets later. Changes name them without the schema. Call
    /// `as_tables` on the stream to mirror them.
    pub fn schema(connection: impl Into<String>, schema: impl Into<String>) -> Self {
        let schema = schema.into();
        PostgresSource {
            tables: [].into(),
            schema: Some(schema.clone()),
            is_list: true,
            ..Self::table(connection, schema)
        }
    }

    /// Leaves these tables of a [`schema`](Self::schema) out, such as those without a key. Default: none.
    pub fn skip_tables<T: Into<String>>(mut self, names: impl IntoIterator<Item = T>) -> Self {
        self.skipped_tables = names.into_iter().map(Into::into).collect();
        self
    }

    /// Names the replication slot: up to 63 lowercase letters, digits and underscores. Each source needs its own. Default:
    /// the one that the source has, or else `millpond_APPLICATION_DATABASE_TABLE`. A list has `tables` at the end, and a schema its name.
    pub fn slot(mut self, name: impl Into<String>) -> Self {
        self.slot = Some(name.into());
        self
    }

    /// Names the publication. If it is missing, the source creates it, which only the table's owner may do. Default: the name of
    /// the slot.
    ///
    /// If a change of the table makes the source's own publication block `UPDATE` and `DELETE`, the source corrects or drops it.
    pub fn publication(mut self, name: impl Into<String>) -> Self {
        self.publication = Some(name.into());
        self
    }

    /// Drops these columns before anything is stored, for example large or personal ones. Default: none.
    ///
    /// Another list counts as a gap, so the table is copied again. After [`tables`](Self::tables), write `TABLE.COLUMN`.
    pub fn skip_columns<C: Into<String>>(mut self, names: impl IntoIterator<Item = C>) -> Self {
        self.skipped_columns = names.into_iter().map(Into::into).collect();
        self.skipped_columns.sort();
        self
    }

    /// What to do if changes are gone, for example with a lost slot. Default: [`DataLoss::Stop`]. [`DataLoss::Skip`]
    /// reports the gap as an error, and copies the table again.
    pub fn on_data_loss(mut self, policy: DataLoss) -> Self {
        self.on_data_loss = policy;
        self
    }

    /// Whether to copy a table again when its rows change outside the log: by a new column with a default, a new type, a renamed
    /// value of an enum, or an attached, removed or truncated partition. No change is lost meanwhile. With `false`, the source
    /// only reports it. Default: `true`.
    pub fn follow_rewrites(mut self, follows: bool) -> Self {
        self.follows_rewrites = follows;
        self
    }

    /// Maximum number of rows that one query of the copy reads. A range also ends at 2 MiB. Default: 10,000, minimum: 1.
    pub fn copy_range_rows(mut self, rows: u32) -> Self {
        self.range_rows = rows.max(1) as usize;
        self
    }

    /// Maximum time of a query, and of silence on the replication connection. The source reconnects after it. Default: 1 minute,
    /// between 2 seconds and a day.
    pub fn statement_timeout(mut self, limit: Duration) -> Self {
        self.options.statement_timeout = limit.clamp(Duration::from_secs(2), Duration::from_secs(24 * 60 * 60));
        self
    }

    /// Verifies the server's certificate and name against this PEM file. Needs the feature `tls`. Default: what `sslmode`
    /// and `sslrootcert` of the connection string say.
    pub fn root_certificate(mut self, path: impl Into<PathBuf>) -> Self {
        self.options.root_certificate = Some(path.into());
        self
    }

    /// Decodes rows as `R`: a struct whose fields are named after columns, or a map. A row that does not fit is a malformed
    /// record.
    pub fn changes<R: DeserializeOwned + Send + 'static>(self) -> ReceiverSource<PostgresReceiver, Change<R>> {
        self.decoded(Some(Asked::by::<R>().fields), change::decode)
    }

    /// Returns the changes of all tables in commit order. Their rows are decoded later, by `of_table` or [`AnyChange::of`].
    pub fn all_changes(self) -> ReceiverSource<PostgresReceiver, AnyChange> {
        let (tables, is_list) = (self.tables.clone(), self.is_list);
        self.decoded(None, move |record| any_change::decode(record, &tables, is_list))
    }

    /// `fields` is set if all rows have one type.
    fn decoded<T: Send + 'static>(
        self,
        fields: Option<Option<Vec<String>>>,
        decode: impl Fn(&RecordRef<'_>) -> Result<T, BoxError> + Send + Sync + 'static,
    ) -> ReceiverSource<PostgresReceiver, T> {
        let (identity, is_loaded) = (self.identity().to_owned(), Arc::default());
        let (database, has_one_type) = (Arc::new(Database::new(self.clone())), fields.is_some());
        fields.into_iter().for_each(|fields| database.expect_fields(None, fields));
        ReceiverSource::raw(PostgresReceiver {
            database: database.clone(),
            source: self,
            has_one_type,
            is_loaded: Arc::clone(&is_loaded),
            closed: None,
        })
        .loaded_when(is_loaded)
        .of_origin(database)
        .of_kind("postgres")
        .identity(identity)
        .whole_transactions(Position::is_unfinished)
        .decode(decode)
    }

    fn check(&self, has_one_type: bool) -> Result<()> {
        Err(Error::configuration(match &self.schema {
            _ if self.is_list && has_one_type => "a source with several tables needs all_changes(), not changes()",
            Some(_) => return Ok(()),
            None if self.tables.is_empty() => "the list of tables is empty: name at least one",
            None if !self.skipped_tables.is_empty() => {
                "skip_tables is for a schema: remove it, or the tables from the list"
            }
            None => return self.check_skipped(&self.tables),
        }))
    }
}

/// Methods of `PostgresSource` for extensions.
#[easy_ext::ext(PostgresSourceTypes)]
impl PostgresSource {
    /// Gives the values of a domain its base type. It is for the Python package, whose rows need not have types.
    pub fn resolve_domains(mut self) -> Self {
        self.resolves_domains = true;
        self
    }
}

impl fmt::Debug for PostgresSource {
    /// Leaves out the connection string, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresSource").field("table", &self.options.table).finish_non_exhaustive()
    }
}

/// The receiver of a [`PostgresSource`].
#[derive(Debug)]
pub struct PostgresReceiver {
    source: PostgresSource,
    database: Arc<Database>,
    has_one_type: bool,
    is_loaded: Arc<AtomicBool>,
    /// Disconnects when the thread has closed its connections.
    closed: Option<mpsc::Receiver<()>>,
}

impl Receiver for PostgresReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: Handle) {
        let (source, is_loaded, (open, closed)) = (self.source.clone(), self.is_loaded.clone(), mpsc::channel());
        self.closed = Some(closed);
        let (has_one_type, database) = (self.has_one_type, self.database.clone());
        handle.spawn("postgres changes", move |handle| {
            let _open = open;
            let panicked = |text| Err(Error::new(ErrorKind::Restart, format!("its receiver panicked: {text}")));
            let run = || source.check(has_one_type).and_then(|()| capture::run(&source, &database, handle, &is_loaded));
            let outcome = guard::caught(run).unwrap_or_else(panicked);
            match outcome {
                Err(error) if error.kind() == ErrorKind::Retry => return Err(error),
                Err(error) if error.kind() != ErrorKind::Stopped => handle.fail(error),
                _ => {}
            }
            Ok(())
        });
    }

    fn lacks_table(&self, table: &str, position: &[u8]) -> bool {
        let lacks =
            |position: Position| position.tables.iter().all(|known| without_only(&known.name) != without_only(table));
        self.source.is_list && Position::decode(position).is_ok_and(lacks)
    }

    /// Copies a joined table first.
    fn expect_use(&mut self, usage: Use<'_>) {
        let source = &mut self.source;
        match usage {
            Use::JoinedTable(joined) if source.schema.is_some() => {
                source.tables = source.tables.iter().cloned().chain([joined.to_owned()]).collect();
            }
            Use::JoinedTable(joined) => Arc::make_mut(&mut source.tables).sort_by_key(|table| table != joined),
            Use::RemoteLog => source.is_remote = true,
            _ => {}
        }
    }

    fn on_stop(&mut self) {
        if let Some(closed) = self.closed.take() {
            let _ = closed.recv_timeout(CLOSE_LIMIT);
        }
    }
}

/// Returns an error after which the source connects again.
fn retry(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Retry, what)
}
