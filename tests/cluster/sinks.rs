//! Sinks outside of Kafka, as the owners of a task call them one after the other. Each owner has another disk.

use std::collections::BTreeMap;
use std::io::Read;

use millpond::ErrorKind;
use millpond::cluster_storage::Task;
use millpond::files::FileStore;
use millpond::prelude::*;
use millpond::sink::{Cursor, Encode, EncodedSink, Records, Sink, SinkStart, ValueOnly};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{HdfsCluster, PostgresServer, S3Server};
use millpond_testkit::conformance::sink::{self as contract, SinkHarness};
use tempfile::TempDir;

use crate::with_settings;

struct Owner<S: EncodedSink<u64, ValueOnly>> {
    sink: S,
    encoder: S::Encoder,
    start: SinkStart,
    _machine: TempDir,
}

fn task(number: u32) -> Option<Task> {
    Some(Task { application: "numbers".into(), number, count: 2 })
}

impl<S: Sink + EncodedSink<u64, ValueOnly, Sink = S>> Owner<S> {
    fn new(sink: S, task: Option<Task>, epoch: u64) -> Self {
        let ((mut sink, encoder), machine) = (sink.into_parts(), TempDir::new().unwrap());
        task.iter().for_each(|task| sink.join(task));
        let start = SinkStart {
            name: "out".into(),
            application: task.map_or("numbers".into(), |task| task.id()),
            deployment: [1; 16],
            run: [epoch as u8; 16],
            epoch,
            remembered: Vec::new(),
            directory: machine.path().join("out"),
            shared: Default::default(),
            buffer_bytes: 1 << 20,
        };
        Owner { sink, encoder, start, _machine: machine }
    }

    fn look(&mut self) -> Option<u64> {
        self.sink.read_cursor(&SinkStart { epoch: 0, ..self.start.clone() }).unwrap().map(|cursor| cursor.batch.as_ms())
    }

    fn fence(&mut self) -> Result<Option<u64>, ErrorKind> {
        Ok(self.sink.fence(&self.start).map_err(|error| error.kind())?.map(|cursor| cursor.batch.as_ms()))
    }

    fn recover(&mut self) -> Result<Option<u64>, ErrorKind> {
        self.look();
        self.fence()
    }

    fn prepare(&mut self, batch_ms: u64, value: u64) {
        let mut records = Records::new();
        self.encoder.encode(&value, &mut records).unwrap();
        self.prepare_records(BatchTime::from_ms(batch_ms), records);
    }

    fn prepare_records(&mut self, batch: BatchTime, records: Records) {
        self.sink.begin(batch, &[]).unwrap();
        self.sink.write(batch, records).unwrap();
        self.sink
            .prepare(&Cursor { deployment: [1; 16], run: self.start.run, batch, plans: 0, digest: 0, records: 1 })
            .unwrap();
    }

    fn commit(&mut self, batch_ms: u64, value: u64) {
        self.prepare(batch_ms, value);
        self.sink.commit().unwrap();
    }
}

/// Commits the values 1 to 5, and tries to commit 99 in a process that was replaced.
fn owners_change<S: Sink + EncodedSink<u64, ValueOnly, Sink = S>>(sink: impl Fn() -> S, while_following: impl Fn()) {
    let [mut old, mut new, mut other] =
        [(0, 5), (0, 9), (1, 2)].map(|(number, epoch)| Owner::new(sink(), task(number), epoch));
    assert_eq!(new.look(), None);
    while_following();
    assert_eq!((old.recover(), other.recover()), (Ok(None), Ok(None)));
    old.commit(1000, 1);
    old.prepare(2000, 99);
    other.prepare(1000, 2);
    assert_eq!(new.fence(), Ok(Some(1000)));
    other.sink.commit().expect("another task is not fenced");
    new.prepare(2000, 3);
    assert_eq!(Owner::new(sink(), task(0), 7).recover(), Err(ErrorKind::TakenOver));
    new.sink.commit().expect("a lower epoch disturbs nobody");
    new.commit(3000, 4);
    assert_eq!(new.recover(), Ok(Some(3000)), "the same epoch may fence again");
    new.commit(4000, 5);
    // Old commits are deleted now.
    new.sink.close();
    other.sink.close();
    assert_eq!(old.sink.commit().unwrap_err().kind(), ErrorKind::Retry);
    assert_eq!(old.recover(), Err(ErrorKind::TakenOver));
    old.sink.close();
}

#[test]
fn cl10_postgres_refuses_an_earlier_owner_of_the_task() {
    let server = PostgresServer::shared();
    let database = server.create_database().unwrap();
    let query = |sql| server.query(&database, sql).unwrap();
    query("CREATE TABLE numbers (value bigint)");
    let disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
    owners_change(|| PostgresSink::to(server.connection(&database), "numbers"), || drop(query(disconnect)));
    assert_eq!(query("SELECT array_agg(value ORDER BY value) FROM numbers").trim(), "{1,2,3,4,5}");
}

