//! Goes through the text of a file from record to record. Counting and decoding share this walk, so they agree.

use std::sync::Arc;

use memchr::{memchr, memchr_iter, memchr2_iter, memchr3, memrchr};
use millpond_connector::Legacy;
use millpond_connector::error::Result;
use millpond_connector::walk::Outline;

use super::csv::{Layout, Table, Top};
use super::cursor::{Cursor, Stage};
use super::encoding::{HEAD_BYTES, Units};
use super::ends::{Search, is_blank, line_end_length};
use super::json;
use super::{Format, Framing};

/// Maximum number of bytes shown of a record that is too long.
const SHOWN_BYTES: usize = 1024;
/// Maximum number of bytes whose lines are counted at once.
const BLOCK_BYTES: usize = 16 << 10;

/// A record as the file has it, without its line end.
pub(super) struct Record<'a> {
    pub(super) offset: u64,
    /// Counts from 1. Records of fixed length have none.
    pub(super) line: Option<u64>,
    pub(super) bytes: &'a [u8],
    /// Why no decoder can use it.
    pub(super) fault: Option<String>,
}

/// What a walk through CSV has left out or guessed.
#[derive(Default)]
pub(super) struct Passed {
    /// Why the header may be the wrong row.
    pub(super) guess: Option<String>,
    /// The lines of rows beyond their limit.
    pub(super) lines: u64,
}

impl Format {
    /// Advances `cursor`, at which `bytes` begin, over at most `max_records` records. Returns their number, including
    /// malformed ones.
    ///
    /// Half a record at the end is left, unless `is_complete` says that the file ends there. The cursor always advances
    /// if `bytes` exceed the limit of a record by 64 KiB.
    pub(crate) fn scan(&self, cursor: &mut Cursor, bytes: &[u8], is_complete: bool, max_records: u64) -> u64 {
        let is_first = *cursor == Cursor::default();
        let from = (!is_complete).then(|| cursor.clone());
        let count = self.walk(cursor, bytes, is_complete, |walk| {
            let (mut count, mut is_plain) = (0, matches!(self.framing, Framing::Lines { .. }));
            while count < max_records && walk.next().is_some() {
                count += 1;
                if is_plain {
                    let lines = walk.pass_plain_lines(max_records - count);
                    is_plain = lines.is_some();
                    count += lines.unwrap_or(0);
                }
            }
            count
        });
        // From a single character, the second walk could not tell UTF-16 without a byte order mark.
        if is_first && count == 0 && !is_complete && (cursor.offset, cursor.units.width()) == (2, 2) {
            *cursor = Cursor::default();
        }
        // A header that only an unfinished row has confirmed would be the only row in the second walk.
        if let Some(from) = from.filter(|from| count == 0 && from.header != cursor.header) {
            let piece = &bytes[..(cursor.offset - from.offset) as usize];
            if self.walk(&mut from.clone(), piece, true, |walk| walk.next().is_some()) {
                *cursor = from;
            }
        }
        count
    }

