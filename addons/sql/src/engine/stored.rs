//! Tables whose columns get their SQL types in the plan.
//!
//! An SQL type loses the zeros of `9.50`, an offset and nanoseconds. So the stored column goes along wherever a query only passes
//! a value on, for the result and for casts. The optimizer drops the form that is not used.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, RecursionUnnestOption, TableReference};
use datafusion::config::ConfigOptions;
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::error::Result;
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::{
    Aggregate, Cast, Distinct, DistinctOn, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Projection, TableType,
    TryCast, Union, Unnest, Window, ident,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_plan::ExecutionPlan;

use super::calls::Call;
use super::{coercion, scope, times, types};

type Provider = Arc<dyn TableProvider>;

/// The aggregates and window functions that return a value of their first argument, whatever it is.
const PICKS: [&str; 5] = ["first_value", "last_value", "nth_value", "lag", "lead"];

/// Returns a table that shows the columns of `stored` with the types that `schema` has for their names.
pub(crate) fn typed(name: &str, stored: Provider, schema: &Schema) -> Result<Provider> {
    let found = stored.schema();
    let meant = |found: &FieldRef| schema.fields().find(found.name()).map_or(found, |(_, meant)| meant).clone();
    if found.fields().iter().all(|found| *found == meant(found)) {
        return Ok(stored);
    }
    let columns =
        found.fields().iter().map(|found| (found, meant(found))).map(|(found, field)| match *found == field {
            true => ident(found.name()),
            false => Call::Typed(Field::clone(&field)).on([ident(found.name())]).alias(field.name()),
        });
    let rows = LogicalPlanBuilder::scan(TableReference::bare(name), provider_as_source(stored.clone()), None)?;
    Ok(Arc::new(Typed { view: ViewTable::new(rows.project(columns)?.build()?, None), stored }))
}

/// Undoes [`typed`].
pub(crate) fn untyped(table: &Provider) -> Provider {
    table.downcast_ref::<Typed>().map_or(table, |typed| &typed.stored).clone()
}

#[derive(Debug)]
struct Typed {
    view: ViewTable,
    stored: Provider,
}

#[async_trait::async_trait]
impl TableProvider for Typed {
    fn schema(&self) -> SchemaRef {
        self.view.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn get_logical_plan(&self) -> Option<Cow<'_, LogicalPlan>> {
        self.view.get_logical_plan()
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.view.scan(state, projection, filters, limit).await
    }
}

/// Replaces columns of a result with their stored forms. `is_wanted` gets the position of each that has one, and its type.
pub(crate) fn restore(plan: LogicalPlan, is_wanted: &dyn Fn(usize, &DataType) -> bool) -> Result<LogicalPlan> {
    let (mut finder, mut input, mut columns) = (Finder("result", 0), plan.clone(), scope::columns(&plan));
    for (at, column) in plan.schema().columns().into_iter().enumerate() {
        if let Some(stored) = finder.wanted(&columns[at], &mut input, |of| is_wanted(at, of)) {
            columns[at] = stored.alias_qualified(column.relation, column.name);
        }
    }
    if columns == scope::columns(&plan) { Ok(plan) } else { project(input, columns) }
}

fn project(input: LogicalPlan, columns: Vec<Expr>) -> Result<LogicalPlan> {
    Projection::try_new(columns, Arc::new(input)).map(LogicalPlan::Projection)
}

/// Lets casts and functions of texts start from the stored form.
#[derive(Debug)]
pub(super) struct CastStored;

impl AnalyzerRule for CastStored {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let (mut finder, counts_nanoseconds) = (Finder("cast", 0), coercion::counts_nanoseconds(&plan)?);
        let rewrite = |node: LogicalPlan| {
            let (mut inputs, mut is_changed) = (Vec::from_iter(node.inputs().into_iter().cloned()), false);
            let mut each = |mut part: Expr| {
                if let Some((value, form)) = cast_value(&mut part, counts_nanoseconds)
                    && let Some(stored) =
                        inputs.iter_mut().find_map(|input| finder.wanted(value, input, |of| *of == form))
                {
                    (*value, is_changed) = (stored, true);
                }
                Ok(Transformed::yes(part))
            };
            let new = scope::replace(node.clone(), |whole| whole.transform_up(&mut each).data())?;
            if !is_changed {
                return Ok(Transformed::no(node));
            }
            let (new, columns) = (with_inputs(new, inputs)?, scope::columns(&node));
            Ok(Transformed::yes(if scope::columns(&new) == columns { new } else { project(new, columns)? }))
        };
        plan.transform_up_with_subqueries(rewrite).data()
    }

    fn name(&self) -> &str {
        "cast_stored"
    }
}

