//! What a plan over state needs beyond that of a pipeline.

use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;

use crate::engine::{checks, stored};

/// Plans a query. A value that only passes through it is shown as it is stored, except for the bytes of a UUID.
pub(super) async fn plan(session: &SessionState, sql: &str) -> Result<LogicalPlan> {
    stored::restore(checks::plan_ad_hoc(session, sql).await?, &|_, stored| !has_bytes(stored))
}

fn has_bytes(of: &DataType) -> bool {
    match of {
        DataType::List(part) | DataType::Map(part, _) => has_bytes(part.data_type()),
        DataType::Struct(parts) => parts.iter().any(|part| has_bytes(part.data_type())),
        _ => *of == DataType::Binary,
    }
}

/// Returns a plan whose columns have the types of the result, as far as they are known without its parameters.
pub(super) fn described(plan: LogicalPlan, session: SessionState) -> LogicalPlan {
    let analyzed = session.analyzer().execute_and_check(plan.clone(), session.config_options(), |_, _| ());
    analyzed.ok().filter(|analyzed| analyzed.schema() != plan.schema()).unwrap_or(plan)
}
