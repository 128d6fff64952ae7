//! Tests the sink on a real directory.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use tempfile::TempDir;

use super::*;
use millpond_connector::sink::Shared;

fn start() -> SinkStart {
    SinkStart {
        name: "out".into(),
        application: "tests".into(),
        deployment: [1; 16],
        run: [2; 16],
        epoch: 0,
        remembered: Vec::new(),
        directory: "unused".into(),
        shared: Arc::new(Shared::default()),
        buffer_bytes: 32 << 20,
    }
}

fn cursor(batch: u64) -> Cursor {
    Cursor { deployment: [1; 16], run: [2; 16], batch: BatchTime::from_ms(batch), plans: 1, digest: 2, records: 3 }
}

fn records(lines: &[&str]) -> Records {
    let mut records = Records::new();
    lines.iter().for_each(|line| records.push(None, Some(line.as_bytes())));
    records
}

/// Starts a sink, and returns it with the cursor it found.
fn open(directory: &Path) -> (FileSink, Option<BatchTime>) {
    let mut sink = FileSink::text(directory);
    let peeked = sink.read_cursor(&start()).unwrap();
    let fenced = sink.fence(&start()).unwrap();
    assert_eq!(peeked, fenced);
    (sink, fenced.map(|cursor| cursor.batch))
}

fn prepare(sink: &mut FileSink, batch: u64, lines: &[&str]) {
    sink.begin(BatchTime::from_ms(batch), &[]).unwrap();
    sink.write(BatchTime::from_ms(batch), records(lines)).unwrap();
    sink.prepare(&cursor(batch)).unwrap();
}

/// What a reader sees: names that do not begin with `_` or `.`, with the content of their parts.
fn visible(directory: &Path) -> BTreeMap<String, String> {
    let list = |path: &Path| {
        let mut names: Vec<_> = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect();
        names.retain(|path| !path.file_name().unwrap().to_str().unwrap().starts_with(['_', '.']));
        names.sort();
        names
    };
    let name = |path: &Path| path.file_name().unwrap().to_str().unwrap().to_owned();
    list(directory)
        .iter()
        .map(|batch| (name(batch), list(batch).iter().map(|part| fs::read_to_string(part).unwrap()).collect()))
        .collect()
}

fn batches<'a>(expected: impl IntoIterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, String> {
    expected.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

#[test]
fn h23_a_batch_appears_complete_at_its_commit() {
    let directory = TempDir::new().unwrap();
    let (mut sink, found) = open(directory.path());
    assert_eq!(found, None);
    sink.begin(BatchTime::from_ms(1000), &[]).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&["a", "b"])).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&[])).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&["c"])).unwrap();
    assert_eq!(visible(directory.path()), batches([]));
    sink.prepare(&cursor(1000)).unwrap();
    assert_eq!(visible(directory.path()), batches([]));
    sink.commit().unwrap();
    assert_eq!(visible(directory.path()), batches([("batch-0000000001000", "a\nb\nc\n")]));
    sink.close();
    assert_eq!(open(directory.path()).1, Some(BatchTime::from_ms(1000)));
}

#[test]
fn h23_an_empty_batch_moves_the_cursor_and_makes_no_directory() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    sink.begin(BatchTime::from_ms(1000), &[]).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&[])).unwrap();
    sink.prepare(&cursor(1000)).unwrap();
    sink.commit().unwrap();
    assert_eq!(visible(directory.path()), batches([]));
    drop(sink);
    assert_eq!(open(directory.path()).1, Some(BatchTime::from_ms(1000)));
}

#[test]
fn i13_a_batch_written_but_not_committed_leaves_one_complete_directory_after_the_replay() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    prepare(&mut sink, 1000, &["a"]);
    sink.commit().unwrap();
    prepare(&mut sink, 2000, &["b", "from the first try"]);
    drop(sink); // Like SIGKILL: nothing is cleaned up.

    let (mut sink, found) = open(directory.path());
    assert_eq!(found, Some(BatchTime::from_ms(1000)));
    prepare(&mut sink, 2000, &["b"]);
    sink.commit().unwrap();
    drop(sink);
    assert_eq!(visible(directory.path()), batches([("batch-0000000001000", "a\n"), ("batch-0000000002000", "b\n")]));
    let own: Vec<_> =
        fs::read_dir(directory.path().join(OWN)).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(own.len(), 2, "only lock and cursor: {own:?}");
}

