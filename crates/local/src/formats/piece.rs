//! Decodes the records that scans have counted.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::error::Result;
use millpond_connector::source::{Chunks, Decode, MalformedRecord, RecordDetails, RecordRef, parsed_later};

use super::csv::{DecodeRow, Layout, Table};
use super::encoding::{ADVICE, Units};
use super::walk::Record;
use super::{Cursor, Format, Framing};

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
        let path = piece.path.to_string_lossy();
        let (mut is_after_cr, mut splits, mut has_line_feed) = (false, 0, false);
        piece.format.for_each(piece.from, piece.bytes, |record, cursor| {
            splits += u64::from(std::mem::replace(&mut is_after_cr, cursor.is_after_cr));
            has_line_feed |= !cursor.is_after_cr && cursor.rest.is_none();
            let text = match piece.text(&record, cursor) {
                Ok(text) => text,
                Err(reason) => return out.reject(|| piece.malformed(&record, record.bytes, reason)),
            };
            if !out.admits(|| piece.malformed(&record, &text, String::new())) {
                return Ok(());
            }
            match self.decode(&record.for_decoder(&path, &text)) {
                Ok(item) => out.push(item),
                Err(reason) => out.failed(reason, |reason| {
                    let is_text = record.line.is_some() && cursor.units == Units::Bytes;
                    let advice = (is_text && str::from_utf8(&text).is_err()).then(|| format!(". {ADVICE}"));
                    piece.malformed(&record, &text, format!("{reason}{}", advice.unwrap_or_default()))
                }),
            }
        })?;
        if splits > 0 && has_line_feed && matches!(piece.format.framing, Framing::Lines { .. }) {
            let detail = format!("a lone CR splits a line of {path}, whose other lines end with LF");
            Doubts::here().note(Doubt::LONE_CARRIAGE_RETURN, splits, detail);
        }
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
        let (path, mut table, mut is_checked) = (piece.path.to_string_lossy(), None, false);
        let passed = piece.format.for_each(piece.from, piece.bytes, |record, cursor| {
            let further_lines = cursor.lines.saturating_sub(record.line.unwrap_or_default());
            let text = match piece.text(&record, cursor) {
                Ok(text) => text,
                Err(reason) => {
                    piece.lose(record.line, &reason, further_lines);
                    return out.reject(|| piece.malformed(&record, record.bytes, reason));
                }
            };
            if !out.admits(|| piece.malformed(&record, &text, String::new())) {
                return Ok(());
            }
            let new = || Table::new(&self.layout, cursor.header.as_deref(), piece.format.encoding, cursor.units);
            let table = table.get_or_insert_with(new);
            if let Some((doubt, what)) =
                table.as_ref().ok().and_then(|table| table.doubt(&text, further_lines > 0 || cursor.is_cut))
            {
                piece.raise(Doubts::here(), doubt, &format!("line {} {what}", record.line.unwrap_or_default()))?;
            }
            let row = table.as_mut().map_err(|why| why.clone()).and_then(|it| it.row(&text));
            if let Err(reason) = &row {
                piece.lose(record.line, reason, further_lines);
            }
            let decoded = self.decoder.decode_row(row, &record.for_decoder(&path, &text));
            if let Some(lack) = table.as_mut().ok().and_then(|table| table.lack.take()) {
                piece.raise(Doubts::here(), Doubt::MISSING_COLUMN, &lack)?;
            }
            match decoded {
                Ok(item) => {
                    if let Ok(table) = table
                        && table.is_total(&text)
                        && table.row(&text).is_ok_and(|row| self.decoder.is_record(row))
                    {
                        let what = format!("line {} may be a row of totals", record.line.unwrap_or_default());
                        piece.raise(Doubts::here(), Doubt::TOTAL_ROW, &what)?;
                    }
                    if let Ok(table) = table
                        && !std::mem::replace(&mut is_checked, true)
                    {
                        for (field, what) in table.unfilled(|field| self.decoder.may_default(field)) {
                            piece.raise(Doubts::here().part(field), Doubt::UNFILLED_FIELD, &what)?;
                        }
                    }
                    out.push(item)
                }
                Err(reason) => out.reject(|| piece.malformed(&record, &text, reason)),
            }
        })?;
        piece.lose(Some(piece.from.lines + 1), "a closing quote is missing further up", passed.lines);
        Doubts::here().note(Doubt::REPEATED_HEADER, passed.repeated_headers, format_args!("{path} repeats its header"));
        passed.doubt.map_or(Ok(()), |what| piece.raise(Doubts::here(), Doubt::DOUBTFUL_HEADER, &what))
    }
}

impl Piece<'_> {
    /// A refusal counts as malformed input, which a correction of the file or of a setting can mend.
    #[cold]
    fn raise(&self, doubts: Doubts, doubt: Doubt, what: &str) -> Result<()> {
        let path = self.path.to_string_lossy();
        doubts
            .raise(doubt, 1, format_args!("in {path}, {what}"))
            .inspect_err(|_| parsed_later::note_malformed(&path, 1))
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
