//! DataFusion turns a correlated subquery into a join by lifting its conditions to the top. This rewrites or refuses the subqueries
//! whose result that would change.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::strip_outer_reference;
use datafusion::logical_expr::utils::{conjunction, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Cast, Expr, ExprSchemable, Filter, LogicalPlan, LogicalPlanBuilder, Operator, SkipType, Subquery, binary_expr,
    ident, lit, when,
};
use datafusion::optimizer::OptimizerConfig;

use super::calls::Call;
use super::scope;

pub(super) fn prepare(node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let refuse = |what| {
        plan_err!(
            "a correlated subquery cannot have {what}. Number the rows with `row_number() over (partition by …)`, and join them"
        )
    };
    match scope::replace(node, |whole| whole.transform_up(|part| of_one_row(part, config)).data())? {
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => with_cast_columns(filter, config),
        LogicalPlan::Window(window)
            if !window.window_expr.iter().all(|call| keeps_apart(call, &keys(&window.input))) =>
        {
            refuse("a window function")
        }
        LogicalPlan::Limit(limit)
            if !keys(&limit.input).is_empty() && !matches!(limit.get_skip_type()?, SkipType::Literal(0)) =>
        {
            refuse("an `offset`")
        }
        node @ LogicalPlan::Aggregate(_) => with_subquery_columns(node, config),
        node => Ok(node),
    }
}

/// Returns the columns in the correlated conditions of a node and its inputs.
fn keys(node: &LogicalPlan) -> Vec<&Column> {
    let own = match node {
        // The conditions of a lateral subquery end at its join.
        LogicalPlan::Subquery(_) => return Vec::new(),
        LogicalPlan::Filter(filter) => split_conjunction(&filter.predicate),
        _ => Vec::new(),
    };
    let own = own.into_iter().filter(|term| term.contains_outer()).flat_map(Expr::column_refs);
    own.chain(node.inputs().into_iter().flat_map(keys)).collect()
}

fn keeps_apart(call: &Expr, keys: &[&Column]) -> bool {
    let Expr::WindowFunction(call) = call.clone().unalias() else { return keys.is_empty() };
    keys.iter()
        .all(|key| call.params.partition_by.iter().any(|by| by.try_as_col().is_some_and(|by| by.name == key.name)))
}

/// If a plan computes at most one row from a correlated total, returns whether it has that row, and its values. They are expressions
/// over a subquery for each aggregate, because the join finds no group where no input matches.
fn row_of(node: &LogicalPlan, rows: &Subquery, config: &dyn OptimizerConfig) -> Result<Option<(Expr, Vec<Expr>)>> {
    match node {
        LogicalPlan::Aggregate(groups) if groups.group_expr.is_empty() && !keys(node).is_empty() => {
            let alone = |(column, call): (Expr, &Expr)| {
                let (of, name) = (column.get_type(node.schema())?, config.alias_generator().next("__total"));
                let subquery = Arc::new(LogicalPlanBuilder::from(node.clone()).project([column.alias(name)])?.build()?);
                let value = Call::Nullable.on([Expr::ScalarSubquery(Subquery { subquery, ..rows.clone() })]);
                // DataFusion supplies the zero of a plain `count`.
                Ok(match call.clone().unalias() {
                    Expr::AggregateFunction(call) if matches!(call.func.name(), "approx_distinct" | "regr_count") => {
                        coalesce(vec![value, lit(ScalarValue::new_zero(&of)?)])
                    }
                    _ => value,
                })
            };
            Ok(Some((
                lit(true),
                scope::columns(node).into_iter().zip(&groups.aggr_expr).map(alone).collect::<Result<_>>()?,
            )))
        }
        LogicalPlan::SubqueryAlias(named) => row_of(&named.input, rows, config),
        LogicalPlan::Projection(_) | LogicalPlan::Filter(_) => {
            let mut is_nested = false;
            node.apply_subqueries(|inner| {
                is_nested |= inner.inputs().into_iter().any(|rows| !keys(rows).is_empty());
                Ok(TreeNodeRecursion::Continue)
            })?;
            let input = node.inputs()[0];
            let Some((has_row, values)) = row_of(input, rows, config)?.filter(|_| !is_nested) else { return Ok(None) };
            let own =
                node.expressions().into_iter().map(|own| scope::with_values(own.unalias(), input.schema(), &values));
            let own: Vec<_> = own.collect::<Result<_>>()?;
            Ok(Some(if let LogicalPlan::Filter(_) = node {
                (own.into_iter().fold(has_row, Expr::and), values)
            } else {
                (has_row, own)
            }))
        }
        _ => Ok(None),
    }
}

