//! The directory that a sink gets for files of its own.

use std::fs;
use std::io::ErrorKind as IoKind;
use std::path::{Path, PathBuf};

use millpond::inspect::savepoint;
use millpond::sink::{Cursor, Encoded, Guarantee, Json, Records, Sink, SinkStart, SourcePositions};
use millpond::{BatchTime, Builder, Error, ErrorKind, Result, StreamingContext};

use crate::support::*;

/// Keeps nothing but its cursor, in its own directory.
#[derive(Default)]
struct CursorFile {
    directory: PathBuf,
    cursor: Option<Cursor>,
}

fn failed(error: std::io::Error) -> Error {
    Error::new(ErrorKind::Retry, "the sink's own file").with_source(error)
}

impl Sink for CursorFile {
    fn guarantee(&self) -> Guarantee {
        Guarantee::IdempotentByBatch
    }

    fn describe(&self) -> String {
        "a cursor in a file".into()
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.directory.clone_from(&start.directory);
        match fs::read(self.directory.join("cursor")) {
            Ok(bytes) => Cursor::decode(&bytes).map(Some),
            Err(error) if error.kind() == IoKind::NotFound => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        fs::create_dir_all(&start.directory).map_err(failed)?;
        self.read_cursor(start)
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        Ok(())
    }

    fn write(&mut self, _: BatchTime, _: Records) -> Result<()> {
        Ok(())
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.cursor = Some(cursor.clone());
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let bytes = self.cursor.take().map(|cursor| cursor.encode()).unwrap_or_default();
        fs::write(self.directory.join("cursor"), bytes).map_err(failed)
    }

    fn abort(&mut self) -> Result<()> {
        self.cursor = None;
        Ok(())
    }
}

/// Runs one batch of a program with these sinks.
fn run(bench: &Bench, builder: Builder, sinks: &[&str]) {
    let opened = builder.open(|graph| {
        let numbers = graph.source("in", source(&queue_of(vec![vec![1_i64]])));
        sinks.iter().for_each(|name| numbers.clone().sink(name, Encoded(CursorFile::default(), Json)));
        numbers.sink("out", bench.collection.sink());
        Ok(())
    });
    let running = opened.and_then(StreamingContext::start).expect("it starts");
    bench.tick(&running);
    running.stop_gracefully().expect("it stops");
}

/// The batch that a sink has recorded.
fn recorded(pond: &Path, sink: &str) -> Option<u64> {
    let bytes = fs::read(pond.join(format!("sink-{sink}/cursor"))).ok()?;
    Some(Cursor::decode(&bytes).expect("a cursor").batch.as_ms())
}

#[test]
fn a_sink_finds_its_files_again_also_after_it_was_left_out() {
    let bench = Bench::new();
    let pond = bench.directory.path().join("pond");
    // A name that would lead out of the directory.
    for (batch, sinks) in [(1, &["..", "kept"][..]), (2, &["..", "kept"]), (3, &[".."]), (4, &["..", "kept"])] {
        run(&bench, bench.builder(), sinks);
        assert_eq!(recorded(&pond, ".."), Some(batch * 1000));
        assert_eq!(recorded(&pond, "kept"), Some(if batch == 3 { 2000 } else { batch * 1000 }));
    }
}

#[test]
fn a_savepoint_does_not_include_the_files_of_sinks() {
    let bench = Bench::new();
    run(&bench, bench.builder(), &["kept"]);
    let (saved, other) = (bench.directory.path().join("saved"), bench.directory.path().join("other"));
    savepoint(&bench.directory.path().join("pond"), &saved).expect("a savepoint");
    let entries = fs::read_dir(&saved).expect("the savepoint").map(|entry| entry.expect("an entry").file_name());
    let mut entries: Vec<_> = entries.collect();
    entries.sort();
    assert_eq!(entries, ["SAVEPOINT", "checkpoints"]);
    // With the old cursor, the sink would be refused as one of another deployment.
    let builder = StreamingContext::builder("other").directory(&other).clock(bench.clock.clone()).from_savepoint(saved);
    let bench = Bench { collection: millpond_testkit::Collection::new(), ..bench };
    run(&bench, builder, &["kept"]);
    assert_eq!(recorded(&other, "kept"), Some(2000));
}
