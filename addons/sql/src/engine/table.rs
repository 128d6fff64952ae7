//! A table whose rows each run supplies, so that a plan holds neither a batch nor the files of a checkpoint.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::exec_err;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};

#[derive(Clone, Debug)]
pub(crate) struct Table {
    /// The number of its stream or directory.
    pub(crate) origin: usize,
    pub(crate) name: String,
    pub(crate) schema: SchemaRef,
    /// The columns that a scan needs, if not all.
    pub(crate) projection: Option<Vec<usize>>,
}

/// Reads the tables of one run.
pub(crate) struct Contents(pub(crate) Box<Read>);

type Read = dyn Fn(&Table) -> SendableRecordBatchStream + Send + Sync;

#[async_trait::async_trait]
impl TableProvider for Table {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (schema, partition) =
            (self.schema.clone(), Arc::new(Table { projection: projection.cloned(), ..self.clone() }));
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![partition], projection, [], false, limit)?))
    }
}

impl PartitionStream for Table {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, task: Arc<TaskContext>) -> SendableRecordBatchStream {
        if let Some(contents) = task.session_config().get_extension::<Contents>() {
            return (contents.0)(self);
        }
        let error = exec_err!("`{}` has rows only in a query of Tables or StateTables", self.name);
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), futures::stream::iter([error])))
    }
}
