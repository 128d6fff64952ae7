//! Writing objects: the contract of sinks, their size, and a store that is away.

use std::time::Duration;

use millpond::files::FileStore;
use millpond::objects::{ObjectFiles, ObjectSink};
use millpond::prelude::*;
use millpond::sink::{Cursor, Records, Sink, SinkStart};
use millpond::source::channel;
use millpond_chaos::broker::unique_name;
use millpond_chaos::{HdfsCluster, LIMIT, Link, S3Server, wait_until};
use millpond_connector::cluster::Task;
use millpond_testkit::conformance::sink::{self, SinkHarness};
use tempfile::TempDir;

use crate::{azure, gcs, hdfs, s3, with_settings};

pub(crate) fn lines_of(files: &ObjectFiles) -> Vec<Vec<u8>> {
    let found = files.list(&mut |path| path.starts_with("_millpond")).unwrap();
    let mut lines = Vec::new();
    for file in found {
        let mut text = String::new();
        let mut reader = files.open(&file.path, 0..file.size).unwrap().unwrap();
        std::io::Read::read_to_string(&mut reader, &mut text).unwrap();
        lines.extend(text.lines().map(|line| line.as_bytes().to_vec()));
    }
    lines
}

struct Objects {
    files: ObjectFiles,
    place: TempDir,
}

impl SinkHarness for Objects {
    type Sink = ObjectSink;

    /// With objects at each commit, because the suite looks at the output right after it.
    fn open(&mut self) -> ObjectSink {
        ObjectSink::text(self.files.clone()).object_interval(Duration::ZERO)
    }

    fn visible(&mut self) -> Vec<Vec<u8>> {
        lines_of(&self.files)
    }

    fn directory(&self) -> std::path::PathBuf {
        self.place.path().join("sink")
    }
}

#[test]
fn the_object_sink_keeps_the_contract_on_s3() {
    sink::run(|| Objects { files: s3().2, place: TempDir::new().unwrap() });
}

#[test]
fn a_batch_that_died_is_seen_once_on_the_other_stores() {
    for files in [gcs(), azure(), hdfs()] {
        let mut harness = Objects { files, place: TempDir::new().unwrap() };
        sink::a_batch_that_died_is_written_again_and_seen_once(&mut harness);
    }
}

#[test]
fn the_copies_of_writers_that_were_killed_or_overtaken_do_not_stay_on_hdfs() {
    for task in [None, Some(Task { application: "copies".into(), number: 0, count: 1 })] {
        let mut harness = Objects { files: hdfs(), place: TempDir::new().unwrap() };
        let suffix = if task.is_some() { "-task-0" } else { "" };
        let name = format!("batches-0000000001000-00000-to-0000000001000-00000{suffix}.txt");
        for writer in [1, 3] {
            let _ = harness.files.write_once(format!(".{name}.tmp.{writer}").as_ref(), b"a\n").unwrap();
        }
        let start = SinkStart {
            name: "out".into(),
            application: "copies".into(),
            deployment: [7; 16],
            run: [1; 16],
            epoch: task.is_some().into(),
            remembered: Vec::new(),
            directory: harness.directory(),
            shared: Default::default(),
            buffer_bytes: 1 << 20,
        };
        let (mut sink, mut records, batch) = (harness.open(), Records::new(), BatchTime::from_ms(1000));
        task.iter().for_each(|task| sink.join(task));
        sink.read_cursor(&start).and_then(|_| sink.fence(&start)).unwrap();
        records.push(None, Some(b"a"));
        sink.begin(batch, &[]).and_then(|()| sink.write(batch, records)).unwrap();
        let cursor = Cursor { deployment: start.deployment, run: start.run, batch, plans: 1, digest: 1, records: 1 };
        sink.prepare(&cursor).and_then(|()| sink.commit()).unwrap();
        assert_eq!(harness.visible(), [b"a"]);
    }
}

