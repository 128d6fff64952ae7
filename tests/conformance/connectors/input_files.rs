//! Applications that read files, including files that are deleted and large numbers of files.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use millpond::event::Watermarks;
use millpond::sink::FileSink;
use millpond::source::FileSource;
use millpond::{Running, StreamingContext, minutes, seconds};
use millpond_testkit::Collection;

use crate::support::*;

/// A bench with an input directory.
struct Files {
    bench: Bench,
    input: PathBuf,
}

impl Files {
    fn new() -> Self {
        let bench = Bench::new();
        let input = bench.directory.path().join("in");
        std::fs::create_dir(&input).expect("made");
        Files { bench, input }
    }

    /// Adds a file whose modification time is on the manual clock.
    fn put(&self, name: impl AsRef<Path>, text: &str, at_ms: u64) {
        let aside = self.bench.directory.path().join("aside");
        std::fs::write(&aside, text).expect("written");
        let file = std::fs::File::options().write(true).open(&aside).expect("there");
        file.set_modified(UNIX_EPOCH + Duration::from_millis(at_ms)).expect("dated");
        std::fs::rename(aside, self.input.join(name)).expect("moved");
    }

    fn source(&self) -> FileSource {
        FileSource::directory(&self.input)
    }

    /// Counts words, with rare checkpoints.
    fn count(&self, source: FileSource) -> Running {
        let context = self.bench.builder().checkpoint_interval(Duration::from_secs(3600)).open(|graph| {
            graph
                .source("lines", source)
                .map(|word| (word, 1_i64))
                .update_state_by_key("counts", |new, old| Some(old.unwrap_or(0) + new.sum()))
                .sink("out", self.bench.collection.sink());
            Ok(())
        });
        context.expect("opened").start().expect("started")
    }

    /// Counts the records of each minute, from files whose lines are seconds. Returns the counts and the late records of all runs.
    fn count_minutes(&self, batches: u64, crash_every: u64) -> (Vec<u64>, Vec<u64>) {
        self.bench.tick_with_crashes(batches, crash_every, || {
            self.bench.builder().checkpoint_interval(minutes(60)).open(|graph| {
                let hits = graph.source("hits", self.source().batch_limit_bytes(1000).json::<u64>());
                let hits = hits.event_time("time", |at_s| at_s * 1000, Watermarks::ascending());
                let counts = hits.map(|_| ((), 1_u64)).tumbling(minutes(1)).reduce("minutes", |a, b| a + b);
                let (counts, late) = counts.split_late::<((), u64)>();
                counts.map(|(_, count)| count).sink("counts", self.bench.collection.sink());
                late.map(|late| late.time_ms).sink("late", self.bench.collection.sink());
                Ok(())
            })
        });
        let of = |sink| {
            let records = self.bench.collection.committed(sink).into_iter().flat_map(|batch| batch.records);
            records.map(|record| serde_json::from_slice(&record.value.unwrap_or_default()).expect("a number")).collect()
        };
        (of("counts"), of("late"))
    }
}

/// Returns a line for each second of these minutes.
fn log(minutes: std::ops::Range<u64>) -> String {
    (60 * minutes.start..60 * minutes.end).map(|second| format!("{second}\n")).collect()
}

#[test]
fn the_logs_of_two_hosts_hold_the_watermark_together() {
    for crash_every in [1, 4, 100] {
        let files = Files::new();
        files.bench.clock.advance(minutes(60));
        ["a", "b"].into_iter().for_each(|host| files.put(host, &log(0..10), 500));
        assert_eq!(files.count_minutes(8, crash_every), (vec![120; 9], Vec::new()), "at the first start");
        ["c", "d"]
            .into_iter()
            .zip([3_610_500, 3_620_500])
            .for_each(|(host, at_ms)| files.put(host, &log(10..20), at_ms));
        files.bench.clock.advance(seconds(15));
        assert_eq!(files.count_minutes(20, crash_every), (vec![120; 19], Vec::new()), "after downtime");
    }
}

#[test]
fn the_watermark_reaches_the_newest_file_in_whatever_order_the_files_are_read() {
    for order in [[2, 0, 1], [0, 2, 1], [2, 1, 0]] {
        let files = Files::new();
        files.bench.clock.advance(minutes(60));
        for (part, at_ms) in order.into_iter().zip(500..) {
            files.put(format!("part-{part}"), &log(10 * part..10 * (part + 1)), at_ms);
        }
        assert_eq!(files.count_minutes(12, 100), (vec![60; 29], Vec::new()), "{order:?}");
    }
}

