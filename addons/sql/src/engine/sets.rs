//! Rewrites `except all`, `intersect all` and `in`, for which DataFusion's joins forget duplicates or nulls, and tests of subqueries
//! outside of conditions, which it cannot run.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{NullEquality, ScalarValue};
use datafusion::error::Result;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprFunctionExt, Filter, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, Projection,
    Subquery, ident, lit,
};
use datafusion::optimizer::decorrelate_predicate_subquery::DecorrelatePredicateSubquery;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};

use super::scope;

pub(super) fn rewrite(node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    match node {
        LogicalPlan::Join(join) if counts_duplicates(&join) => numbered(join, config),
        LogicalPlan::Filter(_) => {
            scope::replace(node, |whole| condition(whole.transform_up(|part| named(part, config))?.data))
        }
        LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) => marked(node, config),
        _ => Ok(node),
    }
    // A subquery may have turned out to be nullable.
    .and_then(scope::refreshed)
}

fn is_test(expression: &Expr) -> bool {
    matches!(expression, Expr::Exists(_) | Expr::InSubquery(_))
}

/// Replaces each `exists` and `in` by the marks that joins add to the input. DataFusion makes these joins only for a filter.
fn marked(node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let mut input = Arc::new(node.inputs()[0].clone());
    let mut mark = |part: Expr| {
        if !is_test(&part) {
            return Ok(Transformed::no(part));
        }
        let test = condition(named(part.clone(), config)?.data.is_true())?;
        let filter = LogicalPlan::Filter(Filter::try_new(test, input.clone())?);
        let joined = DecorrelatePredicateSubquery::new().rewrite(filter, config)?.data;
        if let LogicalPlan::Projection(without_marks) = joined
            && let LogicalPlan::Filter(filter) = Arc::unwrap_or_clone(without_marks.input)
            && let Expr::IsTrue(marks) = filter.predicate
        {
            input = filter.input;
            return Ok(Transformed::yes(*marks));
        }
        Ok(Transformed::no(part))
    };
    let node = scope::replace(node, |whole| whole.transform_up(&mut mark).data())?;
    node.map_children(|_| Ok(Transformed::yes((*input).clone()))).data()
}

/// Returns whether a join of an analyzed plan stands for `except all` or `intersect all`.
pub(crate) fn counts_duplicates(join: &Join) -> bool {
    matches!(join.join_type, JoinType::LeftAnti | JoinType::LeftSemi)
        && join.null_equality == NullEquality::NullEqualsNull
        && !matches!(*join.left, LogicalPlan::Distinct(_))
}

/// Numbers the equal rows of each side, so that each has at most one partner.
fn numbered(mut join: Join, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let columns = scope::columns(&join.left);
    let number = |side: &mut Arc<LogicalPlan>, keys| -> Result<Expr> {
        let name = config.alias_generator().next("__copy");
        let number = row_number().partition_by(keys).build()?.alias(&name);
        *side = Arc::new(LogicalPlanBuilder::from(side.clone()).window([number])?.build()?);
        Ok(ident(name))
    };
    let (left, right) = join.on.iter().cloned().unzip();
    join.on.push((number(&mut join.left, left)?, number(&mut join.right, right)?));
    LogicalPlanBuilder::from(LogicalPlan::Join(join).recompute_schema()?).project(columns)?.build()
}

/// Gives the column of an `in`, `any` or `all` a new name, in a single projection. DataFusion confuses it with other columns of its
/// name, and cannot join with a bare cast.
fn named(mut expression: Expr, config: &dyn OptimizerConfig) -> Result<Transformed<Expr>> {
    let (Expr::InSubquery(InSubquery { subquery, .. }) | Expr::SetComparison(SetComparison { subquery, .. })) =
        &mut expression
    else {
        return Ok(Transformed::no(expression));
    };
    let rows = &mut subquery.subquery;
    let mut value = Expr::Column(scope::column(rows, 0));
    while let LogicalPlan::Projection(Projection { expr, input, schema, .. }) = &**rows {
        (value, *rows) = (scope::with_values(value, schema, expr)?, input.clone());
    }
    let value = value.alias(config.alias_generator().next("__value"));
    *rows = Arc::new(LogicalPlanBuilder::from(rows.clone()).project([value])?.build()?);
    Ok(Transformed::yes(expression))
}

/// Rewrites an expression for which null is as good as false.
fn condition(expression: Expr) -> Result<Expr> {
    match expression {
        Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, .. }) => {
            expression.map_children(|term| condition(term).map(Transformed::yes)).data()
        }
        Expr::InSubquery(InSubquery { negated: false, .. }) => Ok(expression),
        _ => {
            let each = |part| match part {
                Expr::InSubquery(test) => with_nulls(test).map(Transformed::yes),
                _ => Ok(Transformed::no(part)),
            };
            expression.transform_up(each).data()
        }
    }
}

/// A value that is not found may still be there, if it is null itself or if the subquery has a null.
fn with_nulls(test: InSubquery) -> Result<Expr> {
    let rows = || LogicalPlanBuilder::from(test.subquery.subquery.clone());
    let exists = |rows: LogicalPlanBuilder| -> Result<Expr> {
        let rows = if test.subquery.outer_ref_columns.is_empty() { rows.limit(0, Some(1))? } else { rows };
        Ok(Expr::Exists(Exists::new(Subquery { subquery: Arc::new(rows.build()?), ..test.subquery.clone() }, false)))
    };
    let has_null = exists(rows().filter(Expr::Column(scope::column(&test.subquery.subquery, 0)).is_null())?)?;
    let is_unknown = has_null.or(test.expr.clone().is_null().and(exists(rows())?));
    let is_found = Expr::InSubquery(InSubquery { negated: false, ..test.clone() }).is_true();
    let result = is_found.or(is_unknown.and(lit(ScalarValue::Boolean(None))));
    Ok(if test.negated { !result } else { result })
}
