//! Directories whose layout has a meaning: partitions, the output of sinks, and tables with a log.

use std::fs;
use std::path::Path;

use millpond::prelude::*;
use millpond::source::channel;
use millpond_chaos::query_files;
use millpond_columns::vectors;
use millpond_sql::Tables;
use serde_json::{Value, json};

use crate::files::{folder, rows};
use crate::{Order, assert_contains, orders};

fn write_parquet(path: &Path, query: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    query_files(&format!("copy ({query}) to '{}' (format parquet)", path.display())).unwrap();
}

#[test]
fn the_names_of_partitions_are_columns() {
    let files = tempfile::tempdir().unwrap();
    for (n, name) in
        ["year=2026/shop=a%2Fb", "year=999/shop=007", "year=__HIVE_DEFAULT_PARTITION__/n=9"].iter().enumerate()
    {
        write_parquet(&files.path().join(name).join("1.parquet"), &format!("select {n} as n"));
        fs::write(files.path().join(name).join("1.csv"), format!("n\n{n}\n")).unwrap();
        fs::write(files.path().join(name).join("1.json"), json!({ "n": n }).to_string()).unwrap();
    }
    for read in [Tables::csv, Tables::json, Tables::parquet] {
        let ask = |sql| rows::<String>(read(Tables::new(), "t", &files), sql);
        assert_eq!(ask("select concat_ws(' ', n, year, shop) from t order by year"), ["1 999 007", "0 2026 a/b", "2"]);
        assert_eq!(ask("select shop from t where year = 2026"), ["a/b"]);
    }
}

#[test]
fn the_output_of_file_sinks_is_a_table() {
    let (place, (pusher, source)) = (tempfile::tempdir().unwrap(), channel::<Order>());
    let at = |name: &str| place.path().join(name);
    let context =
        StreamingContext::builder("sinks").directory(at("pond")).batch_interval(milliseconds(50)).open(|graph| {
            let input = graph.source("in", source);
            input.clone().sink("csv", FileSink::csv(at("csv")));
            input.sink("json", FileSink::json(at("json")));
            Ok(())
        });
    let (running, written) = (context.unwrap().start().unwrap(), orders(&[("a", 1), ("b", 2)]));
    written.iter().for_each(|order| pusher.push_blocking(order.clone()).unwrap());
    running.stop_gracefully().unwrap();
    for tables in [Tables::new().csv("t", at("csv")), Tables::new().json("t", at("json"))] {
        assert_eq!(rows::<Order>(tables, "select * from t order by card"), written);
    }
}

#[test]
fn a_delta_table_has_the_files_of_its_log() {
    let table = tempfile::tempdir().unwrap();
    let log = |number: u8, end: &str| table.path().join(format!("_delta_log/{number:020}.{end}"));
    let commit = |number, actions: &[Value]| {
        fs::create_dir_all(table.path().join("_delta_log")).unwrap();
        fs::write(log(number, "json"), String::from_iter(actions.iter().map(|action| format!("{action}\n")))).unwrap()
    };
    let add = |card: &str, cents: u8| {
        write_parquet(
            &table.path().join(format!("card={card}/a {cents}.parquet")),
            &format!("select {cents} as cents"),
        );
        json!({"add": {"path": format!("card={card}/a%20{cents}.parquet"), "partitionValues": {"card": card}}})
    };
    let read = |path: &str| Tables::new().parquet("t", table.path().join(path));
    let all = |path| rows::<Order>(read(path), "select * from t order by card");
    let schema = json!({"fields": [{"name": "card", "type": "string"}]}).to_string();
    commit(
        0,
        &[json!({"metaData": {"schemaString": schema, "partitionColumns": ["card"]}}), add("9", 1), add("10", 2)],
    );
    commit(1, &[json!({"remove": {"path": "card=9/a%201.parquet"}}), add("9", 3)]);
    let mut uncommitted = add("9", 4);
    assert_eq!(all(""), orders(&[("10", 2), ("9", 3)]));
    assert_eq!(all("card=9"), orders(&[("9", 3)]));

    let first = table.path().join("first.json");
    fs::rename(log(0, "json"), &first).unwrap();
    assert_contains(read("").unwrap_err(), "00000000000000000000.json");
    write_parquet(&log(0, "checkpoint.parquet"), &format!("from '{}'", first.display()));
    assert_eq!(all(""), orders(&[("10", 2), ("9", 3)]));

    let (path, content, descriptors) = vectors::write("", 7, [vectors::Deleted::from_iter([1_u64])].iter());
    fs::write(table.path().join(path), content).unwrap();
    write_parquet(&table.path().join("card=9/a 4.parquet"), "from (values (4), (5)) t(cents)");
    uncommitted["add"]["deletionVector"] = descriptors[0].clone();
    commit(2, &[uncommitted.clone(), json!({"remove": {"path": "card=9/a%203.parquet"}})]);
    assert_eq!(all(""), orders(&[("10", 2), ("9", 4)]));

    uncommitted["add"]["deletionVector"] = json!({"pathOrInlineDv": "x"});
    for (action, feature) in [
        (uncommitted, "is damaged"),
        (json!({"protocol": {"readerFeatures": ["v2Checkpoint"]}}), "v2Checkpoint"),
        (json!({"metaData": {"configuration": {"delta.columnMapping.mode": "name"}}}), "column mapping"),
    ] {
        commit(2, &[action]);
        assert_contains(read("").unwrap_err(), feature);
    }
}

#[test]
fn tables_with_other_logs_are_refused() {
    let files = folder(&[
        ("a/metadata/1.metadata.json", ""),
        ("a/data/day=1/1.parquet", ""),
        ("b/.hoodie/1", ""),
        ("c/_spark_metadata/0", ""),
    ]);
    for (path, format) in [("a", "Iceberg"), ("a/data/day=1", "Iceberg"), ("b", "Hudi"), ("c", "Spark")] {
        assert_contains(Tables::new().parquet("t", files.path().join(path)).unwrap_err(), format);
    }
}
