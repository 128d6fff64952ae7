//! The column of `join ... using`. DataFusion takes it from one side, which is null where an outer join finds no partner.
//!
//! Its plan has `a.key` for both `key` and `a.key`, but only the second has a position in the text.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, plan_err};
use datafusion::error::Result;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::{Expr, JoinConstraint, JoinType, LogicalPlan};
use datafusion::sql::sqlparser::ast::{self, JoinOperator, SelectItem, TableFactor, VisitMut, VisitorMut};

use super::calls::Call;
use super::{scope, syntax};

/// What the selects with such an outer join say, and their plans do not show.
#[derive(Clone, Default)]
pub(super) struct Written {
    /// Each table of these selects, and the columns that `table.*` leaves out, if the select has that.
    tables: Vec<(String, Option<Vec<String>>)>,
    /// The tables and columns in their `order by`.
    ordered: HashSet<[String; 2]>,
    aggregates: HashSet<String>,
    /// The names that aggregates and window functions get without a table.
    bare: HashSet<String>,
    open_calls: usize,
    is_marking: bool,
}

/// Reads a query, and marks `a.key` in aggregates, so that `count(key)` and `count(a.key)` stay two.
pub(super) fn prepare(statement: &mut ast::Statement, aggregates: HashSet<String>) -> Written {
    let mut written = Written { aggregates, ..Written::default() };
    let _ = statement.visit(&mut written);
    if !written.tables.is_empty() {
        let _ = statement.visit(&mut Written { is_marking: true, ..written.clone() });
    }
    written
}

fn last_name(path: &ast::ObjectName) -> Option<String> {
    Some(path.0.last()?.as_ident()?.value.clone())
}

/// Adds the names of the tables, and returns whether an outer join merges their keys.
fn add_tables(from: &ast::TableWithJoins, names: &mut Vec<String>) -> bool {
    use JoinOperator::{FullOuter, Left, LeftOuter, Right, RightOuter};
    let mut merges = from.joins.iter().any(|join| {
        matches!(&join.join_operator, Left(by) | LeftOuter(by) | Right(by) | RightOuter(by) | FullOuter(by)
            if matches!(by, ast::JoinConstraint::Using(_) | ast::JoinConstraint::Natural))
    });
    for table in from.joins.iter().map(|join| &join.relation).chain([&from.relation]) {
        match table {
            TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
                names.push(alias.name.value.clone())
            }
            TableFactor::Table { name, .. } => names.extend(last_name(name)),
            TableFactor::NestedJoin { table_with_joins, alias } => {
                names.extend(alias.iter().map(|alias| alias.name.value.clone()));
                merges |= add_tables(table_with_joins, names);
            }
            _ => names.push(String::new()),
        }
    }
    merges
}

/// Returns the tables of a select, or none if no outer join merges their keys.
fn merging_tables(select: &ast::Select) -> Vec<String> {
    let of_one = |from| {
        let mut names = Vec::new();
        add_tables(from, &mut names).then_some(names)
    };
    select.from.iter().filter_map(of_one).flatten().collect()
}

fn left_out(item: &SelectItem, table: &str) -> Option<Vec<String>> {
    let SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(path), options) = item else {
        return None;
    };
    let excluded = match &options.opt_exclude {
        Some(ast::ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
        Some(ast::ExcludeSelectItem::Multiple(names)) => names,
        None => &[],
    };
    let excepted =
        options.opt_except.iter().flat_map(|list| list.additional_elements.iter().chain([&list.first_element]));
    (last_name(path)? == table)
        .then(|| excluded.iter().filter_map(last_name).chain(excepted.map(|name| name.value.clone())).collect())
}

impl VisitorMut for Written {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        for table in merging_tables(select) {
            let star = select.projection.iter().find_map(|item| left_out(item, &table));
            self.tables.push((table, star));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        let merges = query.body.as_select().is_some_and(|select| !merging_tables(select).is_empty());
        ast::visit_expressions(&query.order_by, |value| {
            if let ast::Expr::CompoundIdentifier(path) = value {
                self.ordered
                    .extend(path.last_chunk().filter(|_| merges).map(|pair| pair.clone().map(|name| name.value)));
            }
            ControlFlow::Continue(())
        })
    }

