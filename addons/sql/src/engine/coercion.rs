//! Chooses the types of each expression before DataFusion does, by the rules of `numbers`, `times` and `functions`.

use std::iter::once;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType::{self, Duration, Timestamp, UInt64, Utf8};
use datafusion::arrow::datatypes::{Field, TimeUnit};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion, TreeNodeRewriter};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::functions::string::expr_fn::lower;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, TryCast, Union,
    WindowFunctionDefinition, cast, lit, try_cast,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercionRewriter;

use super::calls::Call;
use super::functions::{aggregate, exact_cast, function, kept_regex};
use super::scope::{self, Scope, text_of};
use super::{extremes, frames, keys, numbers, times, types};

#[derive(Debug)]
pub(super) struct ChooseTypes;

impl AnalyzerRule for ChooseTypes {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        Chooser { counts_nanoseconds: counts_nanoseconds(&plan)? }.node(plan, &DFSchema::empty())
    }

    fn name(&self) -> &str {
        "choose_types"
    }
}

fn visit(plan: &LogicalPlan, mut each: impl FnMut(&Expr, &Scope<'_>)) -> Result<()> {
    let visited = plan.apply_with_subqueries(|node| {
        let scope = Scope::of(node);
        let mut each = |part: &Expr| {
            each(part, &scope);
            Ok(TreeNodeRecursion::Continue)
        };
        node.apply_expressions(|expression| expression.apply(&mut each))
    });
    visited.map(drop)
}

/// Returns whether a query casts a `timestamp` to a number, and so depends on its unit.
pub(super) fn counts_nanoseconds(plan: &LogicalPlan) -> Result<bool> {
    let mut is_found = false;
    visit(plan, |part, scope| {
        let source = match part {
            Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => Some(&**expr),
            Expr::ScalarFunction(call) if call.name() == "arrow_cast" => call.args.first(),
            _ => None,
        };
        let is_fine =
            |time| matches!(scope.type_of(time), Timestamp(TimeUnit::Nanosecond, _) | Duration(TimeUnit::Nanosecond));
        is_found |= source.is_some_and(is_fine) && scope.type_of(part).is_numeric();
    })?;
    Ok(is_found)
}

struct Chooser {
    counts_nanoseconds: bool,
}

/// Why several values need one type.
#[derive(Clone, Copy, PartialEq)]
enum Use {
    Compared,
    Chosen,
}

impl Chooser {
    /// `outer` has the columns of the queries around a subquery.
    fn node(&self, node: LogicalPlan, outer: &DFSchema) -> Result<LogicalPlan> {
        let node = match node.map_children(|input| self.node(input, outer).map(Transformed::yes))?.data {
            LogicalPlan::Union(union) => return self.union(union),
            node @ LogicalPlan::TableScan(_) => return Ok(node),
            node => node,
        };
        let scope = Scope::of(&node);
        let mut visible = scope.schema.clone();
        visible.merge(outer);
        let new = node.clone().map_subqueries(|query| self.node(query, &visible).map(Transformed::yes))?.data;
        let choose = |part| match part {
            Expr::OuterReferenceColumn(field, column) => {
                let field = outer.maybe_index_of_column(&column).map_or(field, |at| outer.field(at).clone());
                Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
            }
            _ => TypeCoercionRewriter::new(&scope.schema).f_up(self.expression(part, &scope)?),
        };
        let new = scope::replace(new, |whole| {
            let whole = whole.transform_up(choose)?.data;
            let exact = |part| keys::of_expression(exact_cast(part, &scope).data, &scope);
            whole.transform_up(|part| Ok(Transformed::yes(extremes::compared(exact(part)?, &scope)))).data()
        });
        match new? {
            LogicalPlan::Join(mut join) => {
                let scopes = [&join.left, &join.right].map(|side| Scope::over(vec![side]));
                for (left, right) in &mut join.on {
                    self.unify(vec![(left, &scopes[0]), (right, &scopes[1])], Use::Compared);
                }
                keys::of_node(LogicalPlan::Join(join), &scope)?.recompute_schema()
            }
            LogicalPlan::Values(rows)
                if rows.values.iter().any(|row| {
                    row.iter()
                        .zip(rows.schema.fields())
                        .any(|(value, field)| scope.type_of(value) != *field.data_type())
                }) =>
            {
                let mut rows = Vec::from_iter(
                    rows.values.into_iter().map(|row| Vec::from_iter(row.into_iter().map(Expr::unalias))),
                );
                for at in 0..node.schema().fields().len() {
                    self.unify(rows.iter_mut().map(|row| (&mut row[at], &scope)).collect(), Use::Chosen);
                }
                LogicalPlanBuilder::values(rows)?.build()
            }
            new => keys::of_node(new, &scope)?.recompute_schema(),
        }
    }

    fn union(&self, union: Union) -> Result<LogicalPlan> {
        let scopes = Vec::from_iter(union.inputs.iter().map(|input| Scope::over(vec![input])));
        let mut rows = Vec::from_iter(union.inputs.iter().map(|input| scope::columns(input)));
        for at in 0..union.schema.fields().len() {
            self.unify(Vec::from_iter(rows.iter_mut().map(|row| &mut row[at]).zip(&scopes)), Use::Chosen);
        }
        let inputs =
            union.inputs.iter().zip(rows).map(|(input, row)| with_columns(input, row)).collect::<Result<_>>()?;
        TypeCoercionRewriter::coerce_union(Union::try_new_with_loose_types(inputs)?)
    }

    fn expression(&self, mut expression: Expr, scope: &Scope<'_>) -> Result<Expr> {
        let arithmetic = |left, operator, right| Ok(numbers::arithmetic(left, operator, right, scope));
        match Call::of(&expression) {
            Some((Call::Decimal(operator), [left, right])) => {
                return arithmetic(left.clone(), *operator, right.clone());
            }
            Some((Call::Untyped, [only])) => return Ok(only.clone()),
            Some((Call::AsText | Call::AsNumber, [only])) => {
                return only.clone().cast_to(&scope.type_of(&expression), &scope.schema);
            }
            _ => {}
        }
        let unify =
            |values: Vec<&mut Expr>, why| self.unify(values.into_iter().map(|value| (value, scope)).collect(), why);
        let is_time = |value: &Expr| matches!(scope.type_of(value), Timestamp(..));
        let is_local_day =
            |time: &Expr, day: &Expr| times::is_on_clocks(time, scope) && scope.type_of(day) == DataType::Date32;
        let take = |value: &mut Expr| std::mem::take(value);
        match &mut expression {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                // DataFusion would merge two lists into a constant, also for null.
                Operator::And | Operator::Or if listed(right).is_some() && listed(left) == listed(right) => {
                    let name = right.schema_name().to_string();
                    **right = Call::Named(name).on([take(right)]);
                }
                Operator::Minus
                    if is_time(left) && is_time(right) || is_local_day(left, right) || is_local_day(right, left) =>
                {
                    unify(vec![left, right], Use::Compared)
                }
                Operator::Plus | Operator::Minus if is_time(left) || is_time(right) => {
                    let local = times::by_clocks(left, *op, right, scope);
                    return Ok(local.unwrap_or(expression));
                }
                Operator::RegexMatch | Operator::RegexIMatch | Operator::RegexNotMatch | Operator::RegexNotIMatch => {
                    **right = kept_regex(right)
                }
                _ if op.is_numerical_operators() => {
                    times::widen_date(left, right, scope);
                    times::widen_date(right, left, scope);
                    return arithmetic(take(left), *op, take(right));
                }
                Operator::Eq
                | Operator::NotEq
                | Operator::Lt
                | Operator::LtEq
                | Operator::Gt
                | Operator::GtEq
                | Operator::IsDistinctFrom
                | Operator::IsNotDistinctFrom => unify(vec![left, right], Use::Compared),
                _ => {}
            },
            Expr::Negative(operand) if scope.type_of(operand).is_unsigned_integer() => {
                return Ok(Call::Signed(Operator::Minus).on([lit(0), take(operand)]));
            }
            Expr::InSubquery(InSubquery { expr, subquery, .. })
            | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
                let mut row = scope::columns(&subquery.subquery);
                self.unify(vec![(expr, scope), (&mut row[0], &Scope::over(vec![&subquery.subquery]))], Use::Compared);
                subquery.subquery = with_columns(&subquery.subquery, row)?;
            }
            Expr::Between(range) => unify(vec![&mut range.expr, &mut range.low, &mut range.high], Use::Compared),
            Expr::InList(test) => unify(once(&mut *test.expr).chain(&mut test.list).collect(), Use::Compared),
            Expr::Case(case) => {
                let (tests, results): (Vec<_>, Vec<_>) =
                    case.when_then_expr.iter_mut().map(|(when, then)| (&mut **when, &mut **then)).unzip();
                unify(case.expr.as_deref_mut().into_iter().chain(tests).collect(), Use::Compared);
                unify(results.into_iter().chain(case.else_expr.as_deref_mut()).collect(), Use::Chosen);
            }
            Expr::Cast(Cast { expr, field }) if types::is_uuid(field) => {
                return Ok(Call::Convert(types::uuid("")).on([take(expr)]));
            }
            Expr::TryCast(TryCast { expr, field }) if types::is_uuid(field) => {
                return Ok(Call::TryUuid.on([take(expr)]));
            }
            Expr::Cast(Cast { expr, field })
                if matches!(field.data_type(), Timestamp(..)) && !scope.type_of(expr).is_numeric() =>
            {
                let to = self.target(expr, field, scope);
                return Ok(times::written_cast(take(expr), to, scope));
            }
            Expr::TryCast(TryCast { expr, field }) => {
                let to = self.target(expr, field, scope);
                return Ok(try_cast(take(expr), to));
            }
            Expr::ScalarFunction(call) if numbers::CHOICES.contains(&call.name()) => {
                unify(call.args.iter_mut().collect(), Use::Chosen)
            }
            Expr::ScalarFunction(call) => {
                return function(call, scope, self.counts_nanoseconds).map(|new| new.unwrap_or(expression));
            }
            Expr::AggregateFunction(call) => {
                // In groups, these two would accept a row whose filter is null.
                if let ("first_value" | "last_value", Some(filter)) = (call.func.name(), &mut call.params.filter) {
                    **filter = take(filter).is_true();
                }
                extremes::replace(&mut call.func, &call.params.args, scope);
                aggregate(call.func.name(), &mut call.params.args, call.params.filter.as_deref(), scope)?
            }
            Expr::WindowFunction(call) => {
                frames::check(call, scope)?;
                if let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun {
                    extremes::replace(function, &call.params.args, scope);
                }
                aggregate(call.fun.name(), &mut call.params.args, call.params.filter.as_deref(), scope)?
            }
            _ => {}
        }
        Ok(expression)
    }

    fn target(&self, value: &Expr, to: &Field, scope: &Scope<'_>) -> DataType {
        if self.counts_nanoseconds { to.data_type().clone() } else { times::target(&scope.type_of(value), to) }
    }

    fn unify(&self, mut values: Vec<(&mut Expr, &Scope<'_>)>, why: Use) {
        let is_uuid = |value: &Expr, scope: &Scope<'_>| {
            value.to_field(&scope.schema).is_ok_and(|(_, field)| types::is_uuid(&field))
        };
        if why == Use::Compared && values.iter().any(|(value, scope)| is_uuid(value, scope)) {
            for (value, scope) in values.iter_mut().filter(|(value, scope)| !is_uuid(value, scope)) {
                **value = like_uuid(std::mem::take(*value), scope);
            }
        }
        let found = Vec::from_iter(values.iter().map(|(value, scope)| scope.type_of(value)).filter(|of| !of.is_null()));
        let are_local = times::are_local(&values);
        let has_interval = found.iter().any(|of| matches!(of, DataType::Interval(_)));
        if why == Use::Compared && (are_local || has_interval && found.iter().all(DataType::is_temporal)) {
            return times::unify(&mut values, are_local);
        }
        if found.iter().all(|of| *of == found[0]) {
            return;
        }
        let is_word = |value: &Expr| {
            let mut typed = found.iter().filter(|of| of.is_temporal() || numbers::is_wide(of));
            let reads = |text: &str, of: &DataType| {
                types::convert(&ScalarValue::from(text).to_array()?, &Field::new("", of.clone(), true))
            };
            text_of(value).is_some_and(|text| typed.any(|of| reads(text, of).is_err()))
        };
        if why == Use::Chosen && values.iter().any(|(value, _)| is_word(value)) {
            // As in `coalesce(paid, 'never')`.
            values.into_iter().for_each(|(value, _)| *value = cast(std::mem::take(value), Utf8));
        } else if found.iter().any(DataType::is_decimal) {
            numbers::unify_decimals(&mut values);
        } else if found.iter().any(|of| matches!(of, Timestamp(..) | Duration(_))) {
            times::unify(&mut values, false);
        } else if why == Use::Chosen && found.contains(&UInt64) && found.iter().all(DataType::is_integer) {
            numbers::unify_integers(&mut values);
        }
    }
}

fn with_columns(node: &Arc<LogicalPlan>, values: Vec<Expr>) -> Result<Arc<LogicalPlan>> {
    let scope = Scope::over(vec![node]);
    scope::with_columns(node, values.into_iter().map(|value| exact_cast(value, &scope).data).collect())
}

/// Returns the value that a condition looks for in a list.
fn listed(condition: &Expr) -> Option<&Expr> {
    match condition {
        Expr::InList(test) => Some(&test.expr),
        Expr::Not(inner) => listed(inner),
        _ => None,
    }
}

fn like_uuid(value: Expr, scope: &Scope<'_>) -> Expr {
    match (text_of(&value).map(uuid::Uuid::try_parse), scope.type_of(&value)) {
        (Some(Ok(id)), _) => lit(id.to_string()),
        (_, of) if of.is_string() => lower(value),
        (_, of) if of.is_binary() => Call::Convert(types::uuid("")).on([value]),
        _ => value,
    }
}
