//! The positions, plans and blocks of all local sources, the cursors of file sinks, and object files.
//!
//! Each source gets one record per round. A killed process has round 1 in its checkpoint, 2 committed, 3 planned and 4
//! received. The next process gets round 5, and the sources that keep positions are offered all earlier rounds again.

use std::fs::{self, File};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime};

use millpond::event::Watermarks;
use millpond::files::LocalFiles;
use millpond::inspect::inspect;
use millpond::sink::FileSink;
use millpond::source::{
    FileSource, OwnedRecord, PartitionedLog, PartitionedSource, Pusher, Queue, QueueSource, Receiver, ReceiverHandle,
    ReceiverSource, SocketSource, channel,
};
use millpond::{BatchContext, BatchTime, Builder, Result, Running, StateBackend, milliseconds, seconds};
use millpond_chaos::wait_until;
use millpond_connector::log::LogEntry;
use millpond_testkit::ManualClock;
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, block_at, kill_self};
use millpond_wal::fs::DiskFileSystem;

use crate::stored::{assert_ended, committed, entries, manifest};

pub(crate) const CONNECTORS: Scenario = Scenario {
    name: "connectors",
    covers: &[
        "ChannelSource",
        "FileSink",
        "FileSource",
        "LocalFiles",
        "PartitionedSource",
        "QueueSource",
        "ReceiverSource",
        "SocketReceiver",
        "event::hidden",
        "hidden",
    ],
    program: &program,
    write: &|fixture| fixture.run(fixture.ending, &["begin"]),
    resume: &resume,
};

const ZERO_MS: u64 = 1_700_000_000_000;

const SOURCES: [&str; 8] = ["channel", "directory", "glob", "log", "queue", "receiver", "socket", "store"];

/// The sources of files. Each reads the folder of its name.
const FOLDERS: [&str; 3] = ["directory", "glob", "store"];

/// Returns the records of a round. A kill empties a queue, so it gets none that a replay would need.
fn records(round: u8) -> impl Iterator<Item = String> {
    let sources = SOURCES.into_iter().filter(move |source| *source != "queue" || matches!(round, 1 | 5));
    sources.map(move |source| format!("{source} {round}"))
}

/// A log with a record per round. Its many idle partitions make the engine write short plans.
#[derive(Clone)]
struct Rounds(Arc<AtomicI64>);

impl PartitionedLog for Rounds {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok((0..24).map(|number| number.to_string()).collect())
    }

    fn fetch(&mut self, partition: &str, from: i64, max_records: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        let offsets = from..self.ends(partition)?.end;
        if offsets.is_empty() {
            std::thread::sleep(wait.min(milliseconds(1)));
        }
        let record = |offset| OwnedRecord {
            offset,
            value: Some(format!("log {}", offset + 1).into()),
            ..OwnedRecord::default()
        };
        Ok(offsets.take(max_records).map(record).collect())
    }

    fn ends(&mut self, partition: &str) -> Result<Range<i64>> {
        Ok(0..if partition == "0" { self.0.load(Ordering::SeqCst) } else { 0 })
    }
}

/// A receiver through whose handle the test stores records.
pub(crate) struct Handover<T>(pub(crate) mpsc::Sender<ReceiverHandle<T>>);

impl<T: Send + 'static> Receiver for Handover<T> {
    type Item = T;

    fn on_start(&mut self, handle: ReceiverHandle<T>) {
        // The test no longer waits if the start was refused.
        let _ = self.0.send(handle);
    }

    fn on_stop(&mut self) {}
}

struct Program {
    running: Running,
    clock: Arc<ManualClock>,
    /// The newest batch that is due.
    time: BatchTime,
    log: Rounds,
    pusher: Pusher<String>,
    queue: Queue<String>,
    receiver: ReceiverHandle<String>,
    socket: TcpStream,
}