#[test]
fn the_first_program_counts_the_licenses_exactly_through_a_kill() {
    const LICENSES: &str = "/usr/share/common-licenses";
    let bench = Bench::new();
    // Later than the times of the files.
    bench.clock.advance(Duration::from_secs(4_000_000_000));
    bench.tick_with_crashes(4, 1, || {
        bench.builder().open(|graph| {
            graph
                .source("lines", FileSource::directory(LICENSES))
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_u64))
                .fold_state("counts", 0, |total, one| total + one)
                .sink("out", bench.collection.sink());
            Ok(())
        })
    });
    let records = bench.collection.committed("out").into_iter().flat_map(|batch| batch.records);
    let counts: BTreeMap<String, u64> =
        records.map(|record| serde_json::from_slice(&record.value.unwrap_or_default()).expect("a pair")).collect();

    // A link such as `GPL` is the same file as its target, and counts once.
    let entries = std::fs::read_dir(LICENSES).expect("the licenses").map(|entry| entry.expect("an entry").path());
    let mut expected = BTreeMap::new();
    for path in entries.filter(|path| !path.is_symlink()) {
        let text = std::fs::read_to_string(path).expect("text");
        text.split_whitespace().for_each(|word| *expected.entry(word.to_owned()).or_insert(0) += 1);
    }
    assert!(counts == expected, "GNU has {:?} instead of {:?}", counts.get("GNU"), expected.get("GNU"));
}

#[test]
fn a_path_that_begins_like_a_variable_is_refused_even_if_it_exists() {
    millpond_test_support::in_own_process(|| {
        let bench = Bench::new();
        std::env::set_current_dir(&bench.directory).and_then(|()| std::fs::create_dir("$DATA")).expect("made");
        let start = |path| {
            let context = Bench::new().builder().directory(format!("pond-{}", str::len(path))).open(|graph| {
                graph.source("lines", FileSource::directory(path)).sink("out", Collection::new().sink());
                Ok(())
            });
            context.and_then(StreamingContext::start).and_then(|running| running.stop())
        };
        let error = start("$DATA").expect_err("it is refused").to_string();
        assert!(error.contains("`./$DATA`"), "{error}");
        start("./$DATA").expect("it starts");
    });
}

#[test]
fn a_small_file_that_is_deleted_after_its_output_was_committed_is_replayed_from_the_log() {
    let files = Files::new();
    files.put("1", "word\nword\n", 500);
    let running = files.count(files.source());
    files.bench.tick(&running);
    running.stop().expect("stopped as by a crash");
    std::fs::remove_file(files.input.join("1")).expect("removed");
    files.put("2", "word\n", 1500);
    let running = files.count(files.source());
    files.bench.tick(&running);
    running.stop().expect("stopped");
    assert_eq!(files.bench.outputs::<(String, i64)>("out", 2), [[("word".to_owned(), 2)], [("word".to_owned(), 3)]]);
}

#[test]
fn many_waiting_files_are_read_with_the_smallest_log_segments() {
    let files = Files::new();
    for n in 0..400 {
        files.put(format!("a-file-with-a-name-of-usual-length-{n:06}.txt"), "word\n", 500);
    }
    let open = || {
        let context = files.bench.builder().log_segment_bytes(64 << 10).open(|graph| {
            graph.source("lines", files.source()).sink("out", files.bench.collection.sink());
            Ok(())
        });
        context.expect("opened").start().expect("started")
    };
    let mut running = open();
    for batch in 0..50 {
        files.bench.tick(&running);
        if batch % 10 == 9 {
            running.stop().expect("stopped as by a crash");
            running = open();
        }
    }
    running.stop().expect("stopped");
    assert_eq!(files.bench.outputs::<String>("out", 50).concat().len(), 400);
}

#[test]
fn names_that_are_not_utf_8_are_told_apart_and_their_files_read_once() {
    let files = Files::new();
    let name = |bytes: &'static [u8]| Path::new(OsStr::from_bytes(bytes));
    let at = |bytes: &'static [u8]| files.bench.directory.path().join(name(bytes));
    let run = || {
        // A checkpoint at every batch, and only positions in the log.
        let builder = files.bench.builder().directory(at(b"pond \xff")).checkpoint_interval(seconds(1));
        let context = builder.open(|graph| {
            graph.source("lines", files.source().log_content_bytes(0)).sink("out", FileSink::text(at(b"out \xff")));
            Ok(())
        });
        let running = context.and_then(StreamingContext::start).expect("it starts");
        files.bench.tick(&running);
        running.stop().expect("it stops, as killed");
    };
    // All three names look the same as text.
    files.put(name(b"\xfd"), "one\n", 500);
    files.put(name(b"\xfe"), "two\n", 500);
    run();
    files.put(name(b"\xff"), "three\n", 1500);
    run();
    run();
    let batches = std::fs::read_dir(at(b"out \xff")).expect("output").map(|entry| entry.expect("an entry").path());
    let batches = batches.filter(|path| path.file_name().is_some_and(|name| name != "_millpond"));
    let parts = batches.flat_map(|batch| std::fs::read_dir(batch).expect("a batch"));
    let mut lines: Vec<String> = parts
        .flat_map(|part| {
            std::fs::read_to_string(part.expect("a part").path())
                .expect("text")
                .lines()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        })
        .collect();
    lines.sort();
    assert_eq!(lines, ["one", "three", "two"]);
}
