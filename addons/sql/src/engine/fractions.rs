//! Arithmetic on integers and constants such as `0.07` rounds only once, so that `ceil(100 * 0.07)` is 7.
//!
//! It computes with whole numbers, which a float holds exactly up to 2^53, and divides at the end.

use datafusion::arrow::datatypes::DataType::Float64;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, binary_expr, lit};
use datafusion::optimizer::AnalyzerRule;

use super::scope::{self, Scope};

/// The limit of denominators, and of the numerators of constants.
const LARGEST: f64 = 1e15;

#[derive(Debug)]
pub(super) struct RoundOnce;

impl AnalyzerRule for RoundOnce {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let each = |node: LogicalPlan| {
            let scope = Scope::of(&node);
            let rewrite = |part| Ok(rounded_once(&part, &scope).map_or(Transformed::no(part), Transformed::yes));
            scope::replace(node.clone(), |whole| whole.transform_up(rewrite).data()).map(Transformed::yes)
        };
        plan.transform_up_with_subqueries(each).data()
    }

    fn name(&self) -> &str {
        "round_once"
    }
}

fn rounded_once(number: &Expr, scope: &Scope<'_>) -> Option<Expr> {
    let (above, below) = fraction(number, scope).filter(|_| !matches!(number, Expr::Literal(..) | Expr::Case(_)))?;
    (below > 1.0).then(|| above / lit(below))
}

/// Returns a float as a whole number and a constant that divides it.
fn fraction(number: &Expr, scope: &Scope<'_>) -> Option<(Expr, f64)> {
    let is_whole = |number| scope.type_of(number).is_integer() || scope.type_of(number).is_null();
    let (above, below) = match number {
        Expr::Literal(ScalarValue::Float64(None), _) => (number.clone(), 1.0),
        Expr::Literal(ScalarValue::Float64(Some(value)), _) => {
            let below = 10_f64.powi(value.to_string().split_once('.').map_or(0, |(_, places)| places.len() as i32));
            let above = Some((value * below).round()).filter(|above| above.abs() < LARGEST && below < LARGEST)?;
            let shared = divisor(above.abs(), below);
            (lit(above / shared), below / shared)
        }
        Expr::Cast(cast) if *cast.field.data_type() == Float64 && is_whole(&cast.expr) => (number.clone(), 1.0),
        Expr::Negative(operand) => fraction(operand, scope).map(|(above, below)| (-above, below))?,
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.is_numerical_operators() => {
            let ((a, b), (c, d)) = (fraction(left, scope)?, fraction(right, scope)?);
            match op {
                Operator::Multiply => (a * c, b * d),
                Operator::Divide => (times(a, d), b * constant(&c).filter(|c| *c > 0.0)?),
                _ => {
                    let below = common(b, d);
                    (binary_expr(times(a, below / b), *op, times(c, below / d)), below)
                }
            }
        }
        Expr::Case(case) => {
            let mut case = case.clone();
            let results = case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr);
            let results: Vec<_> = results.map(|old| Some((fraction(old, scope)?, old))).collect::<Option<_>>()?;
            let below = results.iter().map(|((_, own), _)| *own).fold(1.0, common);
            results.into_iter().for_each(|((above, own), old)| **old = times(above, below / own));
            (Expr::Case(case), below)
        }
        Expr::ScalarFunction(call) if call.name() == "round" => {
            let [number, places] = &call.args[..] else { return None };
            let (above, below) = fraction(number, scope)?;
            let unit = 10_f64.powf(constant(places).filter(|places| *places > 0.0)?);
            (call.func.call(vec![times(above, unit) / lit(below)]), unit)
        }
        _ => return None,
    };
    (below < LARGEST).then_some((above, below))
}

fn constant(number: &Expr) -> Option<f64> {
    match number {
        Expr::Literal(ScalarValue::Float64(value), _) => value.filter(|value| value.fract() == 0.0),
        Expr::Literal(ScalarValue::Int64(value), _) => value.map(|value| value as f64),
        Expr::Cast(cast) => constant(&cast.expr),
        _ => None,
    }
}

/// Returns the greatest common divisor.
fn divisor(one: f64, other: f64) -> f64 {
    if other > 0.0 { divisor(other, one % other) } else { one }
}

/// Returns the least common multiple.
fn common(one: f64, other: f64) -> f64 {
    one / divisor(one, other) * other
}

fn times(number: Expr, factor: f64) -> Expr {
    if factor == 1.0 { number } else { number * lit(factor) }
}
