//! Corrects calls and casts that DataFusion computes wrongly for some types.

use datafusion::arrow::datatypes::DataType::{self, Decimal128, Decimal256, Duration, Timestamp, Utf8};
use datafusion::arrow::datatypes::TimeUnit;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable, ScalarUDF, TryCast, cast, lit, when};

use super::calls::{Call, convert};
use super::scope::{Scope, text_of};
use super::{decimal, guards, numbers, times, types};

/// Returns what replaces a call.
pub(super) fn function(call: &ScalarFunction, scope: &Scope<'_>, counts_nanoseconds: bool) -> Result<Option<Expr>> {
    let is_decimal = |number| scope.type_of(number).is_decimal();
    let element = |list| {
        if let DataType::List(element) = scope.type_of(list) { element.data_type().clone() } else { DataType::Null }
    };
    let is_inexact = |list| element(list).is_floating();
    let has_decimals = |argument| is_decimal(argument) || element(argument).is_decimal();
    Ok(match (call.name(), &call.args[..]) {
        ("power", [base, exponent]) if is_decimal(base) => {
            Some(Call::Power.on([base.clone(), cast(exponent.clone(), DataType::Float64)]))
        }
        // DataFusion takes the scale of the result from a constant, but not from one that it has yet to cast or to compute.
        ("round", [number, places]) if is_decimal(number) && !places.any_column_refs() => {
            let places = guards::simplified(cast(places.clone(), DataType::Int32), &scope.schema)?;
            Some(call.func.call(vec![number.clone(), places]))
        }
        ("trunc", [number]) if is_decimal(number) => numbers::truncated(number, 0, scope),
        ("trunc", [number, Expr::Literal(ScalarValue::Int64(Some(places)), _)]) if is_decimal(number) => {
            numbers::truncated(number, *places, scope)
        }
        ("trunc", [number, _]) if is_decimal(number) => {
            return plan_err!("`trunc` of a decimal needs a plain number of places. Use `case` for several");
        }
        // DataFusion would choose a float of 32 bits.
        ("trunc", [number, places]) if scope.type_of(number).is_integer() => {
            Some(call.func.call(vec![cast(number.clone(), DataType::Float64), places.clone()]))
        }
        ("to_timestamp", [seconds]) if scope.type_of(seconds).is_floating() && !counts_nanoseconds => {
            Some(call.func.call(vec![cast(seconds.clone(), Decimal128(28, 6))]))
        }
        ("array_to_string", [list, rest @ ..]) if numbers::is_wide(&element(list)) => {
            Some(call.func.call([&[convert(list.clone(), DataType::new_list(Utf8, true))], rest].concat()))
        }
        // Arrow's cast of the floats in a list changes their last digits.
        (name, all) if name.starts_with("array_") && all.iter().any(is_inexact) && all.iter().any(has_decimals) => {
            let exact = |list| {
                if is_inexact(list) {
                    convert(list.clone(), DataType::new_list(types::DECIMAL, true))
                } else {
                    list.clone()
                }
            };
            Some(call.func.call(all.iter().map(exact).collect()))
        }
        ("array_has" | "array_position", [list, value]) => match scope.type_of(list) {
            DataType::List(element) if element.data_type().is_temporal() || numbers::is_wide(element.data_type()) => {
                let to = if element.data_type().is_decimal() { types::DECIMAL } else { element.data_type().clone() };
                let list = cast(list.clone(), DataType::new_list(to.clone(), true));
                Some(call.func.call(vec![list, convert(value.clone(), to)]))
            }
            _ => None,
        },
        ("get_field", [whole, path @ ..]) => Some(path.iter().try_fold(whole.clone(), |whole, name| {
            field_arguments(whole, name, scope).map(|pair| call.func.call(pair))
        })?),
        (name @ ("date_trunc" | "date_bin"), [size, time, origin @ ..])
            if name == "date_trunc" && times::is_on_clocks(time, scope)
                || times::bins_local_days(size, time, origin, scope) =>
        {
            let mut local = call.clone();
            local.args[1] = convert(time.clone(), types::LOCAL);
            function(&local, scope, counts_nanoseconds)?.map(|day| times::on_clocks(day, scope.type_of(time)))
        }
        ("date_trunc" | "date_bin", [unit, time, origin @ ..]) => {
            let time = match scope.type_of(time) {
                DataType::Date32 if !counts_nanoseconds => cast(time.clone(), types::LOCAL),
                Timestamp(TimeUnit::Microsecond, _) => time.clone(),
                _ => return Ok(None),
            };
            let (Timestamp(_, zone), mut arguments) = (scope.type_of(&time), vec![unit.clone(), time]) else {
                return Ok(None);
            };
            // With an origin of another type, DataFusion would cast the time to nanoseconds.
            arguments.extend(
                origin.iter().map(|origin| cast(origin.clone(), Timestamp(TimeUnit::Nanosecond, zone.clone()))),
            );
            Some(ScalarUDF::from(times::AnyYear(call.func.clone())).call(arguments))
        }
        ("date_part", [unit, duration]) if matches!(scope.type_of(duration), Duration(_)) => {
            text_of(unit).and_then(|unit| times::part_of_duration(unit, duration))
        }
        ("regexp_like", [text, pattern, flags @ ..]) => {
            Some(call.func.call([&[text.clone(), kept_regex(pattern)], flags].concat()))
        }
        (name, [_, patterns @ ..]) if name.starts_with("to_timestamp") || name == "to_unixtime" => {
            patterns.iter().filter_map(text_of).try_for_each(times::check_pattern).map(|()| None)?
        }
        ("to_char", [time, pattern]) if !matches!(scope.type_of(time), Duration(_)) => match text_of(pattern) {
            Some(pattern) if !pattern.contains('%') => {
                return plan_err!(
                    "`to_char` would return '{pattern}' for every time. Write a pattern such as '%Y-%m-%d %H:%M:%S'"
                );
            }
            _ => None,
        },
        _ => None,
    })
}

