//! Scans and decodes random files in random parts.

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::source::{DecodeWith, RecordRef};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const PARTS: [&str; 22] = [
    "\n", "\n", "\n", "\r", "\r\n", "a", "B", "1", " ", ",", ";", "\"", "\\", "{", "}", "[", "]", ":", "上", "a,b\n",
    "{\n", "[\n",
];

#[derive(serde::Deserialize)]
struct Pair {
    #[serde(rename = "a")]
    _a: String,
    #[serde(rename = "b")]
    _b: String,
}

fn format_of(kind: usize) -> Format {
    let mut format = Format::lines();
    match kind {
        0 => {}
        1 => format.encoding = Encoding::BINARY,
        2 => format.framing = Framing::FixedLength(3),
        3 => drop(format.expect_csv(Csv::new(), Typed::<Pair>(PhantomData))),
        4 => drop(format.expect_csv(Csv::new(), Typed::<Value>(PhantomData))),
        5 => drop(format.expect_csv(Csv::new().header_line(2), Typed::<Value>(PhantomData))),
        6 => drop(format.expect_csv(Csv::new().columns(["a", "b"]), Typed::<Pair>(PhantomData))),
        11 => format.splits_at_lone_returns = true,
        _ => format.expect_json_of([Outline::Object, Outline::Scalar, Outline::List, Outline::Any][kind - 7]),
    }
    format
}

fn stored(cursor: &Cursor) -> Cursor {
    let mut writer = Writer::new();
    cursor.write(&mut writer);
    Cursor::read(&mut Reader::new("a cursor", writer.as_bytes())).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn records_do_not_depend_on_where_a_file_is_split(
        parts in prop::collection::vec(prop::sample::select(&PARTS[..]), 0..30),
        steps in prop::collection::vec((0..9_usize, 1..4_u64), 0..30),
        kind in 0..12_usize,
        encoding in prop::sample::select(&[0, 0, 1, 2, 3][..]),
        limit in prop::sample::select(&[8, 1000][..]),
    ) {
        let (file, mut format) = (&encoded(&parts.concat())[encoding], format_of(kind));
        format.set_limit_bytes(limit);
        let decoder = DecodeWith::new(|record: &RecordRef<'_>| Ok::<_, String>((record.line(), record.to_owned())));
        let (mut cursor, mut visible, mut all) = (Cursor::default(), 0, Outcome::default());
        for (more, max_records) in steps.into_iter().chain([(file.len() + 1, u64::MAX)]) {
            visible += more;
            let from = stored(&cursor);
            prop_assert_eq!(&from, &cursor);
            let bytes = &file[from.offset as usize..visible.min(file.len())];
            let count = format.scan(&mut cursor, bytes, visible > file.len(), max_records);
            let (records, malformed) = decoded(&format, &decoder, &from, &file[from.offset as usize..cursor.offset as usize]);
            prop_assert!(count <= max_records);
            prop_assert_eq!(count as usize, records.len() + malformed.len());
            all.0.extend(records);
            all.1.extend(malformed);
        }
        prop_assert_eq!(all, read(&format, &decoder, file));
    }
}

#[test]
fn a_scan_advances_in_whatever_exceeds_the_limit() {
    for (kind, byte) in (0..12).flat_map(|kind| b"a\"[".map(|byte| (kind, byte))) {
        let (mut format, mut cursor) = (format_of(kind), Cursor::default());
        format.set_limit_bytes(100);
        assert_eq!(format.scan(&mut cursor, &vec![byte; 101 + (64 << 10)], false, 1), 1);
        assert!(cursor.offset > 0);
    }
}
