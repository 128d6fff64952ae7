//! A `percentile_cont` that interpolates with all digits. DataFusion's own cuts the weight off after six.

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, FieldRef, Float64Type};
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::Result;
use datafusion::functions_aggregate::percentile_cont::PercentileCont;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDFImpl, Signature};
use datafusion::physical_expr::expressions::Literal;

use super::types::cast;

#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Percentile(PercentileCont);

impl AggregateUDFImpl for Percentile {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.0.return_type(arguments)
    }

    fn state_fields(&self, call: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.0.state_fields(call)
    }

    fn supports_within_group_clause(&self) -> bool {
        true
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let values = self.0.accumulator(call.clone())?;
        let share = call.exprs[1].downcast_ref::<Literal>().map(|share| share.value().cast_to(&DataType::Float64));
        let Some(Ok(ScalarValue::Float64(Some(share)))) = share else {
            return plan_err!("the fraction of `percentile_cont` must be a constant");
        };
        let is_descending = call.order_bys.first().is_some_and(|key| key.options.descending);
        let share = if is_descending { 1.0 - share } else { share };
        Ok(Box::new(Interpolated { values, share, result: call.return_type().clone() }))
    }
}

#[derive(Debug)]
struct Interpolated {
    /// DataFusion's accumulator, whose state is the list of the values.
    values: Box<dyn Accumulator>,
    share: f64,
    result: DataType,
}

impl Accumulator for Interpolated {
    fn evaluate(&mut self) -> Result<ScalarValue> {
        let list = self.values.state()?[0].to_array()?;
        let Some(all) = list.as_list_opt::<i32>().map(|list| list.value(0)).filter(|all| !all.is_empty()) else {
            return ScalarValue::try_from(&self.result);
        };
        // The state was taken out, and a window needs it for its next row.
        self.values.merge_batch(&[list])?;
        let mut all = cast(&all, &DataType::Float64)?.as_primitive::<Float64Type>().values().to_vec();
        let place = self.share * (all.len() - 1) as f64;
        let [low, high] =
            [place.floor(), place.ceil()].map(|at| *all.select_nth_unstable_by(at as usize, f64::total_cmp).1);
        ScalarValue::from(if low == high { low } else { low + (high - low) * place.fract() }).cast_to(&self.result)
    }

    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.update_batch(&values[..1])
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.values.state()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        (0..states[0].len()).try_for_each(|row| self.values.merge_batch(&[states[0].slice(row, 1)]))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.values.size()
    }
}
