//! The functions that rewrites put into expressions.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array, StringArray};
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::compute::try_binary;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef};
use datafusion::arrow::error::ArrowError;
use datafusion::common::{ScalarValue, internal_err};
use datafusion::error::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    TypeSignature, Volatility,
};

use super::{decimal, extremes, times, types};

pub(crate) static ANY: Signature =
    Signature { type_signature: TypeSignature::VariadicAny, volatility: Volatility::Immutable, parameter_names: None };

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Call {
    /// Gives a stored column its SQL type.
    Typed(Field),
    Convert(Field),
    TryUuid,
    /// Writes a float or a text for a cast to a decimal.
    Digits,
    /// Makes the fields of a missing struct null, for `get_field`.
    Masked,
    /// Turns `-0.0` into `0.0`.
    OneZero,
    /// Marks the argument of a function of texts, which takes a decimal or a time as its text.
    AsText,
    /// Hides the type of a constant from the planner, so that it can stand for a time or a decimal.
    Untyped,
    /// Marks the argument of a `sum`, which takes a column without a type for integers.
    AsNumber,
    /// Keeps the planner from taking its argument for another one with the same name.
    Apart,
    /// Hides its argument from the optimizer, which must then expect any value or null.
    Nullable,
    /// Gives its argument a name, where no alias can stand.
    Named(String),
    /// A product or a quotient of the type [`DECIMAL`](types::DECIMAL).
    Decimal(Operator),
    /// A decimal to the power of a float.
    Power,
    /// Arithmetic on any two integers, with a signed result.
    Signed(Operator),
    /// An interval times an integer.
    Repeated,
    /// Bytes that compare as a struct or a list should.
    Sortable,
    /// `greatest` or `least` of those.
    Best(Ordering),
}

impl Call {
    pub(super) fn on(self, arguments: impl Into<Vec<Expr>>) -> Expr {
        ScalarUDF::from(self).call(arguments.into())
    }

    pub(super) fn of(expression: &Expr) -> Option<(&Call, &[Expr])> {
        let Expr::ScalarFunction(call) = expression else { return None };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }

    fn run(&self, arguments: &[ArrayRef], result: &Field) -> Result<ArrayRef> {
        let converted = |number: usize| types::convert(&arguments[number], result);
        match self {
            Call::Typed(field) => converted(0)
                .map_err(|error| super::external(super::failed(error).context(format!("column `{}`", field.name())))),
            Call::Convert(_)
            | Call::Untyped
            | Call::AsNumber
            | Call::AsText
            | Call::Apart
            | Call::Nullable
            | Call::Named(_) => converted(0),
            Call::OneZero => Ok(numeric::add(&arguments[0], &ScalarValue::new_zero(result.data_type())?.to_scalar()?)?),
            Call::Repeated => times::repeated(&arguments[0], &arguments[1]),
            Call::Sortable => Ok(Arc::new(extremes::sortable(&arguments[0])?)),
            Call::Best(better) => extremes::best(arguments, *better),
            Call::Digits => Ok(decimal::digits(&converted(0)?)),
            Call::Power => decimal::power(&converted(0)?, &arguments[1]),
            Call::Masked => types::masked(&arguments[0]),
            Call::TryUuid => {
                let texts = types::cast(&arguments[0], &DataType::Utf8)?;
                let ids =
                    texts.as_string::<i32>().iter().map(|text| uuid::Uuid::try_parse(text?).ok().map(String::from));
                Ok(Arc::new(StringArray::from_iter(ids)))
            }
            Call::Decimal(Operator::Multiply) => decimal::multiply(&converted(0)?, &converted(1)?),
            Call::Decimal(_) => decimal::divide(&converted(0)?, &converted(1)?),
            Call::Signed(operator) => signed(&arguments[0], *operator, &arguments[1]),
        }
    }
}

/// Like a cast, by [`types::convert`].
pub(super) fn convert(expression: Expr, to: DataType) -> Expr {
    Call::Convert(Field::new("", to, true)).on([expression])
}

