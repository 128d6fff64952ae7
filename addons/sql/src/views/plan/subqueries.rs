//! Subqueries become joins.

use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, Subquery, lit, when};

use super::columns::{Ids, column, ids_in};
use super::translate::{Scope, Translator};
use super::{Node, unsupported};
use crate::views::keys::join::Kind;

pub(super) fn involves_subquery(expression: &Expr) -> bool {
    matches!(
        expression,
        Expr::Exists(_)
            | Expr::InSubquery(_)
            | Expr::ScalarSubquery(_)
            | Expr::SetComparison(_)
            | Expr::OuterReferenceColumn(..)
    )
}

/// The rows of a subquery, its first column, and the conditions that tie it to the outer query.
struct Inner {
    rows: Node,
    value: Expr,
    ties: Vec<Expr>,
}

impl Translator<'_> {
    pub(super) fn filter(&mut self, condition: &Expr, node: &mut Node, scope: &Scope) -> Result<()> {
        let condition = match condition {
            // Here null is as good as false, which saves two joins.
            Expr::InSubquery(within) if !within.negated => {
                let (value, inner) =
                    (self.expression(&within.expr, node, scope)?, self.inner(&within.subquery, scope)?);
                self.exists(node, &inner, Some(value.eq(inner.value.clone())))?
            }
            _ => self.expression(condition, node, scope)?,
        };
        if ids_in(&condition).is_subset(&node.columns()) {
            return node.filter(condition, &mut self.columns);
        }
        self.correlated.push(condition);
        Ok(())
    }

    /// Translates an expression whose operands are translated.
    pub(super) fn subquery(&mut self, expression: Expr, node: &mut Node, scope: &Scope) -> Result<Expr> {
        match expression {
            Expr::OuterReferenceColumn(_, name) => {
                let found = self
                    .outer
                    .as_ref()
                    .and_then(|outer| Some(column(outer.ids[outer.schema.maybe_index_of_column(&name)?])));
                found.map_or_else(|| unsupported(format!("`{name}` in a subquery of a subquery")), Ok)
            }
            Expr::Exists(exists) => {
                let inner = self.inner(&exists.subquery, scope)?;
                self.exists(node, &inner, None).map(|found| if exists.negated { !found } else { found })
            }
            Expr::InSubquery(within) => {
                let inner = self.inner(&within.subquery, scope)?;
                let has_equal = self.exists(node, &inner, Some((*within.expr).clone().eq(inner.value.clone())))?;
                let (has_null, has_any) =
                    (self.exists(node, &inner, Some(inner.value.clone().is_null()))?, self.exists(node, &inner, None)?);
                let is_unknown = has_null.or(has_any.and(within.expr.is_null()));
                when(has_equal, lit(!within.negated))
                    .when(is_unknown, lit(ScalarValue::Boolean(None)))
                    .otherwise(lit(within.negated))
            }
            Expr::ScalarSubquery(subquery) => {
                let Inner { rows, value, ties } = self.inner(&subquery, scope)?;
                if !ties.is_empty() || !rows.is_unique(Ids::new(), &self.columns) {
                    return unsupported("a scalar subquery that is correlated, or can have several rows. Write a join");
                }
                self.join_with(node, Kind::Left, rows, ties).map(|_| value)
            }
            _ => unsupported("`any` or `all`. Use `in`, `exists`, `min` or `max`"),
        }
    }

    fn inner(&mut self, subquery: &Subquery, scope: &Scope) -> Result<Inner> {
        let (outer, others) = (self.outer.replace(scope.clone()), self.correlated.len());
        let (rows, scope) = self.relation(&subquery.subquery)?;
        self.outer = outer;
        Ok(Inner {
            rows,
            value: scope.ids.first().map_or(lit(true), |id| column(*id)),
            ties: self.correlated.split_off(others),
        })
    }

    fn exists(&mut self, node: &mut Node, inner: &Inner, condition: Option<Expr>) -> Result<Expr> {
        if condition.iter().any(|condition| !ids_in(condition).is_subset(&(&node.columns() | &inner.rows.columns()))) {
            return unsupported("a column of an outer query before `in`");
        }
        self.join_with(node, Kind::Mark, inner.rows.clone(), inner.ties.iter().cloned().chain(condition).collect())
    }
}
