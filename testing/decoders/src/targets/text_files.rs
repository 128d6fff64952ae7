//! Files of lines, CSV and JSON, as a part of the target `tables`.

use std::marker::PhantomData;
use std::path::Path;

use millpond_connector::Result;
use millpond_connector::source::{Chunks, Json, MalformedRecord, OnMalformed, SourceOutput, Utf8};
use serde::Deserialize;
use serde_json::Value;

use crate::check::within;
use crate::formats::{Csv, Cursor, DecodePiece, Format, Piece, Quotes, Typed};

#[derive(Deserialize)]
struct Row {
    a: Option<i64>,
    b: Option<f64>,
    c: Option<bool>,
    d: Option<chrono::NaiveDate>,
    e: Option<chrono::NaiveDateTime>,
    f: Option<String>,
}

pub(super) fn run(input: &[u8]) {
    let Some((&[kind, limit, step], file)) = input.split_first_chunk() else { return };
    let (mut format, step) = (Format::lines(), 1 + usize::from(step) + file.len() / 16);
    format.set_limit_bytes(8 + 4 * usize::from(limit));
    let is_set = |bit: u8| (kind / 5) >> bit & 1 == 1;
    let mut csv = Csv::new().header(!is_set(0)).short_rows(is_set(1));
    if is_set(2) {
        csv = csv.quotes(if is_set(3) { Quotes::None } else { Quotes::Backslash });
    }
    if is_set(4) {
        csv = csv.missing_values(["NA"]).date_format("%d.%m.%y").date_format("%m/%d/%Y %H:%M %z").date_format("%s");
    }
    match kind % 5 {
        0 => read(&Utf8, &format, file, step),
        1 => read(&format.expect_csv(csv, Typed::<Row>(PhantomData)), &format, file, step),
        2 => read(&format.expect_csv(csv, Typed::<Value>(PhantomData)), &format, file, step),
        3 => {
            format.expect_json::<Row>();
            read::<Row>(&Json::default(), &format, file, step);
        }
        _ => {
            format.expect_json::<Value>();
            read::<Value>(&Json::default(), &format, file, step);
        }
    }
}

/// Reads a file that grows by `step` bytes at a time. Each piece must have the records that its scan has counted.
fn read<T>(decoder: &dyn DecodePiece<T>, format: &Format, file: &[u8], step: usize) {
    let mut cursor = Cursor::default();
    for visible in (step..file.len()).step_by(step).chain([file.len()]) {
        let (from, mut decoded) = (cursor.clone(), Count(0));
        let scanned = format.scan(&mut cursor, &file[from.offset as usize..visible], visible == file.len(), u64::MAX);
        let bytes = &file[from.offset as usize..cursor.offset as usize];
        // Each row has its own copy of the header's names.
        let accepted = within((1 << 20) + (32 << 10) * bytes.len(), bytes, |bytes| {
            let mut chunks = Chunks::new(&mut decoded, OnMalformed::Stop);
            decoder.decode_piece(Piece { format, path: Path::new("a"), from: &from, bytes }, &mut chunks)?;
            chunks.finish()
        });
        // A doubtful header stops the source, which then commits nothing of the piece.
        let is_counted = if accepted.is_some() { decoded.0 == scanned } else { decoded.0 <= scanned };
        assert!(is_counted, "{} of {scanned} in the piece from {from:?} to {cursor:?}", decoded.0);
    }
    assert_eq!(cursor.offset, file.len() as u64);
}

/// The number of records, including malformed ones.
struct Count(u64);

impl<T> SourceOutput<T> for Count {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        self.0 += chunk.len() as u64;
        Ok(())
    }

    fn wants_malformed(&self) -> bool {
        true
    }

    fn malformed(&mut self, _: MalformedRecord) -> Result<()> {
        self.0 += 1;
        Ok(())
    }

    fn skipped(&mut self, _: u64, _: &str) {}
}
