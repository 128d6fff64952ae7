//! [`Rows`]: the result of a query over state, as it arrives.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::logical_expr::LogicalPlan;
use millpond::{BatchTime, Error, ErrorKind, Result};

use super::format::{self, Format};
use crate::engine::{failed, types};

/// How often a waiting caller checks for cancellation and for the deadline.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Messages from the worker, in this order.
pub(super) enum Message {
    Head(Box<Head>),
    Chunk(RecordBatch),
    End,
}

#[derive(Debug)]
pub(super) struct Head {
    pub(super) schema: SchemaRef,
    pub(super) plan: LogicalPlan,
    pub(super) as_of: Vec<BatchTime>,
    pub(super) opaque_tables: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) receiver: Receiver<Result<Message>>,
    pub(super) deadline: Instant,
    pub(super) timeout: Duration,
    pub(super) is_cancelled: Arc<AtomicBool>,
    /// Dropping it stops the worker.
    pub(super) _interest: Arc<tokio::sync::oneshot::Sender<()>>,
}

impl Inbox {
    fn receive(&self) -> Result<Message> {
        while !self.is_cancelled.load(Ordering::Relaxed) {
            match self.receiver.recv_timeout(POLL_INTERVAL) {
                Ok(message) => return message,
                Err(_) if Instant::now() >= self.deadline => {
                    let message = format!("the query has reached its time limit of {:?}", self.timeout);
                    return Err(Error::new(ErrorKind::Retry, message));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(Error::new(ErrorKind::Program, "DataFusion panicked"));
                }
            }
        }
        Err(Error::new(ErrorKind::Stopped, "the query was cancelled"))
    }
}

/// The result of [`StateTables::query`](super::StateTables::query): a blocking iterator over chunks of rows. It ends after the
/// first error. Dropping it cancels the query.
///
/// ```
/// fn count(rows: millpond_sql::Rows) -> millpond::Result<usize> {
///     println!("{} columns, as of batch {}", rows.schema().fields().len(), rows.as_of()[0]);
///     rows.map(|chunk| Ok(chunk?.num_rows())).sum()
/// }
/// ```
#[derive(Debug)]
pub struct Rows {
    head: Box<Head>,
    /// `None` after the end.
    inbox: Option<Inbox>,
    pub(super) is_exact: bool,
}

impl Rows {
    pub(super) fn new(inbox: Inbox) -> Result<Self> {
        let Message::Head(head) = inbox.receive()? else { unreachable!("the worker sends the head first") };
        Ok(Rows { head, inbox: Some(inbox), is_exact: false })
    }

    pub(super) fn into_plan(self) -> LogicalPlan {
        self.head.plan
    }

    /// Returns the names and types of the columns.
    pub fn schema(&self) -> SchemaRef {
        self.head.schema.clone()
    }

    /// Returns the batch of each directory's checkpoint, in the order in which they were added. `batch_time()` is the first.
    pub fn as_of(&self) -> &[BatchTime] {
        &self.head.as_of
    }

    /// Returns the tables whose keys or values are encoded bytes, because the checkpoint does not describe their type.
    pub fn opaque_tables(&self) -> &[String] {
        &self.head.opaque_tables
    }

    /// Turns decimals of more than 38 digits with 28 or more places into text, because most readers cannot hold them. Sums and
    /// products of Rust's decimals have such a type. [`write`](Self::write) always does this.
    #[must_use]
    pub fn long_decimals_as_text(mut self) -> Self {
        self.head.schema = Arc::new(Schema::new(Vec::from_iter(self.head.schema.fields().iter().map(shortened))));
        self
    }

    /// Keeps [`write`](Self::write) from changing the result: CSV does not guard formulas, and a table fails if it would be cut.
    #[must_use]
    pub fn exact(self) -> Self {
        Rows { is_exact: true, ..self }
    }

    /// Writes the rows, and flushes `out`.
    ///
    /// # Errors
    /// Errors of the query and of `out`. Some rows may have been written before.
    pub fn write(self, format: Format, out: &mut (dyn Write + Send)) -> Result<()> {
        format::write(self, format, out)
    }
}

impl Iterator for Rows {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let inbox = self.inbox.take()?;
        match inbox.receive() {
            Ok(Message::Chunk(chunk)) => {
                self.inbox = Some(inbox);
                Some(converted(chunk, &self.head.schema))
            }
            end => end.err().map(Err),
        }
    }
}

fn shortened(field: &FieldRef) -> FieldRef {
    Arc::new(Field::clone(field).with_data_type(match field.data_type() {
        DataType::Decimal256(_, 28..) => DataType::Utf8,
        DataType::List(element) => DataType::List(shortened(element)),
        DataType::Map(entries, is_sorted) => DataType::Map(shortened(entries), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(shortened).collect()),
        other => other.clone(),
    }))
}

fn converted(chunk: RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let pairs = chunk.columns().iter().zip(schema.fields());
    if pairs.clone().all(|(column, field)| column.data_type() == field.data_type()) {
        return Ok(chunk);
    }
    let columns = pairs.map(|(column, field)| types::convert(column, field).map_err(failed)).collect::<Result<_>>()?;
    RecordBatch::try_new(schema.clone(), columns).map_err(failed)
}