/// Keeps the optimizer from replacing a regular expression wrongly: `like` takes a backslash for an escape, and `.*` is null for null.
pub(super) fn kept_regex(pattern: &Expr) -> Expr {
    let endangered = text_of(pattern).filter(|text| *text == ".*" || text.contains(r"\\"));
    endangered.map_or_else(|| pattern.clone(), |text| lit(format!("()(?:{text})")))
}

/// Returns the arguments of a `get_field` for a struct that may be missing, or for a map whose keys are no texts.
fn field_arguments(whole: Expr, name: &Expr, scope: &Scope<'_>) -> Result<Vec<Expr>> {
    if let DataType::Map(entry, _) = scope.type_of(&whole)
        && let DataType::Struct(pair) = entry.data_type()
    {
        return Ok(vec![whole, guards::simplified(convert(name.clone(), pair[0].data_type().clone()), &scope.schema)?]);
    }
    Ok(vec![if whole.nullable(&scope.schema)? { Call::Masked.on([whole]) } else { whole }, name.clone()])
}

pub(super) fn aggregate(name: &str, arguments: &mut [Expr], filter: Option<&Expr>, scope: &Scope<'_>) -> Result<()> {
    match (name, &mut *arguments) {
        // These are quotients too.
        ("avg" | "median", [value]) if matches!(scope.type_of(value), Decimal128(_, ..=decimal::PLACES)) => {
            *value = cast(std::mem::take(value), types::DECIMAL)
        }
        ("lag" | "lead", [value, _, default]) if scope.type_of(value).is_decimal() => {
            *default = guards::simplified(convert(std::mem::take(default), scope.type_of(value)), &scope.schema)?
        }
        ("approx_distinct", [value]) if scope.type_of(value).is_decimal() => *value = cast(std::mem::take(value), Utf8),
        _ => {}
    }
    for argument in arguments {
        // DataFusion's sum wraps around, but these digits leave room for 10^10 rows.
        if let ("sum" | "avg", Decimal256(digits, places)) = (name, scope.type_of(argument))
            && digits > decimal::DIGITS
        {
            *argument = cast(std::mem::take(argument), Decimal256(decimal::DIGITS, places));
        }
        if let Some(filter) = filter.filter(|_| argument.any_column_refs() && guards::can_fail(argument, &scope.schema))
        {
            *argument = when(filter.clone(), std::mem::take(argument)).end()?;
        }
    }
    Ok(())
}

/// Replaces the casts that Arrow computes inexactly, and those that round, which the optimizer would drop from a comparison.
pub(super) fn exact_cast(mut expression: Expr, scope: &Scope<'_>) -> Transformed<Expr> {
    if let Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) = &mut expression
        && let (from, to) = (scope.type_of(expr), field.data_type())
        && to.is_decimal()
        && (from.is_string() || from.is_floating() && *to != types::DECIMAL)
    {
        **expr = Call::Digits.on([std::mem::take(&mut **expr)]);
    }
    let (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })) = &expression else {
        return Transformed::no(expression);
    };
    if matches!((&expression, scope.type_of(expr)), (Expr::TryCast(_), Decimal128(_, 1..))) {
        return Transformed::yes(Call::Nullable.on([expression]));
    }
    let is_replaced = match (scope.type_of(expr), field.data_type()) {
        (Decimal256(..), to) => to.is_string() || to.is_floating(),
        _ if matches!(expression, Expr::TryCast(_)) => false,
        (from, to) if from.is_floating() => *to == types::DECIMAL,
        (from, to) if from.is_nested() => makes_floats_exact(&from, to),
        (Decimal128(_, places), Decimal128(_, kept)) => *kept < places,
        (Decimal128(_, 1..), to) => to.is_integer(),
        _ => false,
    };
    if is_replaced {
        Transformed::yes(convert((**expr).clone(), field.data_type().clone()))
    } else {
        Transformed::no(expression)
    }
}

/// Returns whether a cast turns a float into a decimal, in any part of a value.
fn makes_floats_exact(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::List(from), DataType::List(to)) => makes_floats_exact(from.data_type(), to.data_type()),
        (DataType::Struct(from), DataType::Struct(to)) => to.iter().any(|to| {
            from.find(to.name()).is_some_and(|(_, from)| makes_floats_exact(from.data_type(), to.data_type()))
        }),
        _ => from.is_floating() && to.is_decimal(),
    }
}
