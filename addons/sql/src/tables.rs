//! [`Tables`]: streams, data sets and files under the names that a query uses.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use datafusion::prelude::{DataFrame, SessionContext};
use millpond::extend::FileRecords;
use millpond::extend::hash;
use millpond::source::{Csv, Json};
use millpond::{BatchTime, DStream, Error, Rdd, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{self, Table, failed, refused, stored};
use crate::files::{self, Provider};
use crate::plans::{Catalog, Output, PLACE, Planned, Unparsed};
use crate::query::label;
use crate::records::{self, Input};
use millpond::extend::GraphPacing;

/// Rows with the number of their stream.
type Chunks<'g> = DStream<'g, (usize, RecordBatch)>;

/// A plausible batch time for the trial on an empty batch. It is fixed, so that every start decides alike.
const TRIAL_TIME_MS: u64 = 1_800_000_000_001;

/// The tables of a query that reads several streams, data sets or files.
///
/// ```
/// use millpond::prelude::*;
/// use millpond_sql::Tables;
///
/// fn by_owner<'g>(orders: DStream<'g, (String, i64)>) -> millpond::Result<DStream<'g, (String, i64)>> {
///     Tables::new()
///         .stream("orders", orders.window("last-minute", minutes(1), seconds(10)))?
///         .csv("cards", "cards.csv")?
///         .query("select owner, sum(cents) from orders as o(card, cents) join cards using (card) group by owner")
/// }
/// ```
#[must_use = "tables do nothing before `query` or `dataframe`"]
pub struct Tables<'g> {
    /// Each with its stored columns, and their SQL types.
    streams: Vec<(Table, SchemaRef, Chunks<'g>)>,
    data_sets: Vec<(String, Arc<dyn TableProvider>)>,
    unparsed: Vec<Unparsed>,
    memory_limit_bytes: u64,
}

impl Default for Tables<'_> {
    fn default() -> Self {
        Tables {
            streams: Vec::new(),
            data_sets: Vec::new(),
            unparsed: Vec::new(),
            memory_limit_bytes: engine::DEFAULT_MEMORY_LIMIT_BYTES,
        }
    }
}

impl fmt::Debug for Tables<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let streams = self.streams.iter().map(|(table, ..)| &table.name);
        f.debug_list().entries(streams).entries(self.data_sets.iter().map(|(name, _)| name)).finish()
    }
}

impl<'g> Tables<'g> {
    /// Creates an empty set of tables.
    pub fn new() -> Self {
        Tables::default()
    }

    /// Maximum memory for the groups, joins, sorts and result of one run. A run that needs more fails. Default: 512 MiB.
    pub fn memory_limit_bytes(self, bytes: u64) -> Self {
        Tables { memory_limit_bytes: bytes, ..self }
    }

    /// Adds a table with the records of a stream's current batch. For a window, these are all records in the window. All
    /// streams of a query must have the same slide.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if a part of `T` has no column type.
    pub fn stream<T>(self, name: &str, stream: DStream<'g, T>) -> Result<Self>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        let input = Input::of::<T>()?;
        let (typed, stored) = (input.schema(), input.stored.schema());
        let chunks = stream.try_map_chunks(move |records| records::to_chunks(&input.stored, &records));
        Ok(self.arrow_stream_as(name, stored, typed, chunks))
    }

    fn arrow_stream_as(
        mut self,
        name: &str,
        schema: SchemaRef,
        typed: SchemaRef,
        chunks: DStream<'g, RecordBatch>,
    ) -> Self {
        let origin = self.streams.len();
        let table = Table { origin, name: name.into(), schema, projection: None };
        self.streams.push((table, typed, chunks.map(move |chunk| (origin, chunk))));
        self
    }

    /// Adds a table with the records of an `Rdd`, which is computed now and kept in memory.
    ///
    /// # Errors
    /// Like [`stream`](Self::stream), and errors of computing the `Rdd`.
    pub fn data_set<T>(mut self, name: &str, rdd: &Rdd<'_, T>) -> Result<Self>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        let input = Input::of::<T>()?;
        let chunks = records::even(records::chunks_of(input.stored.clone(), rdd.clone()).collect()?)?;
        self.data_sets.push((name.into(), in_memory(name, input.stored.schema(), &input.schema(), chunks)?));
        Ok(self)
    }

    /// States the default: numbers such as 2.50 in CSV and JSON files are decimals. For floats, use `csv_as` or `json_as`.
    pub fn decimals(self) -> Self {
        self
    }

    /// Adds a CSV file with a header, or all `*.csv` files of a directory, whose columns may have any order. All rows
    /// determine the types. A column with leading zeros is text.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if there is no such file, or if it has another format.
    pub fn csv(self, name: &str, path: impl AsRef<Path>) -> Result<Self> {
        self.csv_with(name, path, Csv::new())
    }

