//! Translates `group by` and its aggregates.

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{self as logical, Expr, when};

use super::columns::{Id, Ids, column};
use super::translate::{Scope, Translator};
use super::windows::Window;
use super::{Aggregate, Node, Step, unsupported};
use crate::views::keys::totals::{Call, Function};

fn function_of(name: &str) -> Option<Function> {
    Some(match name {
        "count" => Function::Count,
        "sum" => Function::Sum,
        "avg" => Function::Average,
        "min" | "bool_and" => Function::Least,
        "max" | "bool_or" => Function::Greatest,
        _ => return None,
    })
}

/// Returns the argument of an aggregate, which is null in the rows that its filter leaves out.
pub(super) fn filtered(argument: Expr, filter: Option<&Expr>) -> Result<Expr> {
    match filter {
        Some(filter) => when(filter.clone(), argument).end(),
        None => Ok(argument),
    }
}

/// Returns the end of the session that these keys name by its partition and its start. With it, a group is known to be complete.
fn end_of_session(node: &Node, keys: &Ids) -> Option<Id> {
    match &node.step {
        Step::Filter(_) | Step::Compute(_) => end_of_session(&node.inputs[0], keys),
        Step::Window(Window { bounds: [start, end], partition: Some(partition), .. }) => {
            partition.iter().chain([start]).all(|id| keys.contains(id)).then_some(*end)
        }
        _ => None,
    }
}

impl Translator<'_> {
    pub(super) fn aggregate(
        &mut self,
        aggregate: &logical::Aggregate,
        node: &mut Node,
        scope: &Scope,
    ) -> Result<Vec<Id>> {
        let (mut step, mut ids) = (Aggregate::default(), Vec::new());
        for key in &aggregate.group_expr {
            let named = match key {
                Expr::GroupingSet(_) => return unsupported("`grouping sets`, `rollup` or `cube`. Write a `union all`"),
                Expr::Column(name) => Some(scope.ids[scope.schema.index_of_column(name)?]),
                _ => None,
            };
            // The time of a window follows from its end.
            let (shown, key) = match named.and_then(|id| Some((id, *self.window_times.get(&id)?))) {
                Some(time_and_end) => time_and_end,
                None => self.value(key, node, scope).map(|id| (id, id))?,
            };
            ids.push(shown);
            step.keys.insert(key);
        }
        for (call, result) in aggregate.aggr_expr.iter().zip(&aggregate.schema.fields()[ids.len()..]) {
            let Expr::AggregateFunction(call) = call.clone().unalias_nested().data else { return unsupported(call) };
            if function_of(call.func.name()).is_none() {
                step.collected.push(self.collected(call, result, node, scope)?);
                ids.extend(step.collected.last().map(|(id, _)| *id));
                continue;
            }
            let written =
                (call.func.name(), &call.params.args[..], call.params.filter.as_deref(), call.params.distinct);
            let (call, argument) = self.call(written, result, node, scope)?;
            let id = self.columns.add(result, &call, &[argument]);
            step.calls.push((id, call, argument));
            ids.push(id);
        }
        step.keys.extend(end_of_session(node, &step.keys));
        node.push(Step::Aggregate(step));
        Ok(ids)
    }

    /// Returns the result of a call, and the call over columns and constants.
    fn collected(
        &mut self,
        mut call: AggregateFunction,
        result: &Field,
        node: &mut Node,
        scope: &Scope,
    ) -> Result<(Id, Expr)> {
        let (params, mut meanings) = (&mut call.params, Vec::new());
        let sorted_by = params.order_by.iter_mut().map(|by| &mut by.expr);
        for part in params.args.iter_mut().chain(sorted_by).chain(params.filter.as_deref_mut()) {
            *part = match self.expression(part, node, scope)? {
                constant @ Expr::Literal(..) => constant,
                other => column(node.compute(other, &mut self.columns)?),
            };
            meanings.push(self.columns.meaning_of(part)?);
        }
        let directions = Vec::from_iter(params.order_by.iter().map(|by| (by.asc, by.nulls_first)));
        let nulls = params.null_treatment.map(|treatment| treatment as u8);
        let how = (call.func.name(), params.distinct, nulls, directions, meanings);
        Ok((self.columns.add(result, &how, &[]), Expr::AggregateFunction(call)))
    }

    /// Returns an aggregate with the column of its argument. It is written as its name, its arguments, its filter and `distinct`.
    pub(super) fn call(
        &mut self,
        (name, arguments, filter, is_distinct): (&str, &[Expr], Option<&Expr>, bool),
        result: &Field,
        node: &mut Node,
        scope: &Scope,
    ) -> Result<(Call, Id)> {
        let (Some(function), [argument]) = (function_of(name), arguments) else {
            return unsupported(format!(
                "this `{name}`. It has count, sum, avg, min, max, bool_and and bool_or of one value"
            ));
        };
        let argument = self.value(&filtered(argument.clone(), filter)?, node, scope)?;
        let (of, is_count) = (self.columns.field(argument).data_type(), function == Function::Count);
        let Ok(more_places) = u32::try_from(if is_count { 0 } else { places(result.data_type()) - places(of) }) else {
            return unsupported(format!("`{name}` of {of}"));
        };
        let call = Call { function, is_distinct, is_float: of.is_floating() && !is_count, more_places };
        let argument = if call.is_extreme() { self.sortable(argument, node)? } else { argument };
        Ok((call, argument))
    }
}

fn places(of: &DataType) -> i32 {
    if let DataType::Decimal128(_, places) | DataType::Decimal256(_, places) = of { (*places).into() } else { 0 }
}
