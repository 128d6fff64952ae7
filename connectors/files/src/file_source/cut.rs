//! Cuts a text into pieces of whole records within the limits of a batch, and counts the records.

use std::io::{self, Read};

use xxhash_rust::xxh3::xxh3_64;

use super::entry::Rest;
use super::mark::Mark;
use super::plan::Piece;
use crate::formats::{Cursor, Format};
use millpond_connector::bytes::Writer;

/// Maximum size of a piece with more than one record. A task holds a whole piece in memory, to check it first.
const PIECE_BYTES: u64 = 512 << 10;

/// What a batch may still take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) bytes: u64,
    pub(super) records: u64,
    /// The room for pieces in the plan.
    pub(super) plan_bytes: usize,
    pub(super) partition_bytes: u64,
    /// The batch is empty, and takes a record of any size. Otherwise it would never be taken.
    pub(super) is_empty: bool,
}

impl Limits {
    pub(super) const NONE: Limits = Limits {
        bytes: u64::MAX,
        records: u64::MAX,
        plan_bytes: usize::MAX,
        partition_bytes: u64::MAX,
        is_empty: true,
    };

    pub(super) fn are_reached(&self) -> bool {
        self.bytes == 0 || self.records == 0 || self.plan_bytes == 0
    }

    fn subtract(&mut self, piece: &Piece) {
        let mut encoded = Writer::new();
        piece.write(&mut encoded);
        self.plan_bytes = self.plan_bytes.saturating_sub(encoded.as_bytes().len());
        self.bytes = self.bytes.saturating_sub(piece.len);
        self.records -= piece.records;
        self.is_empty = false;
    }
}

/// Pieces of a text, and the state after them.
pub(super) struct Cut {
    pub(super) pieces: Vec<Piece>,
    pub(super) cursor: Cursor,
    pub(super) mark: Mark,
    pub(super) limits: Limits,
    /// Bytes that were read, but are in no piece.
    pub(super) ahead: Vec<u8>,
    /// The text continues a last record that was taken without its end.
    pub(super) continues_taken_record: bool,
}

impl Cut {
    pub(super) fn at(cursor: Cursor, mark: Mark, limits: Limits) -> Self {
        Cut { pieces: Vec::new(), cursor, mark, limits, ahead: Vec::new(), continues_taken_record: false }
    }

    pub(super) fn at_start(limits: Limits) -> Self {
        Cut::at(Cursor::default(), Mark::default(), limits)
    }

    /// Cuts a text that is open at the cursor. `is_finished` is asked if its last record has no end.
    pub(super) fn advance(
        &mut self,
        format: &Format,
        mut text: impl Read,
        mut is_finished: impl FnMut() -> bool,
    ) -> io::Result<Rest> {
        let usual = self.limits.partition_bytes.min(PIECE_BYTES);
        let mut window = usual.min(self.limits.bytes);
        while !self.limits.are_reached() {
            // One more byte shows whether the text ends within the window.
            let missing = (window + 1).saturating_sub(self.ahead.len() as u64);
            text.by_ref().take(missing).read_to_end(&mut self.ahead)?;
            let (is_last, bytes) =
                (self.ahead.len() as u64 <= window, &self.ahead[..self.ahead.len().min(window as usize)]);
            self.continues_taken_record |= self.pieces.is_empty() && self.cursor.continues_taken_record(bytes);

            let (from, most) = (self.cursor.clone(), if window > self.limits.bytes { 1 } else { self.limits.records });
            let used = |cursor: &Cursor| (cursor.offset - from.offset) as usize;
            let mut records = format.scan(&mut self.cursor, bytes, false, most);
            let mut rest = None;
            if is_last && records < most {
                let mut end = self.cursor.clone();
                match format.scan(&mut end, &bytes[used(&self.cursor)..], true, most - records) {
                    0 if end.is_in_array() && !is_finished() => rest = Some(Rest::Unfinished),
                    0 => rest = Some(Rest::Nothing),
                    last if is_finished() => (self.cursor, records) = (end, records + last),
                    _ => rest = Some(Rest::Unfinished),
                }
            }
            let len = used(&self.cursor);
            let rest = rest.or((is_last && len == bytes.len()).then_some(Rest::Nothing));

            if len > 0 || records > 0 {
                let exceeded_limit = self.cursor.is_in_long_record().then(|| format.limit_bytes() as u64);
                self.add(Piece { from, exceeded_limit, len: len as u64, records, hash: xxh3_64(&bytes[..len]) });
                window = usual.min(self.limits.bytes);
            } else if window < self.limits.bytes {
                window = self.limits.bytes.min(2 * window);
            } else if self.limits.is_empty {
                window *= 2;
            } else if rest.is_none() {
                break;
            }
            if let Some(rest) = rest {
                return Ok(rest);
            }
        }
        Ok(Rest::Backlog)
    }

