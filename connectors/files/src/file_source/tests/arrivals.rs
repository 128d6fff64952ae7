//! Files that arrive late or change, and files that arrive while the clocks differ.

use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Instant;

use super::*;
use crate::testing::PATIENCE;

/// The engine's clock is at 0 and the system clock is ahead, like after the machine was suspended.
struct Behind(AtomicU64);

impl Clock for Behind {
    fn now_ms(&self) -> u64 {
        0
    }

    fn until(&self, _: u64) -> Option<Duration> {
        None
    }

    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// Plans batches until one has records, then a hundred more. Returns all records, and the time of the last batch.
fn read_next(source: &mut FileSource, after_ms: u64) -> (Vec<String>, u64) {
    let (began, mut time, mut all) = (Instant::now(), after_ms, Vec::new());
    while all.is_empty() {
        assert!(began.elapsed() < PATIENCE, "nothing was read");
        time += 1;
        all = batch(source, time);
    }
    for _ in 0..100 {
        time += 1;
        all.extend(batch(source, time));
    }
    (all, time)
}

#[test]
fn a_file_that_is_moved_in_long_after_its_last_write_is_read_once() {
    let folder = Folder::new();
    let mut source = started(FileSource::directory(folder.path()), None);
    folder.put("first", "first\n", 499_000);
    assert_eq!(batch(&mut source, 500_000), ["first"]);
    folder.put("late", "late\n", 100_000);
    let (read, time) = read_next(&mut source, 501_000);
    assert_eq!(read, ["late"]);
    let last = plan(&mut source, time + 1);
    let mut next = started(FileSource::directory(folder.path()), Some(last.positions));
    assert_eq!(batch(&mut next, time + 2), [""; 0]);
}

#[test]
fn an_old_file_that_is_copied_in_while_the_service_is_down_is_read() {
    let folder = Folder::new();
    let before = folder.put("before", "before\n", 100_000);
    fs::metadata(before).unwrap().created().expect("set TMPDIR to a file system that records creation times");
    let mut source = started(FileSource::directory(folder.path()).existing_files(false), None);
    let last = plan(&mut source, 500_000);
    assert_eq!(last.records, 0, "older than the window at the first start");
    drop(source);
    folder.put("late", "late\n", 100_000);
    let mut next = started(FileSource::directory(folder.path()), Some(last.positions));
    assert_eq!(read_next(&mut next, 501_000).0, ["late"]);
}

#[test]
fn the_first_file_of_all_is_read_though_it_is_old_and_came_while_the_service_was_down() {
    let folder = Folder::new();
    let mut source = started(FileSource::directory(folder.path()), None);
    let last = plan(&mut source, 500_000);
    drop(source);
    let first = folder.put("first", "first\n", 100_000);
    fs::metadata(first).unwrap().created().expect("set TMPDIR to a file system that records creation times");
    let mut next = started(FileSource::directory(folder.path()), Some(last.positions));
    assert_eq!(read_next(&mut next, 501_000).0, ["first"]);
}

#[test]
fn k11_a_file_is_taken_iff_its_mtime_is_after_the_start_and_not_after_the_batch() {
    let folder = Folder::new();
    for (name, mtime_ms) in [("at-start", 100_000), ("after", 100_001), ("at-batch", 101_000), ("future", 101_001)] {
        folder.put(name, format!("{name}\n"), mtime_ms);
    }
    let mut positions = None;
    for (time_ms, names) in [(101_000, &["after", "at-batch"][..]), (102_000, &["future"]), (103_000, &[])] {
        let mut source = started_with(FileSource::directory(folder.path()).existing_files(false), positions, |start| {
            (start.clock, start.first_start) = (manual_clock(), BatchTime::from_ms(100_000));
        });
        assert_eq!(batch(&mut source, time_ms), names);
        positions = Some(plan(&mut source, time_ms).positions);
    }
}

#[test]
fn files_that_come_back_are_read_again_only_if_they_are_others() {
    let folder = Folder::new();
    let away = TempDir::new().unwrap();
    let mut source = started(FileSource::directory(folder.path()), None);
    for name in ["same", "other"] {
        folder.put(name, "one\n", 500);
    }
    assert_eq!(batch(&mut source, 1_000), ["one", "one"]);
    assert_eq!(batch(&mut source, 200_000), [""; 0]);
    for name in ["same", "other"] {
        fs::rename(folder.path().join(name), away.path().join(name)).unwrap();
    }
    assert_eq!(batch(&mut source, 201_000), [""; 0]);
    // A volume that is mounted again, and a file that is rewritten.
    fs::rename(away.path().join("same"), folder.path().join("same")).unwrap();
    folder.put("other", "two\n", 201_500);
    assert_eq!(batch(&mut source, 202_000), ["two"]);
}

#[test]
fn new_files_are_taken_at_once_where_the_system_s_clock_is_ahead_of_the_engine_s() {
    let folder = Folder::new();
    let clock = Arc::new(Behind(AtomicU64::new(3_600_000)));
    let mut source = started_with(FileSource::directory(folder.path()), None, |start| start.clock = clock.clone());
    folder.put("new", "new\n", 3_600_500);
    folder.put("later", "later\n", 3_601_500);
    assert_eq!(batch(&mut source, 1_000), ["new"]);
    assert_eq!(batch(&mut source, 2_000), ["later"]);
}

#[test]
fn the_same_directory_under_another_path_is_not_read_again() {
    let folder = Folder::new();
    let alias = TempDir::new().unwrap();
    let alias = alias.path().join("alias");
    std::os::unix::fs::symlink(folder.path(), &alias).unwrap();
    folder.put("a", "one\ntwo\n", 500);
    let limited = |path: &Path| FileSource::directory(path).batch_limit_bytes(4);
    let globbed = |path: &Path| FileSource::glob(format!("{}/*", path.display())).batch_limit_bytes(4);
    for source in [limited as fn(&Path) -> FileSource, globbed] {
        let mut first = started(source(folder.path()), None);
        let begun = plan(&mut first, 1000);
        assert_eq!(read(&mut first, &begun).records, ["one"]);
        let mut second = started(source(&alias), Some(begun.positions.clone()));
        assert_eq!(read(&mut second, &begun).records, ["one"], "a replay finds it there");
        let rest = plan(&mut second, 2000);
        assert_eq!(read(&mut second, &rest).records, ["two"]);
        let mut third = started(source(folder.path()), Some(rest.positions));
        assert_eq!(batch(&mut third, 3000), [""; 0]);
    }
}

#[test]
fn a_panic_in_the_filter_is_an_error_of_the_program_that_says_so() {
    let folder = Folder::new();
    folder.put("a", "one\n", 500);
    let mut source = started(FileSource::directory(folder.path()).filter(|_| panic!("my own words")), None);
    let error = source.plan(&request(1000)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Program);
    for part in ["filter", "my own words", &folder.path().join("a").display().to_string()] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[test]
fn the_filter_is_not_asked_about_a_file_for_every_batch() {
    let folder = Folder::new();
    (0..20).for_each(|n| drop(folder.put(&format!("f{n}"), "line\n", 500)));
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    let source =
        FileSource::directory(folder.path()).filter(move |_| count.fetch_add(1, Ordering::SeqCst) < usize::MAX);
    let mut source = started(source, None);
    assert_eq!(batch(&mut source, 1000).len(), 20);
    assert_eq!(batch(&mut source, 200_000), [""; 0]);
    let before = asked.load(Ordering::SeqCst);
    (201..301).for_each(|second| assert_eq!(batch(&mut source, second * 1000), [""; 0]));
    let after = asked.load(Ordering::SeqCst);
    assert!(after - before <= 200, "{} looks at 20 old files in 100 batches", after - before);
}

#[test]
fn a_directory_that_hangs_does_not_hold_up_the_engine() {
    let folder = Folder::new();
    folder.put("a", "one\n", 500);
    let (answer, answers) = channel::<()>();
    let (answers, gave_up) = (Mutex::new(answers), Arc::new(AtomicBool::new(false)));
    let hangs = gave_up.clone();
    let source = FileSource::directory(folder.path()).filter(move |_| {
        let answer = answers.lock().unwrap_or_else(PoisonError::into_inner).recv_timeout(PATIENCE);
        hangs.fetch_or(answer == Err(RecvTimeoutError::Timeout), Ordering::SeqCst);
        true
    });
    // With the system clock, like in a service.
    let mut source =
        started_with(source, None, |start| start.clock = Arc::new(millpond_connector::clock::SystemClock::new()));
    assert_eq!(batch(&mut source, 1000), [""; 0]);
    assert!(!gave_up.load(Ordering::SeqCst), "planning waited for the directory");
    drop(answer);
    assert_eq!(read_next(&mut source, 500_000).0, ["one"]);
}
