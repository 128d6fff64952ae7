//! Turns DataFusion's analysed plan into that of a view, and refuses by name what a view cannot do.

use std::collections::BTreeMap;

use datafusion::arrow::datatypes::{DataType, Field, SchemaRef};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchemaRef, NullEquality, ScalarValue, plan_err};
use datafusion::error::Result;

use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{
    self as logical, Distinct, Expr, JoinType, LogicalPlan, Operator, SortExpr, binary_expr, cast, lit, when,
};

use super::columns::{Columns, Id, Ids, column, ids_in};
use super::conditions::whole_number;
use super::look_ups::AsOf;
use super::recognize::mark;
use super::windows::{Bound, Window};
use super::{Aggregate, Join, Node, Step, Top, unsupported};
use crate::engine::sets::counts_duplicates;
use crate::views::keys::join::Kind;
use crate::views::keys::top::Direction;
use crate::views::{arrays, formula::Formula};

/// Maximum number of steps. A `with` counts once for each use.
const MAX_STEPS: usize = 200;

/// An input as a query sees it.
pub(in crate::views) struct Declared {
    pub(in crate::views) name: String,
    pub(in crate::views) schema: SchemaRef,
    /// The positions of the key of a table.
    pub(in crate::views) key: Option<Vec<usize>>,
    /// The positions of the columns from which the key of a table can be made.
    pub(in crate::views) found_by: Option<Vec<usize>>,
}

/// The columns that the names of a schema stand for.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) schema: DFSchemaRef,
    pub(super) ids: Vec<Id>,
}

#[derive(Default)]
pub(super) struct Translator<'a> {
    pub(super) inputs: &'a [Declared],
    pub(super) columns: Columns,
    /// The query around the current subquery, and the conditions that refer to it.
    pub(super) outer: Option<Scope>,
    pub(super) correlated: Vec<Expr>,
    /// The end of the window for each `window_time`, which no step has.
    pub(super) window_times: BTreeMap<Id, Id>,
    /// The left side of a join with `unnest`, while its right side is translated.
    lateral: Option<Node>,
}

/// Returns the plan, the columns of its result and their order, and all columns.
pub(in crate::views) fn translate(inputs: &[Declared], plan: &LogicalPlan) -> Result<(Node, Vec<Id>, Order, Columns)> {
    let mut translator = Translator { inputs, ..Translator::default() };
    let (node, scope, order) = translator.ordered(plan)?;
    Ok((node, scope.ids, order, translator.columns))
}

/// The columns of an `order by`.
pub(in crate::views) type Order = Vec<(Id, Direction)>;

