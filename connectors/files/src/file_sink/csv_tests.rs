//! What sinks of CSV and text change in a text, and that the CSV source reads what the sink writes.

use millpond_connector::sink::{Encode, Records};
use serde::{Deserialize, Serialize};

use crate::file_records::FileRecords;
use crate::{Csv, CsvCells, CsvOptions, FileFormat};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Size {
    Small,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    #[serde(skip_serializing_if = "Option::is_none")]
    cents: Option<i64>,
    note: String,
    weight: f64,
    is_paid: bool,
    size: Size,
}

#[test]
fn the_source_of_a_type_reads_what_the_sink_wrote_for_it() {
    let orders = [(None, "007", 1e-9), (Some(i64::MIN), "=a,\"b\";\r\n\tü ", -1.125), (Some(0), "", 0.1 + 0.2)];
    let orders = orders.map(|(cents, note, weight)| Order {
        cents,
        note: note.into(),
        weight,
        is_paid: true,
        size: Size::Small,
    });
    let (mut records, file) = (Records::new(), tempfile::NamedTempFile::new().unwrap());
    orders.iter().for_each(|order| CsvCells.encode(order, &mut records).unwrap());
    // After semicolons, 1.125 could be a whole number.
    let with_point = || Csv::new().decimal_mark(crate::DecimalMark::Point);
    for (separator, csv) in [(b',', Csv::new()), (b';', with_point()), (b'\t', Csv::new())] {
        let (mut format, mut text) =
            (FileFormat::csv(CsvOptions { separator, is_exact: true, columns: Vec::new() }), Vec::new());
        format.admit(&records).unwrap();
        records.iter().for_each(|record| format.append(record, text.is_empty(), &mut text).unwrap());
        std::fs::write(&file, text).unwrap();
        assert_eq!(FileRecords::<Order>::csv(file.path(), csv).unwrap().next_chunk(10).unwrap().unwrap(), orders);
    }
}

#[test]
fn formulas_get_an_apostrophe_and_phone_numbers_do_not() {
    for (cell, guarded) in [
        ("+4917012345678", "+4917012345678"),
        ("+49 170 1234", "+49 170 1234"),
        ("home;+49 170", "home;+49 170"),
        ("-1.5", "-1.5"),
        ("+1+1", "'+1+1"),
        ("+49 A1", "'+49 A1"),
        ("a;=1+1;", "\"a;'=1+1;\""),
    ] {
        for (is_exact, expected) in [(false, guarded), (true, cell)] {
            let mut row = Vec::new();
            crate::export_csv_row(&[Some(cell.into())], is_exact, &mut row);
            assert_eq!(String::from_utf8(row).unwrap(), format!("{expected}\n"));
        }
    }
}

#[test]
fn a_text_sink_keeps_each_record_in_its_line_unless_it_is_exact() {
    let mut records = Records::new();
    records.push(None, Some(b"1\t\\\n2"));
    records.push(Some(b"a\tb"), Some(b"c\r"));
    for (mut sink, expected) in [
        (crate::FileSink::text("out"), "1\t\\\\n2\na\\tb\tc\\r\n"),
        (crate::FileSink::text("out").escape(), "1\\t\\\\\\n2\na\\tb\tc\\r\n"),
        (crate::FileSink::text("out").exact(), "1\t\\\n2\na\tb\tc\r\n"),
    ] {
        let mut text = Vec::new();
        records.iter().for_each(|record| sink.format.append(record, false, &mut text).unwrap());
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }
}
