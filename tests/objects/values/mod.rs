//! Parquet, Delta and Iceberg agree with the other connectors about values.
//!
//! `table` sends each type through every sink and source. `forms` has the values that may change on the way, and `schemas` those
//! that have two forms in a schema.

mod debezium;
mod forms;
mod registries;
mod schemas;
mod table;

use std::path::Path;
use std::sync::{Mutex, OnceLock, mpsc};

use millpond::postgres::{Change, ChangeKind};
use millpond::prelude::*;
use millpond::schemas::{Schema, SchemaFormat, SchemaRegistry};
use millpond::sink::{EncodedSink, Format};
use millpond::source::channel;
use millpond::{ErrorKind, Result, StateBackend};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{IcebergCatalog, LIMIT, PostgresServer, RegistryServer, TableReaders, wait_until};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

trait Record: Clone + Send + Sync + Serialize + DeserializeOwned + 'static {}

impl<T: Clone + Send + Sync + Serialize + DeserializeOwned + 'static> Record for T {}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct One<T> {
    v: T,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Line {
    count: i64,
    item: String,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

fn topic() -> String {
    let topic = unique_name("values");
    KafkaBroker::shared().create_topic(&topic, 1, &[]).unwrap();
    topic
}

fn registry_url() -> &'static str {
    static SERVER: OnceLock<RegistryServer> = OnceLock::new();
    SERVER.get_or_init(|| RegistryServer::start().unwrap()).url()
}

fn registry() -> SchemaRegistry {
    SchemaRegistry::at(registry_url())
}

/// Registers one schema at a time: Apicurio has answered 409 for a new subject while other tests were registering theirs.
fn registered(topic: &str, schema: Schema) -> SchemaFormat {
    static TURN: Mutex<()> = Mutex::new(());
    let (format, _turn) = (registry().format(schema).unwrap(), TURN.lock());
    let register = || match Format::<()>::complete(&format, topic, false, &mut [0; 5]) {
        Err(error) if error.kind() == ErrorKind::Retry => Ok(None),
        outcome => Ok(Some(outcome)),
    };
    wait_until(LIMIT, "the registry", register).unwrap().unwrap();
    format
}

fn record(name: &str, fields: Value) -> Value {
    let fields = fields.as_object().unwrap().iter().map(|(name, of)| json!({"name": name, "type": of}));
    json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
}

fn logical(of: &str, name: &str) -> Value {
    json!({"type": of, "logicalType": name})
}

fn avro_duration(name: &str) -> Value {
    json!({"type": "fixed", "name": name, "size": 12, "logicalType": "duration"})
}

fn proto(fields: &str) -> Schema {
    let files = ["protobuf/duration", "protobuf/struct", "protobuf/timestamp", "type/date", "type/timeofday"];
    let used = files.iter().filter(|file| fields.to_lowercase().contains(&file.replace('/', ".")));
    let imports = Vec::from_iter(used.map(|file| format!("import \"google/{file}.proto\";"))).join(" ");
    Schema::protobuf(format!("syntax = \"proto3\"; {imports} message Row {{ {fields} }}"))
}

struct Database(String);

impl Database {
    fn server() -> &'static PostgresServer {
        static SERVER: OnceLock<PostgresServer> = OnceLock::new();
        SERVER.get_or_init(|| PostgresServer::start(&["wal_level=logical", "max_replication_slots=32"]).unwrap())
    }

    fn with(sql: &str) -> Self {
        let database = Database(Self::server().create_database().unwrap());
        Self::server().query(&database.0, sql).unwrap();
        database
    }

    fn connection(&self) -> String {
        Self::server().connection(&self.0)
    }
}

fn new_row<R>(change: Change<R>) -> Option<R> {
    if let ChangeKind::Copied(row) | ChangeKind::Insert(row) = change.kind { Some(row) } else { None }
}

/// Returns the lines that a file sink has committed.
fn lines_in(directory: &Path) -> Vec<String> {
    let list = |path: &Path, prefix: &str| {
        let entries = std::fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap());
        Vec::from_iter(entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)))
    };
    let parts = list(directory, "batch-").into_iter().flat_map(|batch| list(&batch.path(), "part"));
    let text: String = parts.map(|part| std::fs::read_to_string(part.path()).unwrap()).collect();
    text.lines().map(String::from).collect()
}

const LAKES: [&str; 3] = ["parquet", "delta", "iceberg"];

/// Returns the name of the Iceberg table that stands for a directory.
fn iceberg_name(directory: &Path) -> String {
    format!("shop.t{}", crc32fast::hash(directory.as_os_str().as_encoded_bytes()))
}

/// Reads one of the `LAKES` with PyArrow, `deltalake` or PyIceberg. What JSON lacks becomes its text in Python.
fn rows_in(lake: &str, directory: &Path) -> Vec<Value> {
    let arguments = json!([lake, directory, IcebergCatalog::shared().url(), iceberg_name(directory)]);
    let program = format!(
        "import glob, json, deltalake, pyarrow.parquet, pyiceberg.catalog.rest
lake, directory, catalog, name = {arguments}
if lake == 'parquet':
    rows = pyarrow.parquet.read_table(glob.glob(directory + '/*.parquet'))
elif lake == 'delta':
    rows = pyarrow.table(deltalake.QueryBuilder().register('t', deltalake.DeltaTable(directory)).execute('select * from t').read_all())
else:
    rows = pyiceberg.catalog.rest.RestCatalog('test', uri=catalog).load_table(name).scan().to_arrow()
print(json.dumps(rows.to_pylist(), default=lambda value: list(value) if type(value) is bytes else str(value)))"
    );
    serde_json::from_str(&TableReaders::shared().python(&program).unwrap()).unwrap()
}

fn start(place: &TempDir, pipeline: impl FnOnce(&Graph<'_>)) -> Result<Running> {
    let builder = StreamingContext::builder(&unique_name("values")).directory(place.path().join("pond"));
    let builder = builder.state_backend(StateBackend::Memory).partitions(1).graceful_stop_timeout(LIMIT);
    let context = builder.log_segment_bytes(1 << 20).batch_interval(milliseconds(20)).open(|graph| {
        pipeline(graph);
        Ok(())
    });
    context?.start()
}

/// Writes one batch with a new application, to the sink `out`.
fn write<T: Record, M: 'static>(sink: impl EncodedSink<T, M>, records: &[T]) -> Result<()> {
    let (place, (pusher, source), records) = (TempDir::new().unwrap(), channel::<u8>(), records.to_vec());
    let running =
        start(&place, |graph| graph.source("in", source).flat_map(move |_| records.clone()).sink("out", sink))?;
    pusher.push_blocking(1)?;
    running.stop_gracefully()
}

/// Reads the first record of a stream with a new application.
fn first<T: Record>(stream: impl for<'g> FnOnce(&Graph<'g>) -> DStream<'g, T>) -> Result<T> {
    let (place, (sender, seen)) = (TempDir::new().unwrap(), mpsc::channel());
    let running = start(&place, |graph| {
        stream(graph)
            .map(move |record| sender.send(record).is_ok())
            .sink("out", FileSink::json(place.path().join("out")));
    })?;
    let look = || Ok(running.await_termination_for(Duration::ZERO).map(|_| seen.try_recv().ok()).transpose());
    let record = wait_until(LIMIT, "a record", look).unwrap()?;
    running.stop_gracefully().map(|()| record)
}