fn signed(left: &ArrayRef, operator: Operator, right: &ArrayRef) -> Result<ArrayRef> {
    let wide = |column| {
        types::cast(column, &DataType::Decimal128(20, 0)).map(|wide| wide.as_primitive::<Decimal128Type>().clone())
    };
    let results: Int64Array = try_binary(&wide(left)?, &wide(right)?, |left, right| {
        let result = match operator {
            Operator::Plus => left + right,
            Operator::Minus => left - right,
            Operator::Multiply => left.saturating_mul(right),
            _ if right == 0 => return Err(ArrowError::DivideByZero),
            Operator::Divide => left / right,
            _ => left % right,
        };
        let overflow = |_| format!("the result of `{operator}` is no bigint. Cast an operand to decimal(38, 0)");
        i64::try_from(result).map_err(overflow).map_err(ArrowError::ArithmeticOverflow)
    })?;
    Ok(Arc::new(results))
}

impl ScalarUDFImpl for Call {
    fn name(&self) -> &str {
        match self {
            Call::Typed(_) => "typed",
            Call::Convert(_) => "convert",
            Call::OneZero => "one_zero",
            Call::Repeated => "interval_mul",
            Call::Sortable => "sortable",
            Call::Best(Ordering::Less) => "least_nested",
            Call::Best(_) => "greatest_nested",
            Call::Digits => "digits",
            Call::Power => "decimal_pow",
            Call::Masked => "masked",
            Call::TryUuid => "try_uuid",
            Call::AsText => "as_text",
            Call::AsNumber => "as_number",
            Call::Untyped => "untyped",
            Call::Apart => "apart",
            Call::Nullable => "nullable",
            Call::Named(_) => "named",
            Call::Decimal(Operator::Multiply) => "decimal_mul",
            Call::Decimal(_) => "decimal_div",
            Call::Signed(Operator::Plus) => "signed_add",
            Call::Signed(Operator::Minus) => "signed_sub",
            Call::Signed(Operator::Multiply) => "signed_mul",
            Call::Signed(Operator::Divide) => "signed_div",
            Call::Signed(_) => "signed_rem",
        }
    }

    fn schema_name(&self, arguments: &[Expr]) -> Result<String> {
        Ok(match (self, arguments) {
            (Call::Named(name), _) => name.clone(),
            (Call::Apart, [only]) => format!("({only})"),
            (Call::Decimal(operator) | Call::Signed(operator), [left, right]) => {
                format!("{} {operator} {}", left.schema_name(), right.schema_name())
            }
            (Call::Repeated, [step, count]) => format!("{} * {}", step.schema_name(), count.schema_name()),
            _ => arguments.iter().map(|argument| argument.schema_name().to_string()).collect(),
        })
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("{} returns a field", self.name())
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let plain = |of| Field::new(self.name(), of, true);
        let field = match (self, call.arg_fields[0].data_type()) {
            (Call::Typed(field) | Call::Convert(field), _) => field.clone(),
            (Call::Nullable, of) => return Ok(Arc::new(plain(of.clone()))),
            (Call::TryUuid, _) => return Ok(Arc::new(types::uuid(""))),
            (Call::AsText, of) if of.is_temporal() || matches!(of, DataType::Decimal256(..)) => plain(DataType::Utf8),
            (Call::Sortable, _) => plain(DataType::Binary),
            (Call::Digits, _) => plain(DataType::Utf8),
            (Call::AsNumber, DataType::Null) => plain(DataType::Int64),
            (
                Call::AsText
                | Call::AsNumber
                | Call::Masked
                | Call::Repeated
                | Call::Best(_)
                | Call::OneZero
                | Call::Apart
                | Call::Named(_),
                of,
            ) => plain(of.clone()),
            (Call::Decimal(_) | Call::Power, _) => plain(types::DECIMAL),
            (Call::Untyped, _) => plain(DataType::Null),
            (Call::Signed(_), _) => plain(DataType::Int64),
        };
        Ok(Arc::new(field.with_nullable(call.arg_fields.iter().any(|argument| argument.is_nullable()))))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = self.run(&ColumnarValue::values_to_arrays(&call.args)?, &call.return_field)?;
        match call.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_))) {
            true => ScalarValue::try_from_array(&result, 0).map(ColumnarValue::Scalar),
            false => Ok(result.into()),
        }
    }
}
