//! Tests the source on real files.

mod arrivals;
#[cfg(feature = "gzip")]
mod compressed;
mod growth;
mod habits;
mod ledger;
mod patterns;
mod site;
mod stores;
mod surveys;

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use tempfile::TempDir;

use super::*;
use crate::testing::{Collected, ManualClock, collect, started_with};
use millpond_connector::clock::Clock;
use millpond_connector::cluster::Task;
use millpond_connector::files::StoredFile;
use millpond_connector::source::{Admin, Pacing, Plan, Source};
use millpond_connector::source::{PartitionPosition, PlanRequest, SourceEvent, SourceEvents};
use millpond_connector::time::BatchTime;

struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Folder(TempDir::new().unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes a file with the given mtime.
    fn put(&self, name: &str, content: impl AsRef<[u8]>, mtime_ms: u64) -> PathBuf {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        File::options()
            .append(true)
            .open(&path)
            .unwrap()
            .set_modified(UNIX_EPOCH + Duration::from_millis(mtime_ms))
            .unwrap();
        path
    }
}

/// A manual clock past all batches. With a manual clock, a source waits for each listing.
fn manual_clock() -> Arc<ManualClock> {
    let clock = Arc::new(ManualClock::default());
    clock.set_ms(1 << 40);
    clock
}

fn started<T: Send + 'static>(source: FileSource<T>, positions: Option<Vec<PartitionPosition>>) -> FileSource<T> {
    started_with(source, positions, |start| start.clock = manual_clock())
}

/// Starts a source. Returns it with the errors that it reports.
fn watched(source: FileSource, clock: Arc<dyn Clock>) -> (FileSource, Receiver<String>) {
    let (events, seen) = channel();
    let source = started_with(source, None, |start| {
        start.clock = clock;
        start.events = SourceEvents::new(move |event| {
            if let SourceEvent::Error(error) = event {
                let _ = events.send(error.to_string());
            }
        });
    });
    (source, seen)
}

fn request(time_ms: u64) -> PlanRequest {
    PlanRequest { time: BatchTime::from_ms(time_ms), interval: Duration::from_secs(1), ..PlanRequest::default() }
}

fn plan<T: Send + 'static>(source: &mut FileSource<T>, time_ms: u64) -> Plan {
    source.plan(&request(time_ms)).unwrap()
}

/// The records of one batch.
fn batch<T: Send + 'static>(source: &mut FileSource<T>, time_ms: u64) -> Vec<T> {
    let plan = plan(source, time_ms);
    read(source, &plan).records
}

fn read<T: Send + 'static>(source: &mut FileSource<T>, plan: &Plan) -> Collected<T> {
    let collected = collect(source, plan).unwrap();
    assert_eq!(
        collected.records.len() as u64 + collected.refused.len() as u64 + collected.skipped,
        plan.records,
        "the plan's count"
    );
    collected
}

#[test]
fn k11_new_files_are_taken_once_and_hidden_ones_are_not() {
    let folder = Folder::new();
    folder.put("a.txt", "one\ntwo\n", 500);
    folder.put(".hidden", "no\n", 500);
    folder.put("later.txt", "four\r\nfive", 1500);
    folder.put("inner/c.txt", "not looked into\n", 500);
    let mut source = started(FileSource::directory(folder.path()), None);
    assert_eq!(batch(&mut source, 1000), ["one", "two"]);
    assert_eq!(batch(&mut source, 2000), ["four", "five"]);
    assert_eq!(batch(&mut source, 3000), [""; 0]);
}

