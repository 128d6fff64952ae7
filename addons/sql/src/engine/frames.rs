//! Computes the window functions that DataFusion gets wrong: aggregates over sliding frames, and `lead` or `lag` with `ignore nulls`.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use datafusion::arrow::compute::{filter, interleave};
use datafusion::arrow::datatypes::{DataType, FieldRef, Int64Type, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{ScalarValue, plan_err};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction};
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{
    Accumulator, Expr, ExprSchemable, LogicalPlan, PartitionEvaluator, Signature, WindowFrameBound,
    WindowFunctionDefinition, WindowUDFImpl, cast, lit,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::expressions::{Column, Literal};

use super::calls::ANY;
use super::scope::{self, Scope};
use super::times;

/// Refuses the bounds of a frame that DataFusion would misread. They must still be texts.
pub(super) fn check(call: &WindowFunction, scope: &Scope<'_>) -> Result<()> {
    let Some(key) = call.params.order_by.first().map(|key| scope.type_of(&key.expr)) else { return Ok(()) };
    for bound in [&call.params.window_frame.start_bound, &call.params.window_frame.end_bound] {
        let (WindowFrameBound::Preceding(size) | WindowFrameBound::Following(size)) = bound else { continue };
        let Some(size) = size.try_as_str().flatten().filter(|_| key.is_temporal()) else { continue };
        if size.parse::<f64>().is_ok_and(|count| count != 0.0) {
            return plan_err!("the bound {size} of a `range` over times needs a unit, as in `interval '{size} days'`");
        }
        let step = lit(ScalarValue::IntervalMonthDayNano(Some(parse_interval_month_day_nano(size)?)));
        if key == DataType::Date32 && !times::has_whole_days(&step) {
            return plan_err!("the bound '{size}' of a `range` has a part of a day. Cast the date to a timestamp");
        }
    }
    Ok(())
}

/// Runs last, when the arguments have their types and sums are checked for overflow.
#[derive(Debug)]
pub(super) struct OwnFrames;

impl AnalyzerRule for OwnFrames {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let each = |node: LogicalPlan| {
            let LogicalPlan::Window(_) = node else { return Ok(Transformed::no(node)) };
            let scope = Scope::of(&node);
            let rewrite = |part| replaced(part, &scope).map(Transformed::yes);
            scope::replace(node.clone(), |whole| whole.transform_up(rewrite).data()).map(Transformed::yes)
        };
        plan.transform_up_with_subqueries(each).data()
    }

    fn name(&self) -> &str {
        "own_frames"
    }
}

fn replaced(expression: Expr, scope: &Scope<'_>) -> Result<Expr> {
    let Expr::WindowFunction(call) = &expression else { return Ok(expression) };
    let (WindowFunction { fun, mut params }, (_, result)) = ((**call).clone(), expression.to_field(&scope.schema)?);
    if matches!(fun, WindowFunctionDefinition::AggregateUDF(_)) && !params.window_frame.is_ever_expanding() {
        params.args.push(params.filter.take().map_or(lit(true), |filter| filter.is_true()));
    } else if matches!(fun.name(), "lead" | "lag") && params.null_treatment == Some(NullTreatment::IgnoreNulls) {
        let given = |at: usize, default| params.args.get(at).cloned().unwrap_or(default);
        let default = cast(given(2, lit(ScalarValue::Null)), result.data_type().clone());
        params.args = vec![params.args[0].clone(), cast(given(1, lit(1)), DataType::Int64), default];
    } else {
        return Ok(expression);
    }
    let own = Own { function: fun, is_distinct: params.distinct, result };
    Ok(WindowFunction { fun: WindowFunctionDefinition::WindowUDF(Arc::new(own.into())), params }.into())
}

/// Takes the place of `function`. An aggregate gets its filter as a last argument.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Own {
    function: WindowFunctionDefinition,
    is_distinct: bool,
    result: FieldRef,
}

