//! The units and zones in which times compute.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, DurationMicrosecondArray, IntervalMonthDayNanoArray};
use datafusion::arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::compute::try_binary;
use datafusion::arrow::datatypes::DataType::{self, Date32, Date64, Duration, Interval, Timestamp};
use datafusion::arrow::datatypes::TimeUnit::{Microsecond, Nanosecond};
use datafusion::arrow::datatypes::{
    Field, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, TimestampMicrosecondType,
};
use datafusion::arrow::error::ArrowError;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{ScalarValue, exec_err, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, binary_expr, lit,
};

use super::calls::{Call, convert};
use super::scope::{Scope, text_of};
use super::types::{self, DURATION, LOCAL, UTC};

/// Names the target of a cast to `timestamp(9)`, which DataFusion does not tell from `timestamp`.
pub(super) const NANOSECONDS: &str = "nanoseconds";

/// Returns the type that a cast gives. A `timestamp` counts microseconds, because nanoseconds end in the year 2262.
pub(super) fn target(from: &DataType, to: &Field) -> DataType {
    let is_fine = to.name() == NANOSECONDS || from.is_numeric() || matches!(from, Timestamp(Nanosecond, _));
    match to.data_type() {
        Timestamp(Nanosecond, zone) if !is_fine => Timestamp(Microsecond, zone.clone()),
        other => other.clone(),
    }
}

/// Carries out a cast of the query. A second `at time zone` reads the clocks of the first zone as those of its own.
pub(super) fn written_cast(time: Expr, to: DataType, scope: &Scope<'_>) -> Expr {
    match (scope.type_of(&time), &to) {
        (Timestamp(unit, Some(first)), Timestamp(_, Some(second)))
            if first != *second && **second != *UTC && is_on_clocks(&time, scope) =>
        {
            convert(convert(time, Timestamp(unit, None)), to)
        }
        _ => cast(time, to, scope),
    }
}

/// Casts to a timestamp, which is also what `at time zone` does.
fn cast(time: Expr, to: DataType, scope: &Scope<'_>) -> Expr {
    let in_utc = |time, unit| convert(time, Timestamp(unit, Some(UTC.into())));
    let was_local = matches!(Call::of(&time), Some((Call::Convert(_), [inner])) if matches!(scope.type_of(inner), Timestamp(_, None)));
    match (scope.type_of(&time), &to) {
        // A second `at time zone` makes a point in time again, which its call shows.
        (from, _) if from == to && !is_on_clocks(&time, scope) => time,
        (Timestamp(unit, None), Timestamp(_, Some(_))) if is_since_epoch(&time, scope) => {
            convert(in_utc(time, unit), to)
        }
        // A local time `at time zone` is a point in time.
        (Timestamp(unit, Some(_)), Timestamp(_, None)) if was_local => convert(in_utc(time, unit), to),
        _ => convert(time, to),
    }
}

/// Returns whether a timestamp is a point in time although its type has no zone, as that of `to_timestamp_millis` has not.
fn is_since_epoch(time: &Expr, scope: &Scope<'_>) -> bool {
    match time {
        _ if !matches!(scope.type_of(time), Timestamp(_, None)) => false,
        Expr::Column(column) => scope.comes_from(column, is_since_epoch),
        Expr::ScalarFunction(call) if call.name().starts_with("to_timestamp") || call.name() == "from_unixtime" => call
            .args
            .iter()
            .map(|count| scope.type_of(count))
            .any(|of| of.is_numeric() || matches!(of, Timestamp(_, Some(_)))),
        _ => has_part(time, |part| is_since_epoch(part, scope)),
    }
}

/// Returns whether a time stands for what the clocks of its zone show, as a point in time `at time zone` does.
pub(super) fn is_on_clocks(time: &Expr, scope: &Scope<'_>) -> bool {
    match (time, Call::of(time)) {
        _ if !matches!(scope.type_of(time), Timestamp(_, Some(zone)) if *zone != *UTC) => false,
        (Expr::Column(column), _) => scope.comes_from(column, is_on_clocks),
        (_, Some((Call::Convert(_), [inner]))) => {
            matches!(scope.type_of(inner), Timestamp(_, Some(_))) && !is_on_clocks(inner, scope)
        }
        _ => has_part(time, |part| is_on_clocks(part, scope)),
    }
}

/// Returns a local time in the form that `at time zone` gives to a point in time.
pub(super) fn on_clocks(local: Expr, zoned: DataType) -> Expr {
    convert(convert(local, zoned.clone()), zoned)
}

/// Adds or subtracts the hours of the clocks, if a time stands for these.
pub(super) fn by_clocks(left: &Expr, operator: Operator, right: &Expr, scope: &Scope<'_>) -> Option<Expr> {
    let local = |operand: &Expr| match scope.type_of(operand) {
        Timestamp(unit, _) => is_on_clocks(operand, scope).then(|| convert(operand.clone(), Timestamp(unit, None))),
        of => matches!(of, Interval(_) | Duration(_)).then(|| operand.clone()),
    };
    let result = binary_expr(local(left)?, operator, local(right)?);
    match (scope.type_of(left), scope.type_of(right)) {
        (zoned @ Timestamp(..), _) | (_, zoned @ Timestamp(..)) => Some(on_clocks(result, zoned)),
        _ => None,
    }
}

