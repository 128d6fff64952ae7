//! Uses each deprecated name as a program of the first release did.

#![allow(deprecated)]

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};

use millpond::engine::Builder;
use millpond::error::{ErrorKind, Result};
use millpond::kafka::{self, Lost};
use millpond::log::{BatchLog, LocalBatchLog, LocalBatchLogOptions, LogEntry};
use millpond::prelude::*;
use millpond::sink::{Cursor, Guarantee, Records, Sink, SinkStart, SourcePositions};
use millpond::source::{
    DataLoss, LineRef, Plan, PlanRequest, Receiver, ReceiverHandle, ReceiverSource, Replay, SocketSource, Source,
    SourceOutput, SourcePartition, SourceStart,
};
use millpond_testkit::{CollectingSink, Collection, ManualClock, TestPond, batches};
use tempfile::tempdir;

const LIMIT: Duration = Duration::from_secs(120);

/// Its clock stands still, so only a graceful stop makes batches.
fn builder(directory: &Path) -> Builder {
    let clock: Arc<dyn millpond::clock::Clock> = Arc::new(ManualClock::at_ms(0));
    millpond_core::StreamingContext::builder("old").directory(directory).clock(clock).graceful_stop_timeout(LIMIT)
}

fn written(collection: &Collection, sink: &str) -> Vec<String> {
    let records = collection.committed(sink).into_iter().flat_map(|batch| batch.records);
    records.map(|record| String::from_utf8(record.value.expect("a value")).expect("text")).collect()
}

#[test]
fn windows_reduce_as_before() {
    let (add, length, slide) = (|a: u64, b: u64| a + b, seconds(2), millpond::time::seconds(1));
    let input = || batches([[(0_u8, 1_u64)], [(0, 2)], [(0, 4)]]);
    let sums = input().run(move |pairs| pairs.reduce_by_key_and_window_without_inverse("w", add, length, slide));
    assert_eq!(sums, [[(0, 1)], [(0, 3)], [(0, 6)]]);
    let small = input().run(move |pairs| {
        pairs.reduce_by_key_and_window_filtered("w", add, |a, b| a - b, |_, sum| *sum != 6, length, slide)
    });
    assert_eq!(small, [vec![(0, 1)], vec![(0, 3)], vec![]]);
    let sums = batches([[1], [2], [4]]).run(move |all| all.reduce_by_window_without_inverse("w", add, length, slide));
    assert_eq!(sums, [[1], [3], [6]]);
}

#[test]
fn only_touched_keys_are_updated() {
    let input = || batches([vec![(1_u8, 5_u64), (2, 6)], vec![(1, 7)]]);
    let sums = input()
        .run(|pairs| pairs.update_touched_by_key("s", |new, old: Option<u64>| Some(old.unwrap_or(0) + new.sum())));
    assert_eq!(sums, [vec![(1, 5), (2, 6)], vec![(1, 12)]]);
    let seen = input()
        .run(|pairs| pairs.update_touched_by_key_with("s", |time, key, _, _| Some(time.as_ms() + u64::from(*key))));
    assert_eq!(seen, [vec![(1, 1001), (2, 1002)], vec![(1, 2001)]]);
}

#[test]
fn a_channel_is_written_as_text_and_as_json() -> Result<()> {
    let (directory, out, mut pusher) = (tempdir().expect("a directory"), Collection::new(), None);
    let context = builder(directory.path()).open(|graph| {
        let (input, words) = graph.channel::<String>("words");
        pusher = Some(input);
        words.clone().sink_text("text", out.sink());
        words.map(|word| (word, 1)).sink_json("json", out.sink());
        Ok(())
    })?;
    let running = context.start()?;
    pusher.expect("a pusher").push_blocking("a".into())?;
    running.stop_gracefully()?;
    assert_eq!(written(&out, "text"), ["a"]);
    assert_eq!(written(&out, "json"), [r#"["a",1]"#]);
    Ok(())
}

#[test]
fn refused_records_are_skipped() {
    let mut pond = TestPond::new(|graph| {
        let parse = |line: &LineRef| String::from_utf8_lossy(line.bytes()).parse::<u64>();
        let files = graph.source("files", FileSource::directory("in").decode(parse).skip_refused());
        let socket = graph.source("socket", SocketSource::connect("unused:1").decode(parse).skip_refused());
        files.union(socket).sink_text("out", FileSink::text("out"));
        Ok(())
    });
    assert_eq!(pond.input("files", [["1", "x"]]).input("socket", [["y", "2"]]).run("out"), [[1, 2]]);
    assert_eq!(LineRef::new("in/a.txt", 0, 0, None).path(), Path::new("in/a.txt"));
}

/// Holds back one record for each of `left` batches, and refuses the odd ones.
#[derive(Default)]
struct OldSource {
    left: u8,
    waiting_limit_bytes: Arc<Mutex<u64>>,
}

struct Number(u8);

impl Source for OldSource {
    type Item = u64;

    fn kind(&self) -> &'static str {
        "old"
    }
    fn identity(&self) -> String {
        String::new()
    }
    fn replay(&self) -> Replay {
        Replay::ByPosition
    }
    fn start(&mut self, start: SourceStart) -> Result<()> {
        *self.waiting_limit_bytes.lock().expect("a lock") = start.blocks.budget().limit_bytes();
        Ok(())
    }
    fn plan(&mut self, _: &PlanRequest) -> Result<Plan> {
        let Some(next) = self.left.checked_sub(1) else { return Ok(Plan::default()) };
        self.left = next;
        Ok(Plan { read: vec![next], records: 1, ..Plan::default() })
    }
    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
        Ok(plan.read.iter().map(|number| Arc::new(Number(*number)) as _).collect())
    }
    fn release(&mut self, _: BatchTime) {}
    fn has_waiting(&self) -> bool {
        self.left > 0
    }
}

