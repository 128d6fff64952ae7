//! [`PostgresSink`]: writes rows to a table, exactly once.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::sink::{
    Cursor, Encode, EncodeRow, EncodeTexts, EncodedSink, Guarantee, Mirror, MirrorAll, Records, Sink, SinkCapabilities,
    SinkStart, SourcePositions,
};
use millpond_connector::source::{Origin, OriginTable};
use millpond_connector::{BatchTime, Error, ErrorKind, Result};

use crate::group::{Group, Groups};
use crate::options::{Options, place};
use crate::rows::Rows;

/// Writes a stream to a table of a PostgreSQL database, exactly once.
///
/// Constructing a sink does not connect. All Postgres sinks of a context on the same database share one connection and one
/// transaction. Readers therefore see a batch in all their tables at once. The position of each sink is committed with it,
/// in the table `millpond_cursors`, which is created if it is missing.
///
/// Fields of structs are columns with the same names; the elements of tuples fill the columns from the left ([`Rows`]).
///
/// ```no_run
/// use millpond::postgres::PostgresSink;
/// # use millpond::DStream;
/// # fn f(totals: DStream<'_, (String, u64)>) {
/// // CREATE TABLE counts (word text PRIMARY KEY, total bigint)
/// totals.sink("counts", PostgresSink::to("postgres://localhost/shop", "counts").upsert(["word"]));
/// # }
/// ```
pub struct PostgresSink {
    options: Options,
    joined: Option<Joined>,
}

/// A started sink.
struct Joined {
    name: String,
    group: Arc<Group>,
    /// Generation of the last fence of this sink.
    generation: u64,
}

impl PostgresSink {
    /// Creates a sink that appends rows to `table`, which can have a schema: `sales.orders`. For a mirror of all tables, it
    /// names the schema that gets them.
    ///
    /// `connection` is a connection string of libpq: a URL (`postgres://user@host/database`) or a list (`host=localhost
    /// dbname=shop user=pond`). With several hosts, the sink uses the one that can write. Missing options come from the
    /// environment variables and files of libpq, such as `PGPASSWORD` and `~/.pgpass`.
    pub fn to(connection: impl Into<String>, table: impl Into<String>) -> Self {
        PostgresSink { options: Options::new(connection, table), joined: None }
    }

    /// Replaces the row with the same values in the columns `key`, if there is one. The table needs a primary key or a unique
    /// index on exactly these columns.
    ///
    /// Of several rows with the same key in one batch, the last one counts. A column that this sink has ever filled gets its
    /// default if a record lacks it, unless you call [`patches`](Self::patches). Other columns keep their values. Directly after
    /// `updates()` of a table, or after `with_removals()`, a key with `None` deletes its row.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millpond::postgres::PostgresSink;
    ///
    /// let sink = PostgresSink::to("host=db.example dbname=shop user=pond", "sales.totals")
    ///     .upsert(["shop", "day"])
    ///     .columns(["shop", "day", "total"])
    ///     .optional_columns(["manager"])
    ///     .cursor_table("sales.millpond_cursors")
    ///     .root_certificate("/etc/ssl/certs/ca-certificates.crt")
    ///     .server_timeout(Duration::from_secs(60))
    ///     .statement_timeout(Duration::from_secs(10));
    /// ```
    pub fn upsert<C: Into<String>>(mut self, key: impl IntoIterator<Item = C>) -> Self {
        self.options.upsert = Some(key.into_iter().map(Into::into).collect());
        self
    }

    /// Makes an [`upsert`](Self::upsert) keep the values of the columns that a record lacks, except for
    /// [`optional_columns`](Self::optional_columns). A field that is `None` still makes its column NULL.
    pub fn patches(mut self) -> Self {
        self.options.patches = true;
        self
    }

    /// Lets a mirror begin with a table that has rows, and leave those alone whose keys it does not have.
    pub fn shared(mut self) -> Self {
        self.options.is_shared = true;
        self
    }

    /// Names the columns of values that have no name, such as the elements of a tuple. Default: the columns of the table from
    /// the left, without those that Postgres generates.
    pub fn columns<C: Into<String>>(mut self, names: impl IntoIterator<Item = C>) -> Self {
        self.options.columns = names.into_iter().map(Into::into).collect();
        self
    }

