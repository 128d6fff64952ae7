//! Assigns the columns of a file to the fields of a type, and checks each row against the header.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::ops::Range;

use millpond_connector::source::RecordRef;

use super::cell::{Cell, Notation, Wanted};
use super::header::{Header, Layout, key};
use super::split::Splitter;
use crate::formats::encoding::{ADVICE, Encoding, Units};

/// Makes records of rows. Python and SQL implement it, because they know their types only at run time.
#[doc(hidden)]
pub trait DecodeRow: Send + Sync + 'static {
    type Item: Send + 'static;

    /// Returns the names of the fields, or none if a record takes all columns.
    fn fields(&self) -> Vec<String>;

    /// Each error is the reason why the record is malformed.
    fn decode_row(&self, row: Result<Row<'_>, String>, record: &RecordRef<'_>) -> Result<Self::Item, String>;
}

#[doc(hidden)]
#[derive(Debug)]
pub struct Column {
    /// The name of its field, or else that in the header, or else `column_3`.
    pub name: String,
    /// The index of its field.
    pub field: Option<usize>,
    pub is_named: bool,
    pub(super) wanted: OnceCell<Wanted>,
}

#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    pub columns: &'a [Column],
    text: &'a str,
    cells: &'a [Range<usize>],
    notation: Notation,
}

impl<'a> Row<'a> {
    /// Returns the cells, without empty ones in columns that have no name.
    #[doc(hidden)]
    #[inline]
    pub fn cells(self) -> impl Iterator<Item = Cell<'a>> {
        self.all_cells().filter(|cell| cell.column.is_named || !cell.is_blank())
    }

    #[doc(hidden)]
    #[inline]
    pub fn all_cells(self) -> impl Iterator<Item = Cell<'a>> {
        let Row { columns, text, cells, notation } = self;
        columns.iter().zip(cells).map(move |(column, cell)| Cell { column, text: &text[cell.clone()], notation })
    }

    /// Returns the reason for a field that has no column.
    #[doc(hidden)]
    pub fn lacks(self, field: &str) -> String {
        let names = self.columns.iter().map(|column| &*column.name).collect::<Vec<_>>().join(", ");
        format!("the header ({names:.300}) has no column `{field}`. Rename the field, or give it a default")
    }
}

/// Reads the rows of one file.
pub(in crate::formats) struct Table {
    pub(crate) columns: Vec<Column>,
    /// Number of columns up to the last one with a name.
    width: usize,
    splitter: Splitter,
    notation: Notation,
}

impl Table {
    pub(crate) fn new(
        layout: &Layout,
        header: Option<&Header>,
        encoding: Encoding,
        units: Units,
    ) -> Result<Self, String> {
        let Header { dialect, row } = header.ok_or("the batch was planned before the source read CSV")?;
        let read = || Ok(Splitter::new(*dialect).names(utf8(&encoding.convert(units, row)?)?)?);
        let names =
            layout.csv.columns.clone().map_or_else(read, Ok).map_err(|why: String| format!("the header: {why}"))?;
        let column = |(index, name): (usize, &String)| {
            let (key, fields) = (key(name), &layout.fields);
            let is_similar = |field: &usize| layout.keys[*field] == key && !names.contains(&fields[*field]);
            let field = fields.iter().position(|field| field == name).or_else(|| (0..fields.len()).find(is_similar));
            let own = || if name.is_empty() { format!("column_{}", index + 1) } else { name.clone() };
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
        if used.is_empty() {
            return Err(layout.no_field_in(&names));
        }
        let width = columns.iter().rposition(|column| column.is_named).map_or(0, |last| last + 1);
        let notation =
            Notation { mark: layout.csv.decimal_mark, order: layout.csv.date_order, separator: dialect.separator };
        Ok(Table { columns, width, splitter: Splitter::new(*dialect), notation })
    }

    pub(crate) fn row<'a>(&'a mut self, row: &'a [u8]) -> Result<Row<'a>, String> {
        let (text, cells) = self.splitter.split(utf8(row)?)?;
        let has_more = cells.iter().skip(self.columns.len()).any(|cell| !text[cell.clone()].trim().is_empty());
        if has_more || cells.len() < self.width {
            let (found, width, first) = (cells.len(), self.width, &self.columns[0].name);
            return Err(format!(
                "the row has {found} cells, but the header, which begins with `{first:.100}`, has {width}. If that is \
                 not the header, set `header_line`"
            ));
        }
        Ok(Row { columns: &self.columns, text, cells, notation: self.notation })
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|error| format!("not UTF-8: {error}. {ADVICE}"))
}
