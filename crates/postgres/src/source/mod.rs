//! [`PostgresSource`]: the rows of a table and their changes, from Postgres's log.
//!
//! - `wire` is a replication connection, `login` opens it, and `pgoutput` parses its messages
//! - `catalog` describes and checks the table, `publication` publishes it, and `slot` decides where reading continues
//! - `membership` notices that the table was out of its publication
//! - `capture` turns messages into records, and `group` stores them with their `position`
//! - `copy` reads the rows that existed before the slot
//! - `record` is the stored form of a change, `change` the decoded one, and `text` converts its values

mod capture;
mod catalog;
mod change;
mod copy;
mod group;
mod interval;
mod login;
mod membership;
mod pgoutput;
mod position;
mod publication;
mod record;
mod slot;
mod text;
mod wire;

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::{Error, ErrorKind, guard};
use millpond_local::{Receiver, ReceiverHandle, ReceiverSource};
use serde::de::DeserializeOwned;

pub use self::change::{Change, ChangeKind, Columns};
use self::position::Position;
use crate::options::Options;

/// Maximum time that a stop waits for the connections to close. A thread that is still blocked exits later.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);

type Handle = ReceiverHandle<OwnedRecord>;

/// Reads the rows of a table, and then every change, exactly once and in commit order.
///
/// It needs PostgreSQL 14 or later with `wal_level = logical`, a role with `REPLICATION`, and a table with a primary key.
/// Otherwise the context stops with an error of kind [`Configuration`](ErrorKind::Configuration) soon after its start. While the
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
///     .on_data_loss(DataLoss::Stop)
///     .copy_range_rows(1_000)
///     .transaction_limit_bytes(gibibytes(1))
///     .statement_timeout(minutes(5))
///     .root_certificate("root.crt");
/// ```
#[derive(Clone)]
pub struct PostgresSource {
    options: Options,
    slot: Option<String>,
    publication: Option<String>,
    skipped_columns: Vec<String>,
    on_data_loss: DataLoss,
    range_rows: usize,
    transaction_limit_bytes: u64,
}

impl PostgresSource {
    /// Creates a source for a table, whose name is written as in SQL. `connection` is a URL or a list of options, as for `psql`.
    /// Does not connect.
    pub fn table(connection: impl Into<String>, table: impl Into<String>) -> Self {
        PostgresSource {
            // The receiver repeats attempts to connect, and reports each.
            options: Options { server_timeout: Duration::ZERO, ..Options::new(connection, table) },
            slot: None,
            publication: None,
            skipped_columns: Vec::new(),
            on_data_loss: DataLoss::Skip,
            range_rows: 10_000,
            transaction_limit_bytes: 256 << 20,
        }
    }

    /// Names the replication slot: up to 63 lowercase letters, digits and underscores. Each source needs its own. Default:
    /// `millpond_DATABASE_TABLE`.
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
    /// Another list counts as a gap, so the table is copied again.
    pub fn skip_columns<C: Into<String>>(mut self, names: impl IntoIterator<Item = C>) -> Self {
        self.skipped_columns = names.into_iter().map(Into::into).collect();
        self.skipped_columns.sort();
        self
    }

    /// What to do if changes are gone, for example with a lost slot. Default: [`DataLoss::Skip`], which reports the gap as an
    /// error and copies the table again.
    pub fn on_data_loss(mut self, policy: DataLoss) -> Self {
        self.on_data_loss = policy;
        self
    }

    /// Maximum number of rows that one query of the copy reads. A range also ends at 2 MiB. Default: 10,000, minimum: 1.
    pub fn copy_range_rows(mut self, rows: u32) -> Self {
        self.range_rows = rows.max(1) as usize;
        self
    }

    /// Maximum size of a transaction that stays in one batch. A larger one is divided and reported. Default: 256 MiB, at most
    /// 16 GiB.
    pub fn transaction_limit_bytes(mut self, bytes: u64) -> Self {
        self.transaction_limit_bytes = bytes.min(16 << 30);
        self
    }

    /// Maximum time of a query, and of silence on the replication connection. The source reconnects after it. Default: 1 minute,
    /// between 2 seconds and a day.
    pub fn statement_timeout(mut self, limit: Duration) -> Self {
        self.options.statement_timeout = limit.clamp(Duration::from_secs(2), Duration::from_secs(24 * 60 * 60));
        self
    }

    /// Verifies the server's certificate and name against this PEM file. Needs the feature `tls`. Default: no verification.
    pub fn root_certificate(mut self, path: impl Into<PathBuf>) -> Self {
        self.options.root_certificate = Some(path.into());
        self
    }

    /// Decodes rows as `R`: a struct whose fields are named after columns, or a map. A row that does not fit is a malformed
    /// record.
    pub fn changes<R: DeserializeOwned + Send + 'static>(self) -> ReceiverSource<PostgresReceiver, Change<R>> {
        let (table, is_loaded) = (self.options.table.clone(), Arc::default());
        ReceiverSource::raw(PostgresReceiver { source: self, is_loaded: Arc::clone(&is_loaded), closed: None })
            .loaded_when(is_loaded)
            .of_kind("postgres")
            .identity(table)
            .whole_transactions(Position::is_unfinished)
            .decode(change::decode)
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
    is_loaded: Arc<AtomicBool>,
    /// Disconnects when the thread has closed its connections.
    closed: Option<mpsc::Receiver<()>>,
}

impl Receiver for PostgresReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: Handle) {
        let (source, is_loaded, (open, closed)) = (self.source.clone(), self.is_loaded.clone(), mpsc::channel());
        self.closed = Some(closed);
        handle.spawn("postgres changes", move |handle| {
            let _open = open;
            let panicked = |text| Err(Error::new(ErrorKind::Restart, format!("its receiver panicked: {text}")));
            let outcome = guard::caught(|| capture::run(&source, handle, &is_loaded)).unwrap_or_else(panicked);
            match outcome {
                Err(error) if error.kind() == ErrorKind::Retry => return Err(error),
                Err(error) if error.kind() != ErrorKind::Stopped => handle.fail(error),
                _ => {}
            }
            Ok(())
        });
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
