//! The types in which numbers compute. Decimals stay exact, and unsigned integers stay integers.

use datafusion::arrow::datatypes::DataType::{self, Decimal128, Decimal256, Float64, Int64, UInt64};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, binary_expr, cast, lit};

use super::calls::{Call, convert};
use super::decimal::{DECIMAL, DIGITS, PLACES};
use super::scope::{self, Scope};

/// The functions that return one of their arguments.
pub(super) const CHOICES: [&str; 5] = ["coalesce", "nvl", "nullif", "greatest", "least"];

pub(super) fn is_wide(of: &DataType) -> bool {
    matches!(of, Decimal256(..))
}

/// Returns the precision and the scale of an exact number.
fn digits(of: &DataType) -> Option<(u8, i8)> {
    match *of {
        Decimal128(digits, places) | Decimal256(digits, places) => Some((digits, places)),
        _ => of.is_integer().then_some((20, 0)),
    }
}

fn widened(number: Expr, scope: &Scope<'_>) -> Expr {
    let of = scope.type_of(&number);
    match digits(&of) {
        Some((digits, places)) if !is_wide(&of) => cast(number, Decimal256(digits, places)),
        _ => number,
    }
}

/// Returns a number as an exact one, if only constants such as `1.19` have made it a float.
fn exact(number: &Expr, scope: &Scope<'_>) -> Option<Expr> {
    let of = scope.type_of(number);
    match number {
        _ if digits(&of).is_some() || of.is_null() => Some(number.clone()),
        _ if of != Float64 => None,
        Expr::Literal(ScalarValue::Float64(None), _) => Some(lit(ScalarValue::Null)),
        Expr::Literal(ScalarValue::Float64(Some(value)), _) => {
            let text = value.to_string();
            let (places, unscaled) =
                (text.split_once('.').map_or(0, |(_, places)| places.len()), text.replace('.', ""));
            let fits = unscaled.len() <= 38 && places <= PLACES as usize;
            fits.then_some(lit(ScalarValue::Decimal128(
                Some(unscaled.parse().ok()?),
                unscaled.len() as u8,
                places as i8,
            )))
        }
        Expr::Cast(cast) => {
            let of = scope.type_of(&cast.expr);
            (of.is_integer() || of.is_null()).then(|| (*cast.expr).clone())
        }
        Expr::Negative(operand) => Some(-exact(operand, scope)?),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            Some(decimals(exact(left, scope)?, *op, exact(right, scope)?, scope))
        }
        Expr::Column(column) => scope
            .comes_from(column, |origin, scope| exact(origin, scope).is_some())
            .then(|| convert(number.clone(), DECIMAL)),
        Expr::ScalarFunction(call) if matches!(Call::of(number), Some((Call::OneZero, _))) => {
            exact(&call.args[0], scope)
        }
        Expr::ScalarSubquery(query) => {
            let (column, scope) = (scope::column(&query.subquery, 0), Scope::over(vec![&query.subquery]));
            exact(&column.into(), &scope).map(|_| convert(number.clone(), DECIMAL))
        }
        Expr::Case(case) => {
            let mut case = case.clone();
            for result in case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr) {
                **result = cast(exact(result, scope)?, DECIMAL);
            }
            Some(Expr::Case(case))
        }
        Expr::ScalarFunction(call) if CHOICES.contains(&call.name()) => {
            let choices = call.args.iter().map(|choice| Some(cast(exact(choice, scope)?, DECIMAL)));
            Some(call.func.call(choices.collect::<Option<_>>()?))
        }
        _ => None,
    }
}

/// Computes with two exact numbers in a type that has room for the result.
fn decimals(left: Expr, operator: Operator, right: Expr, scope: &Scope<'_>) -> Expr {
    let types = [&left, &right].map(|operand| scope.type_of(operand));
    let [(digits, places), (other_digits, other_places)] =
        types.each_ref().map(|of| digits(of).unwrap_or((DIGITS, PLACES)));
    if operator == Operator::Divide || operator == Operator::Multiply && places > PLACES - other_places {
        return Call::Decimal(operator).on([cast(left, DECIMAL), cast(right, DECIMAL)]);
    }
    match types.iter().all(|of| matches!(of, Decimal128(..))) && digits + other_digits < 38 {
        true => binary_expr(left, operator, right),
        false => binary_expr(widened(left, scope), operator, widened(right, scope)),
    }
}

