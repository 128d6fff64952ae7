//! Files as people save them, each with its right records.

#[cfg(all(feature = "gzip", feature = "zstd"))]
mod compressed;
mod exports;
mod rows;
mod sources;
mod splits;

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::path::Path;

use millpond_connector::source::{Chunks, Json, OnMalformed, Utf8};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::testing::Collected;

/// The records, and the origin and reason of each malformed one.
type Outcome<T> = (Vec<T>, Vec<String>);

fn decoded<T>(format: &Format, decoder: &dyn DecodePiece<T>, from: &Cursor, bytes: &[u8]) -> Outcome<T> {
    let mut out = Collected::new(true);
    let mut chunks = Chunks::new(&mut out, OnMalformed::Stop);
    decoder.decode_piece(Piece { format, path: Path::new("a"), from, bytes }, &mut chunks).unwrap();
    chunks.finish().unwrap();
    (out.records, out.refused.iter().map(|record| format!("{}: {}", record.origin, record.reason)).collect())
}

fn read<T>(format: &Format, decoder: &dyn DecodePiece<T>, file: &[u8]) -> Outcome<T> {
    let (mut cursor, outcome) = (Cursor::default(), decoded(format, decoder, &Cursor::default(), file));
    assert_eq!(format.scan(&mut cursor, file, true, u64::MAX), (outcome.0.len() + outcome.1.len()) as u64);
    assert_eq!(cursor.offset, file.len() as u64);
    outcome
}

fn lines(encoding: &str, file: &[u8]) -> Outcome<String> {
    read(&Format { encoding: encoding.parse().unwrap(), ..Format::lines() }, &Utf8, file)
}

fn json_format(shape: Outline) -> Format {
    let mut format = Format::lines();
    format.expect_json_of(shape);
    format
}

fn values<T: DeserializeOwned + Send + 'static>(file: impl AsRef<[u8]>) -> Outcome<T> {
    read(&json_format(Asked::by::<T>().outline), &Json::default(), file.as_ref())
}

#[track_caller]
fn good<T>((records, malformed): Outcome<T>) -> Vec<T> {
    assert_eq!(malformed, [""; 0]);
    records
}

/// Returns the records next to the only malformed one.
#[track_caller]
fn but_one<T>((records, malformed): Outcome<T>, words: &str) -> Vec<T> {
    assert!(malformed.len() == 1 && malformed[0].contains(words), "{malformed:?}");
    records
}

/// Returns a text in each encoding that needs no setting.
fn encoded(text: &str) -> Vec<Vec<u8>> {
    let all = |text: &str| {
        let wide = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        [text.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)]
    };
    [text.into()].into_iter().chain(all(&format!("\u{feff}{text}"))).collect()
}

/// Like `encoded`, with each line end.
fn saved(text: &str) -> Vec<Vec<u8>> {
    ["\n", "\r\n", "\r"].iter().flat_map(|end| encoded(&text.replace('\n', end))).collect()
}

#[test]
fn text_has_the_same_lines_in_every_encoding_and_with_every_line_end() {
    // In UTF-16, two of these characters contain the bytes of line ends.
    for file in [saved("tea\n\n上不🫖\n"), saved("tea\n\n上不🫖")].concat() {
        assert_eq!(good(lines("utf-8", &file)), ["tea", "", "上不🫖"]);
    }
    assert_eq!(good(lines("utf-8", b"a\rb\r\nc\n")), ["a\rb", "c"]);
    assert_eq!(good(lines("binary", b"a\0b\0\rc\r\nd")), ["a\0b\0\rc", "d"]);
}

#[test]
fn a_long_line_of_zeros_is_malformed_and_a_hole_before_a_line_is_not() {
    let zeros = vec![0; Format::lines().limit_bytes() + 1];
    assert_eq!(but_one(lines("utf-8", &[&zeros[..], b"\ntea\n"].concat()), "longer than the limit"), ["tea"]);
    assert_eq!(good(lines("utf-8", &[&zeros[..], b"tea\n"].concat())), ["tea"]);
}

