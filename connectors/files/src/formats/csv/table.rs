//! Assigns the columns of a file to the fields of a type, and checks each row against the header.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::ops::Range;

use millpond_connector::Legacy;
use millpond_connector::source::RecordRef;

use super::cell::{Cell, Notation, Wanted};
use super::header::{Header, Layout, key};
use super::split::Splitter;
use crate::formats::encoding::{ADVICE, Encoding, Units};

/// Makes records of rows. Python and SQL implement it, because they know their types only at run time.
pub trait DecodeRow: Send + Sync + 'static {
    /// The type of the records.
    type Item: Send + 'static;

    /// Returns the names of the fields, or none if a record takes all columns.
    fn fields(&self) -> Vec<String>;

    /// Returns a number for each of these names, which is the same for the aliases of one field.
    fn owners(&self) -> Vec<u64> {
        (0..self.fields().len() as u64).collect()
    }

    /// Each error is the reason why the record is malformed.
    fn decode_row(&self, row: Result<Row<'_>, String>, record: &RecordRef<'_>) -> Result<Self::Item, String>;
}

/// A column of a CSV file.
#[derive(Debug)]
pub struct Column {
    /// The name of its field, or else that in the header, or else `column_3`.
    pub name: String,
    /// The index of its field.
    pub field: Option<usize>,
    /// The header has a name for it.
    pub is_named: bool,
    pub(super) wanted: OnceCell<Wanted>,
}

/// A row of a CSV file.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// The columns of its file.
    pub columns: &'a [Column],
    text: &'a str,
    cells: &'a [Range<usize>],
    notation: &'a Notation<'a>,
    lack: &'a OnceCell<String>,
}

impl<'a> Row<'a> {
    /// Returns the cells, without empty ones in columns that have no name.
    #[inline]
    pub fn cells(self) -> impl Iterator<Item = Cell<'a>> {
        std::iter::successors(self.next_place(0), move |at| self.next_place(at + 1)).filter_map(move |at| self.cell(at))
    }

    /// Returns the cells of all columns.
    #[inline]
    pub fn all_cells(self) -> impl Iterator<Item = Cell<'a>> {
        (0..self.columns.len()).map_while(move |at| self.cell(at))
    }

    /// Returns the first of the [`cells`](Self::cells) from a place on.
    #[inline]
    pub(super) fn next_place(&self, from: usize) -> Option<usize> {
        let is_filled = |at| self.cell(at).is_some_and(|cell| !cell.is_blank());
        (from..self.columns.len().min(self.cells.len())).find(|at| self.columns[*at].is_named || is_filled(*at))
    }

    #[inline(always)]
    pub(super) fn cell(&self, at: usize) -> Option<Cell<'a>> {
        Some(Cell {
            column: self.columns.get(at)?,
            text: &self.text[self.cells.get(at)?.clone()],
            notation: self.notation,
        })
    }

    /// Returns the reason for a field that has no column.
    pub fn lacks(self, field: &str) -> String {
        let names = self.columns.iter().map(|column| &*column.name).collect::<Vec<_>>().join(", ");
        let lack = format!(
            "the header ({names:.300}) has no column `{field}`. Correct the header or the field, give the field a default, or rename \
             the columns with `columns` and `header_line`"
        );
        if self.columns.iter().all(|column| column.name != field) {
            self.lack.get_or_init(|| lack.clone());
        }
        lack
    }
}

/// How a row has the names of the header.
pub(in crate::formats) enum Repetition {
    SameOrder,
    OtherOrder,
}

/// Reads the rows of one file.
pub(in crate::formats) struct Table<'l> {
    layout: &'l Layout,
    /// The header as the file has it.
    header: Vec<u8>,
    pub(crate) columns: Vec<Column>,
    /// Number of columns up to the last one with a name.
    width: usize,
    splitter: Splitter,
    notation: Notation<'l>,
    /// Set if the last row has lacked the column of a field.
    pub(crate) lack: OnceCell<String>,
}

