//! An `avg` of long decimals that adds in 256 bits. In 128, DataFusion's own wraps around.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::functions_aggregate::average::Avg;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Expr, ExprSchemable, Signature, cast};

/// The sum of decimals with at most this many digits needs 10^12 rows to overflow.
const SAFE_DIGITS: u8 = 26;

/// Widens the argument of an `avg` if its sum could overflow, and returns the function for it.
pub(super) fn widen(argument: &mut Expr, schema: &DFSchema) -> Result<Option<Arc<AggregateUDF>>> {
    let narrow = argument.get_type(schema)?;
    if !matches!(narrow, DataType::Decimal128(digits, _) if digits > SAFE_DIGITS) {
        return Ok(None);
    }
    *argument = cast(argument.clone(), wide(&narrow));
    Ok(Some(Arc::new(WideAverage { result: Avg::new().return_type(&[narrow])?, inner: Avg::new() }.into())))
}

fn wide(narrow: &DataType) -> DataType {
    if let DataType::Decimal128(digits, scale) = *narrow { DataType::Decimal256(digits, scale) } else { narrow.clone() }
}

/// Has the name and the result of DataFusion's own for the narrow type.
#[derive(Debug, PartialEq, Eq, Hash)]
struct WideAverage {
    inner: Avg,
    result: DataType,
}

impl AggregateUDFImpl for WideAverage {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn state_fields(&self, call: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(call)
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let return_field = Arc::new((*call.return_field).clone().with_data_type(wide(&self.result)));
        Ok(Box::new(Narrowed(self.inner.accumulator(AccumulatorArgs { return_field, ..call })?, self.result.clone())))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

#[derive(Debug)]
struct Narrowed(Box<dyn Accumulator>, DataType);

impl Accumulator for Narrowed {
    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.0.evaluate()?.cast_to(&self.1)
    }

    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.retract_batch(values)
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.supports_retract_batch()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.0.size()
    }
}
