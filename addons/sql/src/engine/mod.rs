//! DataFusion as Millpond runs it: one partition, one thread, bounded memory, and no silent overflow.
//!
//! A query passes `checks`, `syntax`, `names`, `uniqueness` and `using` on its way to a plan. The analyzer then rewrites expressions (`stored`, `coercion`,
//! `overflow`, `frames`), and `optimizer` adds `correlated`, `sets` and `guards`. `table` and
//! `batch_time` pass the input of one run to a plan that was made before.

mod as_written;
mod average;
mod batch_time;
pub(crate) mod calls;
pub(crate) mod checks;
mod clauses;
mod coercion;
mod column_lists;
mod correlated;
mod decimal;
mod extremes;
mod fractions;
mod frames;
mod functions;
mod grammar;
pub(crate) mod guards;
mod in_order;
mod json;
mod keys;
mod names;
mod numbers;
mod optimizer;
mod overflow;
mod percentile;
mod scope;
pub(crate) mod sets;
pub(crate) mod stored;
mod sum;
mod syntax;
mod table;
mod times;
pub mod types;
mod uniqueness;
mod using;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::SchemaError;
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryPool};
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SessionState, SessionStateBuilder, TaskContext};
use datafusion::optimizer::Analyzer;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::prelude::{SessionConfig, SessionContext};
use futures::StreamExt;
use millpond::{BatchTime, Error, ErrorKind};

pub(crate) use table::{Contents, Table};

/// Number of rows that operators handle at once.
pub(crate) const CHUNK_ROWS: usize = 8192;
pub(crate) const DEFAULT_MEMORY_LIMIT_BYTES: u64 = 512 << 20;
/// The planner recurses once per operator of an expression. Only the pages that it touches cost memory.
pub(crate) const PLANNER_STACK_BYTES: usize = 256 << 20;

/// Returns the settings that all sessions share.
pub(crate) fn config() -> SessionConfig {
    let mut config = SessionConfig::new().with_target_partitions(1).with_batch_size(CHUNK_ROWS);
    let options = config.options_mut();
    options.sql_parser.enable_ident_normalization = false;
    // A dynamic filter would keep the bounds of one batch for the next.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    // For `using`.
    options.sql_parser.collect_spans = true;
    // It loses the groups whose values are all null.
    options.optimizer.enable_topk_aggregation = false;
    // It confuses a struct with a computed one of the same name.
    options.optimizer.enable_leaf_expression_pushdown = false;
    // `optimizer` repeats the rules itself.
    options.optimizer.max_passes = 1;
    // It also compares the mark of UUIDs, which only planning needs.
    options.execution.skip_physical_aggregate_schema_check = true;
    config
}

/// Returns an environment that never spills to disk.
pub(crate) fn environment(memory_limit_bytes: u64) -> Result<Arc<RuntimeEnv>> {
    let no_disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
    RuntimeEnvBuilder::new().with_disk_manager_builder(no_disk).with_memory_pool(pool(memory_limit_bytes)).build_arc()
}

fn pool(limit_bytes: u64) -> Arc<dyn MemoryPool> {
    Arc::new(GreedyMemoryPool::new(usize::try_from(limit_bytes).unwrap_or(usize::MAX)))
}

pub(crate) fn session(config: SessionConfig, environment: Arc<RuntimeEnv>) -> SessionContext {
    let mut rules = PhysicalOptimizer::new().rules;
    rules.insert(0, Arc::new(in_order::ReadInOrder));
    let mut state = SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(environment)
        .with_default_features()
        .with_analyzer_rule(Arc::new(overflow::FailOnOverflow))
        .with_physical_optimizer_rules(rules);
    state.expr_planners().get_or_insert_default().insert(0, Arc::new(syntax::Planner));
    state
        .scalar_functions()
        .get_or_insert_default()
        .extend([calls::Call::AsText, calls::Call::Untyped, calls::Call::Apart].map(|call| Arc::new(call.into())));
    state.scalar_functions().get_or_insert_default().extend(as_written::functions());
    state.aggregate_functions().get_or_insert_default().push(Arc::new(percentile::Percentile::default().into()));
    let mut analyzer = Analyzer::new().rules;
    // The last rule is DataFusion's own coercion.
    analyzer.insert(analyzer.len() - 1, Arc::new(stored::CastStored));
    analyzer.insert(analyzer.len() - 1, Arc::new(coercion::ChooseTypes));
    analyzer.push(Arc::new(fractions::RoundOnce));
    state = state
        .with_type_planner(Arc::new(syntax::Planner))
        .with_relation_planners(vec![
            Arc::new(column_lists::ColumnLists),
            Arc::new(uniqueness::Enclosed),
            Arc::new(clauses::OnlyInViews),
        ])
        .with_analyzer_rules(analyzer)
        .with_analyzer_rule(Arc::new(frames::OwnFrames))
        .with_optimizer_rules(optimizer::rules());
    let context = SessionContext::new_with_state(state.build());
    context.register_udf(batch_time::function());
    context.register_udf(Arc::unwrap_or_clone(datafusion::functions::math::signum()).with_aliases(["sign"]));
    json::functions().into_iter().for_each(|function| context.register_udf(function));
    context
}

