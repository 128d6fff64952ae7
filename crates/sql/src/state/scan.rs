//! An operator in a checkpoint as a table.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use millpond::inspect::SavedState;
use millpond::{Error, ErrorKind, Result};
use millpond_columns::ColumnBuilder;

use crate::engine::{self, CHUNK_ROWS, Table};

/// A chunk ends early when its encoded values have this size.
const CHUNK_BYTES: usize = 4 << 20;
const UPDATED: &str = "updated_ms";

/// Collects the entries of an operator in columns.
pub(super) struct Entries {
    /// For key, value and, with a timeout, the last use.
    builders: Vec<ColumnBuilder>,
    /// The columns that each builder fills.
    columns: Vec<Range<usize>>,
    pub(super) schema: SchemaRef,
    /// Whether the checkpoint does not describe the type of the keys or of the values.
    pub(super) is_opaque: bool,
}

impl Entries {
    pub(super) fn new(state: &SavedState, operator: &str) -> Result<Self> {
        let [key, value, updated_ms] = state.structures(operator)?;
        let (is_opaque, has_timeout) = (key.is_none() || value.is_none(), updated_ms.is_some());
        let mut builders = vec![ColumnBuilder::new("key", key)?, ColumnBuilder::new("value", value)?];
        if has_timeout {
            builders.push(ColumnBuilder::new(UPDATED, updated_ms)?);
        }
        let (mut fields, mut columns) = (Vec::<Field>::new(), Vec::new());
        for whole in builders.iter().map(ColumnBuilder::field) {
            let (DataType::Struct(parts), false) = (whole.data_type(), whole.is_nullable()) else {
                columns.push(fields.len()..fields.len() + 1);
                fields.push(Field::clone(whole));
                continue;
            };
            columns.push(fields.len()..fields.len() + parts.len());
            for part in parts {
                let mut name = match part.name() {
                    // An element of a tuple.
                    name if name.starts_with('_') => format!("{}{name}", whole.name()),
                    name if whole.name() == "key" => format!("key_{name}"),
                    name => name.clone(),
                };
                while (has_timeout && name == UPDATED) || fields.iter().any(|field| *field.name() == name) {
                    name = format!("{}_{name}", whole.name());
                }
                fields.push(Field::clone(part).with_name(name));
            }
        }
        Ok(Entries { builders, columns, schema: Arc::new(Schema::new(fields)), is_opaque })
    }

    /// Appends a part of an entry. Fails if the query reads a column that would be null in place of a skipped value.
    fn push(&mut self, number: usize, encoded: &[u8], table: &Table) -> Result<()> {
        let (builder, columns) = (&mut self.builders[number], &self.columns[number]);
        for (part, field) in builder.unknown_fields(encoded, number == 0) {
            let column = (columns.start + part).min(columns.end - 1);
            if table.projection.as_ref().is_none_or(|read| read.contains(&column)) {
                return Err(Error::configuration(format!(
                    "`{}` was stored without field `{field}`, because of `skip_serializing_if`, and only the program knows its \
                     value. Leave column `{}` out of the query",
                    table.name,
                    self.schema.field(column).name()
                )));
            }
        }
        builder.push(encoded)
    }

    fn finish(&mut self) -> Result<RecordBatch> {
        let mut columns: Vec<ArrayRef> = Vec::new();
        for builder in &mut self.builders {
            let whole = builder.finish()?;
            match whole.as_struct_opt().filter(|_| !builder.field().is_nullable()) {
                Some(parts) => columns.extend_from_slice(parts.columns()),
                None => columns.push(whole),
            }
        }
        RecordBatch::try_new(self.schema.clone(), columns).map_err(engine::failed)
    }
}

/// Reads a table on another thread, one chunk ahead. It stops when the stream is dropped.
pub(super) fn stream(state: Arc<SavedState>, table: Table) -> SendableRecordBatchStream {
    let mut stream = RecordBatchReceiverStreamBuilder::new(table.schema.clone(), 1);
    let sender = stream.tx();
    let send = move |chunk| sender.blocking_send(Ok(chunk)).is_ok();
    stream.spawn_blocking(move || scan(&state, &table, send).map_err(engine::external));
    stream.build()
}

fn scan(state: &SavedState, table: &Table, send: impl Fn(RecordBatch) -> bool) -> Result<()> {
    let mut entries = Entries::new(state, &table.name)?;
    // Another query may have entered a newer checkpoint in the catalog.
    if entries.schema != table.schema {
        return Err(Error::new(ErrorKind::Retry, format!("the type of `{}` has just changed. Ask again", table.name)));
    }
    let (mut rows, mut bytes) = (0, 0);
    state.scan(&table.name, |entry| {
        let parts = [entry.key, entry.value].into_iter().chain(entry.updated_ms).map(|part| part.to_encoded());
        for (number, encoded) in parts.enumerate() {
            entries.push(number, &encoded, table)?;
            bytes += encoded.len();
        }
        rows += 1;
        if rows < CHUNK_ROWS && bytes < CHUNK_BYTES {
            return Ok(true);
        }
        (rows, bytes) = (0, 0);
        Ok(send(entries.finish()?))
    })?;
    send(entries.finish()?);
    Ok(())
}
