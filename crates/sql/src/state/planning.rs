//! What a plan over state needs beyond that of a pipeline.

use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use millpond_connector::doubt::{Doubt, Doubts};

use crate::engine::{self, Dialect, checks, stored};
use crate::plans::PLACE;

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

/// Returns the session for a plan. It has no edition, so the quotient of a `u64` keeps its fraction.
pub(super) fn session_for(plan: &LogicalPlan, session: SessionState) -> SessionState {
    let Ok((dialect, true)) = Dialect::Typed.best_for(plan) else { return session };
    Doubts::here().at(PLACE).note(Doubt::DECIMAL_QUOTIENT, 1, "a quotient of integers has a fraction");
    let other = engine::session(engine::config_of(dialect), session.runtime_env().clone()).state();
    // Later rules stay: the one that rounds once, and those that the program has added.
    let own = session.analyzer().rules.iter().skip(other.analyzer().rules.len());
    let rules = other.analyzer().rules.iter().chain(own).cloned().collect();
    SessionStateBuilder::new_from_existing(session).with_analyzer_rules(rules).build()
}

/// Returns a plan whose columns have the types of the result, as far as they are known without its parameters.
pub(super) fn described(plan: LogicalPlan, session: SessionState) -> LogicalPlan {
    let session = session_for(&plan, session);
    let analyzed = session.analyzer().execute_and_check(plan.clone(), session.config_options(), |_, _| ());
    analyzed.ok().filter(|analyzed| analyzed.schema() != plan.schema()).unwrap_or(plan)
}
