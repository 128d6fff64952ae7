//! [`Plans`]: a query in each dialect that its batches need.

use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::common::TableReference;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use millpond::{BatchTime, Result};
use millpond_connector::doubt::Doubts;
use serde::de::DeserializeOwned;

use crate::engine::{self, Dialect, checks, refused, stored};
use crate::query::Query;
use crate::records::Mapping;

/// The place of the doubts of queries on data sets, and the beginning of the names of those on streams.
pub(crate) const PLACE: &str = "sql";

type Named = Vec<(String, Arc<dyn TableProvider>)>;

/// The tables of a query.
pub(crate) struct Catalog {
    pub(crate) tables: Named,
    /// Those that have other rows or columns in [`Dialect::Stored`].
    pub(crate) older: Named,
    pub(crate) memory_limit_bytes: u64,
}

impl Catalog {
    fn state(&self, dialect: Dialect) -> datafusion::error::Result<SessionState> {
        let session = engine::session(engine::config_of(dialect), engine::environment(self.memory_limit_bytes)?);
        for (name, table) in &self.tables {
            let older = self.older.iter().find(|(other, _)| other == name).map_or(table, |(_, older)| older);
            let table = if dialect == Dialect::Stored { stored::untyped(older) } else { table.clone() };
            session.register_table(TableReference::bare(&**name), table)?;
        }
        Ok(session.state())
    }

    /// Returns the plan of a query with the session that runs it, and whether its quotients are in doubt.
    pub(crate) fn plan(&self, sql: &str, dialect: Dialect) -> Result<((SessionState, LogicalPlan), bool)> {
        let planned = engine::plan(async {
            let state = self.state(dialect)?;
            let plan = checks::plan_replayable(&state, sql).await?;
            let (best, is_in_doubt) = dialect.best_for(&plan)?;
            Ok(((if best == dialect { state } else { self.state(best)? }, plan), is_in_doubt))
        });
        planned.map_err(refused)
    }
}

pub(crate) type Prepare = fn(LogicalPlan) -> datafusion::error::Result<LogicalPlan>;
type Convert<U> = Box<dyn Fn(Vec<RecordBatch>) -> Result<Vec<U>> + Send + Sync>;
type Planned<U> = Arc<(Query, Convert<U>)>;

/// What the rows of a result become.
pub(crate) struct Output<U> {
    dialect: fn(&str) -> Dialect,
    prepare: Prepare,
    converter: fn(&Schema) -> Result<Convert<U>>,
}

impl<U: DeserializeOwned + 'static> Output<U> {
    pub(crate) const RECORDS: Self = Output {
        dialect: Dialect::at,
        prepare: Mapping::restore::<U>,
        converter: |result| {
            let mapping = Mapping::new::<U>(result)?;
            Ok(Box::new(move |chunks| mapping.to_records(&chunks)))
        },
    };
}

impl Output<RecordBatch> {
    pub(crate) const CHUNKS: Self = Output {
        dialect: |_| Dialect::Integers,
        prepare: Ok,
        converter: |_| Ok(Box::new(|chunks| Ok(chunks.into_iter().filter(|chunk| chunk.num_rows() > 0).collect()))),
    };
}

pub(crate) struct Plans<U> {
    catalog: Catalog,
    sql: String,
    /// The place of its doubts.
    place: String,
    output: Output<U>,
    made: Mutex<Vec<(Dialect, Planned<U>)>>,
}

impl<U> Plans<U> {
    pub(crate) fn new(catalog: Catalog, sql: &str, place: &str, output: Output<U>) -> Self {
        Plans { catalog, sql: sql.into(), place: place.into(), output, made: Mutex::default() }
    }

    /// Checks the query. Returns the columns of its result, and whether it calls `batch_time()`.
    pub(crate) fn check(&self) -> Result<(SchemaRef, bool)> {
        let (query, _) = &*self.current()?;
        Ok((Arc::new(query.schema().clone()), query.uses_batch_time))
    }

    /// Runs the query. `streams` has the rows of each stream.
    pub(crate) fn run(&self, streams: Vec<Vec<RecordBatch>>, time: BatchTime) -> Result<Vec<U>> {
        let (query, convert) = &*self.current()?;
        Doubts::here().at(&*self.place).run(|| convert(query.run(streams, time)?))
    }

    fn current(&self) -> Result<Planned<U>> {
        let (dialect, mut made) =
            ((self.output.dialect)(&self.place), self.made.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some((_, planned)) = made.iter().find(|(other, _)| *other == dialect) {
            return Ok(planned.clone());
        }
        let planned = dialect.plan(&self.place, |dialect| {
            let ((state, plan), is_in_doubt) = self.catalog.plan(&self.sql, dialect)?;
            let plan = engine::on_large_stack(|| (self.output.prepare)(plan)).map_err(refused)?;
            let query = Query::new(state, plan, self.catalog.memory_limit_bytes)?;
            let convert = (self.output.converter)(query.schema())?;
            Ok((Arc::new((query, convert)), is_in_doubt))
        })?;
        made.push((dialect, planned.clone()));
        Ok(planned)
    }
}
