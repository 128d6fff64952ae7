//! The SQL function `batch_time()`, which replaces `now()`.

use std::cell::Cell;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};
use millpond::BatchTime;

pub(super) const NAME: &str = "batch_time";

thread_local! {
    /// Functions do not receive the context of a run, but all of a run is on one thread.
    static TIME_MS: Cell<i64> = const { Cell::new(0) };
}

pub(super) fn set(time: BatchTime) {
    TIME_MS.set(i64::try_from(time.as_ms()).unwrap_or(i64::MAX));
}

pub(super) fn function() -> ScalarUDF {
    let time = |_: &[ColumnarValue]| Ok(ColumnarValue::Scalar(TIME_MS.get().into()));
    // Volatile, or the planner would replace it with a constant.
    create_udf(NAME, Vec::new(), DataType::Int64, Volatility::Volatile, Arc::new(time))
}
