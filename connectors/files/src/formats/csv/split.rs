//! Divides a row into cells. The parser of the `csv` crate reads those that contain quotes.

use std::ops::Range;

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use memchr::{memchr, memchr_iter};

use super::settings::Quotes;
use crate::formats::ends::Dialect;

const BAD_QUOTES: &str =
    "a cell begins with a quote, but does not end with one. Write a quote inside a cell twice, or set `quotes`";
/// Maximum number of cells in a row.
const CELLS_LIMIT: usize = 100_000;
const TOO_WIDE: &str = "the row has more than the limit of 100,000 cells";

pub(super) struct Splitter {
    pub(super) dialect: Dialect,
    quotes: Quotes,
    /// Shorter rows get empty cells.
    pub(super) min_cells: usize,
    /// Built for the first quote, because that takes longer than reading a small file.
    parser: Option<Box<Reader>>,
    unquoted: Vec<u8>,
    cells: Vec<Range<usize>>,
}

impl Splitter {
    pub(super) fn new(dialect: Dialect, quotes: Option<Quotes>) -> Self {
        Splitter {
            dialect,
            quotes: quotes.unwrap_or(Quotes::Doubled),
            min_cells: 0,
            parser: None,
            unquoted: Vec::new(),
            cells: Vec::new(),
        }
    }

    /// Returns a text, and where the cells are in it.
    pub(super) fn split<'a>(&'a mut self, row: &'a str) -> Result<(&'a str, &'a [Range<usize>]), &'static str> {
        self.cells.clear();
        let is_usual = !self.dialect.is_spaced && self.quotes == Quotes::Doubled && row.len() < CELLS_LIMIT;
        let text = if is_usual && self.split_in_place(row.as_bytes()).is_some() {
            row
        } else {
            self.cells.clear();
            let length = self.unquote(row.as_bytes())?;
            str::from_utf8(&self.unquoted[..length]).map_err(|_| BAD_QUOTES)?
        };
        if self.cells.len() < self.min_cells {
            self.cells.resize(self.min_cells, 0..0);
        }
        Ok((text, &self.cells))
    }

    /// Finds the cells without a copy. Returns `None` if a quoted cell does not end at its second quote.
    fn split_in_place(&mut self, row: &[u8]) -> Option<()> {
        let (separator, mut from) = (self.dialect.separator, 0);
        while let Some(rest) = row.get(from..) {
            if let [b'"', inside @ ..] = rest {
                let length =
                    memchr(b'"', inside).filter(|end| inside.get(end + 1).is_none_or(|next| *next == separator))?;
                self.cells.push(from + 1..from + 1 + length);
                from += length + 3;
            } else {
                let length = rest.iter().position(|byte| *byte == separator).unwrap_or(rest.len());
                self.cells.push(from..from + length);
                from += length + 1;
            }
        }
        Some(())
    }

    /// Returns the cells of a header.
    pub(super) fn names(mut self, row: &str) -> Result<Vec<String>, &'static str> {
        let (text, cells) = self.split(row)?;
        Ok(cells.iter().map(|cell| text[cell.clone()].trim().to_owned()).collect())
    }

    /// Copies the cells to `unquoted`, and returns their length.
    fn unquote(&mut self, mut row: &[u8]) -> Result<usize, &'static str> {
        let (Dialect { separator, is_spaced }, mut length) = (self.dialect, 0);
        self.unquoted.resize(self.unquoted.len().max(row.len()), 0);
        while self.cells.len() < CELLS_LIMIT {
            while is_spaced && let [b' ', rest @ ..] = row {
                row = rest;
            }
            let out = &mut self.unquoted[length..];
            let (read, written) = if row.first() == Some(&b'"') && self.quotes == Quotes::Backslash {
                read_escaped(row, separator, out).ok_or(BAD_QUOTES)?
            } else if row.first() == Some(&b'"') && self.quotes == Quotes::Doubled {
                let new = || Box::new(ReaderBuilder::new().delimiter(separator).build());
                read_quoted(self.parser.get_or_insert_with(new), row, out).ok_or(BAD_QUOTES)?
            } else {
                let end = row.iter().position(|byte| *byte == separator).unwrap_or(row.len());
                out[..end].copy_from_slice(&row[..end]);
                (end, end)
            };
            self.cells.push(length..length + written);
            length += written;
            let Some(rest) = row.get(read + 1..) else { return Ok(length) };
            row = rest;
        }
        Err(TOO_WIDE)
    }
}

/// Returns the length of the first cell in `row` and in `out`.
fn read_quoted(parser: &mut Reader, row: &[u8], out: &mut [u8]) -> Option<(usize, usize)> {
    parser.reset();
    let (result, read, written) = parser.read_field(row, out);
    let read = read - usize::from(matches!(result, ReadFieldResult::Field { .. }));
    let cell = row[..read].trim_ascii_end();
    let written = written.checked_sub(read - cell.len())?;
    // The parser accepts a stray quote, which would merge rows.
    let is_closed = cell.ends_with(b"\"") && cell.len() == written + 2 + memchr_iter(b'"', &out[..written]).count();
    is_closed.then_some((read, written))
}

/// Like [`read_quoted`]. A backslash stays unless it precedes a quote or another one, whereas the parser would drop it.
fn read_escaped(row: &[u8], separator: u8, out: &mut [u8]) -> Option<(usize, usize)> {
    let (mut rest, mut written) = (&row[1..], 0);
    loop {
        (out[written], rest) = match rest {
            [b'\\', byte @ (b'"' | b'\\'), after @ ..] | [b'"', byte @ b'"', after @ ..] => (*byte, after),
            [b'"', after @ ..] => {
                return after
                    .first()
                    .is_none_or(|next| *next == separator)
                    .then_some((row.len() - after.len(), written));
            }
            [byte, after @ ..] => (*byte, after),
            [] => return None,
        };
        written += 1;
    }
}