#[test]
fn an_object_whose_answer_is_lost_is_there_once() {
    let (server, bucket, _) = s3();
    let link = Link::to(server.port()).unwrap();
    let files = with_settings(format!("s3://{bucket}"), server.settings());
    let files = files.setting("aws_endpoint", format!("http://127.0.0.1:{}", link.port()));
    let text = || {
        let names = server.list(&bucket, "batches-").unwrap();
        names.iter().map(|name| server.get(&format!("{bucket}/{name}")).unwrap().unwrap()).collect::<String>()
    };
    writes_once_over(&link, b"/batches-", files, text);

    // The name node renames a file when it is complete.
    let (cluster, path) = (HdfsCluster::shared(), format!("/{}", unique_name("lost")));
    let link = Link::to(cluster.port()).unwrap();
    let text = || {
        let mut names = cluster.list(&path).unwrap();
        names.retain(|name| name.starts_with("batches-"));
        names.sort();
        names.iter().map(|name| cluster.get(&format!("{path}/{name}")).unwrap().unwrap()).collect::<String>()
    };
    let files = ObjectFiles::at(format!("hdfs://127.0.0.1:{}{path}", link.port()));
    writes_once_over(&link, b"rename", files, text);
}

fn writes_once_over(link: &Link, mark: &[u8], files: ObjectFiles, text: impl Fn() -> String) {
    let directory = TempDir::new().unwrap();
    let (context, pusher) = StreamingContext::builder("lost-answers")
        .directory(directory.path())
        .batch_interval(Duration::from_millis(20))
        .open_with(|graph| {
            let (pusher, source) = channel::<u64>();
            graph.source("numbers", source).sink("out", ObjectSink::text(files).object_interval(Duration::ZERO));
            Ok(pusher)
        })
        .unwrap();
    let running = context.start().unwrap();
    let mut expected = String::new();
    for n in 0..5 {
        link.lose_answer(mark);
        pusher.push_blocking(n).unwrap();
        wait_until(LIMIT, "a lost answer", || Ok(link.has_lost().then_some(()))).unwrap();
        expected += &format!("{n}\n");
        wait_until(LIMIT, "the object", || Ok((text().len() >= expected.len()).then_some(()))).unwrap();
        assert_eq!(text(), expected);
    }
    running.stop_gracefully().unwrap();
    assert_eq!(text(), expected);
}

#[test]
fn output_waits_on_the_disk_while_the_store_is_away_and_objects_have_a_sensible_size() {
    let server = S3Server::start().unwrap();
    let bucket = server.create_bucket().unwrap();
    let files = ObjectFiles::at(format!("s3://{bucket}"));
    let files = server.settings().into_iter().fold(files, |files, (key, value)| files.setting(key, value));
    let directory = TempDir::new().unwrap();
    let open = |files: &ObjectFiles, at: &str| {
        let sink = ObjectSink::json(files.clone()).object_limit_bytes(1000).object_interval(Duration::from_secs(600));
        StreamingContext::builder("objects")
            .directory(directory.path().join(at))
            .batch_interval(Duration::from_millis(20))
            .open_with(|graph| {
                let (pusher, source) = channel::<u64>();
                graph.source("numbers", source).sink("out", sink);
                Ok(pusher)
            })
            .unwrap()
    };
    let (context, pusher) = open(&files, "pond");
    let running = context.start().unwrap();
    server.kill();
    // An object ends only with a batch, so there must be several.
    for end in [200, 400] {
        (800 + end..1000 + end).for_each(|n| pusher.push_blocking(n).unwrap());
        let planned = || Ok((running.progress().records >= end).then_some(()));
        wait_until(LIMIT, "batches without the store", planned).unwrap();
    }
    server.restart().unwrap();
    running.stop_gracefully().unwrap();
    let objects = server.list(&bucket, "batches-").unwrap();
    let texts: Vec<String> =
        objects.iter().map(|name| server.get(&format!("{bucket}/{name}")).unwrap().unwrap()).collect();
    assert_eq!(texts.concat(), (1000..1400).map(|n| format!("{n}\n")).collect::<String>(), "in order");
    assert!((2..=5).contains(&objects.len()), "2,000 bytes in objects of about 1,000: {objects:?}");

    let error = open(&files, "another").0.start().unwrap_err().to_string();
    assert!(error.contains("belongs to another sink") && error.contains("_millpond/.owner"), "{error}");
}
