//! What is stored about files: its size, its bytes, and the positions of earlier releases.

use super::super::baseline::Baseline;
use super::super::ledger::Ledger;
use super::super::legacy::Window;
use super::site::Site;
use super::*;
use millpond_connector::bytes::Writer;
use millpond_connector::files::MemoryFiles;

#[test]
fn plans_list_only_changes_and_deleted_files_are_forgotten() {
    let mut site = Site::directory();
    (0..300).for_each(|n| drop(site.append(&format!("f{n}"), "x\n")));
    site.tick();
    site.append("f7", "y\n");
    site.restart();
    assert_eq!((site.tick(), site.newest.positions.len()), ("y".into(), 3));
    let refused = Ledger::decode(&site.newest.positions, &site.root).unwrap_err();
    assert!(refused.to_string().contains("knew 300 files"), "{refused}");
    for (command, left) in [("rm f1??", 202), ("rm f*", 1)] {
        site.sh(command);
        assert_eq!(site.settle() + &site.after(60).unwrap(), "");
        assert_eq!((site.positions.as_ref().unwrap().len(), site.incidents()), (left, 0));
        site.restart();
    }
}

#[test]
fn the_bytes_are_those_of_the_page() {
    let store = MemoryFiles::new();
    store.put("a", "x\n", 1);
    let mtime_ns = store.list(&mut |_| false).unwrap()[0].mtime_ns;
    let planned = plan(&mut started(FileSource::store(store), None), 3000);
    let written = |fields: &[(u64, usize)]| -> Vec<u8> {
        fields.iter().flat_map(|(value, len)| value.to_le_bytes().into_iter().take(*len)).collect()
    };
    let cursor = |offset, lines, stage| written(&[(offset, 8), (lines, 8), (0, 1), (stage, 1), (0, 4)]);
    let (sum, hash) = (crc32fast::hash(b"x\n").into(), xxhash_rust::xxh3::xxh3_64(b"x\n"));

    let part = written(&[(3, 1), (1, 4), (1, 4), (1, 4), (b'a'.into(), 1), (0, 8), (2, 8), (0, 1), (1, 4)]);
    let piece = written(&[(2, 8), (1, 8), (hash, 8), (0, 4), (1, 4), (2, 4), (0x0a78, 2), (0, 4)]);
    assert_eq!(planned.read, [part, cursor(0, 0, 0), piece].concat());
    assert!((0..planned.read.len()).all(|len| plan::decode(&planned.read[..len]).is_err()));

    let head = written(&[(5, 1), (1, 8), (0, 8), (0, 8), (1, 1), (1, 4), (3000, 8), (0, 4)]);
    let file = written(&[(3, 1), (2, 8), (mtime_ns, 8), (2, 8), (mtime_ns, 8), (mtime_ns, 8), (1, 4), (mtime_ns, 8)]);
    let mark = written(&[(sum, 4), (sum, 4), (2, 4), (sum, 4), (0, 4), (1, 1), (0, 4)]);
    let positions: Vec<_> = planned.positions.into_iter().map(|one| (one.partition, one.position)).collect();
    assert_eq!(positions, [(".".into(), head), ("a".into(), [file, mark, cursor(2, 1, 1)].concat())]);
}

/// The positions of version 1 or 2 for files with their offsets, in a window that began at `low_ms`.
fn released(version: u8, root: &Path, low_ms: u64, files: &[(&str, u64)]) -> Vec<PartitionPosition> {
    let mut window = Writer::new();
    window.u8(version);
    window.u64(low_ms * 1_000_000);
    window.bytes(b"");
    window.list(&[site::ZERO_MS], |out, planned_ms| out.u64(*planned_ms));
    window.u32(0);
    if version == 2 {
        window.u64(site::ZERO_MS * 1_000_000);
        window.fixed(&[0; 8]);
    }
    let of_file = |(name, offset): &(&str, u64)| {
        let file = LocalFiles::directory(root).file(name.into()).unwrap();
        let values = [file.size, file.mtime_ns, *offset].into_iter().flat_map(u64::to_le_bytes);
        let partition = if version == 1 { root.join(name).display().to_string() } else { name.to_string() };
        PartitionPosition { partition, position: [version].into_iter().chain(values).collect() }
    };
    let window = PartitionPosition { partition: ".".into(), position: window.into_bytes() };
    [window].into_iter().chain(files.iter().map(of_file)).collect()
}

