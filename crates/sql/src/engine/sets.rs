//! Rewrites `except all`, `intersect all` and `in`, for which DataFusion's joins forget duplicates or nulls.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{NullEquality, ScalarValue};
use datafusion::error::Result;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprFunctionExt, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, Subquery, ident, lit,
};
use datafusion::optimizer::OptimizerConfig;

use super::scope;

pub(super) fn rewrite(node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    match node {
        LogicalPlan::Join(join) if counts_duplicates(&join) => numbered(join, config),
        LogicalPlan::Filter(_) => {
            scope::replace(node, |whole| condition(whole.transform_up(|part| named(part, config))?.data))
        }
        _ => Ok(node),
    }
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

/// Names the column of an `in`. DataFusion cannot join with a column that is a bare cast.
fn named(expression: Expr, config: &dyn OptimizerConfig) -> Result<Transformed<Expr>> {
    let Expr::InSubquery(mut test) = expression else { return Ok(Transformed::no(expression)) };
    let rows = &mut test.subquery.subquery;
    let value = Expr::Column(scope::column(rows, 0)).alias(config.alias_generator().next("__value"));
    *rows = Arc::new(LogicalPlanBuilder::from(rows.clone()).project([value])?.build()?);
    Ok(Transformed::yes(Expr::InSubquery(test)))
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