pub(crate) fn s3() -> ObjectFiles {
    let server = S3Server::shared();
    with_settings(format!("s3://{}/out", server.create_bucket().unwrap()), server.settings())
}

/// Returns the sorted lines of all objects that readers see.
pub(crate) fn lines(files: &ObjectFiles) -> Vec<String> {
    let mut text = String::new();
    for file in files.list(&mut |path| path.starts_with("_millpond")).unwrap() {
        files.open(&file.path, 0..file.size).unwrap().unwrap().read_to_string(&mut text).unwrap();
    }
    let mut lines: Vec<String> = text.lines().map(String::from).collect();
    lines.sort();
    lines
}

#[test]
fn cl11_objects_have_what_a_lost_machine_committed_and_nothing_of_an_earlier_owner() {
    for files in [s3(), ObjectFiles::at(format!("{}/{}", HdfsCluster::shared().url(), unique_name("out")))] {
        owners_change(|| ObjectSink::text(files.clone()), || ());
        assert_eq!(lines(&files), ["1", "2", "3", "4", "5"]);
        let left = files.list(&mut |path| !path.starts_with("_millpond/task-0")).unwrap();
        assert_eq!(left.len(), 4, "three fences and the last commit: {left:?}");
    }
}

#[test]
fn csv_objects_have_one_header_also_if_the_next_process_writes_them() {
    for task in [None, task(0)] {
        let (files, machine) = (s3(), TempDir::new().unwrap());
        for (epoch, names) in [(1, &["a\nb", "a\nb", "c", "a\nb"][..]), (2, &["c"])] {
            let mut owner = Owner::new(ObjectSink::csv(files.clone()).separator(b';'), task.clone(), epoch);
            owner.start.directory = machine.path().join("out");
            owner.recover().unwrap();
            for (name, value) in names.iter().zip(epoch * 10..) {
                let mut records = Records::new();
                owner.encoder.encode(&BTreeMap::from([(name, value)]), &mut records).unwrap();
                owner.prepare_records(BatchTime::from_ms(value), records);
                owner.sink.commit().unwrap();
            }
            if epoch == 2 {
                owner.sink.close();
            }
        }
        let mut objects = Vec::new();
        for file in files.list(&mut |path| path.starts_with("_millpond")).unwrap() {
            assert_eq!(file.path.to_str().unwrap().split_once('.').unwrap().1, "csv");
            objects.push(std::io::read_to_string(files.open(&file.path, 0..file.size).unwrap().unwrap()).unwrap());
        }
        objects.sort();
        assert_eq!(objects, ["\"a\nb\"\n10\n11\n", "\"a\nb\";c\n;12\n13;\n", "c\n20\n"], "{task:?}");
    }
}

#[test]
fn an_object_sink_moves_into_a_cluster_and_out_of_it() {
    let files = s3();
    let (machine, mut committed) = (TempDir::new().unwrap(), None);
    for (value, task, epoch) in [(1, None, 0), (2, Some(Task::only("numbers")), 3), (3, None, 0)] {
        let mut owner = Owner::new(ObjectSink::text(files.clone()), task, epoch);
        owner.start.directory = machine.path().join("out");
        assert_eq!((owner.look(), owner.fence()), (committed, Ok(committed)));
        owner.commit(*committed.insert(value * 1000), value);
        if value == 3 {
            owner.sink.close();
        }
    }
    assert_eq!(lines(&files), ["1", "2", "3"]);
}

struct Objects(ObjectFiles, TempDir);

impl SinkHarness for Objects {
    type Sink = ObjectSink;

    fn open(&mut self) -> ObjectSink {
        let mut sink = ObjectSink::text(self.0.clone()).object_interval(Duration::ZERO);
        sink.join(&task(1).unwrap());
        sink
    }

    fn visible(&mut self) -> Vec<Vec<u8>> {
        lines(&self.0).into_iter().map(String::into_bytes).collect()
    }

    fn directory(&self) -> std::path::PathBuf {
        self.1.path().join(unique_name("machine"))
    }
}

#[test]
fn the_object_sink_of_a_task_keeps_the_contract_without_its_disk() {
    let new = || Objects(s3(), TempDir::new().unwrap());
    contract::a_committed_batch_is_seen_once_and_leaves_its_cursor(&mut new());
    contract::a_look_disturbs_nobody(&mut new());
    contract::a_fence_during_a_commit_finds_output_and_cursor_or_neither(&mut new(), 5);
    contract::random_lives(&mut new(), 15);
}
