//! Files as tables. CSV and JSON go through the reader of the file source twice: once for the types of all rows, and once
//! for each query that runs.

pub(crate) mod csv;
mod delta;
pub(crate) mod json;
mod listing;
mod partitions;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, iter};

use datafusion::arrow::array::{RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{DataType, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use datafusion::prelude::{ParquetReadOptions, SessionContext};
use millpond::extend::FileRecords;
use millpond::source::RecordRef;
use millpond::{Error, Result};
use millpond_columns::vectors::{self, Deleted};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::digits::Digits;
use crate::engine::{self, CHUNK_ROWS, external, refused};
use crate::records;

pub(crate) use listing::Listing;

pub(crate) type Provider = Arc<dyn TableProvider>;

/// The name of the scans of which a table of files consists.
pub(crate) const PART: &str = "files";

/// Returns the files of the table at `path`.
pub(crate) fn find(path: &Path, extension: &str) -> Result<Listing> {
    if path.is_dir() {
        let directory = path.canonicalize().map_err(unfit)?;
        // The path may be that of a partition.
        for root in directory.ancestors() {
            if extension == "parquet" && root.join(delta::LOG).is_dir() {
                return delta::listing(root, &directory).map_err(unfit);
            }
            listing::refuse_other_logs(root)?;
            if !listing::name_of(root).contains('=') {
                break;
            }
        }
    }
    Listing::of_directory(path, extension)
}

pub(crate) fn parquet(session: &SessionContext, files: Listing) -> Result<Provider> {
    // DataFusion would take a path with `[` or `*` for a pattern.
    let url =
        |file: PathBuf| url::Url::from_file_path(&file).map_or_else(|()| file.display().to_string(), String::from);
    let options = || ParquetReadOptions::new().file_extension("");
    let schema = engine::plan(async {
        let mut schemas = Vec::new();
        for file in files.paths() {
            schemas.push(session.read_parquet(url(file), options()).await?.schema().as_arrow().clone());
        }
        Ok(Schema::try_merge(schemas)?)
    });
    let schema = schema.map_err(refused)?;
    let deleted = Arc::new(files.deleted.clone());
    partitions::table(&files, |files| {
        if files.iter().any(|file| deleted.contains_key(file)) {
            return without_deleted(Arc::new(schema.clone()), files, deleted.clone());
        }
        let urls = Vec::from_iter(files.into_iter().map(url));
        Ok(engine::plan(session.read_parquet(urls, options().schema(&schema))).map_err(refused)?.into_view())
    })
}

/// Reads Parquet files from beginning to end, because deleted rows are known by their numbers.
fn without_deleted(
    schema: SchemaRef,
    files: Vec<PathBuf>,
    deleted: Arc<BTreeMap<PathBuf, Deleted>>,
) -> Result<Provider> {
    let wanted = schema.clone();
    let read = move |path: PathBuf| -> Result<Chunks> {
        let chunks = ParquetRecordBatchReader::try_new(File::open(&path).map_err(unfit)?, CHUNK_ROWS).map_err(unfit)?;
        let (deleted, schema, mut first) = (deleted.get(&path).cloned().unwrap_or_default(), wanted.clone(), 0);
        Ok(Box::new(chunks.map(move |chunk| {
            let chunk = vectors::without(&deleted, &mut first, chunk.map_err(unfit)?)?;
            let columns = schema.fields().iter().map(|field| match chunk.column_by_name(field.name()) {
                Some(column) => {
                    datafusion::common::nested_struct::cast_column(column, field.data_type(), &Default::default())
                }
                None => Ok(new_null_array(field.data_type(), chunk.num_rows())),
            });
            RecordBatch::try_new(schema.clone(), columns.collect::<Result<_, _>>().map_err(unfit)?).map_err(unfit)
        })))
    };
    let scan = Scan { schema: schema.clone(), files, read: Arc::new(read) };
    Ok(Arc::new(StreamingTable::try_new(schema, vec![Arc::new(scan)]).map_err(refused)?))
}

/// Returns the type of a column with fractions. It has no `digits` if a number has an exponent or is not finite.
fn type_of_fractions(digits: Option<Digits>) -> DataType {
    digits.and_then(Digits::data_type).unwrap_or(DataType::Float64)
}

/// Returns a table with the columns of `T`.
pub(crate) fn typed<T: Serialize + DeserializeOwned + Send + 'static>(
    files: Listing,
    open: impl Fn(&Path) -> Result<FileRecords<T>> + Send + Sync + 'static,
) -> Result<Provider> {
    let input = records::Input::of::<T>()?;
    let (schema, columns) = (input.schema(), input.stored);
    let stored = table(columns.schema(), files, open, move |rows, _| records::to_chunks(&columns, &rows))?;
    engine::stored::typed(PART, stored, &schema).map_err(refused)
}

/// Each file begins a new chunk. Checkpoints have a hash that depends on that.
fn table<T: Send + 'static>(
    schema: SchemaRef,
    files: Listing,
    open: impl Fn(&Path) -> Result<FileRecords<T>> + Send + Sync + 'static,
    convert: impl Fn(Vec<T>, &FileRecords<T>) -> Result<Vec<RecordBatch>> + Send + Sync + 'static,
) -> Result<Provider> {
    let convert = Arc::new(convert);
    let read = move |path: PathBuf| -> Result<Chunks> {
        let (mut file, convert) = (open(&path)?, convert.clone());
        let next = move || {
            let rows = file.next_chunk(CHUNK_ROWS).transpose()?;
            Some(rows.and_then(|rows| convert(rows, &file).map_err(|error| error.context(path.display()))))
        };
        Ok(Box::new(iter::from_fn(next).flat_map(|chunks| match chunks {
            Ok(chunks) => chunks.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })))
    };
    let read = Arc::new(read);
    partitions::table(&files, |files| {
        let scan = Scan { schema: schema.clone(), files, read: read.clone() };
        Ok(Arc::new(StreamingTable::try_new(schema.clone(), vec![Arc::new(scan)]).map_err(refused)?))
    })
}

type Chunks = Box<dyn Iterator<Item = Result<RecordBatch>> + Send>;

struct Scan {
    schema: SchemaRef,
    files: Vec<PathBuf>,
    read: Arc<dyn Fn(PathBuf) -> Result<Chunks> + Send + Sync>,
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

impl PartitionStream for Scan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let read = self.read.clone();
        let of_file = move |path| read(path).unwrap_or_else(|error| Box::new(iter::once(Err(error))));
        let chunks = self.files.clone().into_iter().flat_map(of_file).map(|chunk| chunk.map_err(external));
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), futures::stream::iter(chunks)))
    }
}

fn place(record: &RecordRef<'_>) -> String {
    format!("{}, line {}", record.topic(), record.line().unwrap_or_default())
}

fn unfit(error: impl fmt::Display) -> Error {
    Error::configuration(error.to_string())
}
