//! Reading objects: the contract of stores, and pipelines that follow a prefix.

use std::time::Duration;

use millpond::ErrorKind;
use millpond::files::FileStore;
use millpond::objects::ObjectFiles;
use millpond::prelude::*;
use millpond_chaos::{LIMIT, wait_until};
use millpond_testkit::conformance::file_store::{self, FileStoreHarness};
use tempfile::TempDir;

use crate::{azure, gcs, hdfs, s3};

struct Store(ObjectFiles);

impl FileStoreHarness for Store {
    type Store = ObjectFiles;

    fn open(&mut self) -> ObjectFiles {
        self.0.clone()
    }
}

#[test]
fn objects_on_s3_keep_the_contract_of_stores() {
    file_store::run(|| Store(s3().2));
}

#[test]
fn objects_on_google_cloud_storage_keep_the_contract_of_stores() {
    file_store::run(|| Store(gcs()));
}

#[test]
fn blobs_on_azure_keep_the_contract_of_stores() {
    file_store::run(|| Store(azure()));
}

#[test]
fn files_on_hdfs_keep_the_contract_of_stores() {
    file_store::run(|| Store(hdfs()));
}

#[test]
fn a_pipeline_reads_each_object_of_a_prefix_once_though_it_restarts_and_the_store_is_away() {
    let (server, bucket, files) = s3();
    let directory = TempDir::new().unwrap();
    let output = directory.path().join("out");
    let start = || {
        let source = FileSource::store(files.clone()).existing_files(true);
        let context = StreamingContext::builder("prefix")
            .directory(directory.path().join("pond"))
            .batch_interval(Duration::from_millis(100))
            .open(|graph| {
                graph.source("lines", source).sink("out", FileSink::text(&output));
                Ok(())
            })
            .unwrap();
        context.start().unwrap()
    };
    let lines = || {
        let batches = std::fs::read_dir(&output).into_iter().flatten().flatten().map(|entry| entry.path());
        let batches = batches.filter(|path| path.to_string_lossy().contains("batch-"));
        let parts = batches.flat_map(|batch| std::fs::read_dir(batch).unwrap().map(|part| part.unwrap().path()));
        let mut lines: Vec<String> = parts
            .flat_map(|part| std::fs::read_to_string(part).unwrap().lines().map(str::to_owned).collect::<Vec<_>>())
            .collect();
        lines.sort();
        lines
    };
    let wait_for = |count: usize| {
        wait_until(LIMIT, "the lines", || Ok((lines().len() >= count).then_some(()))).unwrap();
        let expected: Vec<String> = (0..count).map(|n| format!("line {n:02}")).collect();
        assert_eq!(lines(), expected);
    };
    let put = |n: usize| {
        let name = format!("{bucket}/some/prefix/day {}/{n}.txt", n / 4);
        server.put(&name.replace(' ', "%20"), format!("line {:02}\nline {:02}\n", 2 * n, 2 * n + 1)).unwrap();
    };
    put(0);
    server.put(&format!("{bucket}/some/prefixed.txt"), "of another prefix\n").unwrap();
    let running = start();
    wait_for(2);
    (1..6).for_each(put);
    wait_for(12);
    running.stop_gracefully().unwrap();
    put(6);
    let running = start();
    wait_for(14);
    running.stop_gracefully().unwrap();
}

#[test]
fn bad_settings_are_named() {
    let refused = |files: ObjectFiles, expected: &str| {
        let error = files.list(&mut |_| false).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        error.kind()
    };
    let (_, bucket, files) = s3();
    assert_eq!(refused(files.clone().setting("aws_regoin", "x"), "aws_regoin"), ErrorKind::Configuration);
    assert_eq!(refused(files.clone().setting("aws_secret_access_key", "wrong"), &bucket), ErrorKind::Configuration);
    assert_eq!(refused(ObjectFiles::at("orders/2026"), "this is no URL"), ErrorKind::Configuration);
}

#[test]
fn an_object_that_is_deleted_before_its_end_stops_the_source_unless_the_loss_is_accepted() {
    use millpond::source::DataLoss;

    let ((_, _, files), directory) = (s3(), TempDir::new().unwrap());
    let put = |name: &str, text: &str| _ = files.write_once(name.as_ref(), text.as_bytes()).unwrap();
    let (seen, lines) = std::sync::mpsc::channel();
    let start = |policy: DataLoss| {
        let source =
            FileSource::store(files.clone()).existing_files(true).batch_limit_bytes(100).quiet_time(Duration::ZERO);
        let (seen, builder) =
            (seen.clone(), StreamingContext::builder("loss").directory(directory.path().join("pond")));
        // Committed output cannot be computed again without the object.
        let builder = if policy == DataLoss::Skip { builder.accept_changed_program() } else { builder };
        let context = builder.batch_interval(Duration::from_millis(100)).open(|graph| {
            let lines =
                graph.source("lines", source.on_lost_file(policy)).filter(move |line| seen.send(line.clone()).is_ok());
            lines.sink("out", FileSink::text(directory.path().join("out")));
            Ok(())
        });
        context.unwrap().start().unwrap()
    };
    put("a", &"first\n".repeat(100_000));
    let running = start(DataLoss::default());
    lines.recv_timeout(LIMIT).unwrap();
    files.delete("a".as_ref()).unwrap();
    let error = running.await_termination_for(LIMIT).unwrap_err().to_string();
    assert!(error.contains("prefix/a") && error.contains("on_lost_file(DataLoss::Skip)"), "{error}");
    put("b", "second\n");
    let running = start(DataLoss::Skip);
    running.await_ready(LIMIT).unwrap();
    while lines.recv_timeout(LIMIT).unwrap() != "second" {}
    running.stop_gracefully().unwrap();
}