    /// Calls `visit` with each record of bytes that scans have consumed, and with the place after it.
    #[inline]
    pub(super) fn for_each(
        &self,
        from: &Cursor,
        bytes: &[u8],
        mut visit: impl FnMut(Record<'_>, &Cursor) -> Result<()>,
    ) -> Result<Passed> {
        self.walk(&mut from.clone(), bytes, true, |walk| {
            while let Some(record) = walk.next() {
                visit(record, walk.cursor)?;
            }
            Ok(std::mem::take(&mut walk.passed))
        })
    }

    #[inline]
    fn walk<R>(&self, cursor: &mut Cursor, bytes: &[u8], is_complete: bool, run: impl FnOnce(&mut Walk<'_>) -> R) -> R {
        // The file may have grown after it had ended with half a unit.
        let (mut skipped, mut fault) = ((cursor.offset as usize % cursor.units.width()).min(bytes.len()), None);
        if cursor.stage == Stage::Start && !bytes.is_empty() && !matches!(self.framing, Framing::FixedLength(_)) {
            // A writer that does not append leaves a hole of zeros when its log is truncated.
            if matches!(self.encoding.units(&[]), Ok((Units::Bytes | Units::Utf8, _)))
                && (cursor.offset > 0 || bytes.starts_with(&[0; 4]))
            {
                skipped = bytes.iter().take_while(|byte| **byte == 0).count();
            }
            let is_after_hole = cursor.offset > 0 || skipped > 0;
            let is_long = cursor.offset + skipped as u64 > self.limit_bytes() as u64;
            let head = &bytes[skipped..bytes.len().min(skipped + HEAD_BYTES)];
            let end = Search::Line.end(head, None).or((is_complete || head.len() == HEAD_BYTES).then_some(head.len()));
            match end.map(|end| self.encoding.units(if is_after_hole { &[] } else { &head[..end] })) {
                Some(Ok((units, _))) if is_long && line_end_length(head) > 0 => {
                    (cursor.units, fault) = (units, Some(FaultAtStart::LongLine));
                }
                Some(Ok((units, mark))) => (cursor.units, cursor.stage, skipped) = (units, Stage::Top, skipped + mark),
                Some(Err(reason)) => fault = Some(FaultAtStart::NoText(reason)),
                None => {}
            }
        }
        cursor.offset += skipped as u64;
        let (bytes, width) = (&bytes[skipped..], cursor.units.width());
        let text = &cursor.units.narrowed(bytes, is_complete);
        let limit = self.limit_bytes() / width;
        run(&mut Walk {
            format: self,
            cursor,
            bytes,
            text,
            width,
            limit,
            is_complete,
            fault,
            passed: Passed::default(),
        })
    }
}

struct Walk<'a> {
    format: &'a Format,
    cursor: &'a mut Cursor,
    /// What follows the cursor.
    bytes: &'a [u8],
    /// The same with one byte per unit of `width` bytes. All lengths count units.
    text: &'a [u8],
    width: usize,
    limit: usize,
    is_complete: bool,
    fault: Option<FaultAtStart>,
    passed: Passed,
}

#[derive(Clone, Copy)]
enum FaultAtStart {
    NoText(&'static str),
    /// The zeros that were passed are a line of their own.
    LongLine,
}

impl<'a> Walk<'a> {
    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        match (&self.format.framing, self.cursor.stage) {
            (Framing::FixedLength(length), _) => self.fixed(*length),
            (_, Stage::Start) => self.fault.map(|fault| self.report(fault)),
            (_, Stage::Refused) => {
                self.advance(self.text.len());
                None
            }
            (Framing::Lines { .. }, _) => self.line(),
            (Framing::Json { shape, .. }, _) => self.value(*shape),
            (Framing::Csv { layout, .. }, _) => self.row(layout),
        }
    }

    fn fixed(&mut self, length: usize) -> Option<Record<'a>> {
        let missing = self.cursor.offset.next_multiple_of(length as u64) - self.cursor.offset;
        self.advance(self.text.len().min(missing as usize));
        let found = self.text.len().min(length);
        if found == 0 || (found < length && !self.is_complete) {
            return None;
        }
        let fault = (found < length).then(|| format!("the file ends with {found} bytes of a record of {length} bytes"));
        let record = Record { line: None, fault, ..self.record(found) };
        self.advance(found);
        self.cursor.is_cut = found < length;
        Some(record)
    }

