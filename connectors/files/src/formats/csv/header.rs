//! Finds the header of a file and its separator, below a title or the details of an export.

use std::ops::Range;

use unicode_normalization::UnicodeNormalization;

use super::settings::{Csv, Quotes};
use super::split::Splitter;
use crate::formats::encoding::{Encoding, Units};
use crate::formats::ends::{Dialect, Quoting, SEPARATORS, Search, is_blank, line_end_length};

/// The header must end within this many bytes.
const SEARCHED_BYTES: usize = 64 << 10;
/// Maximum number of rows that are considered.
const SEARCHED_ROWS: usize = 32;
const NO_HEADER: &str = "no header ends within the first 64 KiB of the file and the limit of a line";

pub(in crate::formats) const ONLY_ROW: &str =
    "the only row begins with a number or a date, so it may be no header. Set `header_line`, or turn `header` off";
const TWO_SEPARATORS: &str =
    "the first row has several kinds of separators, and neither a header nor fields decide. Set `separator`";

/// What a program expects of its files.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) csv: Csv,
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

impl Header {
    /// Returns whether a row is the header again. With a single column, it may as well be a value.
    #[inline]
    pub(crate) fn is_repeated_by(&self, row: &[u8]) -> bool {
        row.last() == self.row.last()
            && matches!(row.strip_suffix(&*self.row), Some([] | [0xef, 0xbb, 0xbf] | [0xff, 0xfe] | [0xfe, 0xff]))
            && self.row.contains(&self.dialect.separator)
    }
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
    /// Why the header may be the wrong row.
    pub(crate) guess: Option<String>,
}

/// A row that may be the header.
struct Candidate {
    line: u64,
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
    name.nfc().filter(|one| !one.is_whitespace() && !"_-".contains(*one)).flat_map(char::to_lowercase).collect()
}

impl Layout {
    /// The names of one field have the same number in `owners`.
    pub(crate) fn new(mut csv: Csv, fields: Vec<String>, owners: Vec<u64>) -> Self {
        if csv.lacks_header {
            let own_names = fields.iter().enumerate().filter(|(at, _)| !owners[..*at].contains(&owners[*at]));
            csv.columns.get_or_insert_with(|| own_names.map(|(_, name)| name.clone()).collect());
        }
        Layout { csv, keys: fields.iter().map(|field| key(field)).collect(), fields }
    }

    #[inline]
    pub(in crate::formats) fn search(&self) -> Search {
        match self.csv.quotes {
            None | Some(Quotes::Doubled) => Search::ROW,
            Some(Quotes::Backslash) => Search::EscapedRow(Quoting::CanOpen),
            Some(Quotes::None) => Search::Line,
        }
    }

