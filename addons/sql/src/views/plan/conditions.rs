//! Puts each condition where it keeps state small. One that can fail stays behind those that guard it.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNode;
use datafusion::error::Result;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

use super::columns::{Columns, Id, id_of, ids_in};
use super::{Join, Node, Step};
use crate::views::keys::join::Kind;

/// Returns the digits before and after the point.
fn digits(of: &DataType) -> Option<(i32, i32)> {
    match of {
        DataType::Decimal128(all, places) | DataType::Decimal256(all, places) => {
            Some((i32::from(*all) - i32::from(*places), (*places).into()))
        }
        _ => of.primitive_width().filter(|_| of.is_integer()).map(|bytes| ((bytes as i32 * 5 + 1) / 2, 0)),
    }
}

/// Looks through casts that keep every value.
pub(super) fn unwidened<'e>(expression: &'e Expr, columns: &Columns) -> &'e Expr {
    let Expr::Cast(cast) = expression else { return expression };
    let is_wider = |from: &DataType, to: &DataType| match digits(from).zip(digits(to)) {
        Some((narrow, wide)) => {
            narrow.0 <= wide.0 && narrow.1 <= wide.1 && (from.is_unsigned_integer() || !to.is_unsigned_integer())
        }
        None => from == to || from.is_string() && to.is_string(),
    };
    let keeps_values =
        columns.field_of(&cast.expr).is_ok_and(|from| is_wider(from.data_type(), cast.field.data_type()));
    if keeps_values { unwidened(&cast.expr, columns) } else { expression }
}

fn can_fail(condition: &Expr, columns: &Columns) -> Result<bool> {
    condition.exists(|part| {
        Ok(match unwidened(part, columns) {
            Expr::BinaryExpr(binary) => !binary.op.is_logic_operator() && binary.op.swap().is_none(),
            Expr::Column(_)
            | Expr::Not(_)
            | Expr::IsNull(_)
            | Expr::IsNotNull(_)
            | Expr::Between(_)
            | Expr::InList(_)
            | Expr::Like(_) => false,
            other => other.any_column_refs(),
        })
    })
}

pub(super) fn whole_number(expression: &Expr) -> Option<i64> {
    let Expr::Literal(value, _) = expression else { return None };
    let whole = value
        .cast_to(&DataType::Int64)
        .ok()
        .filter(|whole| whole.cast_to(&value.data_type()).is_ok_and(|back| back == *value));
    if let ScalarValue::Int64(number) = whole? { number } else { None }
}

/// Returns the highest number of a row that a condition lets pass, and whether it lets all lower ones pass.
fn limit_of(condition: &Expr, number: Id, columns: &Columns) -> Option<(i64, bool)> {
    let is_number = |operand: &Expr| id_of(unwidened(operand, columns)) == Some(number);
    let (operator, bound) = match condition {
        Expr::Between(range) if !range.negated && is_number(&range.expr) => {
            return Some((whole_number(&range.high)?, false));
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_number(left) => (*op, whole_number(right)?),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_number(right) => (op.swap()?, whole_number(left)?),
        _ => return None,
    };
    match operator {
        Operator::LtEq => Some((bound, true)),
        Operator::Lt => Some((bound.saturating_sub(1), true)),
        Operator::Eq => Some((bound, bound == 1)),
        _ => None,
    }
}

impl Node {
    /// Returns a column with the value of an expression.
    pub(super) fn compute(&mut self, expression: Expr, columns: &mut Columns) -> Result<Id> {
        if let Some(id) = id_of(&expression) {
            return Ok(id);
        }
        let is_below = self.input_with(&expression) == Some(0);
        match &mut self.step {
            // An aggregate can then fold the rows of a window as they come.
            Step::Window(_) if is_below => self.inputs[0].compute(expression, columns),
            Step::Compute(computed) if is_below => match computed.iter().find(|(_, known)| *known == expression) {
                Some((id, _)) => Ok(*id),
                None => columns.add_computed(&expression).inspect(|id| computed.push((*id, expression))),
            },
            _ => columns.add_computed(&expression).inspect(|id| self.push(Step::Compute(vec![(*id, expression)]))),
        }
    }

    pub(super) fn push(&mut self, step: Step) {
        let below = std::mem::replace(self, Node { step, inputs: Vec::new() });
        self.inputs.push(below);
    }

    fn input_with(&self, expression: &Expr) -> Option<usize> {
        self.inputs.iter().position(|input| ids_in(expression).is_subset(&input.columns()))
    }

    /// Returns the left and the right operand of an equality between the sides of a join, and whether nulls match.
    fn equality(&self, condition: &Expr) -> Option<([Expr; 2], bool)> {
        let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Eq | Operator::IsNotDistinctFrom), right }) =
            condition
        else {
            return None;
        };
        let operands = match [left, right].map(|operand| self.input_with(operand).filter(|_| operand.any_column_refs()))
        {
            [Some(0), Some(1)] => [left, right],
            [Some(1), Some(0)] => [right, left],
            _ => return None,
        };
        Some((operands.map(|operand| (**operand).clone()), *op != Operator::Eq))
    }

    /// Returns whether a condition is an equality of one of the inner joins that directly follow each other here.
    fn is_joined_by(&self, condition: &Expr) -> bool {
        matches!(self.step, Step::Join(Join { kind: Kind::Inner, .. }) | Step::Compute(_))
            && (self.equality(condition).is_some()
                || self.input_with(condition).is_some_and(|side| self.inputs[side].is_joined_by(condition)))
    }

    /// Adds a condition of `where`, after the earlier ones.
    pub(super) fn filter(&mut self, condition: Expr, columns: &mut Columns) -> Result<()> {
        let is_below = self.input_with(&condition) == Some(0);
        let passes = match &mut self.step {
            Step::Join(Join { kind: Kind::Inner, .. }) => return self.join_on(condition, columns),
            Step::Compute(_) => true,
            Step::Window(window) => {
                window.partition.as_ref().is_none_or(|keys| ids_in(&condition).iter().all(|id| keys.contains(id)))
            }
            Step::Filter(_)
            | Step::Unnest { .. }
            | Step::LookUp(_)
            | Step::Join(Join { kind: Kind::Left | Kind::Mark, .. }) => !can_fail(&condition, columns)?,
            Step::Top(top) => {
                if let Some((limit, is_whole)) = limit_of(&condition, top.number, columns) {
                    top.limit = Some(top.limit.unwrap_or(usize::MAX).min(limit.max(0) as usize));
                    if is_whole {
                        return Ok(());
                    }
                }
                false
            }
            _ => false,
        };
        if passes && is_below {
            return self.inputs[0].filter(condition, columns);
        }
        self.push(Step::Filter(condition));
        Ok(())
    }

    /// Adds a condition of `on` to a join.
    pub(super) fn join_on(&mut self, condition: Expr, columns: &mut Columns) -> Result<()> {
        let (side, equality) = (self.input_with(&condition), self.equality(&condition));
        let Node { step: Step::Join(join), inputs } = self else { unreachable!("only joins have such conditions") };
        if let Some(([left, right], nulls_match)) = equality {
            join.on.push(([inputs[0].compute(left, columns)?, inputs[1].compute(right, columns)?], nulls_match));
            return Ok(());
        }
        match side.filter(|side| !join.kind.keeps(*side)) {
            Some(side) if !can_fail(&condition, columns)? || inputs[side].is_joined_by(&condition) => {
                inputs[side].filter(condition, columns)?
            }
            _ => join.others.push(condition),
        }
        Ok(())
    }
}