impl Program {
    /// Starts in the working directory, because the path of a file source is part of the program.
    fn start(builder: Builder, time: BatchTime, rounds: i64) -> Result<Program> {
        let clock = Arc::new(ManualClock::at_ms(time.as_ms()));
        let (log, queue, (pusher, pushed)) = (Rounds(Arc::new(rounds.into())), Queue::new(), channel());
        let (handover, handles) = mpsc::channel();
        let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let socket = SocketSource::connect(server.local_addr().expect("an address").to_string());
        let files = |source: FileSource| source.remember_window(seconds(1_000_000));
        let builder = builder.directory("pond").state_backend(StateBackend::Memory);
        let builder = builder.clock(clock.clone()).checkpoint_interval(seconds(1)).log_segment_bytes(1 << 20);
        let context = builder.partitions(2).threads(1).open(|graph| {
            let (log, pushed) = (log.clone(), graph.source("channel", pushed));
            // Hidden operators are here, because they raise the version of the whole manifest.
            let events = pushed.clone().event_time("time", |_| ZERO_MS, Watermarks::bounded_out_of_orderness(LIMIT));
            events.map(|record| (record, 0_u64)).in_time_order("waiting").hidden().into_stream().print();
            let all = graph.union([
                pushed,
                graph.source("directory", files(FileSource::directory("directory")).log_content_bytes(0)),
                graph.source("glob", files(FileSource::glob("glob/*.txt"))),
                graph.source("log", PartitionedSource::new("rounds", move || Ok(log.clone())).utf8()),
                graph.source("queue", QueueSource::all_waiting(&queue).replayable()),
                graph.source("receiver", ReceiverSource::new(Handover::<String>(handover))),
                graph.source("socket", socket.identity("any port").block_limit_bytes(1)),
                graph.source("store", files(FileSource::store(LocalFiles::directory("store")))),
            ]);
            all.clone().sink("text", FileSink::text("text"));
            all.clone().save_as_object_files("objects/batch");
            let counts = all.map(|_| (String::new(), 1_u64)).fold_state("count", 0, |count: u64, one| count + one);
            counts.hidden().map(|(_, count)| count).sink("json", FileSink::json("json"));
            Ok(())
        });
        let running = context?.start()?;
        let receiver = handles.recv_timeout(LIMIT).expect("the receiver starts").partition("shard");
        let socket = server.accept().expect("the source connects").0;
        Ok(Program { running, clock, time, log, pusher, queue, receiver, socket })
    }

    fn feed(&mut self, round: u8) {
        for folder in FOLDERS {
            let mut file = File::create("new").expect("a file");
            writeln!(file, "{folder} {round}").expect("it is written");
            file.set_modified(SystemTime::UNIX_EPOCH + milliseconds(self.time.as_ms() + 500)).expect("a time");
            fs::rename("new", format!("{folder}/{round}.txt")).expect("it is moved");
        }
        self.log.0.store(round.into(), Ordering::SeqCst);
        records(round).filter(|record| record.starts_with("queue")).for_each(|record| self.queue.push(vec![record]));
        self.socket.write_all(format!("socket {round}\n").as_bytes()).expect("it is sent");
        for round in 1..=round {
            self.pusher.push_once_blocking("producer", round.into(), format!("channel {round}")).expect("it is logged");
        }
        for round in self.receiver.last_position().map_or(1, |last| last[0] + 1)..=round {
            self.receiver.store_batch_with_position(&[format!("receiver {round}")], &[round]).expect("it is logged");
        }
    }

    /// Plans one batch after the other until `is_done`, because some sources take a while to find their records.
    fn plan_until(&mut self, is_done: impl Fn(&Program) -> bool) {
        let step = || {
            let is_planned = self.running.progress().planned >= self.time;
            if is_planned && is_done(self) {
                return Ok(Some(()));
            }
            // Fails with the error of the context, if it has one.
            assert!(!self.running.await_termination_for(milliseconds(100))?);
            if is_planned {
                self.clock.advance(seconds(1));
                self.time = self.time + seconds(1);
            }
            Ok(None)
        };
        wait_until(LIMIT, "all records", step).expect("they arrive");
    }

    fn plan_round(&mut self, round: u8) {
        self.feed(round);
        self.plan_until(|program| program.running.progress().records >= (1..=round).flat_map(records).count() as u64);
        // Only a batch without new files has a short plan.
        let idle = self.time + seconds(1);
        self.plan_until(|program| program.time >= idle);
    }
}