    /// Like [`csv`](Self::csv), with settings for files that are ambiguous.
    ///
    /// ```no_run
    /// use millpond::source::{Csv, DecimalMark};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Card {
    ///     number: String,
    /// }
    ///
    /// let tables = millpond_sql::Tables::new()
    ///     .csv_with("rates", "rates.csv", Csv::new().decimal_mark(DecimalMark::Comma))?
    ///     .csv_as::<Card>("cards", "cards.csv", Csv::new())?
    ///     .json_as::<Card>("stolen", "stolen.json")?;
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Like [`csv`](Self::csv).
    pub fn csv_with(self, name: &str, path: impl AsRef<Path>, csv: Csv) -> Result<Self> {
        let mut columns = Vec::new();
        let mut tables = self.files(name, path.as_ref(), "csv", |found| files::csv::table(found, csv, &mut columns))?;
        tables.unparsed.extend(columns.into_iter().map(|(column, error)| Unparsed {
            table: name.into(),
            column,
            error,
        }));
        Ok(tables)
    }

    /// Like [`csv_with`](Self::csv_with), with the fields of `T` as the columns.
    ///
    /// # Errors
    /// Like [`csv`](Self::csv) and [`stream`](Self::stream). A row that is no `T` fails the query.
    pub fn csv_as<T>(self, name: &str, path: impl AsRef<Path>, csv: Csv) -> Result<Self>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        let open = move |file: &Path| FileRecords::<T>::csv(file, csv.clone());
        self.files(name, path.as_ref(), "csv", move |found| files::typed(found, open))
    }

    /// Adds a file with JSON objects or an array of them, or all `*.json`, `*.jsonl` and `*.ndjson` files of a directory.
    /// All rows determine the types.
    ///
    /// # Errors
    /// Like [`csv`](Self::csv).
    pub fn json(self, name: &str, path: impl AsRef<Path>) -> Result<Self> {
        self.files(name, path.as_ref(), "json", files::json::table)
    }

    /// Like [`json`](Self::json), with the fields of `T` as the columns.
    ///
    /// # Errors
    /// Like [`csv_as`](Self::csv_as).
    pub fn json_as<T>(self, name: &str, path: impl AsRef<Path>) -> Result<Self>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        let open = |file: &Path| FileRecords::json::<T>(file, Json::<T>::default());
        self.files(name, path.as_ref(), "json", move |found| files::typed(found, open))
    }

    /// Adds a Parquet file, all `*.parquet` files of a directory, or the newest version of a Delta table.
    ///
    /// # Errors
    /// Like [`csv`](Self::csv).
    pub fn parquet(self, name: &str, path: impl AsRef<Path>) -> Result<Self> {
        let session = self.session()?;
        self.files(name, path.as_ref(), "parquet", move |found| files::parquet(&session, found))
    }

    fn files(
        mut self,
        name: &str,
        path: &Path,
        extension: &str,
        read: impl FnOnce(files::Listing) -> Result<Provider>,
    ) -> Result<Self> {
        let at = |error: Error| error.context(format!("table `{name}` from {}", path.display()));
        let table = files::find(path, extension).and_then(|found| (!found.is_empty()).then(|| read(found)).transpose());
        let table = table.map_err(at)?.filter(|table| !table.schema().fields().is_empty());
        let table = table.ok_or_else(|| at(Error::configuration("there is no file of this format with any column")))?;
        self.data_sets.push((name.into(), table));
        Ok(self)
    }

    /// Plans a query, and returns the stream of its results. Files are read now, and kept in memory.
    ///
    /// The checkpoint records the query and a hash of each data set. If one of them has changed
    /// while batches must be replayed, the start is refused.
    ///
    /// # Errors
    /// Like [`Sql::sql`](crate::Sql::sql). Also fails if no table is a stream, or if two have the same name.
    pub fn query<U: DeserializeOwned + Send + 'static>(self, sql: &str) -> Result<DStream<'g, U>> {
        self.stream_of(sql, Output::RECORDS).map(|(.., records)| records).map_err(|error| error.context(label(sql)))
    }

    fn stream_of<U: Send + 'static>(self, sql: &str, output: Output<U>) -> Result<(SchemaRef, Vec<U>, DStream<'g, U>)> {
        let Some(graph) = self.streams.first().map(|(.., stream)| stream.graph()) else {
            return Err(Error::configuration("no table is a stream. Call `dataframe` to query data sets alone"));
        };
        let ((catalog, description), name, count) = (self.load(sql)?, graph.unused_name(PLACE), self.streams.len());
        let planned = Planned::new(&catalog, sql, output)?;
        let (schema, uses_batch_time) = (Arc::new(planned.query.schema().clone()), planned.query.uses_batch_time);
        let chunks = graph.union(self.streams.into_iter().map(|(.., chunks)| chunks)).named(&name, &description);
        let run = move |chunks: Vec<(usize, RecordBatch)>, time| {
            let mut streams = vec![Vec::new(); count];
            chunks.into_iter().for_each(|(origin, chunk)| streams[origin].push(chunk));
            planned.run(streams, time)
        };
        // All empty batches have the same result, unless the query asks for the time.
        let of_empty = |error: Error| Error::configuration(format!("it fails for an empty batch: {error}"));
        let trial = run(Vec::new(), BatchTime::from_ms(TRIAL_TIME_MS)).map_err(of_empty)?;
        let needs_every_batch = !trial.is_empty() || uses_batch_time;
        if needs_every_batch {
            chunks.graph().needs_every_batch();
        }
        let label = label(sql);
        let results = graph.for_records_only(|| {
            chunks.try_map_batch(move |chunks, time| match needs_every_batch || !chunks.is_empty() {
                true => run(chunks, time).map_err(|error| error.context(&label)),
                false => Ok(Vec::new()),
            })
        });
        Ok((schema, trial, results))
    }

    /// Reads the data sets. Returns all tables, and the entry for the fingerprint.
    fn load(&self, sql: &str) -> Result<(Catalog, String)> {
        let session = self.session()?;
        let text = hash::key_hash(sql.as_bytes());
        let mut description = format!("{} ({text:016x}), DataFusion", label(sql));
        let mut catalog = self.catalog(Vec::new());
        for (name, table) in &self.data_sets {
            let (table, identity) = load(&session, name, table)?;
            description += &format!(", table {name} with {identity}");
            catalog.tables.push((name.clone(), table));
        }
        for (table, typed, _) in &self.streams {
            description += &format!(", stream {}", table.name);
            catalog.tables.push((
                table.name.clone(),
                stored::typed(&table.name, Arc::new(table.clone()), typed).map_err(refused)?,
            ));
        }
        Ok((catalog, description))
    }

    fn catalog(&self, tables: Vec<(String, Provider)>) -> Catalog {
        Catalog { tables, unparsed: self.unparsed.clone(), memory_limit_bytes: self.memory_limit_bytes }
    }

    /// Plans a query over data sets and files. [`to_rdd`](crate::ToRdd::to_rdd) runs it. Files are read in pieces then, so they
    /// can be larger than memory.
    ///
    /// ```
    /// use millpond_sql::{Tables, ToRdd};
    ///
    /// let batch = millpond::BatchContext::new();
    /// let tables = Tables::new().data_set("numbers", &batch.parallelize([1_i64, 2, 3], 2))?;
    /// let pairs = tables.dataframe("select count(*) from numbers a join numbers b on a.value < b.value")?;
    /// assert_eq!(pairs.to_rdd::<i64>(&batch)?.collect()?, [3]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if the query is invalid or not deterministic, or if a table is a
    /// stream.
    pub fn dataframe(&self, sql: &str) -> Result<DataFrame> {
        if let Some((table, ..)) = self.streams.first() {
            return Err(Error::configuration(format!("`{}` is a stream. Call `query` to read it", table.name)));
        }
        let planned = self.catalog(self.data_sets.clone()).plan(sql);
        let (state, plan) = planned.map_err(|error| error.context(label(sql)))?;
        Ok(DataFrame::new(state, plan))
    }

    pub(crate) fn session(&self) -> Result<SessionContext> {
        Ok(engine::session(engine::config(), engine::environment(self.memory_limit_bytes).map_err(refused)?))
    }
}