impl<'l> Table<'l> {
    pub(crate) fn new(
        layout: &'l Layout,
        header: Option<&Header>,
        encoding: Encoding,
        units: Units,
        legacy: &'l Legacy,
    ) -> Result<Self, String> {
        let Header { dialect, row } = header.ok_or("the batch was planned before the source read CSV")?;
        let read = || Ok(Splitter::new(*dialect, layout.csv.quotes).names(utf8(&encoding.convert(units, row)?)?)?);
        let names =
            layout.csv.columns.clone().map_or_else(read, Ok).map_err(|why: String| format!("the header: {why}"))?;
        let column = |(index, name): (usize, &String)| {
            let (key, fields) = (key(name), &layout.fields);
            let own = || if name.is_empty() { format!("column_{}", index + 1) } else { name.clone() };
            let is_similar = |field: &usize| layout.keys[*field] == key && !names.contains(&fields[*field]);
            let field = fields
                .iter()
                .position(|field| field == name || *field == own())
                .or_else(|| (0..fields.len()).find(is_similar));
            let is_named = field.is_some() || !name.is_empty();
            Column {
                name: field.map_or_else(own, |field| fields[field].clone()),
                field,
                is_named,
                wanted: OnceCell::new(),
            }
        };
        let columns: Vec<_> = names.iter().enumerate().map(column).collect();
        let mut used = HashSet::new();
        for Column { name, .. } in columns.iter().filter(|column| column.field.is_some() || layout.fields.is_empty()) {
            if !used.insert(name) {
                return Err(format!("the header has two columns `{name}`. Name them with `columns` and `header_line`"));
            }
        }
        if used.is_empty() && !layout.csv.lacks_header {
            return Err(layout.names_no_field());
        }
        let width = columns.iter().rposition(|column| column.is_named).map_or(0, |last| last + 1);
        let notation = Notation { csv: &layout.csv, separator: dialect.separator, legacy };
        let mut splitter = Splitter::new(*dialect, layout.csv.quotes);
        splitter.min_cells = if layout.csv.has_short_rows { width } else { 0 };
        let header = encoding.convert(units, row).unwrap_or_default().into_owned();
        Ok(Table { layout, header, columns, width, splitter, notation, lack: OnceCell::new() })
    }

    /// Recognizes the header of a second export that was appended, and that has other quotes or another order than the first.
    #[inline]
    pub(crate) fn repetition(&self, row: &[u8]) -> Option<Repetition> {
        if self.width < 2
            || self.header.is_empty()
            || ![0, 2 * self.width].contains(&row.len().abs_diff(self.header.len()))
        {
            return None;
        }
        let separates = |byte: &u8| *byte == self.notation.separator;
        let (names, cells) = (self.header.split(separates).map(unquoted), row.split(separates).map(unquoted));
        if names.clone().eq(cells.clone()) {
            return Some(Repetition::SameOrder);
        }
        names.clone().all(|name| cells.clone().any(|cell| cell == name)).then_some(Repetition::OtherOrder)
    }

    pub(crate) fn row<'a>(&'a mut self, row: &'a [u8]) -> Result<Row<'a>, String> {
        let (text, cells) = self.splitter.split(utf8(row)?)?;
        while self.width == 0 && self.layout.csv.lacks_header && self.columns.len() < cells.len() {
            let name = format!("column_{}", self.columns.len() + 1);
            self.columns.push(Column { name, field: None, is_named: true, wanted: OnceCell::new() });
        }
        let has_more = cells.iter().skip(self.columns.len()).any(|cell| !text[cell.clone()].trim().is_empty());
        if has_more || cells.len() < self.width {
            let (found, width) = (cells.len(), self.width);
            let other = if has_more { "" } else { ". If rows leave out empty cells at their end, set `short_rows`" };
            return Err(format!(
                "the row has {found} cells, but the header has {width}. If the header is in another line, set \
                 `header_line`{other}"
            ));
        }
        Ok(Row { columns: &self.columns, text, cells, notation: &self.notation, lack: &self.lack })
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|error| format!("not UTF-8: {error}. {ADVICE}"))
}

fn unquoted(cell: &[u8]) -> &[u8] {
    if let [b'"', inside @ .., b'"'] = cell { inside } else { cell }
}
