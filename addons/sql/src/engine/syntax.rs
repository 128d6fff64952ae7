//! What DataFusion's planner must know of decimals, times and ids, before `coercion` sees its plan.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use bigdecimal::BigDecimal;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit, TimeUnit};
use datafusion::common::{Column, DFSchema, TableReference};
use datafusion::error::Result;
use datafusion::functions::core::expr_fn::get_field;
use datafusion::functions::{regex, string, unicode};
use datafusion::logical_expr::Operator::{Minus, Multiply, Plus};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawAggregateExpr, RawBinaryExpr, RawFieldAccessExpr, TypePlanner,
};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess, ScalarUDFImpl};
use datafusion::sql::sqlparser::ast::{self, BinaryOperator, TimezoneInfo};

use super::calls::{Call, convert};
use super::{numbers, times, types};

/// The functions whose constants take their type from the first argument.
const LIKE_FIRST: [&str; 9] =
    ["coalesce", "nvl", "ifnull", "nullif", "greatest", "least", "array_has", "array_contains", "array_position"];

static OF_TEXTS: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let functions = [string::functions(), unicode::functions(), regex::functions()].concat();
    let names =
        functions.iter().flat_map(|function| function.aliases().iter().map(String::as_str).chain([function.name()]));
    names.chain(["string_agg", "string_to_array"]).map(String::from).collect()
});

/// An operator that no query can spell.
const NEGATED: &str = "negated by Millpond";

/// DataFusion's planner refuses a minus sign before an unsigned number, and lets others plan only operators with two operands.
pub(super) fn hand_over_signs(statement: &mut ast::Statement) {
    let _ = ast::visit_expressions_mut(statement, |expression| {
        if let ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } = expression
            && !matches!(**expr, ast::Expr::Value(_) | ast::Expr::Interval(_))
        {
            let (op, right) = (BinaryOperator::Custom(NEGATED.into()), ast::Expr::value(ast::Value::Null));
            *expression = ast::Expr::BinaryOp { left: Box::new(take(expr)), op, right: Box::new(right) };
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Marks where a query takes a value as text, and keeps the digits of constants that are too long for a float.
pub(super) fn prepare(statement: &mut ast::Statement) {
    let _ = ast::visit_expressions_mut(statement, |expression| {
        texts(expression)
            .into_iter()
            .filter(|text| {
                !matches!(text, ast::Expr::Value(_) | ast::Expr::BinaryOp { op: BinaryOperator::StringConcat, .. })
            })
            .for_each(|text| mark(text, &Call::AsText));
        if let ast::Expr::Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. }) = expression
            && LIKE_FIRST.contains(&&*name.to_string().to_lowercase())
        {
            let is_search = name.to_string().to_lowercase().starts_with("array_");
            for value in arguments(list).skip(1) {
                let ast::Expr::Value(constant) = value else { continue };
                if is_search || matches!(constant.value, ast::Value::SingleQuotedString(_)) {
                    mark(value, &Call::Untyped);
                }
            }
        }
        if let Some(exact) = long_constant(expression) {
            *expression = exact;
        }
        ControlFlow::<()>::Continue(())
    });
}

fn texts(expression: &mut ast::Expr) -> Vec<&mut ast::Expr> {
    use BinaryOperator::{PGRegexIMatch, PGRegexMatch, PGRegexNotIMatch, PGRegexNotMatch, StringConcat};
    use ast::Expr::{BinaryOp, Function, ILike, Like, Overlay, Position, SimilarTo, Substring, Trim};
    match expression {
        Like { expr, .. }
        | ILike { expr, .. }
        | SimilarTo { expr, .. }
        | Substring { expr, .. }
        | Trim { expr, .. }
        | Overlay { expr, .. }
        | Position { r#in: expr, .. } => vec![expr],
        BinaryOp {
            left,
            op: StringConcat | PGRegexMatch | PGRegexIMatch | PGRegexNotMatch | PGRegexNotIMatch,
            right,
        } => vec![left, right],
        Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. }) => {
            let name = name.to_string().to_lowercase();
            let parses = list.args.len() > 1
                && (name.starts_with("to_timestamp") || ["to_date", "to_time", "to_unixtime"].contains(&&*name));
            // `string_agg(distinct x order by x)` needs the same expression twice.
            let takes_texts = (parses || OF_TEXTS.contains(&name)) && list.duplicate_treatment.is_none();
            arguments(list).filter(|_| takes_texts).collect()
        }
        _ => Vec::new(),
    }
}