#[test]
fn h23_recovery_finishes_a_rename_that_the_commit_promised() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    prepare(&mut sink, 1000, &["a"]);
    // The process dies between the commit and the rename.
    cursor_file::commit(&sink.own()).unwrap();
    drop(sink);
    assert_eq!(visible(directory.path()), batches([]));
    let (mut sink, found) = open(directory.path());
    assert_eq!(found, Some(BatchTime::from_ms(1000)));
    assert_eq!(visible(directory.path()), batches([("batch-0000000001000", "a\n")]));
    prepare(&mut sink, 2000, &["b"]);
    sink.commit().unwrap();
    assert_eq!(visible(directory.path()).len(), 2);
}

#[test]
fn batches_of_one_commit_have_a_directory_each_also_if_recovery_finishes_it() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    sink.begin(BatchTime::from_ms(3000), &[]).unwrap();
    for (batch, line) in [(1000, "a"), (1000, "b"), (3000, "c"), (4000, "d")] {
        sink.write(BatchTime::from_ms(batch), records(&[line])).unwrap();
    }
    sink.prepare(&cursor(4000)).unwrap();
    assert_eq!(visible(directory.path()), batches([]));
    // The process dies after the commit and the first rename.
    cursor_file::commit(&sink.own()).unwrap();
    let first = "batch-0000000001000";
    fs::rename(sink.own().join(first), directory.path().join(first)).unwrap();
    drop(sink);
    let (mut sink, found) = open(directory.path());
    assert_eq!(found, Some(BatchTime::from_ms(4000)));
    let expected = batches([(first, "a\nb\n"), ("batch-0000000003000", "c\n"), ("batch-0000000004000", "d\n")]);
    assert_eq!(visible(directory.path()), expected);

    sink.begin(BatchTime::from_ms(5000), &[]).unwrap();
    sink.write(BatchTime::from_ms(6000), records(&["e"])).unwrap();
    assert!(sink.write(BatchTime::from_ms(5000), records(&["late"])).is_err(), "batches come in order");
    sink.abort().unwrap();
    assert_eq!(visible(directory.path()), expected);
    assert_eq!(fs::read_dir(sink.own()).unwrap().count(), 2, "only lock and cursor");
}

#[test]
fn h23_a_reader_that_moves_directories_away_does_not_set_the_cursor_back() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    prepare(&mut sink, 1000, &["a"]);
    sink.commit().unwrap();
    fs::remove_dir_all(directory.path().join("batch-0000000001000")).unwrap();
    drop(sink);
    assert_eq!(open(directory.path()).1, Some(BatchTime::from_ms(1000)));
    assert_eq!(visible(directory.path()), batches([]));
}

#[test]
fn an_aborted_batch_leaves_nothing_whatever_it_had_reached() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    sink.abort().unwrap();
    sink.begin(BatchTime::from_ms(1000), &[]).unwrap();
    sink.abort().unwrap();
    sink.begin(BatchTime::from_ms(1000), &[]).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&["a"])).unwrap();
    sink.abort().unwrap();
    prepare(&mut sink, 1000, &["a"]);
    sink.abort().unwrap();
    assert_eq!(fs::read_dir(sink.own()).unwrap().count(), 1, "the lock");
    assert_eq!(sink.fence(&start()).unwrap(), None);
    prepare(&mut sink, 1000, &["b"]);
    sink.commit().unwrap();
    assert_eq!(visible(directory.path()), batches([("batch-0000000001000", "b\n")]));
}

#[test]
fn large_output_is_divided_into_parts() {
    let directory = TempDir::new().unwrap();
    let mut sink = FileSink::text(directory.path()).part_limit_bytes(1 << 20);
    sink.fence(&start()).unwrap();
    let line = "x".repeat(999);
    sink.begin(BatchTime::from_ms(1000), &[]).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&vec![line.as_str(); 3000])).unwrap();
    sink.prepare(&cursor(1000)).unwrap();
    sink.commit().unwrap();
    let batch = directory.path().join("batch-0000000001000");
    assert_eq!(fs::read_dir(batch).unwrap().count(), 3);
    assert_eq!(visible(directory.path())["batch-0000000001000"].len(), 3_000_000);
}

#[test]
fn text_has_keys_and_json_has_not() {
    let mut output = Records::new();
    output.push(Some(b"k"), Some(b"1"));
    output.push(Some(b"gone"), None);
    for (is_text, text) in [(true, "k\t1\ngone\t\n"), (false, "1\n\n")] {
        let directory = TempDir::new().unwrap();
        let mut sink: Box<dyn Sink> = match is_text {
            true => Box::new(FileSink::text(directory.path())),
            false => Box::new(FileSink::json(directory.path())),
        };
        sink.fence(&start()).unwrap();
        sink.begin(BatchTime::from_ms(1), &[]).unwrap();
        sink.write(BatchTime::from_ms(1), output.clone()).unwrap();
        sink.prepare(&cursor(1)).unwrap();
        sink.commit().unwrap();
        assert_eq!(visible(directory.path())["batch-0000000000001"], text);
    }
}