/// Moves a time of day, also past midnight. DataFusion would return an interval, such as 25 hours.
pub(super) fn around_the_clock(time: Expr, operator: Operator, step: Expr) -> Expr {
    let name = format!("{} {operator} {}", time.schema_name(), step.schema_name());
    let count = |value, of| convert(convert(value, of), DataType::Int64);
    let (of_day, day) = (DataType::Time64(Nanosecond), || lit(1000 * DAY_US));
    let moved =
        binary_expr(count(time, of_day.clone()) + day(), operator, count(step, DURATION) % lit(DAY_US) * lit(1000));
    Call::Named(name).on([convert(moved % day(), of_day)])
}

/// Refuses a pattern with only a part of a time of day, of which DataFusion would read nothing.
pub(super) fn check_pattern(pattern: &str) -> Result<()> {
    let has = |letters: &str| {
        let mut fields = pattern.split('%').skip(1).map(|field| field.trim_start_matches(['-', '_', '0']));
        fields.any(|field| field.starts_with(|letter| letters.contains(letter)))
    };
    if has("HkIlM") && !(has("M") && (has("Hk") || has("Il") && has("pP"))) {
        return plan_err!(
            "each time of the pattern '{pattern}' would be midnight. It needs %M, and %H or both %I and %p"
        );
    }
    Ok(())
}

/// Returns whether a `date_bin` asks for the days of a zone. DataFusion would count those of UTC.
pub(super) fn bins_local_days(size: &Expr, time: &Expr, origin: &[Expr], scope: &Scope<'_>) -> bool {
    let written = text_of(size).and_then(|text| parse_interval_month_day_nano(text).ok());
    let size = written.map_or_else(|| size.clone(), |size| lit(ScalarValue::IntervalMonthDayNano(Some(size))));
    has_whole_days(&size) && is_on_clocks(time, scope) && origin.iter().all(|origin| has_no_zone(origin, scope))
}

fn has_no_zone(time: &Expr, scope: &Scope<'_>) -> bool {
    match text_of(time) {
        // No offset follows the date.
        Some(text) => text.bytes().skip(11).all(|byte| byte.is_ascii_digit() || b":.".contains(&byte)),
        None => matches!(scope.type_of(time), Timestamp(_, None) | Date32 | DataType::Null),
    }
}