    #[cfg_attr(not(debug_assertions), inline)]
    fn line(&mut self) -> Option<Record<'a>> {
        self.reach_record()?;
        if self.cursor.units != Units::Binary && (self.format.splits_at_lone_returns || self.lacks_line_feeds()) {
            return self.take(Search::Line);
        }
        let text = self.text;
        let record = self.take(Search::BinaryLine)?;
        let line = text[..self.length_of(&record)].strip_suffix(b"\r");
        Some(Record { bytes: line.map_or(record.bytes, |line| &record.bytes[..line.len() * self.width]), ..record })
    }

    /// Returns whether the file has a CR but no LF, up to its end or to the limit of its first line.
    #[inline]
    fn lacks_line_feeds(&mut self) -> bool {
        let is_decided = self.cursor.lines == 0 && (self.is_complete || self.text.len() > self.limit);
        if is_decided && memchr(b'\n', self.window()).is_none() && memchr(b'\r', self.window()).is_some() {
            self.cursor.stage = Stage::Records;
        }
        self.cursor.stage == Stage::Records
    }

    fn value(&mut self, shape: Outline) -> Option<Record<'a>> {
        loop {
            self.reach_record()?;
            let (window, is_all) = (self.window(), self.is_complete || self.text.len() > self.limit);
            match (self.cursor.stage, self.text[0]) {
                (_, b' ' | b'\t' | b'\r' | b'\n') | (Stage::InArray, b',') => {}
                (Stage::InArray, b']') => self.cursor.stage = Stage::Top,
                (Stage::InArray, _) => return self.take(Search::VALUE),
                (Stage::Top, b'[') if json::is_array(shape, window, is_all)? => self.cursor.stage = Stage::InArray,
                _ => {
                    let record = match Search::Line.end(window, None) {
                        Some(end) if json::continues(window, end, is_all)? => self.take(Search::VALUE)?,
                        end => self.take_until(end, Search::Line)?,
                    };
                    self.cursor.stage = Stage::Records;
                    return Some(record);
                }
            }
            self.pass(1);
        }
    }

    #[cfg_attr(not(debug_assertions), inline)]
    fn row(&mut self, layout: &Layout) -> Option<Record<'a>> {
        loop {
            self.reach_record()?;
            if self.cursor.lines == 0 {
                self.judge_inherited(layout)?;
            }
            let Some(dialect) = self.cursor.dialect() else {
                match self.header(layout)? {
                    Ok(()) => continue,
                    Err(fault) => return Some(fault),
                }
            };
            let text = self.text;
            let record = match memchr3(b'"', b'\n', b'\r', self.window()) {
                // A row without quotes has no line ends to count.
                Some(end) if text[end] != b'"' => self.take_until(Some(end), Search::Line)?,
                _ => self.take(layout.search())?,
            };
            if self.cursor.header.as_ref().is_some_and(|header| header.is_repeated_by(record.bytes))
                && record.fault.is_none()
                && self.has_usable_header(layout)
            {
                continue;
            }
            if record.fault.is_some() || !is_blank(&text[..self.length_of(&record)], Some(dialect)) {
                return Some(record);
            }
        }
    }

    /// Otherwise each row is malformed, and none may vanish as a repetition.
    #[cold]
    fn has_usable_header(&self, layout: &Layout) -> bool {
        Table::new(layout, self.cursor.header.as_deref(), self.format.encoding, self.cursor.units, Legacy::none())
            .is_ok()
    }

    fn top(&self) -> Top<'a> {
        let Walk { bytes, text, limit, is_complete, .. } = *self;
        Top {
            bytes,
            text,
            units: self.cursor.units,
            encoding: self.format.encoding,
            lines: self.cursor.lines,
            limit,
            is_complete,
        }
    }

    /// Drops the header of a rotated log if the new file has its own. `None`: more text is needed.
    #[cold]
    fn judge_inherited(&mut self, layout: &Layout) -> Option<()> {
        if let Some(header) = self.cursor.header.as_ref().filter(|header| !header.row.is_empty())
            && !layout.continues(header, &self.top(), &mut self.passed.guess)?
        {
            self.cursor.header = None;
        }
        Some(())
    }

    /// Passes the header and what precedes it. `None`: more text is needed.
    #[cold]
    fn header(&mut self, layout: &Layout) -> Option<Result<(), Record<'a>>> {
        let found = match layout.find_header(&self.top())? {
            Ok(found) => found,
            Err(reason) => return Some(Err(self.refuse(reason))),
        };
        self.pass(found.place.start);
        let fault = found.fault.map(|fault| Record { fault: Some(fault), ..self.record(found.place.len()) });
        if !found.place.is_empty() {
            self.take(layout.search());
        }
        self.passed.guess = found.guess.or(self.passed.guess.take());
        self.cursor.header = found.header.map(Arc::new);
        Some(fault.map_or(Ok(()), Err))
    }

    /// Passes what is left of the previous record. Returns `None` if nothing follows it.
    #[cfg_attr(not(debug_assertions), inline)]
    fn reach_record(&mut self) -> Option<()> {
        if let Some(mut rest) = self.cursor.rest {
            let end = rest.end(self.text, self.cursor.dialect());
            let (before, is_long) = (self.cursor.lines, self.cursor.is_in_long_record());
            self.pass_record(end, self.text.len(), rest);
            self.passed.lines +=
                if is_long { (self.cursor.lines - before).saturating_sub(end.is_some().into()) } else { 0 };
        }
        if self.cursor.is_after_cr && self.text.first() == Some(&b'\n') {
            self.advance(1);
        }
        (!self.text.is_empty()).then_some(())
    }

    /// Returns the number of units in a record. A division would take a fifth of the time of a scan.
    #[inline]
    fn length_of(&self, record: &Record<'_>) -> usize {
        (record.bytes.len() + self.width - 1) >> self.width.trailing_zeros()
    }

    /// Returns the text in which the next record must end.
    #[inline]
    fn window(&self) -> &'a [u8] {
        &self.text[..self.text.len().min(self.limit.saturating_add(1))]
    }

    #[inline(always)]
    fn take(&mut self, mut search: Search) -> Option<Record<'a>> {
        let end = search.end(self.window(), self.cursor.dialect());
        self.take_until(end, search)
    }

    /// Takes the next record, for which `search` has gone through the window.
    #[inline(always)]
    fn take_until(&mut self, end: Option<usize>, search: Search) -> Option<Record<'a>> {
        let searched = self.window().len();
        let mut record = self.record(end.unwrap_or(searched));
        if end.is_none() && searched > self.limit {
            record.bytes = &record.bytes[..record.bytes.len().min(SHOWN_BYTES)];
            record.fault = Some(too_long(search, self.format.limit_bytes()));
        } else if end.is_none() && !self.is_complete {
            return None;
        }
        self.pass_record(end, searched, search);
        self.cursor.is_cut = end.is_none() && record.fault.is_none();
        Some(record)
    }

    #[inline]
    fn record(&self, length: usize) -> Record<'a> {
        let bytes = &self.bytes[..self.bytes.len().min(length * self.width)];
        Record { offset: self.cursor.offset, line: Some(self.cursor.lines + 1), bytes, fault: None }
    }

    #[cold]
    fn report(&mut self, fault: FaultAtStart) -> Record<'a> {
        if let FaultAtStart::NoText(reason) = fault {
            return self.refuse(reason);
        }
        let record = Record { fault: Some(too_long(Search::Line, self.format.limit_bytes())), ..self.record(0) };
        self.pass_record(Some(0), 0, Search::Line);
        self.cursor.stage = Stage::Top;
        record
    }

    fn refuse(&mut self, reason: &str) -> Record<'a> {
        let record = Record { fault: Some(reason.to_owned()), ..self.record(0) };
        self.advance(self.text.len());
        self.cursor.stage = Stage::Refused;
        record
    }

    /// Passes a record with its line end, or else the part of it that was searched.
    #[inline(always)]
    fn pass_record(&mut self, end: Option<usize>, searched: usize, search: Search) {
        match search {
            Search::Line | Search::BinaryLine => self.advance(end.unwrap_or(searched)),
            Search::Row(_) | Search::EscapedRow(_) | Search::Value(_) => self.pass(end.unwrap_or(searched)),
        }
        self.cursor.rest = end.is_none().then_some(search);
        if end.is_some()
            && let length @ 1.. = line_end_length(self.text)
        {
            let is_after_cr = self.text[length - 1] == b'\r';
            self.advance(length);
            self.cursor.lines += 1;
            self.cursor.is_after_cr = is_after_cr;
        }
    }

    /// Passes a block of at most `max_lines` lines, and returns their number. `None`: take them one by one.
    fn pass_plain_lines(&mut self, max_lines: u64) -> Option<u64> {
        let block = &self.text[..self.text.len().min(self.limit).min(BLOCK_BYTES)];
        let block = &block[..memrchr(b'\n', block).map_or(0, |last| last + 1)];
        let lines = memchr_iter(b'\n', block).count() as u64;
        (lines <= max_lines && self.cursor.rest.is_none() && memchr(b'\r', block).is_none()).then(|| {
            self.advance(block.len());
            self.cursor.lines += lines;
            lines
        })
    }

    /// Advances over text that may contain line ends.
    #[inline]
    fn pass(&mut self, length: usize) {
        let (text, was_after_cr) = (&self.text[..length], self.cursor.is_after_cr);
        let is_after_cr = |at: usize| text[..at].last().map_or(was_after_cr, |last| *last == b'\r');
        let ends = memchr2_iter(b'\n', b'\r', text).filter(|at| text[*at] == b'\r' || !is_after_cr(*at));
        self.cursor.lines += ends.count() as u64;
        self.advance(length);
        self.cursor.is_after_cr = is_after_cr(length);
    }

    #[inline(always)]
    fn advance(&mut self, length: usize) {
        let bytes = self.bytes.len().min(length * self.width);
        (self.text, self.bytes) = (&self.text[length..], &self.bytes[bytes..]);
        self.cursor.offset += bytes as u64;
        if length > 0 {
            (self.cursor.is_after_cr, self.cursor.is_cut) = (false, false);
        }
    }
}

#[cold]
fn too_long(search: Search, limit_bytes: usize) -> String {
    let what = match search {
        Search::Line | Search::BinaryLine => "the line",
        Search::Row(_) | Search::EscapedRow(_) => "a closing quote is missing, or the row",
        Search::Value(_) => "a closing bracket is missing, or the value",
    };
    format!("{what} is longer than the limit of {limit_bytes} bytes")
}
