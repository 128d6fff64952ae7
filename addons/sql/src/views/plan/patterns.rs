//! Translates the projection that [`recognize`](super::recognize) has marked.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};

use super::columns::{Id, column};
use super::recognize::{Read, Recognize, mark};
use super::translate::{Order, Scope, Translator};
use super::{Node, Step, unsupported};
use crate::views::keys::automaton::{Automaton, Variable};
use crate::views::keys::pattern::{Reading, Skip};
use crate::views::keys::top::Direction;

#[derive(Clone)]
pub(in crate::views) struct Pattern {
    pub(in crate::views) automaton: Automaton,
    pub(in crate::views) skip: Skip,
    pub(in crate::views) within_ms: Option<u64>,
    pub(in crate::views) partition: Vec<Id>,
    pub(in crate::views) order: Order,
    /// One for each variable.
    pub(in crate::views) conditions: Vec<Condition>,
    pub(in crate::views) measured: Vec<Term>,
}

#[derive(Clone)]
pub(in crate::views) enum Condition {
    Always,
    /// It reads only its row, and so is computed for many rows at once.
    Column(Id),
    /// An expression over the results of terms.
    Terms(Vec<Term>, Expr),
}

#[derive(Clone, Copy)]
pub(in crate::views) struct Term {
    pub(in crate::views) result: Id,
    pub(in crate::views) reading: Reading,
    pub(in crate::views) variable: Option<Variable>,
    pub(in crate::views) argument: Id,
}

impl Translator<'_> {
    /// `shown` has the keys of the partition, and then the measures.
    pub(super) fn pattern(
        &mut self,
        (clauses, arguments): (&Recognize, &[Expr]),
        shown: &[Expr],
        node: &mut Node,
        scope: &Scope,
    ) -> Result<Vec<Id>> {
        let Recognize { automaton, skip, within_ms, keys, order } = clauses.clone();
        let (placed, written) = arguments.split_at(keys + order.len());
        let mut partition = self.values(placed, node, scope)?;
        let directions = order.into_iter().map(|(ascends, nulls_first)| Direction { ascends, nulls_first });
        let order = Order::from_iter(partition.split_off(keys).into_iter().zip(directions));
        if self.columns.time_of(&order).is_none() {
            return unsupported("`match_recognize` unless it is ordered by event time, ascending");
        }
        let conditions = (0..).zip(written).map(|(own, condition)| self.condition(own, condition, node, scope));
        let (conditions, mut measured) = (conditions.collect::<Result<_>>()?, Vec::new());
        let measures = shown[keys..].iter().map(|measure| self.terms(measure, &mut measured, node, scope));
        let (measures, mut ids) = (measures.collect::<Result<Vec<_>>>()?, partition.clone());
        let of_terms = self.scope_of(&measured)?;
        self.columns.stage += 1;
        node.push(Step::Pattern(Pattern { automaton, skip, within_ms, partition, order, conditions, measured }));
        ids.extend(self.values(&measures, node, &of_terms)?);
        // Nothing reads the mark.
        ids.extend(self.values(&[lit(true)], node, &of_terms)?);
        Ok(ids)
    }

    fn condition(&mut self, own: Variable, condition: &Expr, node: &mut Node, scope: &Scope) -> Result<Condition> {
        if *condition == lit(true) {
            return Ok(Condition::Always);
        }
        let of_row = condition.clone().transform_down(|part| {
            Ok(match mark::<Read>(&part) {
                Some((read, [argument]))
                    if (&*read.function, read.offset) == ("last", 0) && read.variable.is_none_or(|of| of == own) =>
                {
                    Transformed::yes(argument.clone())
                }
                _ => Transformed::no(part),
            })
        });
        let of_row = of_row.data()?;
        if !of_row.exists(|part| Ok(mark::<Read>(part).is_some()))? {
            return Ok(Condition::Column(self.value(&of_row, node, scope)?));
        }
        let mut terms = Vec::new();
        let test = self.terms(condition, &mut terms, node, scope)?;
        let test = self.expression(&test, node, &self.scope_of(&terms)?)?;
        Ok(Condition::Terms(terms, test))
    }

    /// Returns an expression over the results of its terms, which it adds to the others.
    fn terms(&mut self, expression: &Expr, terms: &mut Vec<Term>, node: &mut Node, scope: &Scope) -> Result<Expr> {
        let replace = |part: Expr| {
            let Some((read, [argument])) = mark::<Read>(&part) else { return Ok(Transformed::no(part)) };
            let (Read { function, variable, offset, is_distinct }, (_, field)) = (read, part.to_field(&scope.schema)?);
            let (reading, argument) = match &**function {
                "first" => (Reading::First(*offset), self.value(argument, node, scope)?),
                "last" => (Reading::Last(*offset), self.value(argument, node, scope)?),
                "prev" => (Reading::Previous(*offset), self.value(argument, node, scope)?),
                name => {
                    let is_float = *field.data_type() == DataType::Float64;
                    let argument = if is_float { cast(argument.clone(), DataType::Float64) } else { argument.clone() };
                    let (call, argument) = self.call((name, &[argument], None, *is_distinct), &field, node, scope)?;
                    (Reading::Aggregate(call), argument)
                }
            };
            let result = self.columns.add(&field, &(reading, variable), &[argument]);
            terms.push(Term { result, reading, variable: *variable, argument });
            Ok(Transformed::yes(column(result)))
        };
        expression.clone().transform_down(replace).data()
    }

    fn scope_of(&self, terms: &[Term]) -> Result<Scope> {
        let ids = Vec::from_iter(terms.iter().map(|term| term.result));
        Ok(Scope { schema: DFSchema::try_from(self.columns.schema(&ids))?.into(), ids })
    }
}
