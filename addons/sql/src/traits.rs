//! The methods that this crate adds to streams, `Rdd`s and DataFrames.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::common::plan_err;
use datafusion::prelude::DataFrame;
use millpond::batch::{BatchContent, BatchInput, BatchSource};
use millpond::source::{SourceOutput, SourcePartition};
use millpond::{BatchContext, DStream, Error, Rdd, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{self, Table, checks, stored};
use crate::plans::{Catalog, Output, Planned, Prepare};
use crate::query::label;
use crate::records::{self, Input, Mapping};
use crate::tables::Tables;

/// The name of the only table.
const BATCH: &str = "batch";

/// SQL on a stream or an `Rdd`.
pub trait Sql {
    /// A stream or an `Rdd` of `U`.
    type Of<U>;

    /// Plans a query over the table `batch`, which has the records of each batch, or those of the `Rdd`. Use [`Tables`] for
    /// several tables, or to change the memory limit.
    ///
    /// Columns of the result fill the fields of a struct by name, and the elements of a tuple in order. An overflow, or a null
    /// for a field that is no `Option`, fails the batch.
    ///
    /// ```
    /// use millpond_sql::Sql;
    ///
    /// let numbers = millpond::BatchContext::new().parallelize([1_i64, 2, 3], 2);
    /// assert_eq!(numbers.sql::<i64>("select sum(value) from batch")?.collect()?, [6]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if the query is invalid, if it is not
    /// deterministic, or if its result does not fit `U`. For a stream, also if it fails for an
    /// empty batch.
    fn sql<U: DeserializeOwned + Send + 'static>(self, query: &str) -> Result<Self::Of<U>>;
}

impl<'g, T: Serialize + DeserializeOwned + Send + 'static> Sql for DStream<'g, T> {
    type Of<U> = DStream<'g, U>;

    fn sql<U: DeserializeOwned + Send + 'static>(self, query: &str) -> Result<DStream<'g, U>> {
        Tables::new().stream(BATCH, self)?.query(query)
    }
}

impl<'b, T: Serialize + DeserializeOwned + Send + 'static> Sql for Rdd<'b, T> {
    type Of<U> = Rdd<'b, U>;

    fn sql<U: DeserializeOwned + Send + 'static>(self, query: &str) -> Result<Rdd<'b, U>> {
        let (label, time) = (label(query), self.batch_time());
        let at = move |error: Error| error.context(&label);
        let input = Input::of::<T>()?;
        let table = Table { origin: 0, name: BATCH.into(), schema: input.stored.schema(), projection: None };
        let tables =
            vec![(BATCH.into(), stored::typed(BATCH, Arc::new(table), &input.schema()).map_err(engine::refused)?)];
        let catalog = Catalog { tables, unparsed: Vec::new(), memory_limit_bytes: engine::DEFAULT_MEMORY_LIMIT_BYTES };
        let planned = Planned::new(&catalog, query, Output::<U>::RECORDS).map_err(&at)?;
        let run = move |chunks| planned.run(vec![chunks], time).map_err(&at);
        Ok(records::chunks_of(input.stored, self).repartition(1).glom().try_map(run).flat_map(|records| records))
    }
}

/// Converts an `Rdd` into a DataFrame of DataFusion.
pub trait ToDataFrame {
    /// Computes the `Rdd`, and returns its records as a DataFrame.
    ///
    /// ```
    /// use millpond_sql::datafusion::prelude::{col, lit};
    /// use millpond_sql::{ToDataFrame, ToRdd};
    ///
    /// let batch = millpond::BatchContext::new();
    /// let large = batch.parallelize([1_i64, 2, 3], 2).to_dataframe()?.filter(col("value").gt(lit(1)))?;
    /// assert_eq!(large.to_rdd::<i64>(&batch)?.collect()?, [2, 3]);
    /// # Ok::<(), millpond::BoxError>(())
    /// ```
    ///
    /// # Errors
    /// Like [`Tables::data_set`].
    fn to_dataframe(&self) -> Result<DataFrame>;
}

impl<T: Serialize + DeserializeOwned + Send + 'static> ToDataFrame for Rdd<'_, T> {
    fn to_dataframe(&self) -> Result<DataFrame> {
        Tables::new().data_set(BATCH, self)?.dataframe("select * from batch")
    }
}

/// Converts a DataFrame into an `Rdd`. See [`ToDataFrame`] for an example.
pub trait ToRdd {
    /// Runs the DataFrame by the rules of [`Sql::sql`], and returns its rows as a data set of `batch`. They are kept in memory.
    ///
    /// # Errors
    /// Like [`Sql::sql`], and [`Program`](millpond::ErrorKind::Program) if the run fails.
    fn to_rdd<U: DeserializeOwned + Send + 'static>(&self, batch: &BatchContext) -> Result<Rdd<'static, U>>;
}

impl ToRdd for DataFrame {
    fn to_rdd<U: DeserializeOwned + Send + 'static>(&self, batch: &BatchContext) -> Result<Rdd<'static, U>> {
        let (mapping, chunks) = run(self, Mapping::restore::<U>, Mapping::new::<U>)?;
        Ok(batch
            .source(Chunks(chunks))?
            .try_map(move |chunk| mapping.to_records::<U>(&[chunk]))
            .flat_map(|records| records))
    }
}

fn run(
    frame: &DataFrame,
    prepare: Prepare,
    map: fn(&Schema) -> Result<Mapping>,
) -> Result<(Mapping, Vec<RecordBatch>)> {
    let planned = engine::plan(async {
        checks::replayable(frame.logical_plan())?;
        if checks::uses_batch_time(frame.logical_plan())? {
            return plan_err!("a DataFrame has no `batch_time()`. Pass the time as a constant");
        }
        // The frame may come from a session with many partitions.
        let state = engine::session(engine::config(), frame.task_ctx().runtime_env()).state();
        Ok((state.create_physical_plan(&prepare(frame.logical_plan().clone())?).await?, state))
    });
    let (operators, state) = planned.map_err(engine::refused)?;
    Ok((map(&operators.schema())?, engine::plan(engine::collect(operators, state.task_ctx())).map_err(engine::failed)?))
}

/// A result as a data set, so that a pipeline notices when it changes.
struct Chunks(Vec<RecordBatch>);

impl BatchSource for Chunks {
    type Item = RecordBatch;

    fn open(self) -> Result<BatchInput<RecordBatch>> {
        Ok(BatchInput {
            // A DataFrame has no other name, and two must not replace each other in the fingerprint.
            name: format!("DataFrame with {}", records::identity(&self.0)?),
            content: BatchContent::Known("DataFusion".to_owned()),
            partitions: self.0.into_iter().map(|chunk| Arc::new(Chunks(vec![chunk])) as _).collect(),
        })
    }
}

impl SourcePartition<RecordBatch> for Chunks {
    fn compute(&self, out: &mut dyn SourceOutput<RecordBatch>) -> Result<()> {
        out.records(self.0.clone())
    }

    fn records(&self) -> u64 {
        self.0.len() as u64
    }
}
