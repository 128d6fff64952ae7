//! Puts the cells of records below their column's name, and writes the rows.

use std::collections::{HashMap, HashSet};
use std::io::{self, BufRead};

use super::csv_cells::{MARK, MISSING, NAMED, UNNAMED, frames};
use super::csv_row::write_row;
use millpond_connector::error::{Error, Result};
use millpond_connector::sink::{RecordView, Records};

/// Maximum number of columns that are taken from records.
const COLUMN_LIMIT: usize = 1000;

/// The settings of a CSV sink.
#[derive(Clone, Debug)]
pub struct CsvOptions {
    /// The byte between two cells.
    pub separator: u8,
    /// The header. If it is empty, the records decide.
    pub columns: Vec<String>,
    /// Formulas are not guarded.
    pub is_exact: bool,
}

impl Default for CsvOptions {
    fn default() -> Self {
        CsvOptions { separator: b',', columns: Vec::new(), is_exact: false }
    }
}

impl CsvOptions {
    /// Refuses settings with which the files could not be read.
    pub fn check(&self) -> Result<()> {
        if !self.separator.is_ascii() || b"\"\r\n".contains(&self.separator) {
            return Err(Error::configuration(
                "the separator of a CSV sink must be an ASCII character, and no quote or line break",
            ));
        }
        let mut names = HashSet::new();
        match self.columns.iter().find(|name| !names.insert(*name)) {
            Some(name) => {
                Err(Error::configuration(format!("the `columns` of a CSV sink have `{name}` twice. Rename one")))
            }
            None => Ok(()),
        }
    }
}

/// The columns that a sink has written so far. New ones are added on the right.
#[derive(Debug)]
pub struct CsvTable {
    pub(super) options: CsvOptions,
    columns: HashMap<Vec<u8>, usize>,
    /// The labels of the last record, and the column of each of its cells.
    last: Option<(Vec<u8>, Vec<Option<usize>>)>,
}

impl CsvTable {
    pub(super) fn new(options: CsvOptions) -> Self {
        let columns = options.columns.iter().map(|name| name.clone().into_bytes()).zip(0..).collect();
        CsvTable { columns, options, last: None }
    }

    /// Returns whether the records have added columns.
    pub(super) fn admit(&mut self, records: &Records) -> Result<bool> {
        let before = self.columns.len();
        records.iter().try_for_each(|record| self.places(record).map(drop))?;
        Ok(self.columns.len() > before)
    }

    pub(super) fn append(&mut self, record: RecordView<'_>, is_first: bool, out: &mut Vec<u8>) -> Result<()> {
        let mut cells = vec![&b""[..]; self.columns.len()];
        if is_first {
            let mut header = cells.clone();
            self.columns.iter().for_each(|(name, column)| header[*column] = name);
            write_row(&header, &self.options, out);
        }
        for (place, text) in self.places(record)?.iter().zip(frames(record.value().unwrap_or_default())) {
            place.iter().for_each(|column| cells[*column] = text);
        }
        write_row(&cells, &self.options, out);
        Ok(())
    }

    /// Returns the column of each cell of a record.
    fn places(&mut self, record: RecordView<'_>) -> Result<&[Option<usize>]> {
        let labels = record.key().and_then(|key| key.strip_prefix(MARK));
        let labels =
            labels.ok_or_else(|| Error::configuration("a CSV sink encodes records itself: pass it to `sink`"))?;
        let last = match self.last.take_if(|last| last.0 == labels) {
            Some(last) => last,
            None => {
                // If another record has fitted the columns that were given, this one is at fault.
                let others_fit = self.last.is_some() && !self.options.columns.is_empty();
                let places =
                    self.find_places(labels).map_err(|error| if others_fit { error.of_record() } else { error });
                (labels.to_vec(), places?)
            }
        };
        Ok(&self.last.insert(last).1)
    }

    fn find_places(&mut self, labels: &[u8]) -> Result<Vec<Option<usize>>> {
        let labels: Vec<(&u8, &[u8])> = frames(labels).filter_map(<[u8]>::split_first).collect();
        let (given, cells) = (self.options.columns.len(), labels.len());
        // After a part whose width can vary, positions are certain only in a complete record.
        let certain = if cells == given {
            cells
        } else {
            labels.iter().position(|(kind, _)| **kind != UNNAMED).unwrap_or(0).min(given)
        };
        let (mut places, mut taken) = (Vec::with_capacity(cells), HashSet::new());
        for (position, (kind, name)) in labels.into_iter().enumerate() {
            let place = match *kind {
                kind if kind == NAMED || given == 0 => Some(self.column(name)?),
                MISSING => None,
                _ if position < certain => Some(position),
                _ => {
                    return Err(Error::configuration(format!(
                        "a record has {cells} cells, and the CSV sink has {given} `columns`. List one column for each cell, or \
                         write records with named fields"
                    )));
                }
            };
            if place.is_some_and(|column| !taken.insert(column)) {
                return Err(Error::configuration(format!(
                    "the cell {:?} of a record has the same CSV column as another. Rename a field, or list `columns` in the \
                     order of the record",
                    String::from_utf8_lossy(name)
                )));
            }
            places.push(place);
        }
        Ok(places)
    }

    fn column(&mut self, name: &[u8]) -> Result<usize> {
        let next = self.columns.len();
        match self.columns.get(name) {
            Some(column) => Ok(*column),
            None if !self.options.columns.is_empty() => Err(Error::configuration(format!(
                "a record has the field {:?}, which the `columns` of the CSV sink lack. Add it there",
                String::from_utf8_lossy(name)
            ))),
            None if next == COLUMN_LIMIT => Err(Error::configuration(format!(
                "the records of a CSV sink have more than {COLUMN_LIMIT} different fields. List them in `columns`, or put the map \
                 with changing keys into a field"
            ))),
            None => Ok(*self.columns.entry(name.to_vec()).or_insert(next)),
        }
    }
}

/// Returns the header of a file that a CSV sink has written, with its line end.
pub fn csv_header(mut file: impl BufRead) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    // A quoted name may have line breaks.
    while file.read_until(b'\n', &mut header)? > 0 && memchr::memchr_iter(b'"', &header).count() % 2 == 1 {}
    Ok(header)
}
