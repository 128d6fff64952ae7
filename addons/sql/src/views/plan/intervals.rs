//! Finds out whether the conditions of a join bound the distance between the times of its sides.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

use super::columns::{Columns, Id, id_of};
use super::conditions::{unwidened, whole_number};
use super::{Join, Node};

const HOUR_MS: i64 = super::windows::HOUR_MS as i64;

/// It includes zero, and can be wider than the conditions, which are still tested.
#[derive(Clone, Copy)]
pub(in crate::views) struct Interval {
    pub(in crate::views) times: [Id; 2],
    /// How much earlier and how much later than the left time the right one can be.
    pub(in crate::views) reach_ms: [u64; 2],
}

/// A time column plus a constant, which is known to lie between two numbers of milliseconds.
fn shifted(expression: &Expr, columns: &Columns) -> Option<(Id, [i64; 2])> {
    let (time, is_added, constant) = match unwidened(expression, columns) {
        Expr::Cast(cast) if matches!(cast.field.data_type(), DataType::Timestamp(..)) => {
            return shifted(&cast.expr, columns);
        }
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Plus | Operator::Minus), right }) => {
            (&**left, *op == Operator::Plus, &**right)
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "checked_add" | "checked_sub") && call.args.len() == 2 => {
            (&call.args[0], call.name() == "checked_add", &call.args[1])
        }
        other => return id_of(other).filter(|id| columns.is_time(*id)).map(|id| (id, [0, 0])),
    };
    let (time, constant) = if is_added && !time.any_column_refs() { (constant, time) } else { (time, constant) };
    let [least, most] = match constant {
        Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(step)), _) => {
            // A month has 28 to 31 days, and a local day 23 to 25 hours.
            let ms = (i64::from(step.months) * 30 + i64::from(step.days)) * 24 * HOUR_MS + step.nanoseconds / 1_000_000;
            let doubt = i64::from(step.months).abs() * 72 * HOUR_MS
                + i64::from(step.days != 0) * HOUR_MS
                + i64::from(step.nanoseconds % 1_000_000 != 0);
            [ms - doubt, ms + doubt]
        }
        number => [whole_number(number)?; 2],
    };
    let (id, [low, high]) = shifted(time, columns)?;
    let [least, most] = if is_added { [least, most] } else { [most.saturating_neg(), least.saturating_neg()] };
    Some((id, [low.saturating_add(least), high.saturating_add(most)]))
}

/// Returns the pairs of expressions in a condition of which the first is at most the second.
fn ordered_pairs(condition: &Expr) -> Vec<[&Expr; 2]> {
    match condition {
        Expr::Between(range) if !range.negated => vec![[&range.low, &range.expr], [&range.expr, &range.high]],
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Lt | Operator::LtEq, right }) => vec![[left, right]],
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Gt | Operator::GtEq, right }) => vec![[right, left]],
        _ => Vec::new(),
    }
}

impl Join {
    pub(in crate::views) fn interval(&self, inputs: &[Node], columns: &Columns) -> Option<Interval> {
        // The first time of each pair is at most so much later than the second.
        let limits = Vec::from_iter(self.others.iter().flat_map(ordered_pairs).filter_map(|[smaller, larger]| {
            let ((one, [least, _]), (other, [_, most])) = (shifted(smaller, columns)?, shifted(larger, columns)?);
            Some(([one, other], most.saturating_sub(least).max(0) as u64))
        }));
        let limit = |pair: [Id; 2]| limits.iter().filter(|limit| limit.0 == pair).map(|limit| limit.1).min();
        let sides = [inputs[0].columns(), inputs[1].columns()];
        let pairs = limits
            .iter()
            .map(|limit| limit.0)
            .filter(|[left, right]| sides[0].contains(left) && sides[1].contains(right));
        let bounded = pairs.filter_map(|[left, right]| {
            Some(Interval { times: [left, right], reach_ms: [limit([left, right])?, limit([right, left])?] })
        });
        let is_timestamp = |id: Id| matches!(columns.field(id).data_type(), DataType::Timestamp(..));
        let equal = self.on.iter().filter(|(pair, _)| is_timestamp(pair[0]));
        let all = bounded.chain(equal.map(|(times, _)| Interval { times: *times, reach_ms: [0, 0] }));
        // A range of prices looks like one of milliseconds.
        all.min_by_key(|interval| !is_timestamp(interval.times[0]))
    }
}