#[test]
fn a_second_owner_of_the_directory_is_refused_and_may_look() {
    let directory = TempDir::new().unwrap();
    let (mut first, _) = open(directory.path());
    prepare(&mut first, 1000, &["a"]);
    first.commit().unwrap();
    prepare(&mut first, 2000, &["b"]);

    let mut second = FileSink::text(directory.path());
    assert_eq!(second.read_cursor(&start()).unwrap(), Some(cursor(1000)));
    let error = second.fence(&start()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains(&format!("process {}", std::process::id())), "{error}");
    first.commit().unwrap();
    assert_eq!(visible(directory.path()).len(), 2);
}

#[test]
fn a_damaged_cursor_is_refused_with_its_path() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    prepare(&mut sink, 1000, &["a"]);
    sink.commit().unwrap();
    drop(sink);
    fs::write(directory.path().join("_millpond/cursor"), b"MPFSgarbage").unwrap();
    let error = FileSink::text(directory.path()).read_cursor(&start()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert!(error.to_string().contains("_millpond/cursor"), "{error}");
}

#[test]
fn a_directory_of_somebody_else_under_the_batchs_name_is_never_touched() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    fs::create_dir(directory.path().join("batch-0000000001000")).unwrap();
    sink.begin(BatchTime::from_ms(1000), &[]).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&["a"])).unwrap();
    let error = sink.prepare(&cursor(1000)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert!(error.to_string().contains("batch-0000000001000"), "{error}");
    sink.abort().unwrap();
    assert_eq!(visible(directory.path()), batches([("batch-0000000001000", "")]));
}

#[test]
fn paths_that_cannot_be_written_are_named() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let error = FileSink::text(&file).read_cursor(&start()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains(&file.display().to_string()), "{error}");
    for inner in [file.clone(), file.join("inner")] {
        let error = FileSink::text(&inner).fence(&start()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Configuration, "{error}");
    }

    let locked = directory.path().join("locked");
    fs::create_dir(&locked).unwrap();
    fs::set_permissions(&locked, fs::Permissions::from_mode(0o500)).unwrap();
    if fs::write(locked.join("probe"), "").is_err() {
        // Root can write anywhere.
        let error = FileSink::text(&locked).fence(&start()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Configuration);
    }
}

#[test]
fn h20_a_failed_write_says_what_and_the_batch_can_be_written_again() {
    let directory = TempDir::new().unwrap();
    let (mut sink, _) = open(directory.path());
    sink.begin(BatchTime::from_ms(1000), &[]).unwrap();
    sink.write(BatchTime::from_ms(1000), records(&["a"])).unwrap();
    // A directory in place of the part file simulates a failing disk.
    let part = sink.own().join("batch-0000000001000/part-00000");
    fs::create_dir(&part).unwrap();
    let error = sink.prepare(&cursor(1000)).unwrap_err();
    assert!(error.to_string().contains(&part.display().to_string()), "{error}");
    assert_eq!(sink.commit().unwrap_err().kind(), ErrorKind::Program);
    sink.abort().unwrap();
    prepare(&mut sink, 1000, &["a"]);
    sink.commit().unwrap();
    assert_eq!(visible(directory.path()), batches([("batch-0000000001000", "a\n")]));
}

#[test]
fn a_full_disk_is_told_from_a_missing_right() {
    let error = |kind: io::ErrorKind| failed("write to", Path::new("/out/part"), kind.into());
    assert_eq!(error(io::ErrorKind::StorageFull).kind(), ErrorKind::Retry);
    assert_eq!(error(io::ErrorKind::PermissionDenied).kind(), ErrorKind::Configuration);
    assert_eq!(error(io::ErrorKind::ReadOnlyFilesystem).kind(), ErrorKind::Configuration);
    assert!(error(io::ErrorKind::StorageFull).to_string().contains("/out/part"));
}

#[test]
fn output_inside_of_an_applications_directory_is_refused_at_once() {
    let pond = TempDir::new().unwrap();
    fs::write(pond.path().join("LOCK"), "").unwrap();
    fs::create_dir(pond.path().join("checkpoints")).unwrap();
    for directory in [pond.path().join("out"), pond.path().join("a/b"), pond.path().to_owned()] {
        let error = FileSink::text(&directory).read_cursor(&start()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Configuration);
        assert!(error.to_string().contains(pond.path().to_str().unwrap()), "{error}");
        assert!(!pond.path().join("out").exists());
    }
}