#[test]
fn the_files_of_an_earlier_release_are_judged_once_by_its_rule_and_then_followed() {
    for version in [1, 2] {
        let mut site = Site::before_first_batch(|root| FileSource::directory(root));
        site.sh("echo old > old; touch -d @5 old; seq 3 > begun; echo done > done; echo 7 > grown");
        site.positions = Some(released(version, &site.root, 10_000, &[("begun", 2), ("done", 5), ("grown", 2)]));
        site.sh("echo 8 >> grown; echo new > new");
        site.restart();
        assert_eq!(site.settle(), "2 3 8 new");
        site.sh("mv done moved; echo more >> old; echo late > late; touch -d @5 late");
        site.restart();
        assert_eq!((site.settle(), site.incidents()), ("late more".into(), 0));
    }
}

#[test]
fn the_rule_of_earlier_releases_takes_or_names_a_file_that_came_between_two_processes() {
    let moment = |seconds: u64| (seconds * 1_000_000_000, PathBuf::new());
    let baseline = Baseline { low: moment(440), newest: moment(499) };
    let window = Window { left: Some(moment(490)) };
    for (mtime, created, arrived, clock, was_read) in [
        (100, 100, 100, 502, Some(true)),
        (450, 450, 450, 502, Some(false)),
        (100, 501, 501, 502, Some(false)),
        (100, 100, 495, 502, Some(false)),
        (100, 100, 501, 502, None),
        (101, 101, 101, 102, None),
    ] {
        let [mtime_ns, created_ns, arrived_ns] = [mtime, created, arrived].map(|seconds| moment(seconds).0);
        let file = StoredFile { path: "a".into(), size: 1, mtime_ns, arrived_ns, created_ns: Some(created_ns), id: 1 };
        let clock = BatchTime::from_ms(clock * 1000);
        assert_eq!(window.was_read(&baseline, &file, clock, clock - Duration::from_secs(60)), was_read, "{file:?}");
    }
}

#[test]
fn a_raised_limit_does_not_turn_the_beginning_of_a_long_line_into_a_record() {
    let folder = Folder::new();
    folder.put("a", format!("a\n{}\nb\n", "x".repeat(1 << 20)), 500);
    let source = || FileSource::directory(folder.path()).skip_malformed();
    let planned = plan(&mut started(source().line_limit_bytes(100), None), 1000);
    assert_eq!(read(&mut started(source(), None), &planned).records, ["a", "b"]);
}

#[test]
fn a_first_plan_that_skips_files_is_not_made_again() {
    let folder = Folder::new();
    folder.put("a", "a\n", 0);
    for reads_existing in [false, true] {
        let first = plan(&mut started(FileSource::directory(folder.path()).existing_files(reads_existing), None), 1000);
        assert_eq!(FileSource::directory(folder.path()).can_plan_again(&first, true), reads_existing);
    }
}

#[test]
fn a_plan_of_version_2_is_read_as_plain_lines_if_its_file_is_the_same() {
    let folder = Folder::new();
    folder.put("a", "0\n\u{feff}1\r2\r\n\n4\n", 500);
    let mut bytes = Writer::new();
    bytes.fixed(&[2, 1, 0, 0, 0, 1, 0, 0, 0]);
    bytes.bytes(b"a");
    [13, 500_000_000, 2, 11, 2].into_iter().for_each(|value| bytes.u64(value));
    bytes.u32(0);
    let planned = Plan { read: bytes.into_bytes(), records: 2, ..Plan::default() };
    let source = || FileSource::directory(folder.path());
    assert_eq!(read(&mut started(source(), None), &planned).records, ["\u{feff}1\r2", ""]);
    folder.put("a", "0\n\u{feff}3\r2\r\n\n4\n", 600);
    let error = collect(&mut started(source(), None), &planned).unwrap_err();
    assert!(error.to_string().contains("a has changed"), "{error}");
    let mut accepting = started(source().on_lost_file(DataLoss::Skip), None);
    assert_eq!((collect(&mut accepting, &planned).unwrap().records, accepting.status().lost_records), (Vec::new(), 2));
}
