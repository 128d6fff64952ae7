//! Finds the header of a file and its separator, below a title or the details of an export.

use std::ops::Range;

use super::settings::Csv;
use super::split::Splitter;
use crate::formats::encoding::{Encoding, Units};
use crate::formats::ends::{Dialect, SEPARATORS, Search, is_blank, line_end_length};

/// The header must end within this many bytes.
const SEARCHED_BYTES: usize = 64 << 10;
/// Maximum number of rows that are considered.
const SEARCHED_ROWS: usize = 32;
const NO_HEADER: &str = "no header ends within the first 64 KiB of the file and the limit of a line";

/// What a program expects of its files.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(super) csv: Csv,
    /// Empty if the records take any columns.
    pub(super) fields: Vec<String>,
    /// The [`key`] of each field.
    pub(super) keys: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(in crate::formats) struct Header {
    pub(crate) dialect: Dialect,
    /// As the file has it, so that a corrected encoding applies to it.
    pub(crate) row: Box<[u8]>,
}

/// The top of a file. `text` has one byte per unit, and `limit` counts units.
pub(in crate::formats) struct Top<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) text: &'a [u8],
    pub(crate) units: Units,
    pub(crate) encoding: Encoding,
    /// Number of lines before `text`.
    pub(crate) lines: u64,
    pub(crate) limit: usize,
    pub(crate) is_complete: bool,
}

pub(in crate::formats) struct Found {
    /// `None` if the file has no rows yet.
    pub(crate) header: Option<Header>,
    /// Where the header is in the text. The records follow it.
    pub(crate) place: Range<usize>,
    /// Set if the header may be the file's only record.
    pub(crate) fault: Option<String>,
}

/// A row that may be the header.
struct Candidate {
    place: Range<usize>,
    dialect: Dialect,
    /// The cells that are not empty.
    names: Vec<String>,
    /// Number of cells up to the last one that is not empty.
    width: usize,
    /// Number of fields that it names.
    matches: usize,
}

/// Returns what is compared of a name, so that `Order ID` is `order_id`.
pub(super) fn key(name: &str) -> String {
    name.chars().filter(|one| !one.is_whitespace() && !"_-".contains(*one)).flat_map(char::to_lowercase).collect()
}

impl Layout {
    pub(crate) fn new(csv: Csv, fields: Vec<String>) -> Self {
        Layout { csv, keys: fields.iter().map(|field| key(field)).collect(), fields }
    }