#[test]
fn k6_a_glob_of_directories_finds_the_files_in_them() {
    let folder = Folder::new();
    for n in 1..=10 {
        folder.put(&format!("dir-{n}/file"), format!("{n}\n"), 500);
    }
    let mut source = started(FileSource::glob(format!("{}/*/", folder.path().display())), None);
    let mut found = batch(&mut source, 1000);
    found.sort_by_key(|line| line.parse::<u32>().unwrap());
    assert_eq!(found, (1..=10).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn a_file_that_a_pattern_finds_in_two_ways_is_read_once() {
    let folder = Folder::new();
    folder.put("dir/file", "line\n", 500);
    let mut source = started(FileSource::glob(format!("{}/**/*", folder.path().display())), None);
    assert_eq!(batch(&mut source, 1000), ["line"]);
}

#[test]
fn k8_binary_records_of_batch_i_match_in_order() {
    let folder = Folder::new();
    let mut source = started(FileSource::directory(folder.path()).fixed_length(1), None);
    for i in 0..3_u8 {
        folder.put(&format!("f{i}"), (1..=5).map(|n| n + i).collect::<Vec<u8>>(), u64::from(i) * 1000 + 500);
        let expected: Vec<Vec<u8>> = (1..=5).map(|n| vec![n + i]).collect();
        assert_eq!(batch(&mut source, u64::from(i + 1) * 1000), expected);
    }
}

#[test]
fn a_short_last_binary_record_is_refused() {
    let folder = Folder::new();
    folder.put("f", [1, 2, 3, 4, 5], 500);
    let mut source = started(FileSource::directory(folder.path()).fixed_length(2), None);
    let plan = plan(&mut source, 1000);
    let error = collect(&mut source, &plan).unwrap_err();
    assert!(error.to_string().contains("the file ends with 1 bytes of a record of 2 bytes"), "{error}");
}

#[test]
fn a_user_filter_replaces_the_default() {
    let folder = Folder::new();
    folder.put("a.txt", "a\n", 500);
    folder.put("b.csv", "b\n", 500);
    let mut source =
        started(FileSource::directory(folder.path()).filter(|path| path.extension().is_some_and(|e| e == "csv")), None);
    assert_eq!(batch(&mut source, 1000), ["b"]);
}

#[test]
fn decoders_see_line_path_and_offset() {
    let folder = Folder::new();
    let path = folder.put("a", "x\nyy\n", 500).to_str().unwrap().to_owned();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let kept = Arc::clone(&seen);
    let source = FileSource::directory(folder.path()).decode(move |line| {
        kept.lock().unwrap_or_else(PoisonError::into_inner).push((
            line.topic().to_owned(),
            line.offset(),
            line.value().unwrap().to_vec(),
        ));
        Ok::<_, String>(line.value().unwrap().len())
    });
    let mut source = started(source, None);
    assert_eq!(batch(&mut source, 1000), [1, 2]);
    assert_eq!(*seen.lock().unwrap(), [(path.clone(), 0, b"x".to_vec()), (path, 2, b"yy".to_vec())]);
}

#[test]
fn json_lines() {
    let folder = Folder::new();
    folder.put("a", "{\"a\":1}\n{\"a\":2}\n", 500);
    let mut source =
        started(FileSource::directory(folder.path()).json::<std::collections::BTreeMap<String, u32>>(), None);
    assert_eq!(batch(&mut source, 1000).iter().map(|map| map["a"]).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn a_refused_line_stops_by_default_and_is_counted_or_seen_if_asked() {
    let folder = Folder::new();
    folder.put("a", b"good\nb\xFFd\ngood\n", 500);
    let source = || FileSource::directory(folder.path());

    let mut stopping = started(source(), None);
    let plan = plan(&mut stopping, 1000);
    let error = collect(&mut stopping, &plan).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Program);
    assert!(error.to_string().contains("a, line 2, byte 5: the record is malformed: not UTF-8"), "{error}");

    let mut skipping = started(source().skip_malformed(), None);
    let collected = read(&mut skipping, &plan);
    assert_eq!((collected.records, collected.skipped), (vec!["good".to_owned(), "good".to_owned()], 1));

    let collected = Collected::<String>::with_refused(&mut stopping, &plan).unwrap();
    assert_eq!(collected.refused[0].value.as_deref(), Some(&b"b\xFFd"[..]));
    assert_eq!(collected.records.len(), 2);
}

#[test]
fn a_line_beyond_the_limit_is_refused_and_not_held() {
    let folder = Folder::new();
    let long = "x".repeat(1 << 20);
    folder.put("a", format!("a\n{long}\nb\n{}\nc\n{long}", "y".repeat(101)), 500);
    let mut source = started(FileSource::directory(folder.path()).line_limit_bytes(100).skip_malformed(), None);
    let plan = plan(&mut source, 1000);
    let collected = read(&mut source, &plan);
    assert_eq!((collected.records, collected.skipped), (vec!["a".to_owned(), "b".to_owned(), "c".to_owned()], 3));
}

#[test]
fn h24_a_large_file_spreads_over_batches_by_whole_lines() {
    let folder = Folder::new();
    let lines: Vec<String> = (0..1000).map(|n| format!("line {n}")).collect();
    folder.put("large", lines.join("\n"), 500);
    folder.put("small", "small\n", 600);
    let mut source = started(FileSource::directory(folder.path()).batch_limit_bytes(2000).partition_bytes(500), None);
    let mut all = Vec::new();
    let mut batches = 0;
    while batches == 0 || source.backlog().has_pending {
        batches += 1;
        let plan = plan(&mut source, batches * 1000);
        assert!(source.read(&plan).unwrap().len() <= 5);
        all.extend(read(&mut source, &plan).records);
    }
    assert_eq!(batches, 5);
    assert_eq!(all.split_last(), Some((&"small".to_owned(), &lines[..])));
}

#[test]
fn the_limit_on_records_is_kept() {
    let folder = Folder::new();
    folder.put("a", "1\n2\n3\n", 500);
    folder.put("b", "4\n5", 600);
    let mut source = started(FileSource::directory(folder.path()), None);
    let mut batches = Vec::new();
    for time in 1..=4 {
        let plan = source.plan(&PlanRequest { max_records: Some(2), ..request(time * 1000) }).unwrap();
        batches.push(read(&mut source, &plan).records.concat());
    }
    assert_eq!(batches, ["12", "34", "5", ""]);
}

#[test]
fn h24_a_restart_reads_the_same_and_goes_on_behind_it() {
    let folder = Folder::new();
    let lines: Vec<String> = (0..500).map(|n| format!("{n}")).collect();
    folder.put("large", lines.join("\n") + "\n", 500);
    let limited = || FileSource::directory(folder.path()).batch_limit_bytes(300).partition_bytes(100);
    let mut all: Vec<String> = Vec::new();
    let mut positions = None;
    for time in 1.. {
        let mut first = started(limited(), positions.clone());
        let plan = plan(&mut first, time * 1000);
        let records = read(&mut first, &plan).records;
        let partitions = first.read(&plan).unwrap().iter().map(|partition| partition.records()).collect::<Vec<_>>();
        // Like after a crash: another process receives the plan.
        let mut second = started(limited().partition_bytes(7), positions);
        assert_eq!(read(&mut second, &plan).records, records);
        assert_eq!(
            second.read(&plan).unwrap().iter().map(|partition| partition.records()).collect::<Vec<_>>(),
            partitions
        );
        positions = Some(plan.positions);
        all.extend(records);
        if !first.backlog().has_pending {
            break;
        }
    }
    assert_eq!(all, lines);
}

#[test]
fn h24_a_planned_file_that_changed_or_went_is_an_error_that_names_it() {
    let folder = Folder::new();
    let path = folder.put("a", "one\ntwo\n", 500);
    let mut source = started(FileSource::directory(folder.path()).log_content_bytes(0), None);
    let plan = plan(&mut source, 1000);
    let wrong = |source: &mut FileSource| {
        let error = collect(source, &plan).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Restore);
        error.to_string()
    };

    folder.put("a", "one\ntwo\nthree\n", 500);
    assert_eq!(read(&mut source, &plan).records, ["one", "two"], "growth leaves the planned bytes");
    folder.put("a", "one\nTWO\n", 501);
    assert!(wrong(&mut source).contains(&format!("{} has changed", path.display())));
    fs::remove_file(&path).unwrap();
    assert!(wrong(&mut source).contains(&format!("{} has gone", path.display())));
    folder.put("a", "one\ntwo\n", 500);
    assert_eq!(read(&mut source, &plan).records, ["one", "two"]);
}

#[test]
fn the_log_keeps_the_content_of_small_files_within_its_limit() {
    let folder = Folder::new();
    folder.put("a", "one\ntwo\n", 500);
    folder.put("b", "three\n", 501);
    folder.put("c", "four\n", 502);
    let mut source = started(FileSource::directory(folder.path()).log_content_bytes(13), None);
    let plan = plan(&mut source, 1000);
    fs::write(folder.path().join("a"), "another").unwrap();
    fs::remove_file(folder.path().join("c")).unwrap();
    assert_eq!(read(&mut source, &plan).records, ["one", "two", "three", "four"]);
    fs::remove_file(folder.path().join("b")).unwrap();
    assert!(collect(&mut source, &plan).unwrap_err().to_string().contains("b has gone"), "it did not fit");
}

#[test]
fn existing_files_are_taken_unless_that_is_turned_off() {
    let folder = Folder::new();
    folder.put("old", "old\n", 100);
    let at_1000_s = |source| {
        started_with(source, None, |start| {
            start.clock = manual_clock();
            start.first_start = BatchTime::from_ms(1_000_000);
        })
    };
    assert_eq!(batch(&mut at_1000_s(FileSource::directory(folder.path()).existing_files(false)), 1_001_000), [""; 0]);
    assert_eq!(batch(&mut at_1000_s(FileSource::directory(folder.path())), 1_001_000), ["old"]);
}

#[test]
fn m2_planning_a_batch_again_changes_nothing() {
    let folder = Folder::new();
    folder.put("a", "one\n", 500);
    let mut source = started(FileSource::directory(folder.path()), None);
    let first = plan(&mut source, 1000);
    let second = plan(&mut source, 2000);
    folder.put("b", "two\n", 700);
    assert_eq!(plan(&mut source, 1000), first);
    assert_eq!(plan(&mut source, 2000), second);
    assert_eq!(batch(&mut source, 3000), ["two"]);
}

#[test]
fn new_files_are_taken_after_the_clock_was_set_back() {
    let hour = 3_600_000;
    let folder = Folder::new();
    let clock = Arc::new(SetBack(AtomicU64::new(0)));
    let files = FileSource::directory(folder.path());
    let mut source = started_with(files, None, |start| start.clock = clock.clone());
    for n in 1..=10 {
        let time = hour + n * 100_000;
        folder.put(&format!("old-{n}"), "old\n", time - 500);
        assert_eq!(batch(&mut source, time), ["old"]);
    }
    clock.0.store(hour, Ordering::SeqCst);
    folder.put("new", "new\n", 1_000_500);
    assert_eq!(batch(&mut source, hour + 1_001_000), ["new"]);
}

/// The system clock is this many milliseconds behind the engine's.
struct SetBack(AtomicU64);

impl Clock for SetBack {
    fn now_ms(&self) -> u64 {
        1 << 40
    }

    fn until(&self, _: u64) -> Option<Duration> {
        None
    }

    fn wall_ms(&self) -> u64 {
        self.now_ms() - self.0.load(Ordering::SeqCst)
    }
}

#[test]
fn a_directory_that_is_not_there_is_refused_at_start() {
    let folder = Folder::new();
    let path = folder.path().join("absent");
    let error = FileSource::directory(&path).start(crate::testing::start(None)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains(&path.display().to_string()), "{error}");
    FileSource::directory(folder.put("file", "", 500)).start(crate::testing::start(None)).unwrap();
    let refused = FileSource::glob("a/***").start(crate::testing::start(None));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Configuration);
}

#[test]
fn after_stop_receiving_plans_are_empty_and_keep_their_positions() {
    let folder = Folder::new();
    folder.put("a", "one\n", 500);
    let mut source = started(FileSource::directory(folder.path()), None);
    assert_eq!(batch(&mut source, 1000), ["one"]);
    source.stop_receiving(Duration::from_secs(10)).unwrap();
    folder.put("b", "two\n", 1500);
    let last = plan(&mut source, 2000);
    assert!(last.records == 0 && !source.backlog().has_pending);
    let mut next = started(FileSource::directory(folder.path()), Some(last.positions));
    assert_eq!(batch(&mut next, 3000), ["two"]);
}

#[test]
fn fed_records_pass_the_decoder() {
    let source = FileSource::directory("/nowhere").decode(|line| line.text().map(str::to_uppercase));
    let partition = source.feed(vec!["a".into(), "".into(), "b".into()]).unwrap();
    assert_eq!(Collected::of(&*partition).unwrap().records, ["A", "", "B"]);
}

#[test]
fn files_that_did_not_fit_show_how_far_the_source_is_behind() {
    let folder = Folder::new();
    let clock = manual_clock();
    clock.set_ms(10_000);
    folder.put("a", "one\n", 500);
    folder.put("b", "two\n", 600);
    let limited = FileSource::directory(folder.path()).batch_limit_bytes(4);
    let mut source = started_with(limited, None, |start| start.clock = clock);
    for (at_ms, line, waiting_ms) in [(1000, "one", 9_400), (2000, "two", 0)] {
        assert_eq!((batch(&mut source, at_ms), source.status().waiting_ms), (vec![line.to_owned()], waiting_ms));
    }
}
