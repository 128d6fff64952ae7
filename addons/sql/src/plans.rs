//! [`Planned`]: a query that is planned once, and runs for each batch.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{TableReference, plan_err};
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use millpond::{BatchTime, Result};
use serde::de::DeserializeOwned;

use crate::engine::{self, checks, refused};
use crate::query::Query;
use crate::records::Mapping;

/// The beginning of the names of queries on streams.
pub(crate) const PLACE: &str = "sql";

/// A column of a file whose numbers or dates need a setting.
#[derive(Clone)]
pub(crate) struct Unparsed {
    pub(crate) table: String,
    pub(crate) column: String,
    pub(crate) error: Box<str>,
}

/// The tables of a query.
pub(crate) struct Catalog {
    pub(crate) tables: Vec<(String, Arc<dyn TableProvider>)>,
    pub(crate) unparsed: Vec<Unparsed>,
    pub(crate) memory_limit_bytes: u64,
}

impl Catalog {
    /// Returns the plan of a query with the session that runs it.
    pub(crate) fn plan(&self, sql: &str) -> Result<(SessionState, LogicalPlan)> {
        let planned = engine::plan(async {
            let session = engine::session(engine::config(), engine::environment(self.memory_limit_bytes)?);
            for (name, table) in &self.tables {
                session.register_table(TableReference::bare(&**name), table.clone())?;
            }
            let state = session.state();
            let plan = checks::plan_replayable(&state, sql).await?;
            if !self.unparsed.is_empty() {
                // Only then do the scans have just the columns that the query reads.
                state.optimize(&plan)?.apply_with_subqueries(|node| self.refuse_unparsed(node))?;
            }
            Ok((state, plan))
        });
        planned.map_err(refused)
    }

    fn refuse_unparsed(&self, node: &LogicalPlan) -> datafusion::error::Result<TreeNodeRecursion> {
        let LogicalPlan::TableScan(scan) = node else { return Ok(TreeNodeRecursion::Continue) };
        let is_read = |unparsed: &&Unparsed| {
            [&unparsed.table, crate::files::PART].contains(&scan.table_name.table())
                && scan.projected_schema.has_column_with_unqualified_name(&unparsed.column)
        };
        match self.unparsed.iter().find(is_read) {
            Some(unparsed) => plan_err!("table `{}`: {}", unparsed.table, unparsed.error),
            None => Ok(TreeNodeRecursion::Continue),
        }
    }
}

pub(crate) type Prepare = fn(LogicalPlan) -> datafusion::error::Result<LogicalPlan>;
type Convert<U> = Box<dyn Fn(Vec<RecordBatch>) -> Result<Vec<U>> + Send + Sync>;

/// What the rows of a result become.
pub(crate) struct Output<U> {
    prepare: Prepare,
    converter: fn(&Schema) -> Result<Convert<U>>,
}

impl<U: DeserializeOwned + 'static> Output<U> {
    pub(crate) const RECORDS: Self = Output {
        prepare: Mapping::restore::<U>,
        converter: |result| {
            let mapping = Mapping::new::<U>(result)?;
            Ok(Box::new(move |chunks| mapping.to_records(&chunks)))
        },
    };
}

impl Output<RecordBatch> {
    pub(crate) const CHUNKS: Self = Output {
        prepare: Ok,
        converter: |_| Ok(Box::new(|chunks| Ok(chunks.into_iter().filter(|chunk| chunk.num_rows() > 0).collect()))),
    };
}

pub(crate) struct Planned<U> {
    pub(crate) query: Query,
    convert: Convert<U>,
}

impl<U> Planned<U> {
    pub(crate) fn new(catalog: &Catalog, sql: &str, output: Output<U>) -> Result<Self> {
        let (state, plan) = catalog.plan(sql)?;
        let plan = engine::on_large_stack(|| (output.prepare)(plan)).map_err(refused)?;
        let query = Query::new(state, plan, catalog.memory_limit_bytes)?;
        Ok(Planned { convert: (output.converter)(query.schema())?, query })
    }

    /// Runs the query. `streams` has the rows of each stream.
    pub(crate) fn run(&self, streams: Vec<Vec<RecordBatch>>, time: BatchTime) -> Result<Vec<U>> {
        (self.convert)(self.query.run(streams, time)?)
    }
}
