//! The content of text and CSV files that a sink writes.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

use millpond::sink::{CsvCells, Cursor, Encode, EncodedSink, FileSink, Records, Sink, SinkStart};
use millpond::{BatchTime, Result};
use rust_decimal::Decimal;
use serde::Serialize;

use crate::support::{Bench, queue_of, source};

/// Returns the files of a batch in which each record is the output of a task.
fn files<T, M, E: Encode<T, M> + Clone>(
    sink: impl FnOnce(PathBuf) -> FileSink<E>,
    records: &[T],
) -> Result<Vec<String>> {
    let (place, batch) = (tempfile::tempdir().unwrap(), BatchTime::from_ms(1));
    let (mut sink, encoder) = sink(place.path().into()).into_parts();
    let start = SinkStart {
        name: "out".into(),
        application: "files".into(),
        deployment: [1; 16],
        run: [2; 16],
        epoch: 0,
        remembered: Vec::new(),
        directory: PathBuf::new(),
        shared: Default::default(),
        buffer_bytes: 1 << 20,
    };
    sink.read_cursor(&start)?;
    sink.fence(&start)?;
    sink.begin(batch, &[])?;
    for record in records {
        let mut encoded = Records::new();
        encoder.encode(record, &mut encoded)?;
        sink.write(batch, encoded)?;
    }
    sink.prepare(&Cursor { deployment: [1; 16], run: [2; 16], batch, plans: 0, digest: 0, records: 0 })?;
    sink.commit()?;
    Ok(contents(&place.path().join("batch-0000000000001")))
}

fn contents(directory: &Path) -> Vec<String> {
    let mut paths: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
}

fn csv<T: Serialize>(columns: &[&str], records: &[T]) -> Result<Vec<String>> {
    files(|path| FileSink::csv(path).columns(columns.iter().copied()), records)
}

#[derive(Serialize)]
struct Order {
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<&'static str>,
    cents: i64,
}

const PLAIN: Order = Order { note: None, cents: 1 };
const NOTED: Order = Order { note: Some("a,\"b\"\nc"), cents: 2 };

#[test]
fn text_is_escaped_unless_it_is_exact() {
    let records = [("tea\t9\r\njam\\", 1)];
    assert_eq!(files(|path| FileSink::text(path).exact(), &records).unwrap(), ["tea\t9\r\njam\\\t1\n"]);
    assert_eq!(files(FileSink::text, &records).unwrap(), ["tea\\t9\\r\\njam\\\t1\n"]);
    assert_eq!(files(|path| FileSink::text(path).escape(), &records).unwrap(), ["tea\\t9\\r\\njam\\\\\t1\n"]);
}

#[test]
fn saved_text_has_one_line_for_each_record() {
    let (bench, place) = (Bench::new(), tempfile::tempdir().unwrap());
    let running = bench.start(|graph| {
        let poem = |name| graph.source(name, source(&queue_of(vec![vec!["a\tb\r\nc\\".to_owned()]])).partitions(1));
        poem("plain-poem").save_as_text_files(place.path().join("plain-poem"));
        poem("escaped-poem").save_as_escaped_text_files(place.path().join("escaped-poem"));
        Ok(())
    });
    bench.tick(&running);
    for (name, text) in [("plain-poem", "a\tb\\r\\nc\\\n"), ("escaped-poem", "a\\tb\\r\\nc\\\\\n")] {
        assert_eq!(fs::read_to_string(place.path().join(format!("{name}-1000/part-00000"))).unwrap(), text);
    }
}

#[test]
fn csv_guards_formulas_but_not_numbers() {
    let texts = ["=1+1", "+49", "-2+3", "@a", " =a", "\ta", "a=b", "", "=\""];
    assert_eq!(csv(&["=x"], &texts).unwrap(), ["'=x\n'=1+1\n+49\n'-2+3\n'@a\n' =a\n'\ta\na=b\n\"\"\n\"'=\"\"\"\n"]);
    assert_eq!(
        csv(&[], &[(-5, -1e-9, Decimal::new(-150, 2), f64::NAN)]).unwrap(),
        ["_1,_2,_3,_4\n-5,-1e-9,-1.50,NaN\n"]
    );
    let exact = files(|path| FileSink::csv(path).exact().separator(b';'), &[("=1,5", "a;b")]);
    assert_eq!(exact.unwrap(), ["_1;_2\n=1,5;\"a;b\"\n"]);
}

#[test]
fn csv_values_stay_in_their_columns() {
    #[derive(Serialize)]
    struct Flat {
        #[serde(flatten)]
        order: Order,
        #[serde(flatten)]
        more: HashMap<char, Vec<u8>>,
    }
    let quoted = "\"a,\"\"b\"\"\nc\"";
    assert_eq!(csv(&[], &[PLAIN, NOTED]).unwrap(), [format!("note,cents\n,1\n{quoted},2\n")]);
    let flat = [(PLAIN, "y"), (NOTED, "zx"), (PLAIN, "z")]
        .map(|(order, keys)| Flat { order, more: keys.chars().map(|key| (key, vec![7])).collect() });
    assert_eq!(
        csv(&[], &flat).unwrap(),
        ["cents,y\n1,[7]\n".into(), format!("cents,y,note,x,z\n2,,{quoted},[7],[7]\n1,,,,[7]\n")]
    );
    assert_eq!(csv(&["y", "note", "cents"], &flat[..1]).unwrap(), ["y,note,cents\n[7],,1\n"]);
    let joined = [("a", (7, None)), ("b", (8, Some(PLAIN)))];
    assert_eq!(csv(&["key", "n", "note", "cents"], &joined).unwrap(), ["key,n,note,cents\na,7,,\nb,8,,1\n"]);
    assert_eq!(csv(&[], &[(None, 3), (Some((1, 2)), 3)]).unwrap(), ["_1,_2\n,3\n", "_1,_2,_1_1,_1_2\n,3,1,2\n"]);
}

#[test]
fn csv_refuses_a_value_without_a_certain_column() {
    for (outcome, reason) in [
        (csv(&["note"], &[PLAIN]), "the field \"cents\""),
        (csv(&["a", "b", "c"], &[(None::<(u8, u8)>, 3)]), "has 2 cells"),
        (csv(&["a", "b", "c"], &[(BTreeMap::<u8, u8>::new(), 3)]), "has 2 cells"),
        (csv(&["a"], &[(1, 2)]), "has 2 cells"),
        (csv(&[], &[(PLAIN, PLAIN)]), "the same CSV column"),
        (csv(&[], &[vec![0; 1001]]), "more than 1000"),
        (csv(&["a", "a"], &[(1, 2)]), "twice"),
        (files(|path| FileSink::csv(path).separator(b'"'), &[1]), "separator"),
    ] {
        let error = outcome.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn each_csv_part_has_a_header() {
    let parts = files(|path| FileSink::csv(path).part_limit_bytes(1), &["x".repeat(1 << 20), "y".into()]).unwrap();
    assert_eq!(parts.iter().map(|part| &part[..7]).collect::<Vec<_>>(), ["value\nx", "value\ny"]);
}

#[test]
fn csv_does_not_depend_on_the_order_of_hashes() {
    let rows = || {
        let (mut out, set) = (Records::new(), || (0..20).collect::<std::collections::HashSet<u8>>());
        CsvCells.encode(&(0..20).map(|key| (key, set())).collect::<HashMap<u8, _>>(), &mut out).unwrap();
        CsvCells.encode(&set(), &mut out).unwrap();
        out.encode()
    };
    assert_eq!(rows(), rows());
}
