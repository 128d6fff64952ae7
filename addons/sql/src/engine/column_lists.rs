//! The names in `table(a, b)`. DataFusion parses each old name as SQL, and so misses `userId`, or takes `id` for `"Id"`.

use std::ops::ControlFlow;

use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::logical_expr::LogicalPlanBuilder;
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::sql::sqlparser::ast::{Query, SetExpr, TableFactor, VisitorMut};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;

use super::scope;

/// Renames columns by their positions.
#[derive(Debug)]
pub(super) struct ColumnLists;

impl RelationPlanner for ColumnLists {
    fn plan_relation(
        &self,
        mut table: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let alias = match &mut table {
            TableFactor::Table { alias, .. }
            | TableFactor::Derived { alias, .. }
            | TableFactor::NestedJoin { alias, .. } => alias.take_if(|alias| !alias.columns.is_empty()),
            _ => None,
        };
        let Some(mut alias) = alias else { return Ok(RelationPlanning::Original(Box::new(table))) };
        let plan = context.plan(table)?;
        let (columns, names) = (scope::columns(&plan), std::mem::take(&mut alias.columns));
        if columns.len() != names.len() {
            return plan_err!(
                "`{}` has {} columns and {} names. Name each column",
                alias.name,
                columns.len(),
                names.len()
            );
        }
        let named = columns.into_iter().zip(names).map(|(column, new)| column.alias(context.normalize_ident(new.name)));
        let plan = LogicalPlanBuilder::from(plan).project(named)?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, Some(alias)))))
    }
}

impl VisitorMut for ColumnLists {
    type Break = ();

    /// Turns `with t(a) as (…)` into `with t as (select * from (…) t(a))`, because a planner sees only the second.
    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let tables = query.with.iter_mut().filter(|with| !with.recursive).flat_map(|with| &mut with.cte_tables);
        for table in tables.filter(|table| !table.alias.columns.is_empty()) {
            let outer =
                Parser::new(&GenericDialect).try_with_sql("select * from t").and_then(|mut sql| sql.parse_query());
            let subquery = std::mem::replace(&mut table.query, outer.expect("it is a query"));
            if let SetExpr::Select(select) = &mut *table.query.body {
                let alias = Some(table.alias.clone());
                select.from[0].relation = TableFactor::Derived { lateral: false, subquery, alias, sample: None };
            }
            table.alias.columns.clear();
        }
        ControlFlow::Continue(())
    }
}
