//! A query that is planned once, and run for each batch.

use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use millpond::{BatchTime, Result};

use crate::engine::{self, Contents, checks};
use crate::records;

/// Number of runs after which the operators are created again from the optimized plan. Some add metrics in each run, and
/// never drop them.
const RUNS_PER_PLAN: u32 = 1000;
/// Maximum number of characters of a query in a message.
const SHOWN_CHARACTERS: usize = 200;

type Operators = Arc<dyn ExecutionPlan>;

pub(crate) struct Query {
    state: SessionState,
    optimized: LogicalPlan,
    /// The operators, and how often they have run. A run takes them out, because a speculative attempt cannot share them.
    idle: Mutex<Option<(Operators, u32)>>,
    memory_limit_bytes: u64,
    pub(crate) uses_batch_time: bool,
}

impl Query {
    pub(crate) fn new(state: SessionState, plan: LogicalPlan, memory_limit_bytes: u64) -> Result<Self> {
        let planned = engine::plan(async move {
            let (optimized, uses_batch_time) = (state.optimize(&plan)?, checks::uses_batch_time(&plan)?);
            let operators = state.query_planner().create_physical_plan(&optimized, &state).await?;
            Ok(Query { state, optimized, idle: Mutex::new(Some((operators, 0))), memory_limit_bytes, uses_batch_time })
        });
        planned.map_err(engine::refused)
    }

    pub(crate) fn schema(&self) -> &Schema {
        self.optimized.schema().as_arrow()
    }

    /// Runs the query. `streams` has the rows of each stream.
    pub(crate) fn run(&self, streams: Vec<Vec<RecordBatch>>, time: BatchTime) -> Result<Vec<RecordBatch>> {
        let streams = streams.into_iter().map(records::even).collect::<Result<Vec<_>>>()?;
        let contents = Contents(Box::new(move |table| {
            let chunks = futures::stream::iter(streams[table.origin].clone().into_iter().map(Ok));
            Box::pin(RecordBatchStreamAdapter::new(table.schema.clone(), chunks))
        }));
        self.execute(contents, time).map_err(engine::failed)
    }

    fn execute(&self, contents: Contents, time: BatchTime) -> datafusion::error::Result<Vec<RecordBatch>> {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).take();
        let create = || engine::plan(self.state.query_planner().create_physical_plan(&self.optimized, &self.state));
        let (operators, runs) = match idle {
            Some(idle @ (_, ..RUNS_PER_PLAN)) => idle,
            // Planning needs a thread. If the system has none now, the batch need not fail.
            Some((old, _)) => (create().unwrap_or(old), 0),
            None => (create()?, 0),
        };
        let task = engine::task(&self.state, contents, self.memory_limit_bytes);
        let result = engine::block_on(time, engine::collect(operators.clone(), task))?;
        *self.idle.lock().unwrap_or_else(PoisonError::into_inner) = Some((reset_plan_states(operators)?, runs + 1));
        Ok(result)
    }
}

/// Names a query in messages.
pub(crate) fn label(sql: &str) -> String {
    let line = sql.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(SHOWN_CHARACTERS) {
        Some((end, _)) => format!("query `{} ...`", &line[..end]),
        None => format!("query `{line}`"),
    }
}