impl SourcePartition<u64> for Number {
    fn compute(&self, out: &mut dyn SourceOutput<u64>) -> Result<()> {
        if self.0 % 2 == 1 && out.wants_refused() {
            let (origin, reason) = (self.0.to_string(), "odd".into());
            return out.refused(RefusedRecord { origin, reason, key: None, value: None, headers: Vec::new() });
        }
        out.records(vec![self.0.into()])
    }
    fn records(&self) -> u64 {
        1
    }
}

fn copy(builder: Builder, source: impl Source<Item = u64>, sink: impl Sink) -> Result<Running> {
    let context = builder.open(|graph| {
        graph.source("in", source).sink_text("out", sink);
        Ok(())
    });
    context?.start()
}

#[test]
fn a_graceful_stop_takes_all_that_an_old_source_has_waiting() -> Result<()> {
    let (directory, out) = (tempdir().expect("a directory"), Collection::new());
    let context = builder(directory.path()).open(|graph| {
        let (even, odd) = graph.source("in", Box::new(OldSource { left: 5, ..OldSource::default() })).split_refused();
        even.sink_text("even", out.sink());
        odd.map(|record| record.origin).sink_text("odd", out.sink());
        Ok(())
    })?;
    context.start()?.stop_gracefully()?;
    assert_eq!(written(&out, "even"), ["4", "2", "0"]);
    assert_eq!(written(&out, "odd"), ["3", "1"]);
    Ok(())
}

#[test]
fn a_current_source_says_whether_it_has_records_waiting() {
    // A box implements `has_pending`.
    let boxed = |left| Box::new(OldSource { left, ..OldSource::default() });
    assert!(Source::has_waiting(&boxed(1)));
    assert!(!Source::has_waiting(&boxed(0)));
}

#[test]
fn a_source_that_implements_neither_name_has_nothing_waiting() {
    struct Neither(OldSource);
    impl Source for Neither {
        type Item = u64;
        fn kind(&self) -> &'static str {
            self.0.kind()
        }
        fn identity(&self) -> String {
            self.0.identity()
        }
        fn replay(&self) -> Replay {
            self.0.replay()
        }
        fn start(&mut self, start: SourceStart) -> Result<()> {
            self.0.start(start)
        }
        fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
            self.0.plan(request)
        }
        fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
            self.0.read(plan)
        }
        fn release(&mut self, _: BatchTime) {}
    }
    let source = Box::new(Neither(OldSource::default()));
    assert!(!source.has_pending() && !source.has_waiting());
}

/// Implements all methods of a sink but the one that reads the cursor.
macro_rules! delegate {
    () => {
        fn guarantee(&self) -> Guarantee {
            self.0.guarantee()
        }
        fn describe(&self) -> String {
            self.0.describe()
        }
        fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
            self.0.fence(start)
        }
        fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
            self.0.begin(batch, positions)
        }
        fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
            self.0.write(batch, records)
        }
        fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
            self.0.prepare(cursor)
        }
        fn commit(&mut self) -> Result<()> {
            self.0.commit()
        }
        fn abort(&mut self) -> Result<()> {
            self.0.abort()
        }
    };
}

