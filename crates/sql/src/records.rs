//! Converts records into tables, and results into records.

use std::any::type_name;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::{BatchCoalescer, CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::hash_utils::{RandomState, create_hashes};
use millpond::{Error, Rdd, Result};
use millpond_columns::{Columns, Encoder};
use millpond_connector::codec;
use millpond_state::hash;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{CHUNK_ROWS, failed};

pub(crate) fn columns_of<T: DeserializeOwned>() -> Result<Columns> {
    Columns::of::<T>(&[""; 0])
}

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

/// How the columns of a result fill a Rust type.
#[derive(Clone)]
pub(crate) struct Mapping {
    columns: Columns,
    schema: SchemaRef,
    /// For each column of the type, its position in the result.
    positions: Vec<usize>,
}

impl Mapping {
    /// Fields of structs take the columns of their names. Other elements of a tuple take the remaining ones, in order.
    pub(crate) fn new<T: DeserializeOwned>(result: &Schema) -> Result<Self> {
        let unfit = |error: Error| error.context(format!("the result does not fit {}", type_name::<T>()));
        columns_of::<T>().and_then(|columns| Mapping::of(columns, result)).map_err(unfit)
    }

    fn of(columns: Columns, result: &Schema) -> Result<Self> {
        columns.check_readable()?;
        let (schema, are_named) = (columns.schema(), columns.are_named());
        let names: Vec<&str> = result.fields().iter().map(|field| field.name().as_str()).collect();
        let wrong = |what: String| Error::configuration(format!("{what}. Its columns are `{}`", names.join("`, `")));
        let is_taken = |name| schema.index_of(name).is_ok_and(|number| are_named[number]);
        let mut remaining = (0..names.len()).filter(|position| !is_taken(names[*position]));
        let mut positions = Vec::new();
        for (field, is_named) in schema.fields().iter().zip(&are_named) {
            let name = field.name();
            let mut matching = (0..names.len()).filter(|position| names[*position] == name);
            let position = match (is_named, matching.next(), matching.next()) {
                (false, ..) => remaining.next().ok_or_else(|| wrong("it has too few columns".into()))?,
                (true, Some(position), None) => position,
                (true, None, _) => return Err(wrong(format!("it has no column `{name}`; name one with `as`"))),
                (true, ..) => return Err(wrong(format!("it has two columns `{name}`"))),
            };
            let (found, wanted) = (result.field(position).data_type(), field.data_type());
            if !fits(found, field) {
                return Err(Error::configuration(format!(
                    "column `{}` is {found}, but the type needs {wanted}. Cast the column, or change the type",
                    names[position]
                )));
            }
            positions.push(position);
        }
        if are_named.contains(&false) && remaining.next().is_some() {
            return Err(wrong("it has too many columns".into()));
        }
        Ok(Mapping { columns, schema, positions })
    }

    pub(crate) fn to_records<T: DeserializeOwned>(&self, chunks: &[RecordBatch]) -> Result<Vec<T>> {
        let mut records = Vec::with_capacity(chunks.iter().map(RecordBatch::num_rows).sum());
        for chunk in chunks {
            self.read(chunk, &mut |encoded| codec::decode(encoded).map(|record| records.push(record)))?;
        }
        Ok(records)
    }

    fn read(&self, chunk: &RecordBatch, each: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        // A safe cast would turn a number that does not fit into null.
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        let mut columns = Vec::new();
        for (position, field) in self.positions.iter().zip(self.schema.fields()) {
            let column = cast_with_options(chunk.column(*position), field.data_type(), &strict);
            columns.push(column.map_err(|error| failed(error).context(format!("column `{}`", field.name())))?);
        }
        self.columns.read(&columns, chunk.num_rows(), each)
    }
}

/// Returns whether values of a type can fill a field. Ranges and nulls are checked for each value.
fn fits(found: &DataType, field: &Field) -> bool {
    use DataType::{Binary, BinaryView, Decimal128, Dictionary, LargeBinary, LargeList, List, Map, Null, Struct, Utf8};
    match (found, field.data_type()) {
        (Null, _) => field.is_nullable(),
        (Dictionary(_, values), _) => fits(values, field),
        (_, wanted) if wanted.is_integer() => found.is_integer() || matches!(found, Decimal128(_, 0)),
        (_, wanted) if wanted.is_floating() => found.is_numeric(),
        // Types of dates and decimals serialize as text, and so do 128-bit integers in a column.
        (_, Utf8) => found.is_string() || found.is_temporal() || matches!(found, Decimal128(..)),
        (BinaryView | LargeBinary, Binary) => true,
        (List(found) | LargeList(found), List(wanted)) | (Map(found, _), Map(wanted, _)) => {
            fits(found.data_type(), wanted)
        }
        (Struct(found), Struct(wanted)) => {
            let is_found =
                |field: &Field| found.find(field.name()).is_some_and(|(_, found)| fits(found.data_type(), field));
            found.len() == wanted.len() && wanted.iter().all(|field| is_found(field))
        }
        (_, wanted) => found == wanted,
    }
}
