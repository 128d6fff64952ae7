//! SIGKILL with the loss of the disk, for a pipeline from a receiver over a shuffle with event time to Postgres and S3.

use std::io::Read;
use std::process::{Command, Stdio};

use millpond::Cluster;
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{Receiver, ReceiverHandle, ReceiverSource};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{LIMIT, PostgresServer, S3Server, wait_until};

use crate::sinks::lines;
use crate::support::{brokers, topic};
use crate::with_settings;

/// The environment variable with the arguments of the process.
const ARGUMENTS: &str = "KILLED_PIPELINE";

/// Stores 0, 1, 2 and so on, in groups that do not end with the windows.
struct Numbers;

impl Receiver for Numbers {
    type Item = u64;

    fn on_start(&mut self, handle: ReceiverHandle<u64>) {
        let mut next = handle.last_position().map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()));
        std::thread::spawn(move || {
            while handle.store_batch_with_position(&Vec::from_iter(next..next + 37), &(next + 37).to_le_bytes()).is_ok()
            {
                next += 37;
            }
        });
    }

    fn on_stop(&mut self) {}
}

/// Not a test: the process that is killed. It stops gracefully at the end of its standard input.
#[test]
#[ignore = "the program of a process that other tests start"]
fn process() {
    let Ok(arguments) = std::env::var(ARGUMENTS) else { return };
    let ([application, place, brokers, topic, database, url], s3): ([String; 6], Vec<(String, String)>) =
        serde_json::from_str(&arguments).unwrap();
    let objects = s3.into_iter().fold(ObjectFiles::at(url), |files, (key, value)| files.setting(key, value));
    let cluster = Cluster::on(&brokers).tasks(2).only(0..2).checkpoints(format!("{place}/checkpoints"));
    let builder = StreamingContext::builder(&application).directory(format!("{place}/machine"));
    let builder = builder.batch_interval(milliseconds(100)).checkpoint_interval(milliseconds(500));
    let context = builder.cluster(cluster).open(move |graph| {
        let results = graph
            .source("numbers", ReceiverSource::new(Numbers).max_rate(1000).through(KafkaTopic::on(&brokers, &topic)))
            .event_time("time", |number| *number, Watermarks::ascending().wait_for_idle())
            .map(|number| (number % 10, 1_u64))
            .shuffle("by-digit")
            .tumbling(milliseconds(100))
            .reduce("counts", |a, b| a + b)
            .map(|((digit, window), count)| format!("{digit} {:09} {count}", window.start_ms))
            .into_stream();
        results.clone().sink("table", PostgresSink::to(&database, "results"));
        results.sink("objects", ObjectSink::text(objects.clone()).object_interval(milliseconds(300)));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let stopper = running.clone();
    std::thread::spawn(move || (std::io::stdin().read_to_end(&mut Vec::new()), stopper.stop_gracefully()));
    running.await_termination().unwrap();
}

#[test]
fn windows_of_a_receiver_reach_tables_and_objects_once_through_kills_that_cost_the_disk() {
    const KILLS: u32 = 3;
    let (place, postgres, s3) = (tempfile::tempdir().unwrap(), PostgresServer::shared(), S3Server::shared());
    let (database, url) = (postgres.create_database().unwrap(), format!("s3://{}/out", s3.create_bucket().unwrap()));
    let query = |sql: &str| postgres.query(&database, sql).unwrap();
    query("CREATE TABLE results (value text)");
    let rows =
        || Vec::from_iter(query("SELECT value FROM results ORDER BY value COLLATE \"C\"").lines().map(String::from));
    let windows = |rows: &[String], digit: u8| rows.iter().filter(|row| row.starts_with(&digit.to_string())).count();
    let arguments = (unique_name("killed"), place.path(), brokers(), topic(1), postgres.connection(&database), &url);
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["killed::process", "--ignored", "--exact", "--nocapture"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    command.env(ARGUMENTS, serde_json::json!([arguments, s3.settings()]).to_string());

    for life in 0..=KILLS {
        let (before, mut process) = (rows(), command.spawn().unwrap());
        let progressed = wait_until(LIMIT, "new windows of every key", || {
            assert_eq!(process.try_wait().unwrap(), None);
            let now = rows();
            Ok((0..10).all(|digit| windows(&now, digit) > windows(&before, digit) + 5).then_some(()))
        });
        progressed.unwrap();
        if life < KILLS {
            process.kill().unwrap();
        }
        // Closes the standard input first.
        assert_eq!(process.wait().unwrap().success(), life == KILLS);
        std::fs::remove_dir_all(place.path().join("machine")).unwrap();
    }
    let rows = rows();
    let of_digit = |digit| (0..windows(&rows, digit)).map(move |window| format!("{digit} {:09} 10", window * 100));
    assert_eq!(rows, Vec::from_iter((0..10).flat_map(of_digit)));
    assert_eq!(lines(&with_settings(url, s3.settings())), rows);
}