impl Translator<'_> {
    pub(super) fn relation(&mut self, plan: &LogicalPlan) -> Result<(Node, Scope)> {
        self.ordered(plan).map(|(node, scope, _)| (node, scope))
    }

    fn ordered(&mut self, plan: &LogicalPlan) -> Result<(Node, Scope, Order)> {
        let (correlated, mut order) = (self.correlated.len(), Vec::new());
        let (node, ids) = match (plan, &plan.inputs()[..]) {
            (LogicalPlan::TableScan(scan), _) => self.scan(scan.table_name.table())?,
            (LogicalPlan::Join(join), _) => self.join(join)?,
            (LogicalPlan::Union(union), _) => self.union(union)?,
            (LogicalPlan::Subquery(list), _) if self.lateral.is_some() => return self.ordered(&list.subquery),
            (LogicalPlan::Subquery(_), _) => {
                return unsupported("`lateral`, or `unnest` in an outer join. Write a join");
            }
            (LogicalPlan::EmptyRelation(_), _) if let Some(left) = self.lateral.take() => (left, Vec::new()),
            (_, [input]) => {
                let (mut node, scope);
                (node, scope, order) = self.ordered(input)?;
                let ids = self.step(plan, &mut node, scope, &mut order)?;
                (node, ids)
            }
            _ => return unsupported("`values`, or a `select` without `from`. Pass such rows as a table"),
        };
        if !matches!(
            plan,
            LogicalPlan::Projection(_) | LogicalPlan::Filter(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Sort(_)
        ) {
            if self.correlated.len() > correlated {
                return unsupported(
                    "a correlated subquery that groups, limits or combines its rows. Join with its result instead",
                );
            }
            order.clear();
        }
        if node.count(&|_| true) > MAX_STEPS {
            return plan_err!("the view has more than {MAX_STEPS} steps. Divide it into several views");
        }
        Ok((node, Scope { schema: plan.schema().clone(), ids }, order))
    }

    /// Adds a step with one input, and returns its columns.
    fn step(&mut self, plan: &LogicalPlan, node: &mut Node, mut scope: Scope, order: &mut Order) -> Result<Vec<Id>> {
        match plan {
            LogicalPlan::SubqueryAlias(_) => {}
            LogicalPlan::Projection(projection) => return self.project(projection, node, &scope),
            LogicalPlan::Filter(filter) => {
                split_conjunction(&filter.predicate).into_iter().try_for_each(|part| self.filter(part, node, &scope))?
            }
            LogicalPlan::Aggregate(aggregate) => return self.aggregate(aggregate, node, &scope),
            LogicalPlan::Distinct(Distinct::All(_)) => node
                .push(Step::Aggregate(Aggregate { keys: scope.ids.iter().copied().collect(), ..Aggregate::default() })),
            LogicalPlan::Distinct(Distinct::On(on)) => {
                let order = self.order(on.sort_expr.as_deref().unwrap_or_default(), node, &scope)?;
                let partition = self.values(&on.on_expr, node, &scope)?;
                self.top(node, partition, order, Some(1))?;
                return self.values(&on.select_expr, node, &scope);
            }
            LogicalPlan::Sort(sort) => *order = self.order(&sort.expr, node, &scope)?,
            LogicalPlan::Limit(limit) => self.limit(limit, node, &scope, order.clone())?,
            LogicalPlan::Window(window) => self.over(window, node, &mut scope)?,
            LogicalPlan::Unnest(unnest) => {
                let ([(at, logical::ColumnUnnestList { depth: 1, .. })], []) =
                    (&unnest.list_type_columns[..], &unnest.struct_type_columns[..])
                else {
                    return unsupported("`unnest` of a struct, or of several lists at once");
                };
                let list = scope.ids[*at];
                scope.ids[*at] = self.columns.add(unnest.schema.field(*at), &"element", &[list]);
                node.push(Step::Unnest { list, element: scope.ids[*at] });
            }
            other => return unsupported(other.display()),
        }
        Ok(scope.ids)
    }

    fn scan(&mut self, name: &str) -> Result<(Node, Vec<Id>)> {
        let Some(input) = self.inputs.iter().position(|input| input.name == name) else {
            return unsupported(format!("`{name}`"));
        };
        self.columns.stage += 1;
        let ids = Vec::from_iter(self.inputs[input].schema.fields().iter().map(|field| self.columns.add_read(field)));
        let key = self.inputs[input].key.as_ref().map(|key| key.iter().map(|at| ids[*at]).collect());
        Ok((Node { step: Step::Scan { input, columns: ids.clone(), key }, inputs: Vec::new() }, ids))
    }

    fn project(&mut self, projection: &logical::Projection, node: &mut Node, scope: &Scope) -> Result<Vec<Id>> {
        if let Some((last, shown)) = projection.expr.split_last()
            && let Some(clauses) = mark(last)
        {
            return self.pattern(clauses, shown, node, scope);
        }
        let Some((&Bound { size_ms, slide_ms, calendar, has_time, .. }, [time, _, keys @ ..])) =
            projection.expr.last().and_then(mark)
        else {
            return self.values(&projection.expr, node, scope);
        };
        let (time, start) = (self.value(time, node, scope)?, projection.expr.len() - 2 - usize::from(has_time));
        let mut ids = self.values(&projection.expr[..start], node, scope)?;
        let partition = Some(self.values(keys, node, scope)?).filter(|keys| !keys.is_empty());
        let partition = partition.map(|keys| self.columns.sorted(keys));
        let mut bound =
            |at| self.columns.add(projection.schema.field(start + at), &("bound", at, size_ms, slide_ms), &[time]);
        let (bounds, of_rows) = ([0, 1].map(&mut bound), has_time.then(|| bound(2)));
        node.push(Step::Window(Window { time, bounds, size_ms, slide_ms, calendar, partition }));
        self.window_times.extend(of_rows.zip(Some(bounds[1])));
        ids.extend(bounds.into_iter().chain(of_rows));
        Ok(ids)
    }

    /// Gives a list or a struct a meaning of its own where it is compared, because it is stored in another form there.
    pub(super) fn sortable(&mut self, value: Id, node: &mut Node) -> Result<Id> {
        match self.columns.field(value).data_type().is_nested() {
            true => node.compute(when(lit(true), column(value)).end()?, &mut self.columns),
            false => Ok(value),
        }
    }

    pub(super) fn order(&mut self, order: &[SortExpr], node: &mut Node, scope: &Scope) -> Result<Order> {
        order
            .iter()
            .map(|by| {
                let value = self.value(&by.expr, node, scope)?;
                Ok((self.sortable(value, node)?, Direction { ascends: by.asc, nulls_first: by.nulls_first }))
            })
            .collect()
    }

    /// Returns the column with the number of each row.
    pub(super) fn top(
        &mut self,
        node: &mut Node,
        partition: Vec<Id>,
        order: Order,
        limit: Option<usize>,
    ) -> Result<Id> {
        if order.is_empty() {
            return unsupported("`limit`, `distinct on` or `row_number()` without `order by`");
        }
        self.columns.stage += 1;
        let number = self.columns.add(&Field::new("", DataType::UInt64, true), &"number", &[]);
        node.push(Step::Top(Top { partition: Ids::from_iter(partition), order, number, limit }));
        Ok(number)
    }

    fn limit(&mut self, limit: &logical::Limit, node: &mut Node, scope: &Scope, order: Order) -> Result<()> {
        let mut count = |count: &Expr| usize::try_from(whole_number(&self.expression(count, node, scope).ok()?)?).ok();
        let Some((skipped, taken)) =
            limit.skip.as_deref().map_or(Some(0), &mut count).zip(limit.fetch.as_deref().and_then(count))
        else {
            return unsupported("`offset` without `limit`, or a limit that is no constant");
        };
        let number = self.top(node, Vec::new(), order, Some(skipped + taken))?;
        if skipped > 0 {
            node.push(Step::Filter(column(number).gt(lit(skipped as u64))));
        }
        Ok(())
    }

    fn union(&mut self, union: &logical::Union) -> Result<(Node, Vec<Id>)> {
        let (mut inputs, mut parts) = (Vec::new(), vec![Vec::new(); union.schema.fields().len()]);
        for input in &union.inputs {
            let (mut node, scope) = self.relation(input)?;
            for ((parts, id), field) in parts.iter_mut().zip(scope.ids).zip(union.schema.fields()) {
                let fits = self.columns.field(id).data_type() == field.data_type();
                parts.push(if fits {
                    id
                } else {
                    node.compute(cast(column(id), field.data_type().clone()), &mut self.columns)?
                });
            }
            inputs.push(node);
        }
        let ids = Vec::from_iter(
            parts.iter().zip(union.schema.fields()).map(|(parts, field)| self.columns.add(field, &"union", parts)),
        );
        Ok((Node { step: Step::Union(ids.iter().copied().zip(parts).collect()), inputs }, ids))
    }

    fn join(&mut self, join: &logical::Join) -> Result<(Node, Vec<Id>)> {
        if counts_duplicates(join) {
            return unsupported("`except all` or `intersect all`. Leave out `all`, or compare counts");
        }
        let (mut left, of_left) = self.relation(&join.left)?;
        if join.join_type == JoinType::Inner && is_unnest(&join.right) {
            return self.with_elements(left, of_left, join);
        }
        let (mut right, of_right) = self.relation(&join.right)?;
        let equals =
            if join.null_equality == NullEquality::NullEqualsNull { Operator::IsNotDistinctFrom } else { Operator::Eq };
        let (mut conditions, mut as_of, ids) = (Vec::new(), None, [&of_left.ids[..], &of_right.ids].concat());
        for (one, other) in &join.on {
            conditions.push(binary_expr(
                self.expression(one, &mut left, &of_left)?,
                equals,
                self.expression(other, &mut right, &of_right)?,
            ));
        }
        for condition in join.filter.iter().flat_map(split_conjunction) {
            if condition.exists(|part| Ok(super::subqueries::involves_subquery(part)))? {
                return unsupported("a subquery or an outer column in `on`. Move the condition to `where`");
            }
            let both = Scope { schema: of_left.schema.join(&of_right.schema)?.into(), ids: ids.clone() };
            match mark(condition) {
                Some((AsOf, [time])) => as_of = Some(self.expression(time, &mut left, &both)?),
                _ if condition.exists(|part| Ok(mark::<AsOf>(part).is_some()))? => {
                    return unsupported("`or` after `for system_time as of`, unless it stands in parentheses");
                }
                _ => conditions.push(self.expression(condition, &mut left, &both)?),
            }
        }
        if let Some(time) = as_of {
            let found = self.look_up(&mut left, (right, of_right.ids), (join.join_type, time), conditions)?;
            return Ok((left, [of_left.ids, found].concat()));
        }
        let (kind, mut node, other, ids) = match join.join_type {
            JoinType::Inner => (Kind::Inner, left, right, ids),
            JoinType::Left => (Kind::Left, left, right, ids),
            JoinType::Right => (Kind::Left, right, left, ids),
            JoinType::Full => (Kind::Full, left, right, ids),
            JoinType::LeftSemi | JoinType::LeftAnti => (Kind::Mark, left, right, of_left.ids),
            JoinType::RightSemi | JoinType::RightAnti => (Kind::Mark, right, left, of_right.ids),
            other => return unsupported(format!("a {other} join")),
        };
        let has_partner = self.join_with(&mut node, kind, other, conditions)?;
        if kind == Kind::Mark {
            let is_anti = matches!(join.join_type, JoinType::LeftAnti | JoinType::RightAnti);
            node.push(Step::Filter(if is_anti { !has_partner } else { has_partner }));
        }
        Ok((node, ids))
    }

    /// Translates a join with `unnest`, whose steps continue those of the left side.
    fn with_elements(&mut self, left: Node, of_left: Scope, join: &logical::Join) -> Result<(Node, Vec<Id>)> {
        let outer = self.outer.replace(of_left.clone());
        self.lateral = Some(left);
        let (mut node, of_right) = self.relation(&join.right)?;
        self.outer = outer;
        let both = Scope { schema: join.schema.clone(), ids: [of_left.ids, of_right.ids].concat() };
        join.filter.iter().flat_map(split_conjunction).try_for_each(|part| self.filter(part, &mut node, &both))?;
        Ok((node, both.ids))
    }

    /// Returns the mark, which only a join of that kind computes.
    pub(super) fn join_with(
        &mut self,
        left: &mut Node,
        kind: Kind,
        right: Node,
        conditions: Vec<Expr>,
    ) -> Result<Expr> {
        self.columns.stage += 1;
        let mark = self.columns.add(&Field::new("", DataType::Boolean, true), &"mark", &[]);
        left.push(Step::Join(Join {
            kind,
            on: Vec::new(),
            others: Vec::new(),
            mark: (kind == Kind::Mark).then_some(mark),
        }));
        left.inputs.push(right);
        conditions.into_iter().try_for_each(|condition| left.join_on(condition, &mut self.columns))?;
        self.columns.stage += 1;
        Ok(column(mark))
    }

    pub(super) fn values(&mut self, expressions: &[Expr], node: &mut Node, scope: &Scope) -> Result<Vec<Id>> {
        expressions.iter().map(|expression| self.value(expression, node, scope)).collect()
    }

    pub(super) fn value(&mut self, expression: &Expr, node: &mut Node, scope: &Scope) -> Result<Id> {
        let expression = self.expression(expression, node, scope)?;
        if !ids_in(&expression).is_subset(&node.columns()) {
            return unsupported("a column of an outer query anywhere but in the `where` of its subquery");
        }
        node.compute(expression, &mut self.columns)
    }

    /// Returns an expression over numbered columns, with its constants computed. Its subqueries become joins.
    pub(super) fn expression(&mut self, expression: &Expr, node: &mut Node, scope: &Scope) -> Result<Expr> {
        let translate = |part| {
            Ok(Transformed::yes(match part {
                Expr::Alias(alias) => *alias.expr,
                Expr::Column(name) => {
                    let id = scope.ids[scope.schema.index_of_column(&name)?];
                    let last_ms = |end: &Id| column(*end) - lit(ScalarValue::new_interval_mdn(0, 0, 1_000_000));
                    self.window_times.get(&id).map_or(column(id), last_ms)
                }
                part if super::subqueries::involves_subquery(&part) => self.subquery(part, node, scope)?,
                part if part.any_column_refs() || matches!(part, Expr::Literal(..)) => part,
                // One that fails may have a guard.
                constant => self.constant(&constant).map_or(constant, lit),
            }))
        };
        expression.clone().transform_up(translate).data()
    }

    fn constant(&self, expression: &Expr) -> Result<ScalarValue> {
        let one_row = arrays::batch(&self.columns.schema(&[]), Vec::new(), 1)?;
        ScalarValue::try_from_array(&Formula::new(expression, one_row.schema())?.values(&one_row)?, 0)
    }
}

/// Returns whether a plan only computes and unnests values of an outer query.
fn is_unnest(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::EmptyRelation(empty) => empty.produce_one_row,
        LogicalPlan::Subquery(inner) => is_unnest(&inner.subquery),
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Projection(_) | LogicalPlan::Unnest(_) => {
            is_unnest(plan.inputs()[0])
        }
        _ => false,
    }
}
