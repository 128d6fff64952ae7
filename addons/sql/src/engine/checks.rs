//! Refuses queries that write, that are too large to plan, or whose result does not follow from
//! their input.

use std::ops::ControlFlow;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{SchemaError, plan_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan, ScalarUDF, Volatility};
use datafusion::prelude::SQLOptions;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};
use futures::TryFutureExt;

use super::calls::Call;
use super::{batch_time, names, syntax, types, using};

/// Maximum number of words and operators in a query. It bounds the planner's recursion: a stack overflow ends the process.
const MAX_TOKENS: usize = 4000;
/// Maximum length that a function such as `repeat` may be asked for in a query over state.
const MAX_GENERATED: u64 = 1000;
const MAX_QUERY_BYTES: usize = 1 << 20;
/// Maximum number of columns in a `cube`. Each one doubles the plan.
const MAX_CUBE_COLUMNS: usize = 12;
/// Maximum depth of an expression in a pipeline, where it is evaluated on the ordinary stack of a task.
const MAX_DEPTH: usize = 100;
/// Maximum number of names that a query writes in another letter case.
const MAX_RESPELLED: usize = 200;

pub(crate) fn size(sql: &str) -> Result<()> {
    if sql.len() > MAX_QUERY_BYTES {
        return plan_err!("the query has {} bytes, the limit is {MAX_QUERY_BYTES}", sql.len());
    }
    let weight = |token: &Token| match token {
        Token::Whitespace(_) | Token::Comma | Token::Number(..) => 0,
        // `arrow_cast` parses a nested type from a text.
        Token::SingleQuotedString(text) => text.matches('(').count(),
        other => other.to_string().matches('(').count().max(1),
    };
    match Tokenizer::new(&GenericDialect, sql).tokenize().map(|tokens| tokens.iter().map(weight).sum::<usize>()) {
        Ok(0..=MAX_TOKENS) => Ok(()),
        Ok(count) => plan_err!("the query has {count} words and operators, the limit is {MAX_TOKENS}"),
        Err(error) => plan_err!("{error}"),
    }
}

/// Checks a call, given the name that the query uses.
type CheckCall = fn(&str, &ScalarUDF, &ast::FunctionArguments) -> Result<()>;

/// Parses a query, and checks its calls. The plan is too late for that: planning evaluates the arguments of table functions.
fn parse(
    state: &SessionState,
    sql: &str,
    check_call: CheckCall,
    has_twins: bool,
) -> Result<(Statement, using::Written)> {
    size(sql)?;
    let mut statement = state.sql_to_statement(sql, &state.config_options().sql_parser.dialect)?;
    super::json::rewrite(&mut statement);
    let check = |expression: &ast::Expr| match expression {
        ast::Expr::Function(call) => {
            let name = call.name.to_string().trim_matches(['"', '`']).to_lowercase();
            let Some(function) = state.scalar_functions().get(&name) else { return Ok(()) };
            if call.filter.is_some() || call.over.is_some() {
                return plan_err!("`{name}` takes no `filter` and no `over`. Write them directly after the aggregate");
            }
            check_call(&name, function, &call.args)
        }
        ast::Expr::Cube(columns) if columns.len() > MAX_CUBE_COLUMNS => {
            plan_err!("a cube of more than {MAX_CUBE_COLUMNS} columns could exceed the memory limit")
        }
        _ => Ok(()),
    };
    let mut inner = &mut statement;
    while let Statement::Explain(explain) = inner {
        inner = &mut explain.statement;
    }
    let Statement::Statement(parsed) = inner else { return plan_err!("only queries are allowed") };
    let visit = |expression: &ast::Expr| check(expression).map_or_else(ControlFlow::Break, ControlFlow::Continue);
    ast::visit_expressions(&**parsed, visit).break_value().map_or(Ok(()), Err)?;
    super::grammar::mend(parsed)?;
    let written = using::prepare(parsed, state.aggregate_functions().keys().cloned().collect());
    syntax::prepare(parsed);
    if has_twins {
        syntax::tell_casts_apart(parsed);
    }
    syntax::hand_over_signs(parsed);
    Ok((statement, written))
}

async fn plan(state: &SessionState, sql: &str, check_call: CheckCall) -> Result<LogicalPlan> {
    let (mut tried, mut has_twins) = (vec![sql.to_owned()], false);
    loop {
        let sql = &tried[tried.len() - 1];
        let (statement, written) = parse(state, sql, check_call, has_twins)?;
        // A query may select a column that only depends on the keys of its `group by`.
        let enclosed = state.statement_to_plan(super::uniqueness::enclose(statement.clone()));
        let error = match enclosed.or_else(|_| state.statement_to_plan(statement)).await {
            Ok(plan) => return using::merge_keys(plan, &written),
            Err(error) => error,
        };
        if let DataFusionError::SchemaError(error, _) = error.find_root()
            && matches!(**error, SchemaError::DuplicateUnqualifiedField { .. })
            && !std::mem::replace(&mut has_twins, true)
        {
            continue;
        }
        let next = names::respelled(state, sql, &error).await;
        tried.push(next.filter(|next| tried.len() <= MAX_RESPELLED && !tried.contains(next)).ok_or(error)?);
    }
}