pub(super) fn arithmetic(left: Expr, operator: Operator, right: Expr, scope: &Scope<'_>) -> Expr {
    let types = [&left, &right].map(|operand| scope.type_of(operand));
    if types.iter().all(DataType::is_integer) {
        return integers(left, operator, right, scope);
    }
    let has = |test: fn(&DataType) -> bool| types.iter().any(test);
    // Arrow cuts a quotient off after four more places than the dividend has.
    let needs_places = has(DataType::is_floating) || operator == Operator::Divide;
    if (has(is_wide) || has(DataType::is_decimal) && needs_places)
        && let Some((left, right)) = exact(&left, scope).zip(exact(&right, scope))
    {
        return decimals(left, operator, right, scope);
    }
    match has(is_wide) && has(DataType::is_floating) {
        true => binary_expr(cast(left, Float64), operator, cast(right, Float64)),
        false => binary_expr(left, operator, right),
    }
}

fn is_never_negative(number: &Expr, scope: &Scope<'_>) -> bool {
    matches!(number, Expr::Literal(ScalarValue::Int64(Some(0..)), _)) || scope.type_of(number).is_unsigned_integer()
}

fn integers(left: Expr, operator: Operator, right: Expr, scope: &Scope<'_>) -> Expr {
    let types = [&left, &right].map(|operand| scope.type_of(operand));
    let is_signed = match types.iter().all(DataType::is_unsigned_integer) {
        true if operator == Operator::Minus => true,
        false if types.contains(&UInt64) => {
            operator == Operator::Minus || !is_never_negative(&left, scope) || !is_never_negative(&right, scope)
        }
        _ => return binary_expr(left, operator, right),
    };
    match is_signed {
        true => Call::Signed(operator).on([left, right]),
        false => binary_expr(cast(left, UInt64), operator, cast(right, UInt64)),
    }
}

/// Prepares values that are compared with a decimal, or that take its place.
pub(super) fn unify_decimals(values: &mut [(&mut Expr, &Scope<'_>)]) {
    for (value, scope) in &mut *values {
        if let Some(exact) = exact(value, scope) {
            **value = exact;
        }
    }
    let has = |test: fn(&DataType) -> bool| values.iter().any(|(value, scope)| test(&scope.type_of(value)));
    let (has_wide, has_float) = (has(is_wide), has(DataType::is_floating));
    for (value, scope) in values.iter_mut().filter(|_| has_wide) {
        let old = std::mem::take(*value);
        **value = match scope.type_of(&old) {
            _ if has_float => cast(old, Float64),
            of if of.is_string() => convert(old, DECIMAL),
            _ => widened(old, scope),
        };
    }
}

/// Gives one type to integers that take the place of a `u64`.
pub(super) fn unify_integers(values: &mut [(&mut Expr, &Scope<'_>)]) {
    let is_unsigned =
        values.iter().all(|(value, scope)| is_never_negative(value, scope) || scope.type_of(value).is_null());
    let to = if is_unsigned { UInt64 } else { Int64 };
    for (value, _) in values.iter_mut().filter(|(value, scope)| scope.type_of(value) != to) {
        **value = cast(std::mem::take(*value), to.clone());
    }
}

/// Returns `trunc` of a decimal, which DataFusion computes in floats.
pub(super) fn truncated(number: &Expr, places: i64, scope: &Scope<'_>) -> Option<Expr> {
    let step = exact(&lit(format!("1e{}", places.checked_neg()?).parse::<f64>().ok()?), scope)?;
    let rest = decimals(number.clone(), Operator::Modulo, step, scope);
    Some(cast(
        decimals(number.clone(), Operator::Minus, rest, scope),
        Decimal256(DIGITS, places.clamp(0, PLACES.into()) as i8),
    ))
}
