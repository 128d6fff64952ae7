//! Decodes the records that scans have counted.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use millpond_connector::error::{Error, Result};
use millpond_connector::source::{Chunks, Decode, MalformedRecord, RecordDetails, RecordRef, parsed_later};

use super::csv::{DecodeRow, Layout, ONLY_ROW, Repetition, Table};
use super::encoding::{ADVICE, Units};
use super::walk::Record;
use super::{Cursor, Format};

const SET_HEADER: &str = "Set `header_line` to the number of the header's line. If the file has no header, set `columns`, or turn `header` off";

/// Exactly the bytes that consecutive scans have consumed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Piece<'a> {
    pub(crate) format: &'a Format,
    pub(crate) path: &'a Path,
    pub(crate) from: &'a Cursor,
    pub(crate) bytes: &'a [u8],
}

/// Decodes pieces, with one dynamic call per piece instead of per record.
pub(crate) trait DecodePiece<T>: Send + Sync {
    /// Yields the records that the scans have counted. Their number differs only if the program has changed the framing
    /// or the place of the header since, so another number is no sign of a changed file.
    fn decode_piece(&self, piece: Piece<'_>, out: &mut Chunks<'_, T>) -> Result<()>;
}

impl<D: Decode> DecodePiece<D::Item> for D {
    fn decode_piece(&self, piece: Piece<'_>, out: &mut Chunks<'_, D::Item>) -> Result<()> {
        let (path, legacy) = (piece.path.to_string_lossy(), out.legacy().clone());
        piece.format.for_each(piece.from, piece.bytes, |record, cursor| {
            let text = match piece.text(&record, cursor) {
                Ok(text) => text,
                Err(reason) => return out.reject(|| piece.malformed(&record, record.bytes, reason)),
            };
            if !out.admits(|| piece.malformed(&record, &text, String::new())) {
                return Ok(());
            }
            match self.decode(&record.for_decoder(&path, &text).with_legacy(&legacy)) {
                Ok(item) => out.push(item),
                Err(reason) => out.failed(reason, |reason| {
                    let is_text = record.line.is_some() && cursor.units == Units::Bytes;
                    let advice = (is_text && str::from_utf8(&text).is_err()).then(|| format!(". {ADVICE}"));
                    piece.malformed(&record, &text, format!("{reason}{}", advice.unwrap_or_default()))
                }),
            }
        })?;
        Ok(())
    }
}

/// Decodes pieces of CSV.
pub(crate) struct Rows<D> {
    pub(super) layout: Arc<Layout>,
    pub(super) decoder: D,
}

impl<D: DecodeRow> DecodePiece<D::Item> for Rows<D> {
    fn decode_piece(&self, piece: Piece<'_>, out: &mut Chunks<'_, D::Item>) -> Result<()> {
        let (path, legacy, mut table) = (piece.path.to_string_lossy(), out.legacy().clone(), None);
        let stop = |what: &str| if legacy.is_committed { Ok(()) } else { Err(piece.refuse(what)) };
        let passed = piece.format.for_each(piece.from, piece.bytes, |record, cursor| {
            let further_lines = cursor.lines.saturating_sub(record.line.unwrap_or_default());
            let text = match piece.text(&record, cursor) {
                Ok(text) => text,
                Err(reason) if reason == ONLY_ROW => return stop(&reason),
                Err(reason) => {
                    piece.lose(record.line, &reason, further_lines);
                    return out.reject(|| piece.malformed(&record, record.bytes, reason));
                }
            };
            let (header, encoding) = (cursor.header.as_deref(), piece.format.encoding);
            let table = table.get_or_insert_with(|| Table::new(&self.layout, header, encoding, cursor.units, &legacy));
            match table.as_ref().ok().and_then(|table| table.repetition(&text)) {
                Some(Repetition::SameOrder) => return Ok(()),
                Some(Repetition::OtherOrder) => stop(&format!(
                    "line {} is a second header, with the columns in another order. Divide the file there",
                    record.line.unwrap_or_default()
                ))?,
                None => {}
            }
            if !out.admits(|| piece.malformed(&record, &text, String::new())) {
                return Ok(());
            }
            let row = table.as_mut().map_err(|why| why.clone()).and_then(|it| it.row(&text));
            if let Err(reason) = &row {
                piece.lose(record.line, reason, further_lines);
            }
            let decoded = self.decoder.decode_row(row, &record.for_decoder(&path, &text).with_legacy(&legacy));
            if let Some(lack) = table.as_mut().ok().and_then(|table| table.lack.take()) {
                stop(&lack)?;
            }
            match decoded {
                Ok(item) => out.push(item),
                Err(reason) => out.reject(|| piece.malformed(&record, &text, reason)),
            }
        })?;
        piece.lose(Some(piece.from.lines + 1), "a closing quote is missing further up", passed.lines);
        passed.guess.map_or(Ok(()), |what| stop(&format!("{what}. {SET_HEADER}")))
    }
}

impl Piece<'_> {
    /// Returns an error that stops even a source that skips malformed records. A correction of the file or of a setting mends it,
    /// so it counts as malformed input.
    #[cold]
    fn refuse(&self, what: &str) -> Error {
        let path = self.path.to_string_lossy();
        parsed_later::note_malformed(&path, 1);
        Error::configuration(format!("in {path}, {what}"))
    }

    /// Reports the lines that a malformed row has after its first one. Each of them may have been a row.
    fn lose(&self, line: Option<u64>, reason: &str, lines: u64) {
        if lines > 0 {
            let origin = format!("{}, line {}", self.path.display(), line.unwrap_or_default());
            parsed_later::note_malformed(&origin, lines);
            parsed_later::note_skipped(&origin, reason, lines);
        }
    }

    #[inline]
    fn text<'r>(&self, record: &Record<'r>, cursor: &Cursor) -> Result<Cow<'r, [u8]>, String> {
        match (&record.fault, record.line) {
            (Some(fault), _) => Err(fault.clone()),
            (None, Some(_)) => self.format.encoding.convert(cursor.units, record.bytes),
            (None, None) => Ok(Cow::Borrowed(record.bytes)),
        }
    }

    fn malformed(&self, record: &Record<'_>, value: &[u8], reason: String) -> MalformedRecord {
        let line = record.line.map(|line| format!(", line {line}")).unwrap_or_default();
        let origin = format!("{}{line}, byte {}", self.path.display(), record.offset);
        MalformedRecord { origin, reason, key: None, value: Some(value.to_vec()), headers: Vec::new() }
    }
}

impl Record<'_> {
    #[inline]
    fn for_decoder<'r>(&'r self, path: &'r str, text: &'r [u8]) -> RecordRef<'r> {
        RecordRef::new(path, 0, self.offset as i64, Some(text)).with_details(self)
    }
}

impl RecordDetails for Record<'_> {
    fn line(&self) -> Option<u64> {
        self.line
    }
}