    /// The header is the first row that names two fields. If there is none, the shapes of the rows decide, so that a
    /// corrected type finds the same rows. Returns `None` if more text is needed.
    pub(in crate::formats) fn find_header(&self, top: &Top<'_>) -> Option<Result<Found, &'static str>> {
        let searched = SEARCHED_BYTES / top.units.width();
        let (mut rows, mut separator) = (Vec::new(), self.csv.separator);
        let (mut at, mut line) = (0, top.lines + 1);
        while rows.len() < SEARCHED_ROWS && !(at == top.text.len() && top.is_complete) {
            let rest = &top.text[at..];
            let room = searched.saturating_sub(at).min(top.limit.saturating_add(1));
            let is_above = self.csv.header_line.is_some_and(|header| line < header);
            let mut search = if is_above { Search::Line } else { Search::ROW };
            let length = match search.end(&rest[..rest.len().min(room)], None) {
                Some(length) => length,
                None if rest.len() >= room && rows.is_empty() => return Some(Err(NO_HEADER)),
                None if rest.len() >= room => break,
                None => top.is_complete.then_some(rest.len())?,
            };
            let place = at..at + length;
            (at, line) = (place.end + line_end_length(&rest[length..]), line + 1);
            match &rest[..length] {
                [b's', b'e', b'p', b'=', named @ 0..0x80] if rows.is_empty() && *named != b'"' => {
                    separator = separator.or(Some(*named));
                }
                row if is_above || is_blank(row, rows.first().map(|first: &Candidate| first.dialect)) => {}
                _ => {
                    rows.push(self.candidate(top, place, separator));
                    if let Some(header) = self.certain(&rows) {
                        return Some(Ok(self.found(top, header)));
                    }
                }
            }
        }
        let Some(header) = rows.get(by_shape(&rows).0) else {
            return Some(Ok(Found { header: None, place: at..at, fault: None }));
        };
        let is_lost = rows.len() == 1 && at == top.text.len() && header.matches == 0 && !self.fields.is_empty();
        Some(Ok(Found { fault: is_lost.then(|| self.no_field_in(&header.names)), ..self.found(top, header) }))
    }

    /// Returns the header, if later rows cannot change the choice.
    fn certain<'a>(&self, rows: &'a [Candidate]) -> Option<&'a Candidate> {
        if self.csv.header_line.is_some() || self.csv.columns.is_some() {
            return rows.first();
        }
        if self.fields.is_empty() {
            let (header, is_certain) = by_shape(rows);
            return is_certain.then(|| &rows[header]);
        }
        rows.last().filter(|row| row.matches >= self.fields.len().min(2))
    }

    fn found(&self, top: &Top<'_>, row: &Candidate) -> Found {
        let is_record = self.csv.columns.is_some() && self.csv.header_line.is_none();
        let place = row.place.start..if is_record { row.place.start } else { row.place.end };
        let dialect = Dialect { is_spaced: row.dialect.is_spaced && !is_record, ..row.dialect };
        Found { header: Some(Header { dialect, row: top.bytes_of(&place).into() }), place, fault: None }
    }

    pub(super) fn no_field_in(&self, names: &[String]) -> String {
        let (names, fields) = (names.join(", "), self.fields.join(", "));
        format!("the header ({names:.300}) has none of the fields {fields}. If the file has no header, set `columns`")
    }

    /// Splits a row at the separator that suits it best.
    fn candidate(&self, top: &Top<'_>, place: Range<usize>, separator: Option<u8>) -> Candidate {
        let row = top.encoding.convert(top.units, top.bytes_of(&place)).unwrap_or(top.text[place.clone()].into());
        let row = String::from_utf8_lossy(&row);
        let split = |separator: u8| {
            let mut parts = row.split(char::from(separator)).skip(1).filter(|part| !part.is_empty()).peekable();
            let is_spaced = parts.peek().is_some() && parts.all(|part| part.starts_with(' '));
            let mut names = Splitter::new(Dialect { separator, is_spaced }).names(&row).unwrap_or_default();
            let (width, keys): (_, Vec<_>) = (names.len(), names.iter().map(|name| key(name)).collect());
            let used = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
            names.retain(|name| !name.is_empty());
            let matches = self.keys.iter().filter(|field| keys.contains(field)).count();
            let fits = self.csv.columns.as_ref().is_some_and(|columns| columns.len() == width);
            let dialect = Dialect { separator, is_spaced: is_spaced && width > 1 };
            ((fits, matches, width), Candidate { place: place.clone(), dialect, names, width: used, matches })
        };
        let present = SEPARATORS.into_iter().filter(|one| separator.is_none() && row.as_bytes().contains(one));
        let is_one_row = |dialect| { Search::ROW }.end(row.as_bytes(), Some(dialect)).is_none();
        let splits = present.map(split).filter(|(_, row)| is_one_row(row.dialect));
        splits.max_by_key(|(rank, _)| *rank).unwrap_or_else(|| split(separator.unwrap_or(b','))).1
    }
}

impl Top<'_> {
    fn bytes_of(&self, place: &Range<usize>) -> &[u8] {
        &self.bytes[place.start * self.units.width()..self.bytes.len().min(place.end * self.units.width())]
    }
}

/// Returns the index of the header, and whether later rows cannot change it. A title is at most half as wide as the header.
fn by_shape(rows: &[Candidate]) -> (usize, bool) {
    let is_value = |name: &String| name.trim_start_matches(['-', '+', '.']).starts_with(|one: char| one.is_numeric());
    let Some(first) = rows.first() else { return (0, false) };
    let is_word = matches!(&first.names[..], [name] if name.chars().all(|one| one.is_alphanumeric() || one == '_'));
    if is_word && !first.names[0].contains(char::is_uppercase) {
        return (0, true);
    }
    let is_comment = |row: &Candidate| row.names.first().is_some_and(|name| name.starts_with("# "));
    let is_note = |row: &Candidate| match &row.names[..] {
        [] | [_] => true,
        [name, value] => is_comment(row) || name.ends_with(':') || is_value(value),
        _ => is_comment(row),
    };
    let mut widest = 1;
    for (index, pair) in rows.windows(2).enumerate() {
        let (above, row) = (&pair[0], &pair[1]);
        widest = widest.max(if is_comment(above) { 1 } else { above.names.len() });
        let is_wider = row.names.len() >= 2 * widest && (row.width > above.width || is_comment(above));
        // Below a title of one cell, columns may be named after years.
        let checked = if above.names.len() <= 1 { 1 } else { row.names.len() };
        if is_wider && !is_note(row) && !row.names.iter().take(checked).any(is_value) {
            return (index + 1, true);
        }
        if !is_note(first) || (is_word && row.names.len() == 1) || (row.names.len() > 2 && !is_comment(row)) {
            return (0, true);
        }
    }
    (0, false)
}
