//! A log in which something happens at a moment chosen by the test.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use millpond::source::{BlockId, FileSource};
use millpond::{BatchTime, Error, ErrorKind, Result, StreamingContext, seconds};
use millpond_connector::log::{BatchLog, Done, LogEntry, MemoryBatchLog};
use millpond_engine::testing::TestHooks;

use crate::support::*;

type Meanwhile = Box<dyn FnOnce() + Send>;

/// Outlives the context. Clones share everything.
#[derive(Clone, Default)]
struct Interrupted {
    log: MemoryBatchLog,
    /// Whether appending a plan fails because the disk is full.
    is_full: Arc<AtomicBool>,
    /// Called when the driver is about to query the end of the log.
    before_end: Arc<Mutex<Option<Meanwhile>>>,
}

impl Interrupted {
    fn hooks(&self) -> TestHooks {
        let full_disk_wait = Some(Duration::from_millis(300));
        let log = Arc::new(self.clone());
        TestHooks { log: Some(Box::new(|_| log)), full_disk_wait, ..TestHooks::default() }
    }
}

impl BatchLog for Interrupted {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        self.log.recover(visit)
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        if matches!(entry, LogEntry::Plan(_)) && self.is_full.load(Ordering::SeqCst) {
            return Err(Error::new(ErrorKind::Retry, "the test made the disk full"));
        }
        self.log.append(entry)
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        self.log.submit(entry, done);
    }

    fn read(&self, position: BlockId) -> Result<LogEntry> {
        self.log.read(position)
    }

    fn release(&self, position: BlockId) -> Result<()> {
        self.log.release(position)
    }

    fn end(&self) -> BlockId {
        let is_driver = std::thread::current().name().is_some_and(|name| name.ends_with("-driver"));
        let meanwhile = self.before_end.lock().expect("no panic").take_if(|_| is_driver);
        if let Some(meanwhile) = meanwhile {
            meanwhile();
        }
        self.log.end()
    }

    fn close(&self) -> Result<()> {
        self.log.close()
    }
}

#[test]
fn a_record_that_is_acknowledged_while_a_checkpoint_is_described_stays_in_the_log() {
    let (bench, log) = (Bench::new(), Interrupted::default());
    let start = || {
        // Keep only one checkpoint, so that the log is truncated up to it.
        let builder = bench.builder().checkpoint_interval(seconds(1)).retained_checkpoints(1).test_hooks(log.hooks());
        let context = builder.open_with(|graph| {
            let (pusher, source) = millpond::source::channel::<String>();
            let pushed = graph.source("pushed", source);
            pushed.sink("out", bench.collection.sink());
            Ok(pusher)
        });
        let (context, pusher) = context.expect("it opens");
        (context.start().expect("it starts"), pusher)
    };
    let (running, pusher) = start();
    let push = move || {
        let push = std::thread::spawn(move || pusher.push_blocking("acknowledged".into()));
        push.join().expect("no panic").expect("it is in the log");
    };
    *log.before_end.lock().expect("no panic") = Some(Box::new(push));
    bench.tick(&running);
    running.await_checkpoint(BatchTime::from_ms(1000), LIMIT).expect("a checkpoint");
    assert!(log.before_end.lock().expect("no panic").is_none(), "nothing was pushed");
    running.stop().expect("it stops, as killed");
    let (running, _pusher) = start();
    bench.tick(&running);
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<String>("out", 2), [vec![], vec!["acknowledged".to_owned()]]);
}

#[test]
fn h20_a_plan_that_finds_no_room_for_long_stops_the_context_and_its_records_come_with_the_next_start() {
    let (bench, log) = (Bench::new(), Interrupted::default());
    let input = bench.directory.path().join("in");
    std::fs::create_dir(&input).expect("made");
    let first = std::fs::File::create(input.join("first")).expect("made");
    (&first).write_all(b"line\n").expect("written");
    first.set_modified(UNIX_EPOCH + Duration::from_millis(500)).expect("dated");
    let start = || {
        let context = bench.builder().test_hooks(log.hooks()).open(|graph| {
            let lines = FileSource::directory(&input).existing_files(true);
            graph.source("lines", lines).sink("out", bench.collection.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start).expect("it starts")
    };
    let running = start();
    log.is_full.store(true, Ordering::SeqCst);
    bench.clock.advance(seconds(1));
    // Advance the clock, so that other batches are due after the wait.
    bench.clock.advance(seconds(4));
    let stopped = running.await_termination_for(Duration::from_secs(10)).map_err(|error| error.to_string());
    assert!(stopped.as_ref().is_err_and(|error| error.contains("the disk full")), "{stopped:?}");
    assert_eq!(running.progress().recoveries, 0, "a plan was made anew, without what the sources gave to the first");
    log.is_full.store(false, Ordering::SeqCst);
    let running = start();
    running.await_committed(BatchTime::from_ms(5000), LIMIT).expect("the batch commits");
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<String>("out", 5).concat(), ["line"]);
}