pub(crate) fn builder() -> Builder {
    crate::api::builder("connectors").graceful_stop_timeout(LIMIT)
}

/// Continues the fixture in the working directory up to a batch, without new input.
pub(crate) fn commit_until(builder: Builder, time: BatchTime) -> Result<()> {
    let program = Program::start(builder, time - seconds(1), 4)?;
    program.clock.advance(seconds(1));
    program.running.await_committed(time, LIMIT)?;
    program.running.stop()
}

fn program(child: &Child) {
    match &*child.arguments[0] {
        "begin" => begin(child.ending),
        now_ms => {
            let mut program =
                Program::start(builder(), BatchTime::from_ms(now_ms.parse().expect("a time")), 4).expect("it starts");
            program.feed(5);
            program.plan_until(|program| {
                program.running.await_committed(program.time, LIMIT).expect("it commits");
                let lines = committed(Path::new("text"));
                records(5).all(|record| lines.iter().any(|line| line.1 == record))
            });
            program.running.stop_gracefully().expect("it stops");
        }
    }
}

fn begin(ending: Ending) {
    FOLDERS.iter().chain(&["objects"]).for_each(|folder| fs::create_dir(folder).expect("a folder"));
    let mut program = Program::start(builder(), BatchTime::from_ms(ZERO_MS), 0).expect("it starts");
    if ending == Ending::Stopped {
        (1..=4).for_each(|round| program.plan_round(round));
        return program.running.stop_gracefully().expect("it stops");
    }
    program.plan_round(1);
    program.running.await_checkpoint(program.time, LIMIT).expect("a checkpoint");
    block_at("manifest-written");
    program.plan_round(2);
    program.running.await_committed(program.time, LIMIT).expect("it commits");
    let commit = block_at("before-commit");
    program.plan_round(3);
    commit.recv_timeout(LIMIT).expect("a commit begins");
    program.feed(4);
    let are_logged = || Ok((inspect(Path::new("pond"))?.log.unplanned_blocks >= 3).then_some(()));
    wait_until(LIMIT, "the blocks of channel, receiver and socket", are_logged).expect("they are logged");
    kill_self()
}

fn resume(fixture: &Fixture) {
    let found = inspect(&fixture.path("pond")).expect("it can be inspected");
    assert_ended(&found, fixture.ending);
    assert_eq!(found.records_to_replay, if fixture.ending == Ending::Killed { 14 } else { 0 });
    let operators = manifest(&fixture.path("pond")).operators;
    for name in ["count", "waiting"] {
        assert!(operators.iter().any(|operator| operator.name == name && operator.is_hidden && operator.keys > 0));
    }
    assert!(fixture.ending == Ending::Stopped || has_short_plan(&fixture.path("pond/log")));

    fixture.run(Ending::Stopped, &[&found.planned.as_ms().to_string()]);

    let expected = sorted((1..=5).flat_map(records));
    assert_eq!(sorted(committed(&fixture.path("text")).into_iter().map(|line| line.1)), expected);
    assert_eq!(committed(&fixture.path("json")).pop().expect("a count").1, "37");
    let context = BatchContext::new();
    let read = |batch| context.object_file::<String>(batch).and_then(|rdd| rdd.collect()).expect("an object file");
    assert_eq!(sorted(entries(&fixture.path("objects")).into_iter().flat_map(read)), expected);
}

fn has_short_plan(log: &Path) -> bool {
    let mut found = false;
    let scanned = millpond_wal::scan(&DiskFileSystem, log, &mut |frame| {
        found |= matches!(LogEntry::decode(frame.kind, frame.payload)?, LogEntry::ShortPlan(_));
        Ok(())
    });
    scanned.expect("a log");
    found
}

fn sorted(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<_> = lines.collect();
    lines.sort();
    lines
}

#[test]
fn local_sources_and_sinks_continue_after_a_kill() {
    CONNECTORS.test(Ending::Killed);
}

#[test]
fn local_sources_and_sinks_continue_after_a_stop() {
    CONNECTORS.test(Ending::Stopped);
}
