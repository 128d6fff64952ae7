//! Rewrites or refuses the clauses that DataFusion parses, and then ignores or reads otherwise than standard SQL.

use std::ops::ControlFlow;

use datafusion::common::{plan_datafusion_err, plan_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::planner::{RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::sql::sqlparser::ast::{
    Array, Distinct, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, Ident, JoinOperator,
    NamedWindowDefinition, NamedWindowExpr, ObjectName, OrderBy, OrderByKind, Query, Select, SelectItem, SetExpr,
    TableFactor, TableWithJoins, VisitorMut, WindowSpec, WindowType, visit_expressions,
};

use super::syntax::{function, take};

type Flow = ControlFlow<DataFusionError>;

#[derive(Default)]
pub(super) struct Clauses {
    /// The named windows of the selects that were visited. The nearest definition comes last.
    windows: Vec<NamedWindowDefinition>,
    /// Their number before each open query.
    outer: Vec<usize>,
}

fn refuse_if(is_there: bool, what: &str, instead: &str) -> Flow {
    if is_there {
        ControlFlow::Break(plan_datafusion_err!("`{what}` is not supported. Use {instead}"))
    } else {
        Flow::Continue(())
    }
}

impl Clauses {
    /// Adds the parts of the window that one extends.
    fn extend(&self, window: &mut WindowSpec) -> Flow {
        let Some(name) = window.window_name.take() else { return Flow::Continue(()) };
        let base = self.windows.iter().rfind(|named| named.0.value.eq_ignore_ascii_case(&name.value));
        let Some(NamedWindowDefinition(_, NamedWindowExpr::WindowSpec(base))) = base else {
            return ControlFlow::Break(plan_datafusion_err!(
                "define the window `{name}` in parentheses before another extends it"
            ));
        };
        if window.partition_by.is_empty() {
            window.partition_by.clone_from(&base.partition_by);
        }
        if window.order_by.is_empty() {
            window.order_by.clone_from(&base.order_by);
        }
        window.window_frame = window.window_frame.take().or_else(|| base.window_frame.clone());
        Flow::Continue(())
    }
}

impl VisitorMut for Clauses {
    type Break = DataFusionError;

    fn pre_visit_query(&mut self, _: &mut Query) -> Flow {
        self.outer.push(self.windows.len());
        Flow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> Flow {
        self.windows.truncate(self.outer.pop().unwrap_or_default());
        let Some(OrderBy { kind: OrderByKind::Expressions(keys), .. }) = &mut query.order_by else {
            return Flow::Continue(());
        };
        for key in keys.iter_mut().map(|key| &mut key.expr) {
            while let Expr::Nested(inner) = key {
                *key = take(inner);
            }
            match &*query.body {
                SetExpr::Select(select) if matches!(select.distinct, Some(Distinct::On(_))) => {
                    spell_out(key, &select.projection)
                }
                // Inside of the expression, an alias would hide the column of its name.
                SetExpr::Select(select) if !matches!(key, Expr::Identifier(_) | Expr::Value(_)) => {
                    if let Some((_, alias)) =
                        select.projection.iter().filter_map(aliased).find(|(value, _)| *value == key)
                    {
                        *key = Expr::Identifier(alias.clone());
                    }
                }
                _ => {}
            }
        }
        Flow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> Flow {
        let (GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers)) = &select.group_by;
        refuse_if(!modifiers.is_empty(), "group by … with", "`rollup(…)`, `cube(…)` or `grouping sets(…)` as its key")?;
        refuse_if(select.prewhere.is_some(), "prewhere", "`where`")?;
        refuse_if(!select.connect_by.is_empty(), "connect by", "a join for each level")?;
        let has_pattern = |item: &SelectItem| matches!(item, SelectItem::Wildcard(star) | SelectItem::QualifiedWildcard(_, star) if star.opt_ilike.is_some());
        refuse_if(select.projection.iter().any(has_pattern), "* ilike", "the names of the columns")?;
        for named in &mut select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = &mut named.1 {
                self.extend(window)?;
            }
            self.windows.push(named.clone());
        }
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            keys.iter_mut().for_each(|key| spell_out(key, &select.projection));
            refuse_if(
                keys.iter().any(|key| matches!(key, Expr::Value(_))),
                "distinct on (constant)",
                "the name of a column",
            )?;
        }
        Flow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> Flow {
        // DataFusion finds no column of the other side within brackets.
        if let TableFactor::UNNEST { array_exprs, .. } = table
            && let [list] = &mut array_exprs[..]
            && let Expr::Array(Array { elem, .. }) = list
        {
            *list = function("make_array", std::mem::take(elem));
        }
        let has_sample =
            matches!(table, TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. });
        refuse_if(has_sample, "tablesample", "a condition such as `id % 10 = 0`")
    }

    fn post_visit_expr(&mut self, value: &mut Expr) -> Flow {
        match value {
            Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. }) => self.extend(window),
            Expr::Function(Function { name, .. }) => {
                let name = name.to_string().to_lowercase();
                let instead = match &*name {
                    "if" | "iif" => "`case when … then … else … end`",
                    "year" | "month" | "day" | "hour" | "minute" => &format!("`extract({name} from …)`"),
                    "timestampdiff" | "datediff" => "`extract(epoch from later - earlier)`, which gives seconds",
                    "regexp_extract" => "`regexp_match(text, pattern)[1]`",
                    _ => return Flow::Continue(()),
                };
                refuse_if(true, &format!("{name}()"), instead)
            }
            Expr::AtTimeZone { time_zone, .. } if !matches!(**time_zone, Expr::Value(_)) => {
                ControlFlow::Break(plan_datafusion_err!("`at time zone` needs a constant, such as 'Europe/Berlin'"))
            }
            _ => Flow::Continue(()),
        }
    }

    /// DataFusion takes `count(a.*)` for `count(*)`, which also counts the rows that lack a partner in `a`.
    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        let tables = Vec::from_iter(select.from.iter().flat_map(tables_of));
        let is_padded = |path: &ObjectName| tables.contains(&(path.to_string().to_lowercase(), true));
        visit_expressions(select, |value| match value {
            Expr::Function(Function { args: FunctionArguments::List(list), .. }) => {
                let has_star = matches!(&list.args[..], [FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(path))] if is_padded(path));
                refuse_if(has_star, "count(table.*)", "`count(table.key)` or `count(*)` with an outer join")
            }
            _ => Flow::Continue(()),
        })
    }
}