    fn add(&mut self, piece: Piece) {
        self.mark.extend(&self.ahead[..piece.len as usize]);
        self.ahead.drain(..piece.len as usize);
        self.limits.subtract(&piece);
        self.pieces.push(piece);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pieces of a finished text, with their record counts.
    fn pieces(text: &str, limits: Limits) -> Vec<(&str, u64)> {
        let mut cut = Cut::at_start(limits);
        let rest = cut.advance(&Format::lines(), text.as_bytes(), || true).unwrap();
        assert_eq!(rest == Rest::Nothing, cut.mark.len == text.len() as u64);
        cut.pieces
            .iter()
            .map(|piece| (&text[piece.from.offset as usize..][..piece.len as usize], piece.records))
            .collect()
    }

    #[test]
    fn a_text_without_limits_is_one_piece() {
        for (text, records) in [("a\nb\n", 2), ("a\nb", 2), ("\n\n", 2), ("a", 1)] {
            assert_eq!(pieces(text, Limits::NONE), [(text, records)]);
        }
        assert_eq!(pieces("", Limits::NONE), []);
    }

    #[test]
    fn the_limit_on_bytes_ends_at_a_whole_line() {
        let limit = |bytes| Limits { bytes, ..Limits::NONE };
        assert_eq!(pieces("aa\nbb\ncc\n", limit(6)), [("aa\nbb\n", 2)]);
        assert_eq!(pieces("aa\nbb\ncc\n", limit(8)), [("aa\nbb\n", 2)]);
        assert_eq!(pieces("aa\nbb\ncc", limit(8)), [("aa\nbb\ncc", 3)]);
        assert_eq!(pieces("aaaaaaaaaa\nb\n", limit(3)), [("aaaaaaaaaa\n", 1)]);
        assert_eq!(pieces("aaaaaaaaaa", limit(3)), [("aaaaaaaaaa", 1)]);
        assert_eq!(pieces("aaaaaaaaaa\nb\n", Limits { is_empty: false, ..limit(3) }), []);
    }

    #[test]
    fn the_limit_on_records_is_exact() {
        let limit = |records| Limits { records, ..Limits::NONE };
        assert_eq!(pieces("a\nb\nc\n", limit(2)), [("a\nb\n", 2)]);
        assert_eq!(pieces("a\nb\nc", limit(3)), [("a\nb\nc", 3)]);
        assert_eq!(pieces("a\nb\nc", limit(2)), [("a\nb\n", 2)]);
        assert_eq!(pieces("a\nb\nc", limit(0)), []);
    }

    #[test]
    fn k8_fixed_lengths() {
        let fixed = |size, limits| {
            let (format, mut cut) =
                (Format { framing: crate::formats::Framing::FixedLength(4), ..Format::lines() }, Cut::at_start(limits));
            cut.advance(&format, io::repeat(0).take(size), || true).unwrap();
            cut.pieces.iter().map(|piece| (piece.len, piece.records)).collect::<Vec<_>>()
        };
        assert_eq!(fixed(12, Limits::NONE), [(12, 3)]);
        assert_eq!(fixed(14, Limits::NONE), [(14, 4)]);
        assert_eq!(fixed(12, Limits { bytes: 9, ..Limits::NONE }), [(8, 2)]);
        assert_eq!(fixed(12, Limits { bytes: 1, ..Limits::NONE }), [(4, 1)]);
        assert_eq!(fixed(12, Limits { records: 1, ..Limits::NONE }), [(4, 1)]);
        assert_eq!(fixed(8, Limits { partition_bytes: 1, ..Limits::NONE }).len(), 2);
    }

    #[test]
    fn every_cut_of_a_long_text_holds_together() {
        let text: String = (0..3000).map(|n| "x".repeat(n % 400) + "\n").collect();
        for partition_bytes in [1, 1000, 100_000, 1 << 20] {
            let found = pieces(&text, Limits { partition_bytes, ..Limits::NONE });
            assert_eq!(found.iter().map(|(text, _)| *text).collect::<String>(), text);
            assert!(found.iter().all(|(text, records)| text.lines().count() as u64 == *records));
        }
    }
}
