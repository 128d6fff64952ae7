//! Finds the end of a record, in text that may arrive in parts.

use memchr::{memchr, memchr2, memchr3};

/// The separators that are recognized. In a tie, the last one wins.
pub(super) const SEPARATORS: [u8; 4] = *b"|,;\t";

/// How the cells of a row are separated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dialect {
    pub(super) separator: u8,
    /// Spaces after a separator are not part of the cell.
    pub(super) is_spaced: bool,
}

/// The state of a search for the end of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Search {
    Line,
    /// A line that only `\n` ends.
    BinaryLine,
    Row(Quoting),
    /// A row in whose quoted cells a backslash escapes a quote.
    EscapedRow(Quoting),
    Value(Nesting),
}

impl Search {
    pub(super) const ROW: Search = Search::Row(Quoting::CanOpen);
    pub(super) const VALUE: Search = Search::Value(Nesting { depth: 0, after: After::Opening });

    /// Returns the length of the record without its line end, or `None` if it continues after `text`. Without a dialect,
    /// every separator counts.
    #[inline]
    pub(super) fn end(&mut self, text: &[u8], dialect: Option<Dialect>) -> Option<usize> {
        match self {
            Search::Line => memchr2(b'\n', b'\r', text),
            Search::BinaryLine => memchr(b'\n', text),
            Search::Row(quoting) => quoting.end(text, dialect, b'"'),
            Search::EscapedRow(quoting) => quoting.end(text, dialect, b'\\'),
            Search::Value(nesting) => nesting.end(text),
        }
    }
}

/// Returns the length of the line end that `text` begins with.
pub(super) fn line_end_length(text: &[u8]) -> usize {
    match text {
        [b'\r', b'\n', ..] => 2,
        [b'\r' | b'\n', ..] => 1,
        _ => 0,
    }
}

/// Whether a row has only spaces and separators.
#[inline]
pub(super) fn is_blank(row: &[u8], dialect: Option<Dialect>) -> bool {
    row.iter().all(|byte| matches!(byte, b' ' | b'\t') || separates(*byte, dialect))
}

#[inline]
fn separates(byte: u8, dialect: Option<Dialect>) -> bool {
    dialect.map_or_else(|| SEPARATORS.contains(&byte), |dialect| dialect.separator == byte)
}

/// What a quote means at this place of a row. The rules are those of the `csv` crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quoting {
    /// At the start of a cell, or after a closing quote.
    CanOpen = 0,
    Literal = 1,
    Closes = 2,
    /// After a backslash in a quoted cell.
    Escaped = 3,
}

impl Quoting {
    pub(super) const ALL: [Quoting; 4] = [Quoting::CanOpen, Quoting::Literal, Quoting::Closes, Quoting::Escaped];

    #[inline]
    fn end(&mut self, text: &[u8], dialect: Option<Dialect>, escape: u8) -> Option<usize> {
        let mut at = 0;
        loop {
            while let Quoting::Closes | Quoting::Escaped = *self {
                if *self == Quoting::Escaped {
                    (at, *self) = (text.get(at).map(|_| at + 1)?, Quoting::Closes);
                }
                at += memchr2(b'"', escape, &text[at..])? + 1;
                *self = if text[at - 1] == b'"' { Quoting::CanOpen } else { Quoting::Escaped };
            }
            let found = memchr3(b'"', b'\n', b'\r', &text[at..]).map(|found| at + found);
            if found.is_some_and(|found| text[found] != b'"') {
                return found;
            }
            let is_spaced = dialect.is_some_and(|dialect| dialect.is_spaced);
            if let Some(last) = text[at..found.unwrap_or(text.len())].iter().rfind(|byte| !is_spaced || **byte != b' ')
            {
                *self = if separates(*last, dialect) { Quoting::CanOpen } else { Quoting::Literal };
            }
            at = found? + 1;
            if *self == Quoting::CanOpen {
                *self = Quoting::Closes;
            }
        }
    }
}

/// A place in a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Nesting {
    pub(super) depth: u32,
    pub(super) after: After,
}

/// What precedes a place in a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum After {
    /// `[`, `,` or `:`, which a value can follow.
    Opening = 0,
    Other = 1,
    /// `Other`, and then a line end.
    LineEnd = 2,
    /// A part of a string.
    Text = 3,
    Backslash = 4,
}

impl After {
    pub(super) const ALL: [After; 5] = [After::Opening, After::Other, After::LineEnd, After::Text, After::Backslash];
}

impl Nesting {
    fn end(&mut self, text: &[u8]) -> Option<usize> {
        for (at, byte) in text.iter().enumerate() {
            self.after = match (self.after, byte) {
                (_, b'\n' | b'\r') if self.depth == 0 => return Some(at),
                (After::Opening, b' ' | b'\t' | b'\n' | b'\r') => After::Opening,
                (_, b'\n' | b'\r') => After::LineEnd,
                (After::Text, b'"') => After::Other,
                (After::Text, b'\\') => After::Backslash,
                (After::Text | After::Backslash, _) | (_, b'"') => After::Text,
                // No object can stand here, so the value was cut off, and this is the next one.
                (After::LineEnd, b'{') => return Some(at),
                (_, b',' | b']') if self.depth == 0 => return Some(at),
                (_, b'{' | b'[') => {
                    self.depth = self.depth.saturating_add(1);
                    if *byte == b'[' { After::Opening } else { After::Other }
                }
                (_, b'}' | b']') if self.depth <= 1 => return Some(at + 1),
                (_, b'}' | b']') => {
                    self.depth -= 1;
                    After::Other
                }
                (_, b',' | b':') => After::Opening,
                _ => After::Other,
            };
        }
        None
    }
}
