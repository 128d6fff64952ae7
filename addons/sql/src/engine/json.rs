//! `json_extract` and `json_extract_string`, and their operators `->` and `->>`. Numbers keep all their digits.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{exec_datafusion_err, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr};
use serde::de::IgnoredAny;

use super::syntax::{function, take};

const AS_JSON: &str = "json_extract";
const AS_TEXT: &str = "json_extract_string";

pub(super) fn functions() -> [ScalarUDF; 2] {
    [AS_JSON, AS_TEXT].map(|name| Extract { name, signature: Signature::any(2, Volatility::Immutable) }.into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Extract {
    name: &'static str,
    signature: Signature,
}

impl ScalarUDFImpl for Extract {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let is_text = |of: &DataType| of.is_string() || of.is_null();
        match types {
            [json, path] if is_text(json) && (is_text(path) || path.is_integer()) => Ok(DataType::Utf8),
            _ => plan_err!(
                "`{}` needs JSON text, and a name, a position or a path. For a struct or a list, write `column['name']` or `column[1]`",
                self.name
            ),
        }
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let texts = |at: usize| Result::<_>::Ok(cast(&call.args[at].to_array(call.number_rows)?, &DataType::Utf8)?);
        let (documents, paths, is_position) = (texts(0)?, texts(1)?, call.args[1].data_type().is_integer());
        let found = documents.as_string::<i32>().iter().zip(paths.as_string::<i32>()).map(|pair| {
            let (Some(json), Some(path)) = pair else { return Ok(None) };
            let steps = if is_position { path.parse().ok().map(|at| vec![Step::Position(at)]) } else { steps(path) };
            let steps =
                steps.ok_or_else(|| exec_datafusion_err!("`{path}` is no path. Write it like `$.items[0].price`"))?;
            let malformed = |error| exec_datafusion_err!("`{}` got a text that is not JSON: {error}", self.name);
            serde_json::from_str::<IgnoredAny>(json).map_err(malformed)?;
            match (steps.iter().try_fold(json.trim(), part), self.name) {
                (Some("null"), AS_TEXT) => Ok(None),
                (Some(text), AS_TEXT) if text.starts_with('"') => serde_json::from_str(text).map_err(malformed),
                (found, _) => Ok(found.map(String::from)),
            }
        });
        Ok(ColumnarValue::Array(Arc::new(found.collect::<Result<StringArray>>()?)))
    }
}

enum Step<'a> {
    Name(&'a str),
    /// From 0, or from the end if it is negative.
    Position(isize),
}

/// Parses a name, or a path such as `$.items[0]."unit price"`.
fn steps(path: &str) -> Option<Vec<Step<'_>>> {
    let Some(mut rest) = path.strip_prefix('$') else { return Some(vec![Step::Name(path)]) };
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let step;
        if let Some(inside) = rest.strip_prefix('[') {
            (step, rest) = inside.split_once(']')?;
            steps.push(Step::Position(step.parse().ok()?));
        } else if let Some(inside) = rest.strip_prefix(".\"") {
            (step, rest) = inside.split_once('"')?;
            steps.push(Step::Name(step));
        } else {
            let name = rest.strip_prefix('.').filter(|name| !name.is_empty() && !name.starts_with(['*', '.', '[']))?;
            (step, rest) = name.split_at(name.find(['.', '[']).unwrap_or(name.len()));
            steps.push(Step::Name(step));
        }
    }
    Some(steps)
}

/// Returns the text of a part of valid JSON.
fn part<'a>(json: &'a str, step: &Step<'_>) -> Option<&'a str> {
    let mut rest = json.strip_prefix(if matches!(step, Step::Name(_)) { '{' } else { '[' })?;
    let parts = Vec::from_iter(std::iter::from_fn(|| {
        let text = rest.trim_start().trim_start_matches([',', ':']).trim_start();
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        rest = &text[values.byte_offset()..];
        Some(&text[..values.byte_offset()])
    }));
    match *step {
        Step::Position(at) => parts.get(usize::try_from(at).ok().or(parts.len().checked_add_signed(at))?).copied(),
        Step::Name(name) => {
            let is_named = |entry: &&[&str]| serde_json::from_str(entry[0]).is_ok_and(|own: String| own == name);
            parts.as_chunks::<2>().0.iter().map(|entry| &entry[..]).find(is_named).map(|entry| entry[1])
        }
    }
}

/// Replaces the operators with calls.
pub(crate) fn rewrite(statement: &mut Statement) {
    let visit = |whole: &mut Expr| {
        if let Expr::BinaryOp { left, op: op @ (BinaryOperator::Arrow | BinaryOperator::LongArrow), right } = whole {
            *whole = call(if *op == BinaryOperator::Arrow { AS_JSON } else { AS_TEXT }, take(left), take(right));
        }
        ControlFlow::<()>::Continue(())
    };
    match statement {
        Statement::Explain(explain) => rewrite(&mut explain.statement),
        Statement::Statement(parsed) => _ = ast::visit_expressions_mut(&mut **parsed, visit),
        _ => {}
    }
}

/// The parser takes `a ->> 'b' = 'c'` for `a ->> ('b' = 'c')`, so the call moves down to the operands next to the arrow.
fn call(name: &str, mut left: Expr, mut right: Expr) -> Expr {
    match (operands(&mut left), operands(&mut right)) {
        (Some((own, _, Some(last))), other) if other.as_ref().is_none_or(|(other, ..)| own < *other) => {
            *last = call(name, take(last), right);
            left
        }
        (_, Some((_, first, _))) => {
            *first = call(name, left, take(first));
            right
        }
        _ => function(name, [left, right]),
    }
}

/// Returns how tightly an operator binds, and the operands with which it begins and ends.
fn operands(expression: &mut Expr) -> Option<(u8, &mut Expr, Option<&mut Expr>)> {
    use BinaryOperator::{Divide, Minus, Modulo, Multiply, Plus, StringConcat};
    Some(match expression {
        Expr::BinaryOp { left, op: Multiply | Divide | Modulo | StringConcat, right } => (4, left, Some(right)),
        Expr::BinaryOp { left, op: Plus | Minus, right } => (3, left, Some(right)),
        Expr::BinaryOp { left, right, .. } | Expr::Between { expr: left, high: right, .. } => (2, left, Some(right)),
        Expr::InList { expr, .. } | Expr::InSubquery { expr, .. } => (2, expr, None),
        Expr::AnyOp { left, .. } | Expr::AllOp { left, .. } => (2, left, None),
        Expr::Like { expr, pattern, .. }
        | Expr::ILike { expr, pattern, .. }
        | Expr::SimilarTo { expr, pattern, .. } => (1, expr, Some(pattern)),
        Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => (0, left, Some(right)),
        Expr::IsNull(expr) | Expr::IsNotNull(expr) | Expr::IsTrue(expr) | Expr::IsNotTrue(expr) => (0, expr, None),
        Expr::IsFalse(expr) | Expr::IsNotFalse(expr) => (0, expr, None),
        _ => return None,
    })
}
