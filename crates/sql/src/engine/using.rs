//! The column of `join ... using`. DataFusion takes it from one side, which is null where an outer join finds no partner.
//!
//! Its plan has `a.key` for both `key` and `a.key`, but only the second has a position in the text.

use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::error::Result;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::{Expr, JoinConstraint, JoinType, LogicalPlan};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use super::scope;

pub(super) fn merge_keys(plan: LogicalPlan, sql: &str) -> Result<LogicalPlan> {
    let mut tokens = Tokenizer::new(&GenericDialect, sql).tokenize().unwrap_or_default();
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    let has_star = |table: &str| {
        tokens
            .windows(3)
            .any(|three| matches!(three, [Token::Word(word), Token::Period, Token::Mul] if word.value == table))
    };
    let rewrite = |node: LogicalPlan| {
        let mut is_changed = false;
        let mut each = |part: Expr| {
            let column = part.try_as_col().filter(|column| column.spans().first().is_none());
            let new = column
                .and_then(|column| node.inputs().iter().find_map(|input| merged(input, column)))
                .filter(|new| *new != part);
            is_changed |= new.is_some();
            Ok(new.map_or(Transformed::no(part), Transformed::yes))
        };
        let new = scope::replace(node.clone(), |whole| match (&node, &whole) {
            (LogicalPlan::Projection(_), Expr::Column(Column { relation: Some(table), .. }))
                if has_star(table.table()) =>
            {
                Ok(whole)
            }
            _ => whole.transform_up(&mut each).data(),
        })?;
        Ok(if is_changed { Transformed::yes(new) } else { Transformed::no(node) })
    };
    plan.transform_down_with_subqueries(rewrite).data()
}

/// Returns the value of a column, if it is a key in `using`.
fn merged(node: &LogicalPlan, column: &Column) -> Option<Expr> {
    let join = match node {
        LogicalPlan::Join(join) => join,
        LogicalPlan::Filter(_) | LogicalPlan::Window(_) => return merged(node.inputs()[0], column),
        _ => return None,
    };
    let inner = [&join.left, &join.right].into_iter().find_map(|side| merged(side, column));
    let mut keys = join.on.iter().filter_map(|(left, right)| left.try_as_col().zip(right.try_as_col()));
    let key = keys.find(|(left, _)| left.name == column.name && join.schema.has_column(column));
    let Some((left, right)) = key.filter(|_| join.join_constraint == JoinConstraint::Using) else { return inner };
    let value = |side: &LogicalPlan, key: &Column| {
        inner
            .clone()
            .filter(|_| side.schema().has_column(column))
            .or_else(|| merged(side, key))
            .unwrap_or(key.clone().into())
    };
    Some(match join.join_type {
        JoinType::Full => coalesce(vec![value(&join.left, left), value(&join.right, right)]),
        JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => value(&join.right, right),
        _ => value(&join.left, left),
    })
}