    /// Names the columns of fields that some records lack: those of a struct that may be `None`, and fields that are skipped.
    ///
    /// An upsert does not keep their old values. A `None` makes them NULL, and a skipped field gets the default of its column.
    pub fn optional_columns<C: Into<String>>(mut self, names: impl IntoIterator<Item = C>) -> Self {
        self.options.optional_columns = names.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the table for the positions of the sinks, as written in SQL. Default: `millpond_cursors`.
    ///
    /// Several applications can share it. It must be in the database of the output.
    pub fn cursor_table(mut self, table: impl Into<String>) -> Self {
        self.options.cursor_table = table.into();
        self
    }

    /// Maximum time that a start, or a recovery, waits for a server that is unavailable or read-only. Default: 5 minutes.
    pub fn server_timeout(mut self, limit: Duration) -> Self {
        (self.options.server_timeout, self.options.has_time_limit) = (limit, true);
        self
    }

    /// Maximum time of a statement, including its wait for locks. Default: 1 minute.
    pub fn statement_timeout(mut self, limit: Duration) -> Self {
        self.options.statement_timeout = limit;
        self
    }

    /// Verifies the certificate and the name of the server against the certificates in this PEM file, like `sslrootcert` with
    /// `sslmode=verify-full` in libpq. Needs the feature `tls`.
    ///
    /// Without it, `sslmode` and `sslrootcert` of the connection string decide.
    pub fn root_certificate(mut self, path: impl Into<PathBuf>) -> Self {
        self.options.root_certificate = Some(path.into());
        self
    }

    fn target(&self) -> String {
        format!("Postgres {} {}", if self.options.all_of.is_some() { "schema" } else { "table" }, self.options.table)
    }

    fn joined(&mut self) -> Result<&mut Joined> {
        self.joined.as_mut().ok_or_else(|| Error::new(ErrorKind::Stopped, "the Postgres sink is not started"))
    }
}

impl fmt::Debug for PostgresSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not the connection string, which may contain a password.
        f.debug_struct("PostgresSink").field("table", &self.options.table).finish_non_exhaustive()
    }
}

impl<T, M> EncodedSink<T, M> for PostgresSink
where
    Rows: Encode<T, M>,
{
    type Sink = Self;
    type Encoder = Rows;

    fn into_parts(self) -> (Self, Rows) {
        (self, Rows)
    }
}

/// The key fills the columns of the primary key, or those of [`upsert`](PostgresSink::upsert), and fields of the row with their names must
/// equal it. Values of the row that have no name fill the other columns from the left. Remaining columns without a default become null.
impl<K: serde::Serialize, R: serde::Serialize> Mirror<K, R> for PostgresSink {
    type Sink = Self;

    fn into_mirror(mut self) -> Result<(Self, EncodeRow<K, R>)> {
        self.options.is_mirror = true;
        let encode: EncodeRow<K, R> = Box::new(|key, row, is_removed, out| {
            out.is_removal = is_removed;
            Rows.encode(&(key, row), out)
        });
        Ok((self, encode))
    }

    fn copies(&mut self, table: OriginTable) {
        table.origin.expect_mirror(table.table.as_deref());
        self.options.origin = Some(table);
    }
}

/// Each table gets one of its name in the sink's schema. Schema, tables and columns are created if they are missing.
impl MirrorAll for PostgresSink {
    type Sink = Self;

    fn into_mirror_of(mut self, origin: Arc<dyn Origin>) -> Result<(Self, EncodeTexts)> {
        let Options { upsert, columns, optional_columns, .. } = &self.options;
        if upsert.is_some() || !columns.is_empty() || !optional_columns.is_empty() {
            return Err(Error::configuration(
                "`upsert`, `columns` and `optional_columns` are for a single table. Remove them",
            ));
        }
        (self.options.is_mirror, self.options.all_of) = (true, Some(origin));
        Ok((self, Box::new(crate::schema::encode)))
    }
}

impl Sink for PostgresSink {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities {
            has_time_limit: self.options.has_time_limit,
            transaction: self.joined.as_ref().map(|joined| Arc::as_ptr(&joined.group).addr() as u64),
            takes_several_batches: true,
            takes_pieces: true,
            ..SinkCapabilities::default()
        }
    }

    fn describe(&self) -> String {
        let place = self.options.resolve("").map(|found| format!(", {}", place(&found.config))).unwrap_or_default();
        format!("{}{place}", self.target())
    }

    fn encoding(&self) -> Vec<u8> {
        self.target().into_bytes()
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        if self.options.patches && (self.options.upsert.is_none() || self.options.is_mirror) {
            let what = "`patches` needs `upsert`, and does not fit a mirror, whose rows are whole. Remove it";
            return Err(Error::configuration(what));
        }
        self.options.inherited = start.inherited();
        let joined = match &self.joined {
            Some(joined) => joined,
            None => {
                let group = start.shared.get::<Groups>().group(&self.options, start)?;
                self.joined.insert(Joined { name: start.name.clone(), group, generation: 0 })
            }
        };
        joined.group.join(&self.options, start)
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        let joined = self.joined()?;
        let (generation, cursor) = joined.group.fence(&joined.name, joined.generation, start)?;
        joined.generation = generation;
        Ok(cursor)
    }

    fn remember(&self) -> Vec<u8> {
        self.joined.as_ref().and_then(|joined| joined.group.remember(&joined.name)).unwrap_or_default()
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        let joined = self.joined()?;
        joined.group.begin(&joined.name)
    }

    fn idle_until(&self) -> Option<BatchTime> {
        Some(BatchTime::NEVER)
    }

    fn write(&mut self, _: BatchTime, records: Records) -> Result<()> {
        let joined = self.joined()?;
        joined.group.write(&joined.name, &records)
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        let joined = self.joined()?;
        joined.group.prepare(&joined.name, cursor)
    }

    fn commit(&mut self) -> Result<()> {
        let joined = self.joined()?;
        joined.group.commit(&joined.name)
    }

    fn abort(&mut self) -> Result<()> {
        let joined = self.joined()?;
        joined.group.abort(&joined.name)
    }

    fn close(&mut self) {
        if let Some(joined) = self.joined.take() {
            joined.group.close();
        }
    }
}
