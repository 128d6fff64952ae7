//! What the expressions of a node can see, and how they are replaced without a change of their names.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection};

use super::calls::Call;

pub(super) struct Scope<'p> {
    inputs: Vec<&'p LogicalPlan>,
    pub(super) schema: DFSchema,
}

type Test = fn(&Expr, &Scope<'_>) -> bool;

impl<'p> Scope<'p> {
    pub(super) fn of(node: &'p LogicalPlan) -> Self {
        Scope::over(node.inputs())
    }

    pub(super) fn over(inputs: Vec<&'p LogicalPlan>) -> Self {
        Scope { schema: merge_schema(&inputs), inputs }
    }

    /// Returns `Null` for an invalid expression, which DataFusion then reports.
    pub(super) fn type_of(&self, expression: &Expr) -> DataType {
        expression.get_type(&self.schema).unwrap_or(DataType::Null)
    }

    /// Returns whether the query computes a column, and only by expressions that pass a test.
    pub(super) fn comes_from(&self, column: &Column, test: Test) -> bool {
        self.inputs
            .iter()
            .any(|input| input.schema().maybe_index_of_column(column).is_some_and(|at| comes_from(input, at, test)))
    }
}

fn comes_from(node: &LogicalPlan, at: usize, test: Test) -> bool {
    let scope = Scope::of(node);
    let passes = |expression: &Expr| test(&expression.clone().unalias(), &scope);
    match node {
        LogicalPlan::Projection(projection) => passes(&projection.expr[at]),
        LogicalPlan::Values(values) => values.values.iter().all(|row| passes(&row[at])),
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            scope.inputs.iter().all(|input| comes_from(input, at, test))
        }
        LogicalPlan::Aggregate(aggregate) if !matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) => {
            aggregate.group_expr.iter().chain(&aggregate.aggr_expr).nth(at).is_some_and(passes)
        }
        _ => scope.comes_from(&column(node, at), test),
    }
}

pub(super) fn text_of(constant: &Expr) -> Option<&str> {
    constant.as_literal()?.try_as_str()?
}

pub(super) fn column(node: &LogicalPlan, at: usize) -> Column {
    node.schema().qualified_field(at).into()
}

pub(super) fn columns(node: &LogicalPlan) -> Vec<Expr> {
    node.schema().columns().into_iter().map(Expr::Column).collect()
}

/// Updates the schema of a node whose input may have become nullable. DataFusion keeps that of a union.
pub(super) fn refreshed(node: LogicalPlan) -> Result<LogicalPlan> {
    let LogicalPlan::Union(mut union) = node else { return node.recompute_schema() };
    let fields = union.schema.iter().enumerate().map(|(at, (table, field))| {
        let has_nulls = union.inputs.iter().any(|input| input.schema().field(at).is_nullable());
        (table.cloned(), Arc::new((**field).clone().with_nullable(field.is_nullable() || has_nulls)))
    });
    union.schema = Arc::new(DFSchema::new_with_metadata(fields.collect(), union.schema.metadata().clone())?);
    Ok(LogicalPlan::Union(union))
}

/// Replaces each column of a schema by its value.
pub(super) fn with_values(whole: Expr, schema: &DFSchema, values: &[Expr]) -> Result<Expr> {
    let each = |part| match part {
        Expr::Column(column) => Ok(Transformed::yes(values[schema.index_of_column(&column)?].clone().unalias())),
        _ => Ok(Transformed::no(part)),
    };
    whole.transform_up(each).data()
}

/// Replaces the values of a node's columns.
pub(super) fn with_columns(node: &Arc<LogicalPlan>, values: Vec<Expr>) -> Result<Arc<LogicalPlan>> {
    if values == columns(node) {
        return Ok(node.clone());
    }
    let named = values
        .into_iter()
        .zip(node.schema().columns())
        .map(|(value, old)| value.alias_qualified(old.relation, old.name));
    Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(named.collect(), node.clone())?)))
}

/// Replaces each expression of a node. Other nodes refer to them by their names, so these stay.
pub(super) fn replace(node: LogicalPlan, mut new: impl FnMut(Expr) -> Result<Expr>) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&node);
    let each = |old: Expr| match old {
        Expr::GroupingSet(_) => old.map_children(|old| {
            let name = old.schema_name().to_string();
            let new = new(old)?;
            Ok(Transformed::yes(if new.schema_name().to_string() == name { new } else { Call::Named(name).on([new]) }))
        }),
        _ => Ok(Transformed::yes(names.save(&old).restore(new(old)?))),
    };
    node.map_expressions(each).data()
}