    /// Returns whether a file begins with a row below the header of its predecessor: as wide, and without a known name. `None`: more
    /// text is needed.
    pub(in crate::formats) fn continues(
        &self,
        header: &Header,
        top: &Top<'_>,
        guess: &mut Option<String>,
    ) -> Option<bool> {
        let text = &top.text[..top.text.len().min(top.limit)];
        let length = self
            .search()
            .end(text, Some(header.dialect))
            .or((top.is_complete || text.len() == top.limit).then_some(text.len()))?;
        let keys = |row| {
            let row = top.encoding.convert(top.units, row).ok()?;
            let names = Splitter::new(header.dialect, self.csv.quotes).names(&String::from_utf8_lossy(&row)).ok()?;
            Some(Vec::from_iter(names.iter().map(|name| key(name))))
        };
        let Some((names, cells)) = keys(&header.row).zip(keys(top.bytes_of(&(0..length)))) else { return Some(false) };
        let is_name = |cell: &String| !cell.is_empty() && (names.contains(cell) || self.keys.contains(cell));
        // A spreadsheet fills the row of a title with empty cells.
        let is_title = cells.iter().skip(1).all(String::is_empty);
        let fits = cells.len() == names.len()
            && !is_title
            && !cells.iter().any(is_name)
            && self.csv.header_line.is_none_or(|line| line == 1);
        let is_unclear = fits && self.fields.is_empty() && !cells.iter().any(|cell| is_amount(cell));
        *guess = (is_unclear && self.csv.header_line.is_none())
            .then(|| "line 1 counts as the header, although it may be a row below that of the rotated file".into());
        Some(fits && !is_unclear)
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
            let mut search = if is_above { Search::Line } else { self.search() };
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
                row if separator.is_none()
                    && self.csv.columns.as_ref().is_some_and(Vec::is_empty)
                    && has_two_separators(row) =>
                {
                    return Some(Err(TWO_SEPARATORS));
                }
                _ => {
                    let row = Candidate { line: line - 1, ..self.candidate(top, place, separator) };
                    // Comments do not count towards the limit.
                    if rows.len() > SEARCHED_ROWS / 2 && is_comment(&row) {
                        rows.pop_if(|above| is_comment(above));
                    }
                    rows.push(row);
                    if let Some(header) = self.certain(&rows) {
                        return Some(Ok(self.found(top, &rows, header)));
                    }
                }
            }
        }
        let Some(header) = rows.get(by_shape(&rows).0) else {
            return Some(Ok(Found { header: None, place: at..at, fault: None, guess: None }));
        };
        let is_alone = at == top.text.len() && rows.len() == 1;
        let fault = match header.names.first() {
            _ if !is_alone || header.matches > 0 => None,
            _ if !self.fields.is_empty() => Some(self.names_no_field()),
            first => first.filter(|first| is_value(first)).map(|_| ONLY_ROW.into()),
        };
        Some(Ok(Found { fault, ..self.found(top, &rows, header) }))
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

    fn found(&self, top: &Top<'_>, rows: &[Candidate], row: &Candidate) -> Found {
        let is_record = self.csv.columns.is_some() && self.csv.header_line.is_none();
        let place = row.place.start..if is_record { row.place.start } else { row.place.end };
        let dialect = Dialect { is_spaced: row.dialect.is_spaced && !is_record, ..row.dialect };
        Found {
            header: Some(Header { dialect, row: top.bytes_of(&place).into() }),
            place,
            fault: None,
            guess: self.guess(rows, row),
        }
    }

    /// Returns why a header may be the wrong row, if neither a setting nor a field has confirmed it.
    fn guess(&self, rows: &[Candidate], header: &Candidate) -> Option<String> {
        let above = rows.iter().find(|row| row.line < header.line && !is_comment(row));
        let why = match above {
            _ if !self.fields.is_empty() || self.csv.header_line.is_some() || self.csv.columns.is_some() => {
                return None;
            }
            Some(first) => format!("and the lines from {} up to it are left out", first.line),
            None if is_comment(header) => "although it is a comment".into(),
            None if header.names.iter().any(|name| is_amount(name) && !name.ends_with(char::is_lowercase)) => {
                "although it has a number or a date".into()
            }
            None => return None,
        };
        Some(format!("line {} counts as the header, {why}", header.line))
    }

    /// The reason does not quote the header, which may be a record.
    pub(super) fn names_no_field(&self) -> String {
        let fields = self.fields.join(", ");
        format!(
            "the header has none of the fields {fields}. If the file has no header, set `columns`, or turn `header` off. \
             If its cells are not told apart, set `separator`"
        )
    }

    /// Splits a row at the separator that suits it best.
    fn candidate(&self, top: &Top<'_>, place: Range<usize>, separator: Option<u8>) -> Candidate {
        let row = top.encoding.convert(top.units, top.bytes_of(&place)).unwrap_or(top.text[place.clone()].into());
        let row = String::from_utf8_lossy(&row);
        let split = |separator: u8| {
            let mut parts = row.split(char::from(separator)).skip(1).filter(|part| !part.is_empty()).peekable();
            let is_spaced = parts.peek().is_some() && parts.all(|part| part.starts_with(' '));
            let mut names =
                Splitter::new(Dialect { separator, is_spaced }, self.csv.quotes).names(&row).unwrap_or_default();
            let (width, keys): (_, Vec<_>) = (names.len(), names.iter().map(|name| key(name)).collect());
            let used = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
            names.retain(|name| !name.is_empty());
            let matches = self.keys.iter().filter(|field| keys.contains(field)).count();
            let fits = self.csv.columns.as_ref().is_some_and(|columns| columns.len() == width);
            let dialect = Dialect { separator, is_spaced: is_spaced && width > 1 };
            ((fits, matches, width), Candidate { line: 0, place: place.clone(), dialect, names, width: used, matches })
        };
        let present = SEPARATORS.into_iter().filter(|one| separator.is_none() && row.as_bytes().contains(one));
        let is_one_row = |dialect| self.search().end(row.as_bytes(), Some(dialect)).is_none();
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
    let Some(first) = rows.first() else { return (0, false) };
    let is_word = matches!(&first.names[..], [name] if name.chars().all(|one| one.is_alphanumeric() || one == '_'));
    if is_word && !first.names[0].contains(char::is_uppercase) {
        return (0, true);
    }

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
        if is_wider && !is_note(row) && !row.names.iter().take(checked).any(|name| is_value(name)) {
            return (index + 1, true);
        }
        if !is_note(first) || (is_word && row.names.len() == 1) || (row.names.len() > 2 && !is_comment(row)) {
            return (0, true);
        }
    }
    (0, false)
}

fn is_value(name: &str) -> bool {
    name.trim_start_matches(['-', '+', '.']).starts_with(char::is_numeric)
}

fn is_comment(row: &Candidate) -> bool {
    row.names.first().is_some_and(|name| name.starts_with("# "))
}

fn has_two_separators(row: &[u8]) -> bool {
    let unquoted = || row.split(|byte| *byte == b'"').step_by(2);
    SEPARATORS.iter().filter(|one| unquoted().any(|part| part.contains(one))).count() > 1
}

fn is_amount(name: &str) -> bool {
    is_value(name.trim_start_matches(['-', '(', '$', '€', '£', '¥', ' ']))
}