/// Returns the context of one run, which has a memory pool of its own.
pub(crate) fn task(state: &SessionState, contents: Contents, memory_limit_bytes: u64) -> Arc<TaskContext> {
    let config = state.config().clone().with_extension(Arc::new(contents));
    let environment = RuntimeEnv { memory_pool: pool(memory_limit_bytes), ..RuntimeEnv::clone(state.runtime_env()) };
    // A physical plan holds its functions, and copying the registries would take longer than a small batch.
    let (scalar, higher_order, aggregate, window) = (HashMap::new(), HashMap::new(), HashMap::new(), HashMap::new());
    Arc::new(TaskContext::new(None, String::new(), config, scalar, higher_order, aggregate, window, environment.into()))
}

/// Runs a plan to its end. The result counts against the memory limit.
pub(crate) async fn collect(plan: Arc<dyn ExecutionPlan>, task: Arc<TaskContext>) -> Result<Vec<RecordBatch>> {
    let memory = MemoryConsumer::new("the result").register(task.memory_pool());
    let (mut stream, mut chunks) = (execute_stream(plan, task)?, Vec::new());
    while let Some(chunk) = stream.next().await.transpose()? {
        for column in chunk.columns() {
            memory.try_grow(column.to_data().get_slice_memory_size()?)?;
        }
        chunks.push(chunk);
    }
    Ok(chunks)
}

/// Runs `work` on this thread, with `time` as `batch_time()`. Its runtime ends with it, so nothing outlives the call.
pub(crate) fn block_on<T: Send>(time: BatchTime, work: impl Future<Output = Result<T>> + Send) -> Result<T> {
    let run = move || {
        batch_time::set(time);
        tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(work)
    };
    // A thread of another runtime cannot run ours.
    if tokio::runtime::Handle::try_current().is_ok() { on_large_stack(run) } else { run() }
}

/// Like [`block_on`], for work that makes a plan.
pub(crate) fn plan<T: Send>(work: impl Future<Output = Result<T>> + Send) -> Result<T> {
    on_large_stack(|| block_on(BatchTime::from_ms(0), work))
}

pub(crate) fn on_large_stack<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("sql".into()).stack_size(PLANNER_STACK_BYTES);
        let panicked = |_| Err(DataFusionError::Execution("DataFusion panicked".into()));
        thread.spawn_scoped(scope, work)?.join().unwrap_or_else(panicked)
    })
}

/// Converts an error of planning.
pub(crate) fn refused(error: DataFusionError) -> Error {
    convert(ErrorKind::Configuration, &error)
}

/// Converts an error of a run.
pub(crate) fn failed(error: impl Into<DataFusionError>) -> Error {
    convert(ErrorKind::Program, &error.into())
}

fn convert(kind: ErrorKind, error: &DataFusionError) -> Error {
    let message = match error.find_root() {
        DataFusionError::ResourcesExhausted(detail) => {
            format!("the query needs more than its memory limit. Raise the limit, or read fewer rows ({detail})")
        }
        DataFusionError::Plan(message) | DataFusionError::Execution(message) => message.clone(),
        // DataFusion advises a setting that programs cannot reach.
        DataFusionError::SchemaError(error, _) => match &**error {
            SchemaError::FieldNotFound { field, valid_fields } => {
                let known = BTreeSet::from_iter(valid_fields.iter().map(|column| column.quoted_flat_name()));
                format!(
                    "No field named {}. The columns here are [{}]",
                    field.quoted_flat_name(),
                    Vec::from_iter(known).join(", ")
                )
            }
            other => other.to_string(),
        },
        DataFusionError::NotImplemented(what) if what.contains("expression OuterReferenceColumn") => {
            "a column of another table cannot be used here. Write `unnest(…)` after `select`, or use a join".into()
        }
        other => other.strip_backtrace(),
    };
    Error::new(kind, message)
}

/// Passes an error of Millpond through DataFusion.
pub(crate) fn external(error: Error) -> DataFusionError {
    DataFusionError::Execution(error.to_string())
}
