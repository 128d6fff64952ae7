//! An expression that DataFusion evaluates on columns.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, ExprSchemable, lit};
use datafusion::physical_plan::PhysicalExpr;

use super::arrays;
use super::edge::Chunk;
use crate::engine;

pub(super) struct Formula {
    expression: Arc<dyn PhysicalExpr>,
    of: DataType,
}

impl Formula {
    pub(super) fn new(expression: &Expr, schema: SchemaRef) -> Result<Formula> {
        Formula::compile(expression.clone(), schema, false)
    }

    /// Returns the formula that all conditions hold. Each guards the others.
    pub(super) fn all(conditions: &[Expr], schema: SchemaRef) -> Result<Formula> {
        let all = Formula::compile(conjunction(conditions.to_vec()).unwrap_or(lit(true)), schema, true)?;
        Ok(Formula { of: DataType::Boolean, ..all })
    }

    fn compile(expression: Expr, schema: SchemaRef, is_condition: bool) -> Result<Formula> {
        let schema = DFSchema::try_from(schema)?;
        engine::on_large_stack(|| {
            Ok(Formula {
                of: expression.get_type(&schema)?,
                expression: engine::guards::compile(expression, &schema, is_condition)?,
            })
        })
    }

    pub(super) fn values(&self, rows: &RecordBatch) -> Result<ArrayRef> {
        arrays::cast(&self.expression.evaluate(rows)?.into_array(rows.num_rows())?, &self.of)
    }

    /// Keeps the rows that meet [`all`](Self::all) conditions.
    pub(super) fn filter(&self, chunk: Chunk) -> Result<Chunk> {
        let passed = self.values(&chunk.rows)?;
        if passed.as_boolean().true_count() == chunk.weights.len() {
            return Ok(chunk);
        }
        chunk.take((0..).zip(passed.as_boolean()).filter(|(_, passed)| *passed == Some(true)).map(|(at, _)| at))
    }
}