    fn pre_visit_expr(&mut self, value: &mut ast::Expr) -> ControlFlow<()> {
        self.open_calls += usize::from(self.is_aggregate(value));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, value: &mut ast::Expr) -> ControlFlow<()> {
        self.open_calls -= usize::from(self.is_aggregate(value));
        match value {
            _ if self.open_calls == 0 => {}
            ast::Expr::Identifier(name) => drop(self.bare.insert(name.value.clone())),
            ast::Expr::CompoundIdentifier(path)
                if self.is_marking && path.last().is_some_and(|name| self.bare.contains(&name.value)) =>
            {
                syntax::mark(value, &Call::Apart)
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

impl Written {
    fn is_aggregate(&self, value: &ast::Expr) -> bool {
        matches!(value, ast::Expr::Function(call) if call.over.is_some() || self.aggregates.contains(&call.name.to_string().to_lowercase()))
    }

    /// Returns whether a selected key is that of its own table.
    fn is_own(&self, Column { relation, name, .. }: &Column) -> Result<bool> {
        let table = relation.as_ref().map_or("", |table| table.table());
        let uses = self.tables.iter().filter(|(other, _)| other == table);
        let stars =
            Vec::from_iter(uses.map(|(_, left_out)| left_out.as_ref().is_some_and(|names| !names.contains(name))));
        match (stars.contains(&true), stars.contains(&false)) {
            (true, true) => plan_err!(
                "`{table}.*` is unclear, because two outer joins with `using` have a `{table}`. Give one another alias"
            ),
            (false, _) if self.ordered.contains(&[table.into(), name.clone()]) => {
                plan_err!(
                    "`order by {table}.{name}` cannot be told from the selected `{name}`. Select that under another name"
                )
            }
            (has_star, _) => Ok(has_star || self.tables.is_empty()),
        }
    }
}

/// Also removes the marks [`Call::Apart`].
pub(super) fn merge_keys(plan: LogicalPlan, written: &Written) -> Result<LogicalPlan> {
    let rewrite = |node: LogicalPlan| {
        let mut is_changed = false;
        let other_value = |part: &Expr| {
            if let Some((Call::Apart, [only])) = Call::of(part) {
                return Some(only.clone());
            }
            let column = part.try_as_col().filter(|column| column.spans().first().is_none())?;
            node.inputs().iter().find_map(|input| merged(input, column)).filter(|new| new != part)
        };
        let mut each = |part: Expr| {
            let new = other_value(&part);
            is_changed |= new.is_some();
            Ok(new.map_or(Transformed::no(part), Transformed::yes))
        };
        let new = scope::replace(node.clone(), |whole| match (&node, &whole) {
            (LogicalPlan::Projection(_), Expr::Column(column))
                if other_value(&whole).is_some() && written.is_own(column)? =>
            {
                Ok(whole)
            }
            _ => whole.transform_up(&mut each).data(),
        })?;
        Ok(if is_changed { Transformed::yes(new) } else { Transformed::no(node) })
    };
    plan.transform_down_with_subqueries(rewrite).data()
}

/// Returns the value of a column, if it is a key in `using`.
fn merged(node: &LogicalPlan, column: &Column) -> Option<Expr> {
    let join = match node {
        LogicalPlan::Join(join) => join,
        LogicalPlan::Filter(_) | LogicalPlan::Window(_) => return merged(node.inputs()[0], column),
        _ => return None,
    };
    let inner = [&join.left, &join.right].into_iter().find_map(|side| merged(side, column));
    let mut keys = join.on.iter().filter_map(|(left, right)| left.try_as_col().zip(right.try_as_col()));
    let key = keys.find(|(left, _)| left.name == column.name && join.schema.has_column(column));
    let Some((left, right)) = key.filter(|_| join.join_constraint == JoinConstraint::Using) else { return inner };
    let value = |side: &LogicalPlan, key: &Column| {
        inner
            .clone()
            .filter(|_| side.schema().has_column(column))
            .or_else(|| merged(side, key))
            .unwrap_or(key.clone().into())
    };
    Some(match join.join_type {
        JoinType::Full => coalesce(vec![value(&join.left, left), value(&join.right, right)]),
        JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => value(&join.right, right),
        _ => value(&join.left, left),
    })
}
