//! Mends what DataFusion reads otherwise than standard SQL, or not at all.

use std::ops::ControlFlow;

use datafusion::common::plan_err;
use datafusion::error::{DataFusionError, Result};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, CastKind, DataType, Expr, Fetch, Function, FunctionArguments, LimitClause, Query,
    Statement, Value, ValueWithSpan, VisitMut, VisitorMut,
};

use super::clauses::Clauses;
use super::column_lists::ColumnLists;
use super::syntax::{arguments, take};

pub(super) fn mend(statement: &mut Statement) -> Result<()> {
    statement.visit(&mut Clauses::default()).break_value().map_or(Ok(()), Err)?;
    let _ = statement.visit(&mut ColumnLists);
    statement.visit(&mut Standard).break_value().map_or(Ok(()), Err)
}

struct Standard;

impl VisitorMut for Standard {
    type Break = DataFusionError;

    /// Turns `fetch first` into `limit`.
    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        let none = LimitClause::LimitOffset { limit: None, offset: None, limit_by: Vec::new() };
        if let Some(Fetch { with_ties: false, percent: false, quantity }) = &mut query.fetch
            && let LimitClause::LimitOffset { limit: limit @ None, .. } = query.limit_clause.get_or_insert(none)
        {
            *limit = Some(quantity.take().unwrap_or_else(one));
            query.fetch = None;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> ControlFlow<Self::Break> {
        match expression {
            Expr::SimilarTo { pattern, .. } => match regex_of(pattern) {
                Ok(regex) => **pattern = Expr::value(Value::SingleQuotedString(regex)),
                Err(error) => return ControlFlow::Break(error),
            },
            // It changes nothing there, and a view would need an order for it.
            Expr::Exists { subquery, .. } => {
                let first = LimitClause::LimitOffset { limit: Some(one()), offset: None, limit_by: Vec::new() };
                subquery.limit_clause.take_if(|limit| *limit == first);
            }
            // The sign would only apply to the first part of the text.
            Expr::UnaryOp { expr, .. } if matches!(**expr, Expr::Interval(_)) => {
                **expr = Expr::Nested(Box::new(take(expr)))
            }
            // DataFusion takes `items[1].price` only with the name as a text.
            Expr::CompoundFieldAccess { root, access_chain } => {
                let is_name = matches!(**root, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
                for step in access_chain.iter_mut().skip_while(|step| is_name && matches!(step, AccessExpr::Dot(_))) {
                    if let AccessExpr::Dot(Expr::Identifier(name)) = step {
                        *step = AccessExpr::Dot(Expr::value(Value::SingleQuotedString(name.value.clone())));
                    }
                }
            }
            Expr::Function(call) => as_operator(call).into_iter().for_each(|operator| *expression = operator),
            _ => regroup(expression),
        }
        ControlFlow::Continue(())
    }
}

/// Returns `mod(a, b)` as `a % b`, and `date(a)` as a cast.
fn as_operator(call: &mut Function) -> Option<Expr> {
    let Function { name, args: FunctionArguments::List(list), filter: None, over: None, .. } = call else {
        return None;
    };
    let nested = |value: &mut Expr| Box::new(Expr::Nested(Box::new(take(value))));
    match (&*name.to_string().to_lowercase(), list.args.len(), &mut Vec::from_iter(arguments(list))[..]) {
        ("mod", 2, [left, right]) => {
            Some(Expr::BinaryOp { left: nested(left), op: BinaryOperator::Modulo, right: nested(right) })
        }
        ("date", 1, [time]) => Some(Expr::Cast {
            kind: CastKind::Cast,
            expr: nested(time),
            data_type: DataType::Date,
            array: false,
            format: None,
        }),
        _ => None,
    }
}

fn one() -> Expr {
    Expr::value(Value::Number("1".into(), false))
}

/// The parser takes `a is distinct from b and c` for `a is distinct from (b and c)`. This lifts an `and` or an `or` above an operator that
/// binds more tightly. Parentheses are nodes of their own, and keep it in place.
fn regroup(whole: &mut Expr) {
    let tightness = |expression: &Expr| match expression {
        Expr::BinaryOp { op: BinaryOperator::Or, .. } => 0,
        Expr::BinaryOp { op: BinaryOperator::And, .. } => 1,
        _ => 2,
    };
    let own = tightness(whole);
    if let Expr::IsDistinctFrom(_, last)
    | Expr::IsNotDistinctFrom(_, last)
    | Expr::UnaryOp { expr: last, .. }
    | Expr::BinaryOp { right: last, .. } = whole
        && tightness(last) < own
        && let Expr::BinaryOp { left, op, right } = take(last)
    {
        *last = left;
        regroup(whole);
        *whole = Expr::BinaryOp { left: Box::new(take(whole)), op, right };
    }
}

/// Translates the pattern of `similar to`, which DataFusion searches for as a regular expression.
fn regex_of(pattern: &Expr) -> Result<String> {
    let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(pattern), .. }) = pattern else {
        return plan_err!("`similar to` needs a constant pattern. Use `like`, or `~` for a regular expression");
    };
    let (mut regex, mut letters, mut brackets) = (String::new(), pattern.chars().peekable(), 0_usize);
    while let Some(letter) = letters.next() {
        brackets = (brackets + usize::from(letter == '[')).saturating_sub(usize::from(letter == ']'));
        match (letter, letters.peek()) {
            ('\\', _) => regex.extend([letter].into_iter().chain(letters.next())),
            _ if brackets > 0 => regex.push(letter),
            ('^', _) | ('$', None) | ('.', Some('*' | '+')) => {
                return plan_err!(
                    "`similar to` takes the `{letter}` in '{pattern}' for text. Write `\\{letter}`, or use `~` for a regular expression"
                );
            }
            ('%', _) => regex.push_str(".*"),
            ('_', _) => regex.push('.'),
            ('.' | '$', _) => regex.extend(['\\', letter]),
            _ => regex.push(letter),
        }
    }
    Ok(format!("(?s)^(?:{regex})$"))
}