/// Methods of `Tables` for extensions.
#[easy_ext::ext(ArrowTables)]
impl<'g> Tables<'g> {
    /// Like [`stream`](Self::stream), for rows that are columns already.
    pub fn arrow_stream(self, name: &str, schema: SchemaRef, chunks: DStream<'g, RecordBatch>) -> Self {
        self.arrow_stream_as(name, schema.clone(), schema, chunks)
    }

    /// Like [`data_set`](Self::data_set), for rows that are columns already.
    pub fn arrow_data_set(mut self, name: &str, schema: SchemaRef, chunks: Vec<RecordBatch>) -> Result<Tables<'g>> {
        self.data_sets.push((name.into(), in_memory(name, schema.clone(), &schema, records::even(chunks)?)?));
        Ok(self)
    }

    /// Like [`query`](Self::query), with the result as columns. Also returns the result for an empty batch.
    pub fn arrow_query(self, sql: &str) -> Result<(SchemaRef, Vec<RecordBatch>, DStream<'g, RecordBatch>)> {
        self.stream_of(sql, Output::CHUNKS).map_err(|error| error.context(label(sql)))
    }
}

/// Returns a table in memory, and the identity of its rows.
fn load(session: &SessionContext, name: &str, table: &Provider) -> Result<(Provider, String)> {
    let rows = stored::untyped(table);
    let chunks = engine::plan(async {
        engine::collect(session.read_table(rows.clone())?.create_physical_plan().await?, session.task_ctx()).await
    });
    let chunks = chunks.map_err(|error| refused(error).context(format!("table `{name}`")))?;
    let identity = records::identity(&chunks)?;
    Ok((in_memory(name, rows.schema(), &table.schema(), chunks)?, identity))
}

fn in_memory(name: &str, schema: SchemaRef, typed: &Schema, chunks: Vec<RecordBatch>) -> Result<Provider> {
    MemTable::try_new(schema, vec![chunks]).and_then(|rows| stored::typed(name, Arc::new(rows), typed)).map_err(failed)
}
