//! Functions that the optimizer must not replace, because it forgets nulls: it takes `power(x, 0)` for 1, and `array_has` for `in`.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::functions::math;
use datafusion::functions_nested::array_has::array_has_udf;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature};

pub(super) fn functions() -> [Arc<ScalarUDF>; 3] {
    [math::power(), math::log(), array_has_udf()].map(|function| Arc::new(AsWritten(function).into()))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AsWritten(Arc<ScalarUDF>);

impl ScalarUDFImpl for AsWritten {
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

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match call.args.iter().any(|argument| argument.data_type().is_null()) {
            true => ScalarValue::try_from(call.return_type()).map(ColumnarValue::Scalar),
            false => self.0.invoke_with_args(call),
        }
    }

    /// A list of constants without null is searched faster by `in`.
    fn simplify(&self, arguments: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        match arguments[0].as_literal() {
            Some(ScalarValue::List(list)) if !list.values().is_empty() && list.values().logical_null_count() == 0 => {
                self.0.simplify(arguments, context)
            }
            _ => Ok(ExprSimplifyResult::Original(arguments)),
        }
    }
}
