//! Files as tables. CSV and JSON go through the reader of the file source twice: once for the types of all rows, and once
//! for each query that runs.

pub(crate) mod csv;
pub(crate) mod json;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io, iter};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use datafusion::prelude::{ParquetReadOptions, SessionContext};
use millpond::source::RecordRef;
use millpond::{Error, Result};
use millpond_local::file_records::FileRecords;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{self, CHUNK_ROWS, external, refused};
use crate::records;

pub(crate) type Provider = Arc<dyn TableProvider>;

/// Returns the file at `path`, or the files of a directory that have the extension in any case, in the order of their paths.
pub(crate) fn find(path: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    if !path.metadata()?.is_dir() {
        return Ok(vec![std::path::absolute(path)?]);
    }
    let mut files = Vec::new();
    for entry in path.read_dir()? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        // A directory such as `year=2026` is a partition of the table.
        let is_part = if path.is_dir() { name.contains('=') } else { name.ends_with(&format!(".{extension}")) };
        if is_part && !name.starts_with('.') {
            files.extend(find(&path, extension)?);
        }
    }
    files.sort_by(|one, other| one.as_os_str().cmp(other.as_os_str()));
    Ok(files)
}

pub(crate) fn parquet(session: &SessionContext, files: Vec<PathBuf>) -> Result<Provider> {
    // DataFusion would take a path with `[` or `*` for a pattern.
    let url =
        |file: &PathBuf| url::Url::from_file_path(file).map_or_else(|()| file.display().to_string(), String::from);
    let urls: Vec<String> = files.iter().map(url).collect();
    let rows = engine::plan(async {
        let options = || ParquetReadOptions::new().file_extension("");
        let mut schemas = Vec::new();
        for url in &urls {
            schemas.push(session.read_parquet(url, options()).await?.schema().as_arrow().clone());
        }
        session.read_parquet(urls, options().schema(&Schema::try_merge(schemas)?)).await
    });
    Ok(rows.map_err(refused)?.into_view())
}

/// Returns a table with the columns of `T`.
pub(crate) fn typed<T: Serialize + DeserializeOwned + Send + 'static>(
    files: Vec<PathBuf>,
    open: impl Fn(&Path) -> Result<FileRecords<T>> + Send + Sync + 'static,
) -> Result<Provider> {
    let columns = records::columns_of::<T>()?;
    table(columns.schema(), files, open, move |rows, _| records::to_chunks(&columns, &rows))
}

/// Each file begins a new chunk. Checkpoints have a hash that depends on that.
fn table<T: Send + 'static>(
    schema: SchemaRef,
    files: Vec<PathBuf>,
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
    let scan = Scan { schema: schema.clone(), files, read: Arc::new(read) };
    Ok(Arc::new(StreamingTable::try_new(schema, vec![Arc::new(scan)]).map_err(refused)?))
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