pub(super) fn arguments(list: &mut ast::FunctionArgumentList) -> impl Iterator<Item = &mut ast::Expr> {
    list.args.iter_mut().filter_map(|argument| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    })
}

/// The name of an expression leaves out its casts, so DataFusion refuses `sum(a)` beside `sum(cast(a as int))`.
pub(super) fn tell_casts_apart(statement: &mut ast::Statement) {
    let _ = ast::visit_expressions_mut(statement, |expression| {
        if matches!(expression, ast::Expr::Cast { .. } | ast::Expr::AtTimeZone { .. }) {
            mark(expression, &Call::Apart);
        }
        ControlFlow::<()>::Continue(())
    });
}

pub(super) fn mark(value: &mut ast::Expr, call: &Call) {
    *value = function(call.name(), [take(value)]);
}

pub(super) fn take(expression: &mut ast::Expr) -> ast::Expr {
    std::mem::replace(expression, ast::Expr::value(ast::Value::Null))
}

pub(super) fn function(name: &str, arguments: impl IntoIterator<Item = ast::Expr>) -> ast::Expr {
    let args = arguments.into_iter().map(|argument| ast::FunctionArg::Unnamed(argument.into())).collect();
    ast::Expr::Function(ast::Function {
        name: vec![ast::Ident::new(name)].into(),
        args: ast::FunctionArguments::List(ast::FunctionArgumentList {
            args,
            duplicate_treatment: None,
            clauses: Vec::new(),
        }),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

fn long_constant(expression: &ast::Expr) -> Option<ast::Expr> {
    let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(text, _), .. }) = expression else {
        return None;
    };
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fits = whole.len() <= 39 && fraction.len() <= 28 && !text.contains(['e', 'E']) && text.parse::<u64>().is_err();
    if !fits || text.parse::<f64>().ok()?.to_string().parse::<BigDecimal>().ok()? == text.parse::<BigDecimal>().ok()? {
        return None;
    }
    let digits = ast::ExactNumberInfo::PrecisionAndScale(39 + fraction.len() as u64, fraction.len() as i64);
    let value = ast::Value::SingleQuotedString(text.clone()).into();
    Some(ast::Expr::TypedString(ast::TypedString {
        data_type: ast::DataType::Decimal(digits),
        value,
        uses_odbc_syntax: false,
    }))
}

#[derive(Debug)]
pub(super) struct Planner;

impl TypePlanner for Planner {
    fn plan_type_field(&self, of: &ast::DataType) -> Result<Option<FieldRef>> {
        let ast::DataType::Timestamp(digits, zone) = of else {
            return Ok((*of == ast::DataType::Uuid).then(|| Arc::new(types::uuid(""))));
        };
        let (name, unit) = match digits {
            None => ("", TimeUnit::Nanosecond),
            Some(0) => ("", TimeUnit::Second),
            Some(3) => ("", TimeUnit::Millisecond),
            Some(6) => ("", TimeUnit::Microsecond),
            Some(9) => (times::NANOSECONDS, TimeUnit::Nanosecond),
            Some(_) => return Ok(None),
        };
        let zone = matches!(zone, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone).then(|| types::UTC.into());
        Ok(Some(Arc::new(Field::new(name, DataType::Timestamp(unit, zone), true))))
    }
}

impl ExprPlanner for Planner {
    /// The places of DataFusion's products add up, until it refuses them. It cannot multiply intervals.
    fn plan_binary_op(&self, raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let types = || [&raw.left, &raw.right].map(|operand| operand.get_type(schema).unwrap_or(DataType::Null));
        let are_exact = |types: &[DataType; 2]| {
            types.iter().any(numbers::is_wide) && types.iter().all(|of| of.is_decimal() || of.is_integer())
        };
        let repeats = |step: &DataType, count: &DataType| {
            *step == DataType::Interval(IntervalUnit::MonthDayNano) && count.is_integer()
        };
        let operator = match &raw.op {
            BinaryOperator::Custom(name) if name == NEGATED => {
                return Ok(PlannerResult::Planned(Expr::Negative(Box::new(raw.left))));
            }
            BinaryOperator::Multiply => Multiply,
            BinaryOperator::Plus => Plus,
            BinaryOperator::Minus => Minus,
            _ => return Ok(PlannerResult::Original(raw)),
        };
        let moves = |time: &DataType, step: &DataType| {
            matches!(
                (time, step),
                (DataType::Time32(_) | DataType::Time64(_), DataType::Interval(_) | DataType::Duration(_))
            )
        };
        Ok(PlannerResult::Planned(match (operator, types()) {
            (Multiply, [step, count]) if repeats(&step, &count) => Call::Repeated.on([raw.left, raw.right]),
            (Multiply, [count, step]) if repeats(&step, &count) => Call::Repeated.on([raw.right, raw.left]),
            (Multiply, types) if are_exact(&types) => Call::Decimal(Multiply).on([raw.left, raw.right]),
            (Plus | Minus, [time, step]) if moves(&time, &step) => {
                times::around_the_clock(raw.left, operator, raw.right)
            }
            (Plus, [step, time]) if moves(&time, &step) => times::around_the_clock(raw.right, Plus, raw.left),
            _ => return Ok(PlannerResult::Original(raw)),
        }))
    }

    fn plan_aggregate(&self, mut raw: RawAggregateExpr) -> Result<PlannerResult<RawAggregateExpr>> {
        if let ("sum" | "avg", [Expr::Column(_)]) = (raw.func.name(), &raw.args[..]) {
            raw.args = vec![Call::AsNumber.on(raw.args)];
        }
        Ok(PlannerResult::Original(raw))
    }

    fn plan_field_access(
        &self,
        raw: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        // A tuple such as `(String, String, NaiveDate)` is stored as a list, and is a struct with its SQL types.
        if let GetFieldAccess::ListIndex { key } = &raw.field_access
            && let Some(number) = key.as_literal()
            && let Ok(DataType::Struct(_)) = raw.expr.get_type(schema)
        {
            return Ok(PlannerResult::Planned(get_field(raw.expr, format!("_{number}"))));
        }
        let GetFieldAccess::NamedStructField { name } = &raw.field_access else {
            return Ok(PlannerResult::Original(raw));
        };
        let part = raw.expr.get_type(schema).ok().and_then(|of| stored_part(&raw.expr, &of, &name.to_string()));
        Ok(part.map_or(PlannerResult::Original(raw), PlannerResult::Planned))
    }

    fn plan_compound_identifier(
        &self,
        field: &Field,
        table: Option<&TableReference>,
        names: &[String],
    ) -> Result<PlannerResult<Vec<Expr>>> {
        let part = names.split_last().and_then(|(last, path)| {
            let (mut value, mut of) = (Expr::Column(Column::new(table.cloned(), field.name())), field.data_type());
            for name in path {
                let DataType::Struct(fields) = of else { return None };
                (value, of) = (get_field(value, name), fields.find(name)?.1.data_type());
            }
            stored_part(&value, of, last)
        });
        Ok(part.map_or(PlannerResult::Original(Vec::new()), PlannerResult::Planned))
    }
}

/// Returns a field of the struct as which a duration or a `SystemTime` is stored.
fn stored_part(time: &Expr, of: &DataType, name: &str) -> Option<Expr> {
    use DataType::{Duration, Int32, Int64, Struct, Timestamp, UInt32, UInt64};
    let fields = match (of, name) {
        (Duration(_), "secs" | "nanos") => [("secs", UInt64), ("nanos", UInt32)],
        (Duration(_), "_1" | "_2") => [("_1", Int64), ("_2", Int32)],
        (Timestamp(..), "secs_since_epoch" | "nanos_since_epoch") => {
            [("secs_since_epoch", UInt64), ("nanos_since_epoch", UInt32)]
        }
        _ => return None,
    };
    Some(get_field(
        convert(time.clone(), Struct(fields.into_iter().map(|(name, of)| Field::new(name, of, false)).collect())),
        name,
    ))
}
