//! Translates the calls with `over`.

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction};
use datafusion::logical_expr::{self as logical, Expr, WindowFrame, WindowFrameBound, WindowFrameUnits, cast, lit};

use super::columns::{Id, Ids};
use super::conditions::whole_number;
use super::groups::filtered;
use super::translate::{Order, Scope, Translator};
use super::{Node, Step, unsupported};
use crate::engine::types;
use crate::views::keys::over::{Figure, Frame, Spread};

/// Maximum number of rows that `lag` or a frame of rows reaches back.
const MAX_PRECEDING: usize = 100_000;

/// Figures over the rows of each partition in the order of their event times.
#[derive(Clone)]
pub(in crate::views) struct Over {
    /// The first call, for messages.
    pub(in crate::views) label: String,
    pub(in crate::views) partition: Ids,
    pub(in crate::views) order: Order,
    /// Each figure, between its result and its arguments.
    pub(in crate::views) figures: Vec<(Id, Figure, Vec<Id>)>,
}

impl Translator<'_> {
    /// Adds the column of each call to the scope.
    pub(super) fn over(&mut self, window: &logical::Window, node: &mut Node, scope: &mut Scope) -> Result<()> {
        let (mut steps, mut ids) = (Vec::<Over>::new(), Vec::new());
        for (call, result) in window.window_expr.iter().zip(&window.schema.fields()[scope.ids.len()..]) {
            let Expr::WindowFunction(call) = call.clone().unalias_nested().data else {
                return unsupported(call);
            };
            let partition = self.values(&call.params.partition_by, node, scope)?;
            let order = self.order(&call.params.order_by, node, scope)?;
            if call.fun.name() == "row_number" {
                ids.push(self.top(node, partition, order, None)?);
                continue;
            }
            let (label, partition) = (format!("`{}() over`", call.fun.name()), Ids::from_iter(partition));
            let Some(time) = self.columns.time_of(&order) else {
                return unsupported(format!("{label} unless it is ordered by event time, ascending. Use `group by`"));
            };
            let (figure, arguments) = self.figure(&call, result, time, node, scope)?;
            let sorted_by = order.iter().map(|(id, _)| *id);
            let from = Vec::from_iter(arguments.iter().copied().chain(sorted_by).chain(partition.iter().copied()));
            let id = self.columns.add(result, &figure, &from);
            ids.push(id);
            match steps.iter_mut().find(|step| step.partition == partition && step.order == order) {
                Some(step) => step.figures.push((id, figure, arguments)),
                None => steps.push(Over { label, partition, order, figures: vec![(id, figure, arguments)] }),
            }
        }
        steps.into_iter().for_each(|step| node.push(Step::Over(step)));
        scope.ids.extend(ids);
        Ok(())
    }

    fn figure(
        &mut self,
        WindowFunction { fun, params }: &WindowFunction,
        result: &Field,
        time: Id,
        node: &mut Node,
        scope: &Scope,
    ) -> Result<(Figure, Vec<Id>)> {
        if fun.name() == "lag" {
            let given = |at: usize, default| params.args.get(at).cloned().unwrap_or(default);
            let offset = whole_number(&self.expression(&given(1, lit(1)), node, scope)?).and_then(preceding);
            let Some(offset) = offset.filter(|_| params.null_treatment != Some(NullTreatment::IgnoreNulls)) else {
                return unsupported(format!("`lag` with `ignore nulls`, or by other than 0 to {MAX_PRECEDING} rows"));
            };
            let arguments = [0, 2].map(|at| cast(given(at, lit(ScalarValue::Null)), result.data_type().clone()));
            return Ok((Figure::Lag(offset), self.values(&arguments, node, scope)?));
        }
        if matches!(fun.name(), "lead" | "rank" | "dense_rank" | "percent_rank" | "cume_dist" | "ntile") {
            return unsupported(format!("`{}() over`. It has `lag`, aggregates and `row_number()`", fun.name()));
        }
        // The analyzer makes the filter of a bounded frame a last argument.
        let (arguments, filter) = match params.args.split_last().filter(|_| !params.window_frame.is_ever_expanding()) {
            Some((filter, arguments)) => (arguments, Some(filter).filter(|filter| **filter != lit(true))),
            None => (&params.args[..], params.filter.as_deref()),
        };
        let frame = frame(&params.window_frame, self.columns.field(time).data_type())?;
        if let (name @ ("stddev" | "stddev_pop" | "var" | "var_pop"), [value], false) =
            (fun.name(), arguments, params.distinct)
        {
            let value = filtered(cast(value.clone(), DataType::Float64), filter)?;
            let spread = Spread { is_sample: !name.ends_with("pop"), is_root: name.starts_with("stddev") };
            return Ok((Figure::Spread(spread, frame), vec![self.value(&value, node, scope)?]));
        }
        let (call, argument) = self.call((fun.name(), arguments, filter, params.distinct), result, node, scope)?;
        Ok((Figure::Aggregate(call, frame), vec![argument]))
    }
}

fn preceding(rows: i64) -> Option<usize> {
    usize::try_from(rows).ok().filter(|rows| *rows <= MAX_PRECEDING)
}

fn frame(frame: &WindowFrame, time: &DataType) -> Result<Frame> {
    let size = match (&frame.start_bound, &frame.end_bound) {
        (WindowFrameBound::CurrentRow, WindowFrameBound::CurrentRow) => ScalarValue::Int64(Some(0)),
        (WindowFrameBound::Preceding(size), WindowFrameBound::CurrentRow) => size.clone(),
        _ => return unsupported("a frame that does not end at the current row"),
    };
    let number = match (&size, time) {
        (ScalarValue::IntervalMonthDayNano(Some(size)), DataType::Timestamp(unit, _)) => {
            let ns = i128::from(size.days) * 86_400_000_000_000 + i128::from(size.nanoseconds);
            i64::try_from(ns / types::unit_ns(*unit)).ok().filter(|_| size.months == 0)
        }
        _ => whole_number(&lit(size.clone())),
    };
    match (frame.units, number, number.and_then(preceding)) {
        (WindowFrameUnits::Rows, ..) if size.is_null() => Ok(Frame::Rows(None)),
        (WindowFrameUnits::Range, ..) if size.is_null() => Ok(Frame::Range(None)),
        (WindowFrameUnits::Rows, _, Some(rows)) => Ok(Frame::Rows(Some(rows))),
        (WindowFrameUnits::Range, Some(reach @ 0..), _) => Ok(Frame::Range(Some(reach))),
        _ => unsupported(format!("a frame of `groups`, of months, or of more than {MAX_PRECEDING} rows")),
    }
}
