//! Makes DataFusion forget which columns it takes for unique, which it calls functional dependencies.
//!
//! It assigns them to the wrong column after a computed one, and keeps them through joins and `unnest`. It then adds or drops keys of
//! `group by`, drops `distinct` and keys of `order by`, and ignores ties in windows.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, FunctionalDependencies};
use datafusion::error::Result;
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{Distinct, LogicalPlan};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{TableFactor, TableWithJoins, VisitMut, VisitorMut};

/// Removes those of one node. The other kinds of nodes have the schema of their input, or no dependencies.
pub(super) fn forget(mut node: LogicalPlan) -> Result<LogicalPlan> {
    let schema = match &mut node {
        LogicalPlan::Projection(node) => &mut node.schema,
        LogicalPlan::Aggregate(node) => &mut node.schema,
        LogicalPlan::Window(node) => &mut node.schema,
        LogicalPlan::Join(node) => &mut node.schema,
        LogicalPlan::SubqueryAlias(node) => &mut node.schema,
        LogicalPlan::Union(node) => &mut node.schema,
        LogicalPlan::Unnest(node) => &mut node.schema,
        LogicalPlan::Distinct(Distinct::On(node)) => &mut node.schema,
        _ => return Ok(node),
    };
    if !schema.functional_dependencies().is_empty() {
        *schema = Arc::new(DFSchema::clone(schema).with_functional_dependencies(FunctionalDependencies::empty())?);
    }
    Ok(node)
}

/// Plans a table in parentheses without dependencies.
#[derive(Debug)]
pub(super) struct Enclosed;

/// Puts each table and each subquery of `from` in parentheses. A planner cannot hand the table itself back to DataFusion.
pub(super) fn enclose(mut statement: Statement) -> Statement {
    if let Statement::Statement(query) = &mut statement {
        let _ = query.visit(&mut Enclosed);
    }
    statement
}

impl VisitorMut for Enclosed {
    type Break = ();

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if matches!(table, TableFactor::Table { .. } | TableFactor::Derived { lateral: false, .. }) {
            let table_with_joins = Box::new(TableWithJoins { relation: table.clone(), joins: Vec::new() });
            *table = TableFactor::NestedJoin { table_with_joins, alias: None };
        }
        ControlFlow::Continue(())
    }
}

impl RelationPlanner for Enclosed {
    fn plan_relation(&self, table: TableFactor, context: &mut dyn RelationPlannerContext) -> Result<RelationPlanning> {
        let (table, alias) = match table {
            TableFactor::NestedJoin { table_with_joins, alias } if table_with_joins.joins.is_empty() => {
                (table_with_joins.relation, alias)
            }
            // DataFusion has made the outer columns visible by now.
            TableFactor::Derived { lateral: true, subquery, alias, sample } => {
                (TableFactor::Derived { lateral: false, subquery, alias, sample }, None)
            }
            other => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        let plan = context.plan(table)?.transform_up(|node| forget(node).map(Transformed::yes))?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan.data, alias))))
    }
}
