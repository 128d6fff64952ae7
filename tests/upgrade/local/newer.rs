//! Data of a later version is called newer. It is not called damaged, skipped, truncated or replaced with older data.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::inspect::{InspectedSource, committed_to_files, inspect, savepoint, verify};
use millpond::sink::Cursor;
use millpond::source::{PartitionPosition, Plan};
use millpond::{BatchContext, Datum, ErrorKind, Result, seconds};
use millpond_connector::log::{BatchPlan, Block, LogEntry, SourcePlan};
use millpond_state::{LocalSnapshotStore, Manifest, Snapshot};
use millpond_upgrade::{Ending, Scenario};
use millpond_wal::fs::DiskFileSystem;
use millpond_wal::{Log, LogOptions};

use crate::connectors::{CONNECTORS, builder, commit_until};
use crate::stored::{entries, manifest, manifest_path};

const NEWER: u8 = 99;

fn pond() -> &'static Path {
    Path::new("pond")
}

#[track_caller]
fn assert_newer<T>(result: Result<T>) {
    let Err(error) = result else { panic!("it was accepted") };
    let message = error.to_string();
    assert!(message.contains("newer") && !message.contains("damaged"), "{message}");
    assert_eq!(error.kind(), ErrorKind::Configuration, "{message}");
}

/// Runs a check in a process whose working directory has the stopped fixture of all local connectors.
fn in_fixture(check: impl Fn()) {
    let scenario =
        Scenario { program: &|_| check(), resume: &|fixture| fixture.run(Ending::Stopped, &[]), ..CONNECTORS };
    scenario.test(Ending::Stopped);
}

/// Makes a change, and checks that two starts are refused: the second one shows that the first has removed nothing.
fn refuses(change: impl Fn()) {
    in_fixture(|| {
        let next = inspect(pond()).expect("it is intact").planned + seconds(1);
        change();
        assert_newer(commit_until(builder().truncate_corrupt_log(), next));
        assert_newer(commit_until(builder(), next));
    });
}

/// Like [`refuses`], for the formats that `inspect` and `verify` read too.
fn all_refuse(change: impl Fn()) {
    refuses(|| {
        change();
        assert_newer(inspect(pond()));
        assert_newer(verify(pond()));
    });
}

fn edit(path: impl AsRef<Path>, change: impl Fn(&mut [u8])) {
    let mut bytes = fs::read(&path).expect("a file");
    change(&mut bytes);
    fs::write(path, bytes).expect("it is written");
}

/// Raises the version in bytes that end with their CRC-32.
fn raise(bytes: &mut [u8], at: usize) {
    bytes[at] = NEWER;
    let (body, checksum) = bytes.split_at_mut(bytes.len() - 4);
    checksum.copy_from_slice(&crc32fast::hash(body).to_le_bytes());
}

fn edit_manifest(change: impl Fn(&mut Manifest)) {
    let mut newest = manifest(pond());
    change(&mut newest);
    fs::write(manifest_path(pond()), newest.encode().expect("it is encoded")).expect("it is written");
}

/// Changes a byte in the engine's section, counted from the last place that has `found`.
fn raise_in_section(found: &[u8], at: usize) {
    edit_manifest(|manifest| {
        let start = manifest.meta.windows(found.len()).rposition(|bytes| bytes == found).expect("it is there");
        manifest.meta[start + at] = NEWER;
    });
}

fn raise_position(source: &str, at: usize) {
    let sources = inspect(pond()).expect("it is intact").sources;
    raise_in_section(&sources.iter().find(|found| found.name == source).expect("a source").at_snapshot[0].bytes, at);
}

fn append(kind: u8, payload: &[u8]) {
    let log = Log::open(Arc::new(DiskFileSystem), &pond().join("log"), LogOptions::default(), &mut |_| Ok(()));
    log.and_then(|log| log.append(kind, payload).and_then(|_| log.close())).expect("it is logged");
}

/// Logs a block of the socket, which skips malformed records.
fn append_block(payload: &[u8]) {
    let block =
        LogEntry::Block(Block { source: "socket".into(), records: 1, position: Vec::new(), payload: payload.into() });
    append(block.kind(), &block.encode());
}

/// Plans the next batch, in a newer format for one source.
fn append_plan(newer: &str) {
    let plan_of = |source: InspectedSource| {
        let positions = source.at_planned.into_iter();
        let positions = positions.map(|at| PartitionPosition { partition: at.partition, position: at.bytes }).collect();
        let (read, records) = if source.name == newer { (vec![NEWER], 1) } else { (Vec::new(), 0) };
        SourcePlan {
            source: source.name,
            plan: Plan { read, records, positions, blocks: Vec::new(), watermark_ms: None },
        }
    };
    let sources: Vec<_> = inspect(pond()).expect("it is intact").sources.into_iter().map(plan_of).collect();
    let next = cursor().batch + seconds(1);
    let plan = BatchPlan { first: next, last: next, sources, ..BatchPlan::default() };
    let plan = LogEntry::Plan(BatchPlan { chain: plan.chain_from(cursor().plans), ..plan });
    append(plan.kind(), &plan.encode());
}