/// Returns whether one of the values stands for the clocks of a zone, and no other for a point in time.
pub(super) fn are_local(values: &[(&mut Expr, &Scope<'_>)]) -> bool {
    let others = Vec::from_iter(values.iter().filter(|(value, scope)| !is_on_clocks(value, scope)));
    others.len() < values.len()
        && others.iter().all(|(value, scope)| has_no_zone(value, scope) && !is_since_epoch(value, scope))
}

fn has_part(whole: &Expr, test: impl Fn(&Expr) -> bool) -> bool {
    let search =
        whole.apply_children(|part| Ok(if test(part) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue }));
    matches!(search, Ok(TreeNodeRecursion::Stop))
}

/// Gives one type to times that are compared, or that take each other's place. DataFusion would choose the coarsest unit, and
/// take a day for longer than any number of hours. With `by_clocks`, all lose their zones.
pub(super) fn unify(values: &mut [(&mut Expr, &Scope<'_>)], by_clocks: bool) {
    let (mut unit, mut zones) = (Microsecond, Vec::new());
    for (value, scope) in &*values {
        if let Timestamp(own, zone) = scope.type_of(value) {
            // Functions such as `to_timestamp` return nanoseconds unasked.
            if own == Nanosecond && (matches!(value, Expr::Column(_)) || Call::of(value).is_some()) {
                unit = own;
            }
            zones.push(zone);
        }
    }
    // No zone would keep the hours and days of all others.
    let first = zones.iter().flatten().next();
    let on_clocks = values.iter().filter(|(value, scope)| is_on_clocks(value, scope)).count();
    let has_several = zones.iter().flatten().any(|zone| Some(zone) != first);
    let is_local = by_clocks || on_clocks > 1 && has_several;
    let timestamp = (!zones.is_empty()).then(|| Timestamp(unit, first.filter(|_| !is_local).cloned()));
    for (value, scope) in values {
        match (scope.type_of(value), &timestamp) {
            (of, Some(to)) if of == *to => {}
            (of, Some(to)) if of.is_string() || matches!(of, Timestamp(..) | Date32 | Date64) => {
                **value = cast(std::mem::take(*value), to.clone(), scope);
                // Points in time stay such, although their conversion looks like `at time zone`.
                if on_clocks == 0 && is_on_clocks(value, scope) {
                    **value = convert(std::mem::take(*value), to.clone());
                }
            }
            (of @ (Duration(_) | Interval(_)), None) if of != DURATION => {
                **value = convert(std::mem::take(*value), DURATION)
            }
            _ => {}
        }
    }
}

pub(super) fn has_whole_days(step: &Expr) -> bool {
    match (step, Call::of(step)) {
        (Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(step)), _), _) => step.nanoseconds % (1000 * DAY_US) == 0,
        (Expr::Negative(step), _) => has_whole_days(step),
        (_, Some((Call::Repeated, [step, _]))) => has_whole_days(step),
        _ => false,
    }
}

/// Makes a date a timestamp if what is added to it may be a part of a day, which Arrow would drop.
pub(super) fn widen_date(date: &mut Expr, step: &Expr, scope: &Scope<'_>) {
    if matches!((scope.type_of(date), scope.type_of(step)), (Date32, Interval(_) | Duration(_)))
        && !has_whole_days(step)
    {
        *date = convert(std::mem::take(date), LOCAL);
    }
}

/// Returns `extract` of a duration. DataFusion gives the whole length in each unit, and in 32 bits.
pub(super) fn part_of_duration(unit: &str, duration: &Expr) -> Option<Expr> {
    const MINUTE_US: i64 = 60_000_000;
    let length = convert(convert(duration.clone(), DURATION), DataType::Int64);
    let (size, within) = match unit.to_lowercase().trim_end_matches('s') {
        "epoch" => return Some(convert(length, DataType::Float64) / lit(1e6)),
        "day" => (DAY_US, i64::MAX),
        "hour" => (60 * MINUTE_US, DAY_US),
        "minute" => (MINUTE_US, 60 * MINUTE_US),
        "second" => (1_000_000, MINUTE_US),
        "millisecond" => (1000, MINUTE_US),
        "microsecond" => (1, MINUTE_US),
        _ => return None,
    };
    Some(convert(length % lit(within) / lit(size), DataType::Int32))
}

/// Multiplies intervals by integers.
pub(super) fn repeated(steps: &ArrayRef, counts: &ArrayRef) -> Result<ArrayRef> {
    let (steps, counts) = (steps.as_primitive::<IntervalMonthDayNanoType>(), types::cast(counts, &DataType::Int64)?);
    let times = |step: IntervalMonthDayNano, count: i64| {
        let part = |part: i32| i32::try_from(count.checked_mul(part.into())?).ok();
        Some(IntervalMonthDayNano::new(part(step.months)?, part(step.days)?, step.nanoseconds.checked_mul(count)?))
    };
    let products: IntervalMonthDayNanoArray = try_binary(steps, counts.as_primitive::<Int64Type>(), |step, count| {
        times(step, count)
            .ok_or_else(|| ArrowError::ArithmeticOverflow("an interval is too long. Count in days".into()))
    })?;
    Ok(Arc::new(products))
}

/// The calendar repeats after 400 years.
const CYCLE_US: i64 = 146_097 * DAY_US;
const CYCLE_MONTHS: i32 = 4800;
const DAY_US: i64 = 86_400_000_000;

/// A `date_trunc` or `date_bin` for all years. DataFusion computes in nanoseconds, so a far time is moved near 1970 and back.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct AnyYear(pub(super) Arc<ScalarUDF>);

impl ScalarUDFImpl for AnyYear {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(arguments[1].clone())
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (rows, times) = (call.number_rows, call.args[1].to_array(call.number_rows)?);
        let counts = times.as_primitive_opt::<TimestampMicrosecondType>();
        let Some(counts) =
            counts.filter(|counts| counts.iter().flatten().any(|time| !(-CYCLE_US / 2..CYCLE_US / 2).contains(&time)))
        else {
            return self.0.invoke_with_args(call);
        };
        let Some(period) = period(&call.args[0]) else {
            return exec_err!("`date_bin` with this interval needs a time from 1771 to 2169. Use date_trunc");
        };
        let shift: DurationMicrosecondArray =
            counts.unary(|time| time.saturating_add(period / 2).div_euclid(period).saturating_mul(period));
        call.args[1] = numeric::sub(&times, &shift)?.into();
        Ok(numeric::add(&self.0.invoke_with_args(call)?.into_array(rows)?, &shift)?.into())
    }
}

/// Returns a number of microseconds after which the bins of a size repeat.
fn period(size: &ColumnarValue) -> Option<i64> {
    match size {
        ColumnarValue::Scalar(ScalarValue::IntervalMonthDayNano(Some(size))) if size.months > 0 => {
            (CYCLE_MONTHS % size.months == 0).then_some(CYCLE_US)
        }
        ColumnarValue::Scalar(ScalarValue::IntervalMonthDayNano(Some(size))) if size.nanoseconds % 1000 == 0 => {
            let size = i64::from(size.days).checked_mul(DAY_US)?.checked_add(size.nanoseconds / 1000)?;
            (1..CYCLE_US).contains(&size).then(|| CYCLE_US - CYCLE_US % size)
        }
        _ => size.data_type().is_string().then_some(CYCLE_US),
    }
}