/// Rewrites the use of a subquery with at most one row.
fn of_one_row(part: Expr, config: &dyn OptimizerConfig) -> Result<Transformed<Expr>> {
    let (Expr::Exists(Exists { subquery, .. })
    | Expr::InSubquery(InSubquery { subquery, .. })
    | Expr::SetComparison(SetComparison { subquery, .. })
    | Expr::ScalarSubquery(subquery)) = &part
    else {
        return Ok(Transformed::no(part));
    };
    let Some((has_row, values)) = row_of(&subquery.subquery, subquery, config)? else {
        let is_mistaken = matches!(part, Expr::ScalarSubquery(_)) && !part.nullable(subquery.subquery.schema())?;
        return Ok(Transformed::yes(if is_mistaken { Call::Nullable.on([part]) } else { part }));
    };
    let [has_row, value] = [has_row, values.into_iter().next().unwrap_or_default()].map(strip_outer_reference);
    let (with_row, without) = match part {
        Expr::Exists(test) => (lit(!test.negated), test.negated),
        Expr::InSubquery(test) => {
            (binary_expr(*test.expr, if test.negated { Operator::NotEq } else { Operator::Eq }, value), test.negated)
        }
        Expr::SetComparison(test) => (binary_expr(*test.expr, test.op, value), test.quantifier == SetQuantifier::All),
        _ => return when(has_row, value).end().map(Transformed::yes),
    };
    when(has_row, with_row).otherwise(lit(without)).map(Transformed::yes)
}

/// Moves the correlated scalar subqueries of an aggregate into a projection, where DataFusion can join them.
fn with_subquery_columns(node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let mut added = Vec::new();
    let mut each = |part| match &part {
        Expr::ScalarSubquery(rows) if !rows.outer_ref_columns.is_empty() => {
            let name = config.alias_generator().next("__scalar");
            added.push(Call::Nullable.on([part]).alias(&name));
            Ok(Transformed::yes(ident(name)))
        }
        _ => Ok(Transformed::no(part)),
    };
    let node = scope::replace(node, |whole| whole.transform_up(&mut each).data())?;
    if added.is_empty() {
        return Ok(node);
    }
    let all = [scope::columns(node.inputs()[0]), added].concat();
    node.map_children(|input| LogicalPlanBuilder::from(input).project(all.clone())?.build().map(Transformed::yes))
        .data()
}

/// Makes a column of each cast in a correlated comparison. An aggregate would otherwise group by the values before the cast.
fn with_cast_columns(filter: Filter, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let (mut terms, own): (Vec<_>, Vec<_>) =
        split_conjunction_owned(filter.predicate.clone()).into_iter().partition(Expr::contains_outer);
    let (columns, mut casts) = (scope::columns(&filter.input), Vec::new());
    for term in &mut terms {
        let Expr::BinaryExpr(test) = term else { continue };
        for side in [&mut *test.left, &mut *test.right] {
            if test.op == Operator::Eq
                && matches!(side, Expr::Cast(cast) if cast.expr.try_as_col().is_some() && !keeps_values(cast, &filter))
            {
                let name = config.alias_generator().next("__cast");
                casts.push(std::mem::replace(side, ident(&name)).alias(name));
            }
        }
    }
    let Some(condition) = conjunction(terms).filter(|_| !casts.is_empty()) else {
        return Ok(LogicalPlan::Filter(filter));
    };
    // The other terms may guard a cast.
    let rows =
        conjunction(own).into_iter().try_fold(LogicalPlanBuilder::from(filter.input), LogicalPlanBuilder::filter)?;
    rows.project([columns.clone(), casts].concat())?.filter(condition)?.project(columns)?.build()
}

fn keeps_values(cast: &Cast, filter: &Filter) -> bool {
    let (from, to) = (scope::Scope::over(vec![&filter.input]).type_of(&cast.expr), cast.field.data_type());
    from.is_integer() && (to.is_integer() || to.is_decimal()) || from.is_string() && to.is_string()
}
