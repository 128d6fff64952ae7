//! Aggregates that need all rows of a closed window, such as `median`. DataFusion's accumulators compute them.

use datafusion::arrow::array::{AsArray, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{SortColumn, filter_record_batch, lexsort_to_indices, take_record_batch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::aggregate::{LoweredAggregate, LoweredAggregateBuilder};

use super::totals::{Groups, Totals};
use super::{Operator, Store};
use crate::views::arrays;
use crate::views::row::{self, Cells, Change, Row};

/// A row has the arguments of `groups`, and then the columns of `schema`, by which the rows are sorted. A result has that of `groups`,
/// and then that of each call.
pub(in crate::views) struct Collected {
    groups: Groups,
    schema: SchemaRef,
    calls: Vec<LoweredAggregate>,
}

impl Collected {
    pub(in crate::views) fn new(groups: Groups, schema: SchemaRef, calls: &[&Expr]) -> Result<Self> {
        let (columns, settings, context) =
            (DFSchema::try_from(schema.clone())?, ExecutionProps::new(), Default::default());
        let compile = |call: &&Expr| LoweredAggregateBuilder::new(call, &columns, &schema, &settings, &context).build();
        let calls = calls.iter().map(compile).collect::<Result<Vec<_>>>()?;
        calls.iter().try_for_each(|call| call.aggregate.create_accumulator().map(drop))?;
        Ok(Collected { groups, schema, calls })
    }
}

fn evaluate(
    LoweredAggregate { aggregate, filter, order_bys }: &LoweredAggregate,
    mut rows: RecordBatch,
) -> Result<Row> {
    if let Some(filter) = filter {
        rows = filter_record_batch(&rows, filter.evaluate(&rows)?.into_array(rows.num_rows())?.as_boolean())?;
    }
    if !order_bys.is_empty() {
        let places = UInt32Array::from_iter_values(0..rows.num_rows() as u32);
        let mut by = order_bys.iter().map(|by| by.evaluate_to_sort_column(&rows)).collect::<Result<Vec<_>>>()?;
        by.push(SortColumn { values: std::sync::Arc::new(places), options: None });
        rows = take_record_batch(&rows, &lexsort_to_indices(&by, None)?)?;
    }
    let arguments = aggregate.expressions().into_iter().chain(aggregate.order_bys().iter().map(|by| by.expr.clone()));
    let arguments =
        arguments.map(|one| one.evaluate(&rows)?.into_array(rows.num_rows())).collect::<Result<Vec<_>>>()?;
    let mut accumulator = aggregate.create_accumulator()?;
    if rows.num_rows() > 0 {
        accumulator.update_batch(&arguments)?;
    }
    let value = arrays::cast(&accumulator.evaluate()?.to_array()?, aggregate.field().data_type())?;
    Ok(arrays::to_rows([&value], 1)?.remove(0))
}

impl Operator for Collected {
    type Entry = Totals;

    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Totals>) -> Result<Vec<Change>> {
        let (mut arguments, mut rows) = (Vec::new(), Vec::new());
        for (row, _) in &changes {
            let (own, rest) = row.split_at(row::cells(row).take(self.groups.calls.len()).map(<[u8]>::len).sum());
            arguments.push((Row::of(&[own]), 1));
            rows.push(rest);
        }
        rows.sort_unstable();
        let rows = arrays::to_batch(&self.schema, rows.into_iter())?;
        let mut totals = self.groups.zero();
        self.groups.change(&mut totals, &arguments, store)?;
        let mut result = self.groups.result(key, &totals)?;
        for call in &self.calls {
            result.append(&evaluate(call, rows.clone())?);
        }
        Ok(vec![(result, 1)])
    }
}
