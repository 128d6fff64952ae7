//! `min` and `max` of structs and lists, in the order of `order by`. DataFusion's own take a null field for equal to any value.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, make_comparator};
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Expr, Signature};

use super::calls::ANY;
use super::scope::Scope;

pub(super) fn replace(function: &mut Arc<AggregateUDF>, arguments: &[Expr], scope: &Scope<'_>) {
    if let (name @ ("min" | "max"), [only]) = (function.name(), arguments)
        && matches!(scope.type_of(only), DataType::Struct(_) | DataType::List(_))
    {
        *function = Arc::new(Extreme(if name == "min" { Ordering::Less } else { Ordering::Greater }).into());
    }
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