/// Plans a query of a pipeline.
pub(crate) async fn plan_replayable(state: &SessionState, sql: &str) -> Result<LogicalPlan> {
    let plan = plan(state, sql, |name, function, _| immutable(name, function)).await?;
    replayable(&plan)?;
    for_each_expression(&plan, &mut |expression| shallow(expression, MAX_DEPTH).map(drop))?;
    Ok(plan)
}

/// Plans a query over state.
pub(crate) async fn plan_ad_hoc(state: &SessionState, sql: &str) -> Result<LogicalPlan> {
    let plan = plan(state, sql, bounded).await?;
    read_only(&plan)?;
    Ok(plan)
}

fn shallow(expression: &Expr, levels: usize) -> Result<TreeNodeRecursion> {
    match levels {
        _ if matches!(Call::of(expression), Some((Call::AsText, _))) => {
            expression.apply_children(|child| shallow(child, levels))
        }
        0 => plan_err!("an expression has more than {MAX_DEPTH} levels. Group its terms with parentheses"),
        _ => expression.apply_children(|child| shallow(child, levels - 1)),
    }
}

fn read_only(plan: &LogicalPlan) -> Result<()> {
    let options = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    options.verify_plan(plan).or_else(|error| plan_err!("only queries are allowed: {}", error.message()))
}

/// Refuses a plan whose result depends on more than its tables and the batch time.
pub(crate) fn replayable(plan: &LogicalPlan) -> Result<()> {
    read_only(plan)?;
    plan.apply_with_subqueries(|node| match node {
        LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) => plan_err!("`explain` can differ in a replay"),
        LogicalPlan::RecursiveQuery(_) => plan_err!("`with recursive` may never end, and a batch has no time limit"),
        _ => Ok(TreeNodeRecursion::Continue),
    })?;
    for_each_expression(plan, &mut |expression| {
        let name = match expression {
            Expr::ScalarFunction(call) => return immutable(call.name(), &call.func),
            Expr::AggregateFunction(call) if call.params.distinct && call.params.order_by.is_empty() => {
                call.func.name()
            }
            Expr::WindowFunction(call) if call.params.distinct => call.fun.name(),
            _ => return Ok(()),
        };
        // These collect their values in a hash set with a random seed.
        match name {
            "array_agg" | "string_agg" => {
                plan_err!("`{name}(distinct ...)` can differ in a replay. Add `order by` inside the parentheses")
            }
            _ => Ok(()),
        }
    })
}

fn immutable(name: &str, function: &ScalarUDF) -> Result<()> {
    let advice = match (name, function.signature().volatility) {
        ("version", _) => "It depends on the machine",
        (batch_time::NAME, _) | (_, Volatility::Immutable) => return Ok(()),
        (_, Volatility::Stable) => "Use batch_time(), or a time in the record",
        (_, Volatility::Volatile) => "Derive the value from the record",
    };
    plan_err!("`{name}()` can differ in a replay. {advice}")
}

/// Refuses calls that create a huge value from small arguments, because the memory pool does not see single values.
fn bounded(name: &str, function: &ScalarUDF, arguments: &ast::FunctionArguments) -> Result<()> {
    let ast::FunctionArguments::List(list) = arguments else { return Ok(()) };
    let lengths = match function.name() {
        "repeat" | "lpad" | "rpad" | "array_repeat" | "array_resize" => list.args.get(1..2).unwrap_or_default(),
        "range" | "generate_series" => &list.args[..],
        _ => return Ok(()),
    };
    if lengths.iter().all(|length| length.to_string().parse().is_ok_and(|length: u64| length <= MAX_GENERATED)) {
        return Ok(());
    }
    plan_err!("`{name}()` could exceed the memory limit. Pass it a constant of at most {MAX_GENERATED}")
}

/// Refuses an analyzed plan with a constant that is no value of its type.
pub(crate) fn constants(plan: &LogicalPlan) -> Result<()> {
    for_each_expression(plan, &mut |expression| match Call::of(expression) {
        Some((Call::Convert(to), [Expr::Literal(value, _)])) => types::convert(&value.to_array()?, to).map(drop),
        _ => Ok(()),
    })
}

pub(crate) fn uses_batch_time(plan: &LogicalPlan) -> Result<bool> {
    let mut is_used = false;
    for_each_expression(plan, &mut |expression| {
        is_used |= matches!(expression, Expr::ScalarFunction(call) if call.name() == batch_time::NAME);
        Ok(())
    })?;
    Ok(is_used)
}

fn for_each_expression(plan: &LogicalPlan, each: &mut dyn FnMut(&Expr) -> Result<()>) -> Result<()> {
    let mut visit = |part: &Expr| each(part).map(|()| TreeNodeRecursion::Continue);
    plan.apply_with_subqueries(|node| node.apply_expressions(|expression| expression.apply(&mut visit))).map(drop)
}