#[test]
fn another_encoding_is_named_and_its_setting_reads_it() {
    let file = b"th\xc3\xa9\ncaf\xe9 \x80\x9f\n";
    but_one(lines("utf-8", file), "a, line 2, byte 5: not UTF-8");
    but_one(lines("utf-8", file), "set `encoding`");
    assert_eq!(good(lines("latin-1", file)), ["thÃ©", "café €Ÿ"]);
    assert_eq!(good(lines("latin-1", "\u{feff}thé".as_bytes())), ["thé"]);
    assert_eq!(but_one(lines("utf-8", b"\xff\xfea\0\n\0b"), "line 2, byte 6: not UTF-16"), ["a"]);
    assert_eq!(good(lines("Shift_JIS", b"\x95\x5c\n")), ["表"]);
    assert!("ebcdic".parse::<Encoding>().unwrap_err().message().contains("`ebcdic` is not known"));
}

#[test]
fn utf_16_without_a_mark_needs_its_setting() {
    for (name, file) in [("utf-16le", b"a\0b\0\n\0"), ("UTF_16_BE", b"\0a\0b\0\n")] {
        assert!(but_one(lines("utf-8", file), "Set `encoding` to utf-16le or utf-16be").is_empty());
        assert_eq!(good(lines(name, file)), ["ab"]);
    }
}

#[test]
fn the_names_of_python_and_of_browsers_are_known() {
    for name in ["cp1252", "windows_1252", "Windows1252", "latin_1", "ISO-8859-1", "iso8859_1"] {
        assert_eq!(name.parse().ok(), Some(Encoding::WINDOWS_1252), "{name}");
    }
    for name in ["utf8", "UTF-8", "utf-8-sig", "ascii"] {
        assert_eq!(name.parse().ok(), Some(Encoding::UTF_8), "{name}");
    }
}

#[test]
fn json_is_read_from_lines_indented_values_and_arrays() {
    let [one, two] = [json!({"a": [{"b": "}\"\\"}]}), json!({"a": 2})];
    let both = json!([one, two]);
    let forms = [
        format!("{one}\n\n  \n{two}\n\n"),
        format!("{one:#}\n{two:#}"),
        format!("{both:#}\n"),
        format!("{both:#}").replace(' ', ""),
        format!("[{one},\n {two}]"),
    ];
    for file in forms.iter().flat_map(|form| saved(form)) {
        assert_eq!(json!(good(values::<Value>(&file))), both);
        assert_eq!(json!(good(values::<BTreeMap<String, Value>>(&file))), both);
    }
    assert_eq!(json!(good(values::<BTreeMap<String, Value>>(both.to_string()))), both);
    assert_eq!(good(values::<u8>("[1, 2]\n[]\n[3]")), [1, 2, 3]);
    assert_eq!(good(values::<(u8, u8)>("[\n [1, 2],\n [3, 4]\n]")), [(1, 2), (3, 4)]);
}

#[test]
fn an_array_in_one_line_stays_a_record_of_a_type_that_can_hold_it() {
    assert_eq!(good(values::<(u8, u8)>("[1,2]\n[3,4]\n")), [(1, 2), (3, 4)]);
    assert_eq!(good(values::<Value>("[{}]\n[]")), [json!([{}]), json!([])]);
    assert_eq!(good(values::<Vec<Value>>("[{},{}]")), [[json!({}), json!({})]]);
}

#[test]
fn broken_json_does_not_swallow_the_next_record() {
    for broken in ["{", "{\"a\":", "{\"a\":[", "{\"a\":\"x,", "{\n \"a\": 1", "oops", &"[".repeat(10_000)] {
        let outcome = values::<Value>(format!("{{\n}}\n{broken}\n{{\"a\":2}}\n"));
        assert_eq!(but_one(outcome, "a, line 3, byte 4: "), [json!({}), json!({"a": 2})]);
    }
}

#[test]
fn the_rest_of_a_record_that_was_taken_is_passed_over() {
    let fixed = Format { framing: Framing::FixedLength(3), ..Format::lines() };
    for (format, first, more, continues) in [
        (Format::lines(), "jam,12", "50\nrye\n", true),
        (Format::lines(), "jam,12", "\r\nrye\n", false),
        (Format::lines(), "jam,12\r", "\nrye\n", false),
        (json_format(Outline::Any), "{\n \"a\":", "\n 1\n}\nrye\n", true),
        (fixed, "ja", "mrye", true),
    ] {
        let mut cursor = Cursor::default();
        assert_eq!(format.scan(&mut cursor, first.as_bytes(), true, 9), 1);
        assert_eq!(cursor.continues_taken_record(more.as_bytes()), continues, "{first}");
        assert_eq!(good(decoded(&format, &Utf8, &cursor, more.as_bytes())), ["rye"]);
    }
}