/// Returns the argument of a conversion that can show more than its SQL type has, and the stored type that it takes.
fn cast_value(expression: &mut Expr, counts_nanoseconds: bool) -> Option<(&mut Expr, DataType)> {
    let form = match Call::of(expression) {
        Some((Call::AsText, _)) => Some(DataType::Utf8),
        Some((Call::Convert(to), _)) if to.data_type().is_nested() => Some(to.data_type().clone()),
        _ if matches!(&*expression, Expr::ScalarFunction(call) if call.name() == "array_to_string") => {
            Some(DataType::List(Field::new("element", DataType::Utf8, false).into()))
        }
        _ => None,
    };
    match expression {
        Expr::ScalarFunction(call) => call.args.first_mut().zip(form),
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => match field.data_type() {
            DataType::Binary => Some((expr, DataType::Binary)),
            DataType::Timestamp(TimeUnit::Nanosecond, _)
                if counts_nanoseconds || field.name() == times::NANOSECONDS =>
            {
                Some((expr, DataType::Utf8))
            }
            to => (to.is_string() || to.is_decimal() || to.is_floating()).then_some((expr, DataType::Utf8)),
        },
        _ => None,
    }
}

fn with_inputs(node: LogicalPlan, mut inputs: Vec<LogicalPlan>) -> Result<LogicalPlan> {
    node.map_children(|_| Ok(Transformed::yes(inputs.remove(0))))?.data.recompute_schema()
}

