//! Parquet files, read with DuckDB.

use std::time::Duration;

use millpond::ErrorKind;
use millpond::objects::{ObjectFiles, ObjectSink, Parquet};
use millpond::prelude::*;
use millpond::source::{Pusher, channel};
use millpond_chaos::{LIMIT, S3Server, query_files, wait_until};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::{s3, with_settings};

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    shop: String,
    cents: Option<i64>,
    items: Vec<String>,
}

/// The same with another field, as a later version of the program has it.
#[derive(Clone, Serialize, Deserialize)]
struct NewOrder {
    shop: String,
    cents: Option<i64>,
    items: Vec<String>,
    place: (f64, f64),
}

fn start<T: Serialize + DeserializeOwned + Send + Sync + Clone + 'static>(
    directory: &TempDir,
    sink: ObjectSink<Parquet<T>>,
) -> millpond::Result<(Running, Pusher<T>)> {
    let (context, pusher) = StreamingContext::builder("orders")
        .directory(directory.path().join("pond"))
        .batch_interval(Duration::from_millis(20))
        .graceful_stop_timeout(LIMIT)
        .open_with(|graph| {
            let (pusher, source) = channel::<T>();
            graph.source("orders", source).sink("out", sink);
            Ok(pusher)
        })?;
    Ok((context.start()?, pusher))
}

fn sink<T: DeserializeOwned>(files: &ObjectFiles) -> ObjectSink<Parquet<T>> {
    ObjectSink::parquet(files.clone()).object_interval(Duration::from_secs(3600)).object_limit_bytes(1000)
}

#[test]
fn parquet_files_have_all_rows_once_and_a_new_field_begins_a_new_file() {
    let server = S3Server::start().unwrap();
    let bucket = server.create_bucket().unwrap();
    let files = with_settings(format!("s3://{bucket}/orders"), server.settings());
    let directory = TempDir::new().unwrap();
    let table =
        format!("read_parquet('{}/{bucket}/orders/*.parquet', union_by_name = true)", server.directory().display());
    let query = |sql: &str| query_files(&sql.replace("FROM orders", &format!("FROM {table}"))).unwrap();

    let (running, pusher) = start::<Order>(&directory, sink(&files)).unwrap();
    for n in 0..100_u32 {
        let items = (0..n % 3).map(|item| format!("item {item}")).collect();
        pusher
            .push_blocking(Order { shop: format!("shop {}", n % 4), cents: (n % 2 == 0).then_some(-5), items })
            .unwrap();
    }
    running.stop_gracefully().unwrap();
    assert_eq!(query("SELECT count(*), sum(cents), sum(len(items)) FROM orders"), "100\t-250\t99\n");
    assert_eq!(
        query("SELECT shop, items[2] FROM orders WHERE len(items) = 2 ORDER BY shop LIMIT 1"),
        "shop 0\titem 1\n"
    );

    // What waits on the disk when the program changes keeps its columns.
    let (running, pusher) = start::<Order>(&directory, sink(&files)).unwrap();
    server.kill();
    pusher.push_blocking(Order { shop: "waits".into(), cents: None, items: Vec::new() }).unwrap();
    wait_until(LIMIT, "a commit", || Ok((running.progress().records >= 1).then_some(()))).unwrap();
    running.stop_gracefully().unwrap();
    server.restart().unwrap();
    let (running, pusher) = start::<NewOrder>(&directory, sink(&files)).unwrap();
    pusher.push_blocking(NewOrder { shop: "new".into(), cents: None, items: Vec::new(), place: (0.5, 1.5) }).unwrap();
    running.stop_gracefully().unwrap();
    assert_eq!(
        query("SELECT shop, place._2 FROM orders WHERE shop IN ('waits', 'new') ORDER BY shop"),
        "new\t1.5\nwaits\tNone\n"
    );
    assert_eq!(query("SELECT count(*) FROM orders"), "102\n");
}

#[test]
fn records_without_columns_are_refused_at_the_start() {
    let (_, _, files) = s3();
    let directory = TempDir::new().unwrap();
    let error = start::<(Order, Order)>(&directory, ObjectSink::parquet(files)).map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains("two of them are named `shop`"), "{error}");
}

