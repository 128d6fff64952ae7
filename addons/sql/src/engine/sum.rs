//! A `sum` of integers, decimals and durations that adds in 128 bits, and fails if the total does not fit its type.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, PrimitiveArray};
use datafusion::arrow::compute::{cast, nullif};
use datafusion::arrow::datatypes::{ArrowPrimitiveType, DataType, Decimal128Type, FieldRef, Int64Type, UInt64Type};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{ScalarValue, plan_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::functions_aggregate::sum::Sum;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature,
};

pub(super) fn checked_sum() -> Arc<AggregateUDF> {
    Arc::new(CheckedSum(Sum::new()).into())
}

/// Has the name and the types of DataFusion's own.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckedSum(Sum);

impl AggregateUDFImpl for CheckedSum {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        match self.0.return_type(arguments)? {
            of @ (DataType::Int64 | DataType::UInt64 | DataType::Decimal128(..) | DataType::Duration(_)) => Ok(of),
            of => plan_err!("a sum of {of} cannot be checked for overflow. Cast it to a decimal of 38 digits"),
        }
    }

    fn state_fields(&self, call: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.0.state_fields(call)
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let distinct = call.is_distinct.then(BTreeMap::new);
        Ok(Box::new(Total { of: call.return_type().clone(), sum: 0, count: 0, distinct }))
    }

    fn groups_accumulator_supported(&self, call: AccumulatorArgs<'_>) -> bool {
        !call.is_distinct
    }

    fn create_groups_accumulator(&self, call: AccumulatorArgs<'_>) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(Totals { of: call.return_type().clone(), sums: Vec::new() }))
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

fn overflow(of: &DataType) -> DataFusionError {
    DataFusionError::Execution(format!("a sum overflows {of}. Cast its argument to a wider type"))
}

/// Calls `add` with each row that is not null, and its value. `add` returns `None` for an overflow.
fn for_each(values: &ArrayRef, add: impl FnMut(usize, i128) -> Option<()>) -> Result<()> {
    fn each<T: ArrowPrimitiveType<Native: Into<i128>>>(
        values: &ArrayRef,
        mut add: impl FnMut(usize, i128) -> Option<()>,
    ) -> Option<()> {
        let mut rows = values.as_primitive::<T>().iter().enumerate();
        rows.try_for_each(|(row, value)| value.map_or(Some(()), |value| add(row, value.into())))
    }
    let added = match values.data_type() {
        DataType::Int64 => each::<Int64Type>(values, add),
        DataType::UInt64 => each::<UInt64Type>(values, add),
        DataType::Decimal128(..) => each::<Decimal128Type>(values, add),
        _ => each::<Int64Type>(&cast(values, &DataType::Int64)?, add),
    };
    added.ok_or_else(|| overflow(values.data_type()))
}

fn to_column(sums: Vec<Option<i128>>, of: &DataType) -> Result<ArrayRef> {
    fn narrow<T: ArrowPrimitiveType<Native: TryFrom<i128>>>(sums: Vec<Option<i128>>) -> Option<ArrayRef> {
        let sums = sums.into_iter().map(|sum| sum.map(T::Native::try_from).transpose().ok());
        Some(Arc::new(sums.collect::<Option<PrimitiveArray<T>>>()?))
    }
    let column = match of {
        DataType::Decimal128(precision, _) => {
            let column = Decimal128Array::from(sums).with_data_type(of.clone());
            column.validate_decimal_precision(*precision).ok().map(|()| Arc::new(column) as ArrayRef)
        }
        DataType::UInt64 => narrow::<UInt64Type>(sums),
        _ => narrow::<Int64Type>(sums),
    };
    Ok(cast(&column.ok_or_else(|| overflow(of))?, of)?)
}

/// The sum of one group, or of a window frame.
#[derive(Debug)]
struct Total {
    of: DataType,
    sum: i128,
    count: i64,
    /// For `sum(distinct ...)`: how often each value occurs.
    distinct: Option<BTreeMap<i128, i64>>,
}

impl Total {
    /// Adds values if `sign` is 1, and removes them if it is -1.
    fn change(&mut self, values: &ArrayRef, sign: i64) -> Result<()> {
        for_each(values, |_, value| {
            self.count += sign;
            if let Some(distinct) = &mut self.distinct {
                let before = distinct.remove(&value).unwrap_or(0);
                if before + sign > 0 {
                    distinct.insert(value, before + sign);
                    if before > 0 {
                        return Some(());
                    }
                }
            }
            self.sum = if sign > 0 { self.sum.checked_add(value)? } else { self.sum.checked_sub(value)? };
            Some(())
        })
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.change(&values[0], 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.change(&values[0], -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&to_column(vec![(self.count > 0).then_some(self.sum)], &self.of)?, 0)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let Some(distinct) = &self.distinct else { return Ok(vec![self.evaluate()?]) };
        let values = to_column(distinct.keys().copied().map(Some).collect(), &self.of)?;
        Ok(vec![SingleRowListArrayBuilder::new(values).build_list_scalar()])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        match states[0].as_list_opt::<i32>() {
            Some(lists) => lists.iter().flatten().try_for_each(|values| self.change(&values, 1)),
            None => self.update_batch(states),
        }
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.distinct.as_ref().map_or(0, BTreeMap::len) * size_of::<(i128, i64)>()
    }
}

/// The sums of all groups.
struct Totals {
    of: DataType,
    sums: Vec<Option<i128>>,
}

impl GroupsAccumulator for Totals {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> Result<()> {
        self.sums.resize(group_count, None);
        let values = match filter {
            Some(filter) => nullif(&values[0], &filter.iter().map(|is_kept| Some(is_kept != Some(true))).collect())?,
            None => values[0].clone(),
        };
        for_each(&values, |row, value| {
            let sum = &mut self.sums[groups[row]];
            *sum = Some(sum.unwrap_or(0).checked_add(value)?);
            Some(())
        })
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> Result<()> {
        self.update_batch(states, groups, None, group_count)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let (mut of_rows, rows) = (Totals { of: self.of.clone(), sums: Vec::new() }, values[0].len());
        of_rows.update_batch(values, &Vec::from_iter(0..rows), filter, rows)?;
        of_rows.state(EmitTo::All)
    }

    fn evaluate(&mut self, groups: EmitTo) -> Result<ArrayRef> {
        to_column(groups.take_needed(&mut self.sums), &self.of)
    }

    fn state(&mut self, groups: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(groups)?])
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<Option<i128>>()
    }
}