/// Finds the stored forms of values, and adds the columns that carry them up to a node. It has the word and the number for their names.
struct Finder(&'static str, usize);

impl Finder {
    fn wanted(&mut self, value: &Expr, input: &mut LogicalPlan, is_wanted: impl Fn(&DataType) -> bool) -> Option<Expr> {
        let (wider, stored) = self.value(value, input)?;
        is_wanted(&stored.get_type(wider.schema()).ok()?).then(|| *input = wider).and(Some(stored))
    }

    fn value(&mut self, value: &Expr, input: &LogicalPlan) -> Option<(LogicalPlan, Expr)> {
        let mut value = value.clone().unalias_nested().data;
        if let Some((Call::Typed(_), [stored])) = Call::of(&value) {
            return Some((input.clone(), stored.clone()));
        }
        let part = match &mut value {
            Expr::Column(column) => {
                let (wider, name) = self.column(input, input.schema().maybe_index_of_column(column)?)?;
                let column = Column::from(wider.schema().qualified_field_with_unqualified_name(&name).ok()?);
                return Some((wider, column.into()));
            }
            Expr::ScalarFunction(call) if ["get_field", "array_element"].contains(&call.name()) => {
                call.args.first_mut()?
            }
            Expr::WindowFunction(call) if PICKS.contains(&call.fun.name()) && call.params.args.len() < 3 => {
                call.params.args.first_mut()?
            }
            Expr::AggregateFunction(call) if !call.params.distinct => {
                if let name @ ("min" | "max") = call.func.name() {
                    call.params.order_by = vec![call.params.args.first()?.clone().sort(name == "min", false)];
                    call.func = first_value_udaf();
                }
                call.params
                    .args
                    .first_mut()
                    .filter(|_| PICKS.contains(&call.func.name()) || call.func.name() == "array_agg")?
            }
            _ => return None,
        };
        let (wider, stored) = self.value(part, input)?;
        *part = stored;
        Some((wider, value))
    }

    /// Returns the node with one more column, and the name of that.
    fn column(&mut self, node: &LogicalPlan, at: usize) -> Option<(LogicalPlan, String)> {
        let field = node.schema().field(at);
        let of = field.data_type();
        if !(of.is_temporal() || of.is_decimal() || of.is_nested() || types::is_uuid(field)) {
            return None;
        }
        self.1 += 1;
        let name = format!("__stored_{}_{}", self.0, self.1);
        let and = |old: &[Expr], new: Expr| [old, &[new.alias(&name)]].concat();
        let wider = match node {
            LogicalPlan::Projection(projection) => {
                let (input, stored) = self.value(&projection.expr[at], &projection.input)?;
                project(input, and(&projection.expr, stored))
            }
            LogicalPlan::Aggregate(Aggregate { input, group_expr, aggr_expr, .. })
                if !matches!(group_expr[..], [Expr::GroupingSet(_)]) =>
            {
                let (input, stored) = self.value(group_expr.iter().chain(aggr_expr).nth(at)?, input)?;
                let stored = if at < group_expr.len() { first_value(stored, Vec::new()) } else { stored };
                Aggregate::try_new(input.into(), group_expr.clone(), and(aggr_expr, stored)).map(LogicalPlan::Aggregate)
            }
            LogicalPlan::Distinct(Distinct::All(input)) => {
                let groups = Aggregate::try_new(input.clone(), scope::columns(input), Vec::new()).ok()?;
                return self.column(&LogicalPlan::Aggregate(groups), at);
            }
            LogicalPlan::Distinct(Distinct::On(on)) => {
                let (input, stored) = self.value(&on.select_expr[at], &on.input)?;
                let on = DistinctOn { input: input.into(), select_expr: and(&on.select_expr, stored), ..on.clone() };
                LogicalPlan::Distinct(Distinct::On(on)).recompute_schema()
            }
            LogicalPlan::Window(Window { input, window_expr, .. }) if at >= input.schema().fields().len() => {
                let (input, stored) = self.value(&window_expr[at - input.schema().fields().len()], input)?;
                Window::try_new(and(window_expr, stored), input.into()).map(LogicalPlan::Window)
            }
            LogicalPlan::Union(union) => {
                let (mut inputs, mut forms) = (Vec::new(), Vec::new());
                for input in &union.inputs {
                    let (wider, stored) = self.value(&scope::column(input, at).into(), input)?;
                    forms.push((input.schema().field(at).data_type(), stored.get_type(wider.schema()).ok()?));
                    inputs.push(Arc::new(project(wider, and(&scope::columns(input), stored)).ok()?));
                }
                forms
                    .iter()
                    .all(|form| *form == forms[0])
                    .then(|| Union::try_new_with_loose_types(inputs))?
                    .map(LogicalPlan::Union)
            }
            LogicalPlan::Unnest(unnest) => {
                let from = unnest.dependency_indices[at];
                let (input, stored) = self.column(&unnest.input, from)?;
                let (mut columns, mut options) = (unnest.exec_columns.clone(), unnest.options.clone());
                let (source, input_column) = (scope::column(&unnest.input, from), Column::from_name(&stored));
                let mut name = stored;
                if columns.iter().any(|column| column.name == source.name) {
                    columns.push(input_column.clone());
                    // The depth of a list, or the field of a struct.
                    name += &field.name().replace(&source.name, "");
                    let own = options.recursions.iter().find(|one| one.output_column.name == *field.name());
                    let (depth, output_column) = (own.map(|own| own.depth), Column::from_name(&name));
                    options.recursions.extend(depth.map(|depth| RecursionUnnestOption {
                        input_column,
                        output_column,
                        depth,
                    }));
                }
                return Some((LogicalPlan::Unnest(Unnest::try_new(input.into(), columns, options).ok()?), name));
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let (input, name) = self.column(&alias.input, at)?;
                return Some((with_inputs(node.clone(), vec![input]).ok()?, name));
            }
            LogicalPlan::Filter(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Join(_) => {
                let (column, mut inputs) =
                    (scope::column(node, at), Vec::from_iter(node.inputs().into_iter().cloned()));
                let (at, input) = inputs
                    .iter_mut()
                    .find_map(|input| Some((input.schema().maybe_index_of_column(&column)?, input)))?;
                let (wider, name) = self.column(input, at)?;
                *input = wider;
                return Some((with_inputs(node.clone(), inputs).ok()?, name));
            }
            _ => return None,
        };
        Some((wider.ok()?, name))
    }
}
