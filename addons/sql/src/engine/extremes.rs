//! Compares structs and lists in the order of `order by`, where an inner null is above all values. DataFusion's `<` and `greatest` take
//! it for the lowest, and its `min` and `max` for equal to any value.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, BinaryArray, make_comparator};
use datafusion::arrow::compute::{SortOptions, interleave};
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::Operator::{Gt, GtEq, Lt, LtEq};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, BinaryExpr, Expr, Signature};

use super::calls::{ANY, Call};
use super::scope::Scope;

pub(super) fn replace(function: &mut Arc<AggregateUDF>, arguments: &[Expr], scope: &Scope<'_>) {
    if let (name @ ("min" | "max"), [only]) = (function.name(), arguments)
        && is_nested(only, scope)
    {
        *function = Arc::new(Extreme(if name == "min" { Ordering::Less } else { Ordering::Greater }).into());
    }
}

pub(super) fn is_nested(value: &Expr, scope: &Scope<'_>) -> bool {
    matches!(scope.type_of(value), DataType::Struct(_) | DataType::List(_))
}

/// Rewrites an expression whose operands have one type already.
pub(super) fn compared(mut expression: Expr, scope: &Scope<'_>) -> Expr {
    let operands = match &mut expression {
        Expr::BinaryExpr(BinaryExpr { left, op: Lt | LtEq | Gt | GtEq, right }) => vec![left, right],
        Expr::Between(range) => vec![&mut range.expr, &mut range.low, &mut range.high],
        Expr::ScalarFunction(call)
            if matches!(call.name(), "greatest" | "least") && is_nested(&call.args[0], scope) =>
        {
            let better = if call.name() == "least" { Ordering::Less } else { Ordering::Greater };
            return Call::Best(better).on(std::mem::take(&mut call.args));
        }
        _ => Vec::new(),
    };
    if operands.iter().all(|value| is_nested(value, scope)) {
        operands.into_iter().for_each(|value| **value = Call::Sortable.on([std::mem::take(&mut **value)]));
    }
    expression
}

pub(super) fn sortable(values: &ArrayRef) -> Result<BinaryArray> {
    let order = SortField::new_with_options(values.data_type().clone(), SortOptions::default().nulls_last());
    let rows = RowConverter::new(vec![order])?.convert_columns(std::slice::from_ref(values))?;
    Ok((0..values.len()).map(|row| values.is_valid(row).then(|| rows.row(row).data())).collect())
}

/// Returns the best argument of each row that is not null.
pub(super) fn best(arguments: &[ArrayRef], better: Ordering) -> Result<ArrayRef> {
    let keys = arguments.iter().map(sortable).collect::<Result<Vec<_>>>()?;
    let choose = |row| {
        let given = (0..keys.len()).filter(|at| keys[*at].is_valid(row));
        let best =
            given.reduce(|best, at| if keys[at].value(row).cmp(keys[best].value(row)) == better { at } else { best });
        (best.unwrap_or(0), row)
    };
    let chosen = Vec::from_iter((0..arguments[0].len()).map(choose));
    Ok(interleave(&Vec::from_iter(arguments.iter().map(AsRef::as_ref)), &chosen)?)
}

/// Has the order of a better value to a worse one.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Extreme(Ordering);

impl AggregateUDFImpl for Extreme {
    fn name(&self) -> &str {
        if self.0.is_lt() { "min" } else { "max" }
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(arguments[0].clone())
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Best { better: self.0, value: call.return_type().try_into()? }))
    }
}

#[derive(Debug)]
struct Best {
    better: Ordering,
    value: ScalarValue,
}

impl Accumulator for Best {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let (new, order) = (&values[0], SortOptions::default().nulls_last());
        let compare = make_comparator(new, new, order)?;
        let rows = (0..new.len()).filter(|row| new.is_valid(*row));
        if let Some(row) = rows.reduce(|best, row| if compare(row, best) == self.better { row } else { best })
            && (self.value.is_null() || make_comparator(new, &self.value.to_array()?, order)?(row, 0) == self.better)
        {
            self.value = ScalarValue::try_from_array(new, row)?.compacted();
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.value.clone())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.value.clone()])
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.value.size()
    }
}