/// Refuses the patterns that no view has planned.
#[derive(Debug)]
pub(super) struct OnlyInViews;

impl RelationPlanner for OnlyInViews {
    fn plan_relation(&self, relation: TableFactor, _: &mut dyn RelationPlannerContext) -> Result<RelationPlanning> {
        match relation {
            TableFactor::MatchRecognize { .. } => {
                plan_err!("`match_recognize` needs a view of a stream with event time")
            }
            other => Ok(RelationPlanning::Original(Box::new(other))),
        }
    }
}

/// Returns the name of each table, and whether an outer join can put nulls in its place.
fn tables_of(from: &TableWithJoins) -> Vec<(String, bool)> {
    use JoinOperator::{FullOuter, Left, LeftOuter, Right, RightOuter};
    let of = |table: &TableFactor| match table {
        TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
            vec![(alias.name.to_string().to_lowercase(), false)]
        }
        TableFactor::Table { name, .. } => vec![(name.to_string().to_lowercase(), false)],
        TableFactor::NestedJoin { table_with_joins, .. } => tables_of(table_with_joins),
        _ => Vec::new(),
    };
    from.joins.iter().fold(of(&from.relation), |mut left, join| {
        let mut right = of(&join.relation);
        left.iter_mut()
            .for_each(|table| table.1 |= matches!(join.join_operator, Right(_) | RightOuter(_) | FullOuter(_)));
        right
            .iter_mut()
            .for_each(|table| table.1 |= matches!(join.join_operator, Left(_) | LeftOuter(_) | FullOuter(_)));
        [left, right].concat()
    })
}

fn aliased(item: &SelectItem) -> Option<(&Expr, &Ident)> {
    if let SelectItem::ExprWithAlias { expr, alias } = item { Some((expr, alias)) } else { None }
}

/// Replaces an alias or a position by its value. DataFusion computes the keys of `distinct on` from the input.
fn spell_out(key: &mut Expr, items: &[SelectItem]) {
    let value = match &*key {
        Expr::Identifier(name) => {
            items.iter().filter_map(aliased).find(|(_, alias)| alias.value == name.value).map(|(value, _)| value)
        }
        Expr::Value(position) => {
            let mut values = items.iter().map_while(|item| match item {
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
                _ => None,
            });
            position.to_string().parse::<usize>().ok().and_then(|position| values.nth(position.checked_sub(1)?))
        }
        _ => None,
    };
    if let Some(value) = value.filter(|value| !matches!(value, Expr::Value(_))) {
        *key = value.clone();
    }
}