impl WindowUDFImpl for Own {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn field(&self, call: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new((*self.result).clone().with_name(call.name())))
    }

    fn partition_evaluator(&self, call: PartitionEvaluatorArgs<'_>) -> Result<Box<dyn PartitionEvaluator>> {
        let WindowFunctionDefinition::AggregateUDF(function) = &self.function else {
            return Ok(Box::new(Neighbours { direction: if self.name() == "lead" { 1 } else { -1 } }));
        };
        let arity = call.input_exprs().len() - 1;
        let arguments = call.input_exprs()[..arity].iter().enumerate().map(|(at, argument)| {
            if argument.is::<Literal>() { argument.clone() } else { Arc::new(Column::new("", at)) }
        });
        let aggregate = AggregateExprBuilder::new(function.clone(), arguments.collect())
            .schema(Arc::new(Schema::new(call.input_fields().to_vec())))
            .alias(self.name())
            .with_distinct(self.is_distinct)
            .with_ignore_nulls(call.ignore_nulls())
            .build()?;
        // A subtraction of floats does not undo their addition.
        let is_exact = !self.result.data_type().is_floating() || matches!(self.name(), "min" | "max");
        let sliding = aggregate.create_sliding_accumulator().ok().filter(|_| is_exact);
        Ok(Box::new(Sliding { aggregate, arity, sliding, frame: 0..0, values: 0 }))
    }
}

#[derive(Debug)]
struct Sliding {
    aggregate: AggregateFunctionExpr,
    arity: usize,
    /// Has the rows of `frame`, of which `values` are not null. Without it, each frame is computed anew.
    sliding: Option<Box<dyn Accumulator>>,
    frame: Range<usize>,
    values: usize,
}

impl PartitionEvaluator for Sliding {
    fn uses_window_frame(&self) -> bool {
        true
    }

    fn evaluate(&mut self, columns: &[ArrayRef], frame: &Range<usize>) -> Result<ScalarValue> {
        let rows = |rows: Range<usize>| {
            let passes = columns[self.arity].as_boolean().slice(rows.start, rows.len());
            let each = |column: &ArrayRef| filter(&column.slice(rows.start, rows.len()), &passes);
            columns[..self.arity].iter().map(each).collect::<Result<Vec<_>, _>>()
        };
        let Some(sliding) = &mut self.sliding else {
            let mut whole = self.aggregate.create_accumulator()?;
            whole.update_batch(&rows(frame.clone())?)?;
            return whole.evaluate();
        };
        let count = |rows: &[ArrayRef]| rows[0].len() - rows[0].logical_null_count();
        let before = std::mem::replace(&mut self.frame, frame.clone());
        let (leaving, mut first_new) = (rows(before.start..frame.start.min(before.end))?, before.end.max(frame.start));
        self.values -= count(&leaving);
        // `min` and `max` would keep their last value.
        if self.values == 0 && count(&leaving) > 0 {
            (*sliding, first_new) = (self.aggregate.create_sliding_accumulator()?, frame.start);
        } else if !leaving[0].is_empty() {
            sliding.retract_batch(&leaving)?;
        }
        let entering = rows(first_new..frame.end)?;
        self.values += count(&entering);
        sliding.update_batch(&entering)?;
        sliding.evaluate()
    }
}

/// Its arguments are the values, the number of steps over those that are not null, and the default.
#[derive(Debug)]
struct Neighbours {
    direction: i64,
}

impl PartitionEvaluator for Neighbours {
    fn evaluate_all(&mut self, columns: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let filled = Vec::from_iter((0..rows).filter(|row| columns[0].is_valid(*row)));
        let neighbour = |row: usize, steps: i64| match steps {
            0 => Some(row),
            1.. => filled[filled.partition_point(|at| *at <= row)..].get(steps as usize - 1).copied(),
            _ => filled[..filled.partition_point(|at| *at < row)]
                .iter()
                .nth_back(steps.unsigned_abs() as usize - 1)
                .copied(),
        };
        let places = columns[1].as_primitive::<Int64Type>().iter().enumerate().map(|(row, steps)| {
            steps.and_then(|steps| neighbour(row, steps.saturating_mul(self.direction))).map_or((1, row), |at| (0, at))
        });
        Ok(interleave(&[&columns[0], &columns[2]], &Vec::from_iter(places))?)
    }
}