#[test]
fn a_start_peeks_into_an_old_sink() -> Result<()> {
    struct OldSink(CollectingSink, mpsc::Sender<Option<Cursor>>);
    impl Sink for OldSink {
        delegate!();
        fn peek(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
            self.0.peek(start).inspect(|cursor| self.1.send(cursor.clone()).expect("the test"))
        }
    }
    let (directory, out, (sender, peeked)) = (tempdir().expect("a directory"), Collection::new(), mpsc::channel());
    copy(builder(directory.path()), OldSource { left: 1, ..OldSource::default() }, out.sink())?.stop_gracefully()?;
    let committed = out.cursor("out").expect("a cursor");
    copy(builder(directory.path()), OldSource::default(), OldSink(out.sink(), sender))?.stop()?;
    assert_eq!(peeked.try_recv(), Ok(Some(committed)));
    Ok(())
}

#[test]
fn a_sink_that_reads_its_cursor_under_neither_name_is_refused() {
    struct Neither(CollectingSink);
    impl Sink for Neither {
        delegate!();
    }
    let directory = tempdir().expect("a directory");
    let error = copy(builder(directory.path()), OldSource::default(), Neither(Collection::new().sink()))
        .expect_err("a refusal");
    assert!(error.to_string().contains("implement `Sink::read_cursor`"), "{error}");
}

#[test]
fn a_receiver_stores_a_group_at_a_position() -> Result<()> {
    struct Lender(mpsc::Sender<ReceiverHandle<u64>>);
    impl Receiver for Lender {
        type Item = u64;
        fn on_start(&mut self, handle: ReceiverHandle<u64>) {
            self.0.send(handle).expect("the test");
        }
        fn on_stop(&mut self) {}
    }
    let (directory, out, (sender, handles)) = (tempdir().expect("a directory"), Collection::new(), mpsc::channel());
    let running = copy(builder(directory.path()), ReceiverSource::new(Lender(sender)), out.sink())?;
    let handle = handles.recv_timeout(LIMIT).expect("a handle");
    handle.store_group_at(&[1, 2], b"two")?;
    assert_eq!(handle.last_position(), Some(b"two".to_vec()));
    drop(handle);
    running.stop_gracefully()?;
    assert_eq!(written(&out, "out"), ["1", "2"]);
    Ok(())
}

#[test]
fn state_and_waiting_records_have_limits_of_their_own() -> Result<()> {
    let (directory, out) = (tempdir().expect("a directory"), Collection::new());
    let limited = |waiting| builder(directory.path()).memory_limit_bytes(7_000_000).waiting_limit_bytes(waiting);
    let waiting = Arc::default();
    let running =
        copy(limited(3_000_000), OldSource { left: 1, waiting_limit_bytes: Arc::clone(&waiting) }, out.sink())?;
    running.stop_gracefully()?;
    assert_eq!(*waiting.lock().expect("a lock"), 3_000_000);
    let metrics = running.prometheus();
    assert!(metrics.contains("millpond_state_memory_limit_bytes{application=\"old\"} 7000000\n"), "{metrics}");
    let error = copy(limited(1000), OldSource::default(), out.sink()).expect_err("a refusal");
    assert!(error.to_string().contains("waiting_limit_bytes is 1000"), "{error}");
    Ok(())
}

#[test]
fn too_many_missed_batches_are_refused_if_each_is_computed() -> Result<()> {
    let restart = |computes_each: bool, missed| {
        let pipeline = move |graph: &Graph| {
            let mut pairs = graph.source("in", FileSource::directory("in")).map(|_| (0_u8, 1_u64));
            if computes_each {
                pairs = pairs.update_state_by_key("state", |_, state| state);
            }
            pairs.sink_json("out", FileSink::text("out"));
            Ok(())
        };
        let mut pond = TestPond::with(pipeline, |builder| builder.max_missed_batches(3));
        pond.tick().crash().clock().advance(seconds(missed));
        pond.start()
    };
    let error = restart(true, 4).expect_err("a refusal");
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains("4 batches were missed"), "{error}");
    restart(true, 3)?;
    restart(false, 4)
}

#[test]
fn old_settings_have_the_effect_of_the_current_ones() {
    let source = || KafkaSource::subscribe("unused:1", ["in"]);
    let sink = || KafkaSink::to("unused:1", "out");
    let context = || StreamingContext::builder("old");
    macro_rules! same {
        ($of:ident: $old:ident $arguments:tt, $new:ident $new_arguments:tt) => {
            let old = format!("{:?}", $of().$old $arguments);
            assert_eq!(old, format!("{:?}", $of().$new $new_arguments));
            assert_ne!(old, format!("{:?}", $of()));
        };
    }
    same!(source: skip_refused(), skip_malformed());
    same!(source: log_content(), keep_records_in_log());
    same!(source: wait_for_broker(seconds(7)), broker_timeout(seconds(7)));
    same!(source: discover_every(seconds(7)), discovery_interval(seconds(7)));
    same!(source: on_lost_range(Lost::LogAndSkip), on_data_loss(DataLoss::Skip));
    same!(sink: wait_for_broker(seconds(7)), broker_timeout(seconds(7)));
    same!(context: keep_log_before_damage(), truncate_corrupt_log());
    assert_eq!(format!("{:?}", source().on_lost_range(Lost::Stop)), format!("{:?}", source()));
}