/// The start of a sink that has committed to `directory` before.
fn start_after(directory: &Path) -> SinkStart {
    SinkStart { remembered: FileSink::text(directory).remember(), ..start() }
}

#[test]
fn a_sink_in_the_place_of_one_that_uploads_is_not_told_to_take_its_cursor() {
    let place = TempDir::new().unwrap();
    let directory = place.path().join("sink-out");
    let start = SinkStart { directory: directory.clone(), ..start_after(&directory) };
    let error = FileSink::text(place.path().join("new")).read_cursor(&start).unwrap_err();
    assert!(error.to_string().contains("give the new sink another name"), "{error}");
}

#[test]
fn an_output_directory_that_moved_without_its_cursor_is_told_with_both_paths_and_the_way() {
    let place = TempDir::new().unwrap();
    let (old, new) = (place.path().join("old"), place.path().join("new"));
    let (mut sink, _) = open(&old);
    prepare(&mut sink, 1000, &["a"]);
    sink.commit().unwrap();
    sink.close();
    let start = start_after(&old);
    let error = FileSink::text(&new).read_cursor(&start).unwrap_err();
    let text = error.to_string();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert!(text.contains(old.to_str().unwrap()) && text.contains(new.to_str().unwrap()), "{text}");
    assert!(text.contains("copy") && text.contains("_millpond"), "{text}");
    // The advice in the message works.
    fs::create_dir_all(new.join(OWN)).unwrap();
    fs::copy(old.join(OWN).join("cursor"), new.join(OWN).join("cursor")).unwrap();
    let mut moved = FileSink::text(&new);
    assert_eq!(moved.read_cursor(&start).unwrap(), Some(cursor(1000)));
    assert_eq!(moved.fence(&start).unwrap(), Some(cursor(1000)));
    prepare(&mut moved, 2000, &["b"]);
    moved.commit().unwrap();
    assert_eq!(visible(&new), batches([("batch-0000000002000", "b\n")]));
}

#[test]
fn a_volume_that_is_not_mounted_is_left_alone() {
    let place = TempDir::new().unwrap();
    let start = start_after(place.path());
    let error = FileSink::text(place.path()).read_cursor(&start).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert!(error.to_string().contains("has no cursor") && error.to_string().contains("mount"), "{error}");
    assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0, "nothing is made under the mount point");
}

fn rolling(directory: &Path) -> FileSink {
    let mut sink = FileSink::text(directory).roll_interval(std::time::Duration::from_secs(3)).roll_limit_bytes(20);
    sink.fence(&start()).unwrap();
    sink
}

#[test]
fn a_directory_rolls_at_its_age_at_its_size_and_at_a_stop() {
    let directory = TempDir::new().unwrap();
    let mut sink = rolling(directory.path());
    let steps: [(&[&str], _); 6] =
        [(&["a"], 0), (&["b"], 0), (&[], 0), (&[], 1), (&["more than twenty bytes"], 2), (&["c"], 2)];
    for ((lines, shown), second) in steps.into_iter().zip(1..) {
        prepare(&mut sink, 1000 * second, lines);
        sink.commit().unwrap();
        assert_eq!(visible(directory.path()).len(), shown);
    }
    sink.close();
    assert_eq!(Vec::from_iter(visible(directory.path()).into_values()), ["a\nb\n", "more than twenty bytes\n", "c\n"]);
}

#[test]
fn after_a_kill_or_an_abort_a_rolling_directory_has_only_what_was_committed() {
    for (aborts, part_limit_bytes) in [(false, 1), (false, 100), (true, 100)] {
        let directory = TempDir::new().unwrap();
        let mut sink = rolling(directory.path()).part_limit_bytes(part_limit_bytes);
        prepare(&mut sink, 1000, &["a"]);
        sink.commit().unwrap();
        prepare(&mut sink, 2000, &["b"]);
        if aborts {
            sink.abort().unwrap();
        }
        drop(sink);
        let stored = fs::read(directory.path().join("_millpond/cursor")).unwrap();
        let open_directory = [0xe8, 3, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0];
        assert!(stored.starts_with(b"MPFS\x03") && stored[..stored.len() - 4].ends_with(&open_directory));
        assert_eq!(open(directory.path()).1, Some(BatchTime::from_ms(1000)));
        assert_eq!(visible(directory.path()), batches([("batch-0000000001000", "a\n")]));
    }
}
