//! Objects on S3, summed up into text objects, Parquet files, a Delta table and an Iceberg table.

use std::fs;
use std::process::Command;
use std::time::UNIX_EPOCH;

use millpond::prelude::*;
use millpond_chaos::{IcebergCatalog, TableReaders};
use millpond_upgrade::{Child, Ending, Fixture, Scenario};
use serde_json::{Value, json};

use crate::bucket::{self, Bucket};
use crate::output_of;
use crate::pipeline::{self, Pipeline, Step, expected, lines_in, sorted_lines};
use crate::program::{NEVER, Program, Row, ShiftedClock, WRITER_SHIFT_MS, sums};

const OBJECTS: Scenario = Scenario {
    name: "objects",
    covers: &["ObjectFiles", "ObjectSink", "DeltaSink", "IcebergSink"],
    program: &program,
    write: &write,
    resume: &resume,
};

#[test]
fn a_killed_pipeline_on_objects_and_tables_continues() {
    OBJECTS.test_slow(Ending::Killed);
}

#[test]
fn a_stopped_pipeline_on_objects_and_tables_continues() {
    OBJECTS.test_slow(Ending::Stopped);
}

/// What the catalog held about the Iceberg table.
const METADATA: &str = "iceberg.json";

/// The sinks upload only at a graceful stop, so a kill leaves committed output staged in the directory.
fn program(child: &Child) {
    let program = Program::of(child);
    let [settings, catalog, namespace] = &program.servers[..] else { panic!("{:?}", program.servers) };
    let files = |prefix| bucket::files(settings, prefix);
    let iceberg = IcebergSink::to(catalog, format!("{namespace}.sums"));
    let iceberg = bucket::parse_settings(settings).fold(iceberg, |sink, (key, value)| sink.storage_setting(key, value));
    program.run(|graph| {
        let lines = sums(program.keyed(graph.source("in", FileSource::store(files("in")).existing_files(true))));
        let rows = lines.clone().map(|line| Row { line });
        rows.clone().sink("parquet", ObjectSink::parquet(files("parquet")).object_interval(NEVER));
        rows.clone().sink("delta", DeltaSink::to(files("delta")).commit_interval(NEVER));
        rows.sink("iceberg", iceberg.commit_interval(NEVER));
        lines.clone().sink("text", ObjectSink::text(files("text")).object_interval(NEVER));
        lines.sink("out", FileSink::text("out"));
    });
}

fn write(fixture: &Fixture) {
    let bucket = Bucket::empty();
    // The catalog would choose a location on its own disk.
    let column = json!({"id": 1, "name": "line", "type": "string", "required": false});
    let schema = json!({"type": "struct", "schema-id": 0, "fields": [column]});
    let table = Table::create(fixture, &json!({"schemas": [schema], "properties": {}, "snapshots": []}));
    run(fixture, &bucket, &table, WRITER_SHIFT_MS, pipeline::write);
    bucket.save(fixture);
    fs::write(fixture.path(METADATA), table.metadata().to_string()).unwrap();
}

fn resume(fixture: &Fixture) {
    let bucket = Bucket::restore(fixture);
    let table = Table::create(fixture, &serde_json::from_slice(&fs::read(fixture.path(METADATA)).unwrap()).unwrap());
    assert_uploaded(&bucket, &table, if fixture.ending == Ending::Killed { 16 } else { 48 });
    run(fixture, &bucket, &table, 0, pipeline::resume);
    assert_uploaded(&bucket, &table, 80);
}

fn run(fixture: &Fixture, bucket: &Bucket, table: &Table, shift_ms: i64, step: Step) {
    step(&Pipeline {
        fixture,
        name: "objects",
        servers: vec![bucket.settings(), IcebergCatalog::shared().url(), table.namespace.clone()],
        feed: &|numbers| {
            let text: String = numbers.clone().map(|number| format!("{number}\n")).collect();
            let now = UNIX_EPOCH + milliseconds(ShiftedClock::by_ms(shift_ms).now_ms());
            bucket.put(&format!("in/{}", numbers.start), text.as_bytes(), now);
        },
        output: &|| lines_in(&fixture.path("out")),
    });
}

/// Reads the server's files with the libraries of each format.
fn assert_uploaded(bucket: &Bucket, table: &Table, count: u64) {
    assert_eq!(lines_in(&bucket.path("text")), expected(count));
    for reader in ["read_parquet", "read_delta", "read_iceberg"] {
        let arguments = json!([bucket.path(""), table.metadata().to_string()]);
        let code = format!("{}\nshow({reader}(*{arguments}))", include_str!("readers.py"));
        assert_eq!(sorted_lines(&TableReaders::shared().python(&code).unwrap()), expected(count), "{reader}");
    }
}

/// The Iceberg table of a fixture in the shared catalog, until it is dropped.
struct Table {
    namespace: String,
}

impl Table {
    /// Creates the table with the schema, the properties and the snapshots of `metadata`.
    fn create(fixture: &Fixture, metadata: &Value) -> Table {
        let mut updates = vec![
            json!({"action": "add-schema", "schema": metadata["schemas"][0]}),
            json!({"action": "set-current-schema", "schema-id": -1}),
            json!({"action": "add-spec", "spec": {"spec-id": 0, "fields": []}}),
            json!({"action": "set-default-spec", "spec-id": -1}),
            json!({"action": "add-sort-order", "sort-order": {"order-id": 0, "fields": []}}),
            json!({"action": "set-default-sort-order", "sort-order-id": -1}),
            json!({"action": "set-location", "location": "s3://bucket/iceberg"}),
            json!({"action": "set-properties", "updates": metadata["properties"]}),
        ];
        updates.extend(metadata.get("table-uuid").map(|uuid| json!({"action": "assign-uuid", "uuid": uuid})));
        for snapshot in metadata["snapshots"].as_array().unwrap() {
            let id = &snapshot["snapshot-id"];
            updates.push(json!({"action": "add-snapshot", "snapshot": snapshot}));
            updates
                .push(json!({"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": id}));
        }
        let namespace = fixture.ending.to_string();
        output_of(request("").arg("--data").arg(json!({"namespace": [namespace]}).to_string()));
        let commit = json!({"requirements": [{"type": "assert-create"}], "updates": updates});
        output_of(request(&format!("/{namespace}/tables/sums")).arg("--data").arg(commit.to_string()));
        Table { namespace }
    }

    fn metadata(&self) -> Value {
        let answer = output_of(&mut request(&format!("/{}/tables/sums", self.namespace)));
        serde_json::from_str::<Value>(&answer).unwrap()["metadata"].take()
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        for below in ["/tables/sums", ""] {
            // If this fails, so does the next `create`.
            let _ = request(&format!("/{}{below}", self.namespace)).args(["--request", "DELETE"]).output();
        }
    }
}

fn request(path: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail-with-body", "--max-time", "120"]);
    curl.args(["--header", "content-type: application/json"]);
    curl.arg(format!("{}/v1/namespaces{path}", IcebergCatalog::shared().url()));
    curl
}
