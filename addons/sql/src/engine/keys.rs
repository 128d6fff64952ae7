//! Prepares the values by which rows are compared, grouped and sorted. Arrow takes `-0.0` for less than `0.0`, and DataFusion
//! panics if an aggregate sorts by one value twice.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, SortExpr};

use super::calls::Call;
use super::extremes::is_nested;
use super::scope::{self, Scope};

fn key(value: &mut Expr, scope: &Scope<'_>) {
    if scope.type_of(value).is_floating() && !matches!(Call::of(value), Some((Call::OneZero, _))) {
        *value = Call::OneZero.on([std::mem::take(value).unalias()]);
    }
}

fn order(sorts: &mut Vec<SortExpr>, scope: &Scope<'_>) {
    let mut seen = HashSet::new();
    sorts.retain(|sort| seen.insert(sort.expr.clone()));
    for sort in sorts {
        key(&mut sort.expr, scope);
        // The place of nulls would apply to inner ones too.
        if sort.asc == sort.nulls_first && is_nested(&sort.expr, scope) {
            sort.expr = Call::Sortable.on([std::mem::take(&mut sort.expr)]);
        }
    }
}

fn all_columns(node: &mut Arc<LogicalPlan>) -> Result<()> {
    some_columns(node, &scope::columns(node))
}

fn some_columns(node: &mut Arc<LogicalPlan>, wanted: &[Expr]) -> Result<()> {
    let (mut values, scope) = (scope::columns(node), Scope::over(vec![node]));
    values.iter_mut().filter(|value| wanted.contains(value)).for_each(|value| key(value, &scope));
    *node = scope::with_columns(node, values)?;
    Ok(())
}

/// Returns the column of a value that is only that, with or without a cast.
fn bare(value: &Expr) -> Option<&Expr> {
    match value {
        Expr::Cast(cast) => bare(&cast.expr),
        _ => value.try_as_col().map(|_| value),
    }
}

/// Other nodes know the members of a grouping set by their names, and these cannot have aliases.
fn of_grouping_set(set: &mut Expr, input: &mut Arc<LogicalPlan>, scope: &Scope<'_>) -> Result<()> {
    let mut columns = Vec::new();
    let each = |mut value: Expr| {
        if value.try_as_col().is_some() {
            columns.push(value.clone());
        } else if scope.type_of(&value).is_floating() {
            let name = value.schema_name().to_string();
            value = Call::Named(name).on([Call::OneZero.on([value])]);
        }
        Ok(Transformed::yes(value))
    };
    *set = std::mem::take(set).map_children(each)?.data;
    some_columns(input, &columns)
}

/// A column stays bare where zero cannot matter, so that a scan of Parquet can skip row groups.
fn is_not_zero(value: &Expr) -> bool {
    match value {
        Expr::Cast(cast) => is_not_zero(&cast.expr),
        Expr::Literal(ScalarValue::Float64(Some(number)), _) => *number != 0.0,
        Expr::Literal(ScalarValue::Int64(Some(number)), _) => *number != 0,
        _ => false,
    }
}

pub(super) fn of_expression(mut expression: Expr, scope: &Scope<'_>) -> Result<Expr> {
    match &mut expression {
        Expr::BinaryExpr(test)
            if test.op.is_numerical_operators()
                || test.op.is_logic_operator()
                || is_not_zero(&test.left)
                || is_not_zero(&test.right) => {}
        // DataFusion turns a subquery into a join only by a bare column, so `of_node` prepares that.
        Expr::BinaryExpr(test) if test.left.contains_outer() || test.right.contains_outer() => {
            [&mut test.left, &mut test.right]
                .into_iter()
                .filter(|side| bare(side).is_none())
                .for_each(|side| key(side, scope));
        }
        Expr::BinaryExpr(_) | Expr::Between(_) | Expr::InList(_) => return operands(expression, scope),
        Expr::ScalarFunction(call) if call.name() == "nullif" => return operands(expression, scope),
        Expr::InSubquery(InSubquery { expr, subquery, .. })
        | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
            key(expr, scope);
            all_columns(&mut subquery.subquery)?;
        }
        Expr::AggregateFunction(call) => {
            call.params.args.iter_mut().filter(|_| call.params.distinct).for_each(|value| key(value, scope));
            order(&mut call.params.order_by, scope);
        }
        Expr::WindowFunction(call) => {
            call.params.partition_by.iter_mut().for_each(|value| key(value, scope));
            order(&mut call.params.order_by, scope);
        }
        _ => {}
    }
    Ok(expression)
}

fn operands(expression: Expr, scope: &Scope<'_>) -> Result<Expr> {
    let each = |mut value| {
        key(&mut value, scope);
        Ok(Transformed::yes(value))
    };
    expression.map_children(each).data()
}

pub(super) fn of_node(mut node: LogicalPlan, scope: &Scope<'_>) -> Result<LogicalPlan> {
    match &mut node {
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => {
            let columns = Vec::from_iter(filter.predicate.column_refs().into_iter().cloned().map(Expr::Column));
            some_columns(&mut filter.input, &columns)?;
        }
        LogicalPlan::Aggregate(aggregate) if matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) => {
            of_grouping_set(&mut aggregate.group_expr[0], &mut aggregate.input, scope)?;
        }
        LogicalPlan::Aggregate(aggregate) => {
            for value in aggregate.group_expr.iter_mut().filter(|value| scope.type_of(value).is_floating()) {
                let (table, name) = value.qualified_name();
                key(value, scope);
                *value = std::mem::take(value).alias_qualified(table, name);
            }
        }
        LogicalPlan::Join(join) => {
            join.on.iter_mut().flat_map(|(left, right)| [left, right]).for_each(|value| key(value, scope))
        }
        LogicalPlan::Sort(sort) => order(&mut sort.expr, scope),
        LogicalPlan::Distinct(Distinct::All(input)) => all_columns(input)?,
        LogicalPlan::Distinct(Distinct::On(on)) => {
            on.on_expr.iter_mut().for_each(|value| key(value, scope));
            on.sort_expr.iter_mut().for_each(|sorts| order(sorts, scope));
        }
        _ => {}
    }
    Ok(node)
}
