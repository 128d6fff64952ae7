//! Converts records into tables, and results into records.

mod input;
mod mapping;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::BatchCoalescer;
use datafusion::common::hash_utils::{RandomState, create_hashes};
use millpond::extend::hash;
use millpond::{Rdd, Result};
use millpond_columns::{Columns, Encoder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{CHUNK_ROWS, failed};

pub(crate) use input::Input;
pub(crate) use input::typed_field;
pub(crate) use mapping::Mapping;

pub(crate) fn to_chunks<T: Serialize + DeserializeOwned>(columns: &Columns, records: &[T]) -> Result<Vec<RecordBatch>> {
    let (encoder, mut encoded) = (Encoder::default(), Vec::new());
    let convert = |records: &[T]| {
        let mut builder = columns.builder()?;
        for record in records {
            encoder.encode(record, &mut encoded)?;
            builder.push(&encoded)?;
        }
        builder.finish()
    };
    records.chunks(CHUNK_ROWS).map(convert).collect()
}

/// Converts each partition in its own task.
pub(crate) fn chunks_of<'b, T: Serialize + DeserializeOwned + Send + 'static>(
    columns: Columns,
    rdd: Rdd<'b, T>,
) -> Rdd<'b, RecordBatch> {
    rdd.glom().try_map(move |records| to_chunks(&columns, &records)).flat_map(|chunks| chunks)
}

/// Divides rows into chunks of one size. The rounding of sums and the order of joined rows depend on where chunks end, and
/// must not depend on partitions.
pub(crate) fn even(chunks: Vec<RecordBatch>) -> Result<Vec<RecordBatch>> {
    if chunks.iter().rev().skip(1).all(|chunk| chunk.num_rows() == CHUNK_ROWS) {
        return Ok(chunks);
    }
    let mut even = BatchCoalescer::new(chunks[0].schema(), CHUNK_ROWS);
    chunks.into_iter().try_for_each(|chunk| even.push_batch(chunk)).map_err(failed)?;
    even.finish_buffered_batch().map_err(failed)?;
    Ok(std::iter::from_fn(|| even.next_completed_batch()).collect())
}

/// Identifies the content of a table, for the fingerprint.
pub(crate) fn identity(chunks: &[RecordBatch]) -> Result<String> {
    let mut content = 0;
    for chunk in chunks {
        for (field, column) in chunk.schema().fields().iter().zip(chunk.columns()) {
            let mut hashes = vec![0; chunk.num_rows()];
            create_hashes([column], &RandomState::with_seed(0), &mut hashes).map_err(failed)?;
            content = hash::hash_of(&(content, field.name(), hashes))?;
        }
    }
    Ok(format!("{} rows, content {content:016x}", chunks.iter().map(RecordBatch::num_rows).sum::<usize>()))
}