fn cursor() -> Cursor {
    committed_to_files(Path::new("text")).expect("it is intact").expect("a cursor")
}

macro_rules! tests {
    ($($name:ident: $check:expr;)*) => {
        $(#[test]
        fn $name() {
            $check;
        })*
    };
}

tests! {
    a_segment_is_refused: all_refuse(|| edit(&entries(&pond().join("log"))[0], |bytes| bytes[8] = NEWER));
    a_kind_of_entry_is_refused: all_refuse(|| append(NEWER, b"entry"));
    a_folder_of_checkpoints_is_refused: all_refuse(|| edit("pond/checkpoints/FORMAT", |text| text[19] = b'9'));
    a_manifest_is_refused: all_refuse(|| edit(manifest_path(pond()), |bytes| raise(bytes, 8)));
    a_section_of_the_engine_is_refused: all_refuse(|| edit_manifest(|manifest| manifest.meta[0] = NEWER));
    a_flag_of_a_sink_is_refused: all_refuse(|| raise_in_section(b"\x04\0\0\0text", 16));
    a_shape_is_refused: refuses(|| edit_manifest(|manifest| manifest.operators[0].schema.tracer = NEWER.into()));
    a_cursor_file_is_refused: refuses(|| edit("text/_millpond/cursor", |bytes| raise(bytes, 4)));
    a_position_of_files_is_refused: refuses(|| raise_position("directory", 0));
    a_position_of_a_queue_is_refused: refuses(|| raise_position("queue", 0));
    a_position_of_a_partition_is_refused: refuses(|| raise_position("log", 0));
    a_kind_of_position_is_refused: refuses(|| raise_position("log", 1));
    a_plan_of_files_is_refused: refuses(|| append_plan("directory"));
    a_plan_of_a_queue_is_refused: refuses(|| append_plan("queue"));
    a_plan_of_partitions_is_refused: refuses(|| append_plan("log"));
    a_plan_of_a_receiver_is_refused: refuses(|| append_plan("receiver"));
    a_block_is_refused: refuses(|| append_block(&[NEWER, 3, 1, 0, 0, 0, 32]));
    a_codec_of_a_block_is_refused: refuses(|| append_block(&[2, NEWER, 1, 0, 0, 0, 32]));
    a_part_of_a_record_is_refused: refuses(|| append_block(&[2, 3, 1, 0, 0, 0, 128]));
    a_tag_of_a_datum_is_refused: assert_newer(Datum::from_bytes(&[0xbf]).reader().token());
}

#[test]
fn a_cursor_is_newer_only_if_its_checksum_fits() {
    in_fixture(|| {
        let mut bytes = cursor().encode();
        bytes[4] = NEWER;
        assert_eq!(Cursor::decode(&bytes).expect_err("damage").kind(), ErrorKind::Restore);
        bytes.extend([0; 8]);
        raise(&mut bytes, 4);
        assert_newer(Cursor::decode(&bytes));

        edit("text/_millpond/cursor", |bytes| bytes[4] = NEWER);
        assert_eq!(committed_to_files(Path::new("text")).expect_err("damage").kind(), ErrorKind::Restore);
    });
}

#[test]
fn an_older_checkpoint_is_not_taken_for_the_newest_full_one() {
    in_fixture(|| {
        edit(manifest_path(pond()), |bytes| raise(bytes, 8));
        let store = LocalSnapshotStore::open_read_only(&pond().join("checkpoints")).expect("checkpoints");
        assert_newer(Snapshot::newest_full(Arc::new(store)).map_err(Into::into));
    });
}

#[test]
fn a_savepoint_is_refused() {
    in_fixture(|| {
        let saved = savepoint(pond(), Path::new("savepoint")).expect("a savepoint");
        edit("savepoint/SAVEPOINT", |text| text[19] = b'9');
        fs::remove_dir_all(pond()).expect("it is removed");
        assert_newer(commit_until(builder().from_savepoint("savepoint"), saved.batch));
    });
}

#[test]
fn an_object_file_is_refused() {
    in_fixture(|| {
        let batch = &entries(Path::new("objects"))[0];
        edit(batch.join("part-00000"), |bytes| raise(&mut bytes[..24], 8));
        assert_newer(BatchContext::new().object_file::<String>(batch).and_then(|rdd| rdd.collect()));
    });
}