#[test]
fn decimals_json_values_and_skipped_fields_are_columns() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Payment {
        amounts: Vec<rust_decimal::Decimal>,
        details: serde_json::Value,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        refunded: bool,
        #[serde(default, skip_serializing)]
        secret: String,
    }
    let (server, bucket, files) = s3();
    let directory = TempDir::new().unwrap();
    let (running, pusher) = start(&directory, sink(&files)).unwrap();
    let payment =
        Payment { amounts: vec!["0.10".parse().unwrap()], details: "7".into(), refunded: false, secret: String::new() };
    let secret = payment.secret.clone();
    pusher.push_blocking(payment).unwrap();
    running.stop_gracefully().unwrap();
    let files = format!("'{}/{bucket}/some/prefix/*.parquet'", server.directory().display());
    let row = query_files(&format!("SELECT amounts[1], details, refunded, secret = '{secret}' FROM {files}")).unwrap();
    assert_eq!(row, "0.100000000000000000\t\"7\"\tFalse\tNone\n");
}

#[test]
fn a_source_reads_the_files_of_another_program() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Sale {
        id: u64,
        price: rust_decimal::Decimal,
        at: chrono::DateTime<chrono::Utc>,
        tags: Vec<Option<String>>,
        year: u16,
    }

    let directory = TempDir::new().unwrap();
    let (input, output) = (directory.path().join("in"), directory.path().join("out"));
    let rows = "SELECT n AS id, 12345678901234567.89 AS price, timestamptz '2026-05-06 07:08:09.5Z' AS \"at\", ['a', NULL] AS tags, \
        2025 + n % 2 AS year, 'nan'::double AS unread FROM range(3000) t(n)";
    query_files(&format!("COPY ({rows}) TO '{}' (FORMAT parquet, PARTITION_BY year)", input.display())).unwrap();
    let mut found = Vec::new();
    let builder = StreamingContext::builder("sales").directory(directory.path().join("pond"));
    let context = builder.batch_interval(Duration::from_millis(20)).open(|graph| {
        graph.source("in", FileSource::directory(&input).parquet::<Sale>()).sink("out", FileSink::json(&output));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let has_all = || {
        running.await_termination_for(Duration::from_millis(100)).unwrap();
        let batches = std::fs::read_dir(&output)
            .unwrap()
            .flatten()
            .filter(|one| one.file_name().to_string_lossy().starts_with("batch-"));
        let parts = batches.flat_map(|batch| std::fs::read_dir(batch.path()).unwrap().flatten());
        let parts = parts.filter(|part| part.file_name().to_string_lossy().starts_with("part-"));
        let text: String = parts.map(|part| std::fs::read_to_string(part.path()).unwrap()).collect();
        found = Vec::from_iter(text.lines().map(|line| serde_json::from_str::<Sale>(line).unwrap()));
        Ok((found.len() >= 3000).then_some(()))
    };
    wait_until(LIMIT, "all rows", has_all).unwrap();
    found.sort_by_key(|sale| sale.id);
    let (price, at) = ("12345678901234567.89".parse().unwrap(), "2026-05-06T07:08:09.5Z".parse().unwrap());
    let sale = |id| Sale { id, price, at, tags: vec![Some("a".into()), None], year: 2025 + id as u16 % 2 };
    assert_eq!(found, Vec::from_iter((0..3000).map(sale)));
}

#[test]
fn a_source_refuses_the_folder_of_a_table() {
    for log in ["_delta_log/0.json", "metadata/v1.metadata.json", ".hoodie/hoodie.properties", "_spark_metadata/0"] {
        let directory = TempDir::new().unwrap();
        let (input, output) = (directory.path().join("in"), directory.path().join("out"));
        std::fs::create_dir_all(input.join(log).parent().unwrap()).unwrap();
        std::fs::write(input.join(log), "{}").unwrap();
        let context = StreamingContext::builder("sales").directory(directory.path().join("pond")).open(|graph| {
            graph.source("in", FileSource::directory(&input).parquet::<Order>()).sink("out", FileSink::json(&output));
            Ok(())
        });
        let error = context.and_then(|context| context.start()?.await_termination_for(LIMIT)).unwrap_err();
        assert!(error.to_string().contains(&format!("{log} is the log of a table")), "{error}");
    }
}