#[test]
fn what_kafka_connectors_store_is_described() {
    let position = [&[1, 1][..], &[0; 24], &4711_u64.to_le_bytes()].concat();
    assert_eq!(kafka::inspect::describe_position(&position).as_deref(), Some("offset 4711"));
    let mut sink = millpond::bytes::Writer::new();
    sink.u8(1);
    sink.text("north");
    sink.u32(1);
    sink.text("counts");
    assert_eq!(
        kafka::inspect::describe_sink(sink.as_bytes()).as_deref(),
        Some("transactional id counts, cluster north")
    );
}

#[test]
fn data_sets_and_the_log_have_their_old_paths() -> Result<()> {
    use millpond::batch::{BatchBuilder, BatchContext, Broadcast};
    let directory = tempdir().expect("a directory");
    let context = BatchBuilder::open(BatchContext::builder())?;
    fs::write(directory.path().join("lines"), "a\nb\n").expect("a file");
    assert_eq!(context.text_file(directory.path().join("lines"))?.collect()?, ["a", "b"]);
    let seven: Broadcast<u64> = context.broadcast("seven", 7)?;
    assert_eq!(*seven, 7);

    let log = LocalBatchLog::new(&directory.path().join("log"), LocalBatchLogOptions::default());
    log.recover(&mut |_, _| Ok(()))?;
    assert_eq!(log.read(log.append(&LogEntry::Run([7; 16]))?)?, LogEntry::Run([7; 16]));
    log.close()
}

#[test]
fn test_hooks_and_simulations_have_their_old_paths() -> Result<()> {
    let (directory, out) = (tempdir().expect("a directory"), Collection::new());
    let instead = out.clone();
    let hooks = millpond::testing::TestHooks {
        sinks: Some(Box::new(move |_| Some(Box::new(instead.sink())))),
        ..Default::default()
    };
    let source = OldSource { left: 1, ..OldSource::default() };
    let running = copy(builder(directory.path()).test_hooks(hooks), source, Collection::new().sink())?;
    millpond::simulation::begin_graceful_stop(&running);
    assert!(running.await_termination_for(LIMIT)?);
    assert_eq!(written(&out, "out"), ["0"]);
    Ok(())
}

#[test]
fn the_state_crate_has_its_codec_and_its_errors() -> millpond_state::Result<()> {
    use millpond_state::{ErrorKind, KeyIndex, codec};
    let mut bytes = Vec::new();
    codec::encode("ab", &mut bytes)?;
    assert_eq!(bytes, b"\x02ab");
    assert_eq!(codec::decode::<String>(&bytes)?, "ab");
    assert_eq!(codec::decode::<u8>(&bytes).expect_err("too many bytes").kind(), ErrorKind::Codec);
    assert_eq!(codec::hash_of("ab")?, codec::key_hash(&bytes));
    assert_eq!(codec::partition_of(u64::MAX, 16, 16), usize::from(codec::shard_of(u64::MAX, 16)));
    assert_eq!(codec::VALUE_LIMIT_BYTES, 64 << 20);
    let mut index = KeyIndex::default();
    index.insert(9, 0);
    assert_eq!(index.touch(9), 9);
    codec::check_round_trip(&7_u8)
}

#[test]
fn the_testkit_has_what_moved_to_the_chaos_crate() {
    #[allow(unused_imports, reason = "these need a broker, and are tested under their current paths")]
    use millpond_testkit::{
        Difference, Error, ErrorKind, LiveReader, LiveReading, Outgoing, Producer, READ_LIMIT, Result, Transaction,
        broker::KafkaBroker, read_committed, read_committed_within,
    };
    use millpond_testkit::{Record, chaos, oracle};
    let (key, value) = (Some(b"a".to_vec()), Some(b"1".to_vec()));
    let headers = vec![("batch".into(), Some(b"1000".to_vec()))];
    let output = [Record { key, value, partition: 0, offset: 0, timestamp_ms: None, headers }];
    assert!(chaos::demand(&oracle::running_counts(["a"], &output)).is_ok());
    assert!(chaos::demand(&oracle::running_counts(["a", "a"], &output)).is_err());
}
