//! Divides a record into named cells. The serializer of the `csv` crate goes by position, so a skipped field would shift the rest.
//!
//! The key of an encoded record has [`MARK`] and the labels of its cells, and the value has their texts. Neither depends on the
//! options of the sink, so a program can correct these before a replay.

use std::io::Write;

use serde::Serialize;

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::json::Written;
use millpond_connector::sink::{Encode, Records, ValueOnly};
use millpond_connector::walk::{About, Group, Kind, Label, Mismatch, Outcome, Scalar, Visit, walk};

/// Encodes records for [`FileSink::csv`](super::FileSink::csv).
#[derive(Clone, Copy, Debug, Default)]
pub struct CsvCells;

pub(super) const MARK: &[u8] = b"\xffCSV";
/// The first byte of a label is one of these three, and a name follows. This is a field, or an entry of a map.
pub(super) const NAMED: u8 = 0;
/// An element of a tuple, or a single value.
pub(super) const UNNAMED: u8 = 1;
/// `None` or an empty collection in place of an element. In other records, it may be any number of cells.
pub(super) const MISSING: u8 = 2;

impl<T: Serialize> Encode<T, ValueOnly> for CsvCells {
    fn encode(&self, record: &T, out: &mut Records) -> Result<()> {
        let mut row = Row { labels: Vec::with_capacity(128), texts: Vec::with_capacity(128), path: Vec::new() };
        row.labels.extend_from_slice(MARK);
        row.add(None, record)
            .map_err(|error| Error::new(ErrorKind::Program, "cannot encode a record as CSV").with_source(error))?;
        out.push(Some(&row.labels), Some(&row.texts));
        Ok(())
    }
}

/// Appends what `write` writes, after its length.
fn frame(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    write(out);
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Returns the labels or the texts of a record.
pub(super) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (frame, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        Some(frame)
    })
}

#[derive(Default)]
struct Row {
    labels: Vec<u8>,
    texts: Vec<u8>,
    /// The position in nested tuples, from 1.
    path: Vec<usize>,
}

impl Row {
    /// Adds one cell for a value with a name, and any number for one without.
    fn add<T: Serialize + ?Sized>(&mut self, name: Option<&[u8]>, value: &T) -> Outcome<()> {
        let start = self.texts.len();
        let mut cells =
            Cells { row: self, name, is_nested: false, elements: 0, key: (Vec::new(), false), unordered: Vec::new() };
        walk(value, &mut cells)?;
        if cells.is_nested {
            cells.row.cell(name, Scalar::Bytes(&Written::of(value).map_err(Mismatch::new)?.into_sorted()));
        }
        cells.finish(start);
        Ok(())
    }

    fn cell(&mut self, name: Option<&[u8]>, value: Scalar<'_>) {
        frame(&mut self.labels, |label| {
            label.push(match (name, value) {
                (Some(_), _) => NAMED,
                (None, Scalar::Null) => MISSING,
                (None, _) => UNNAMED,
            });
            match name {
                Some(name) => label.extend_from_slice(name),
                None if self.path.is_empty() => label.extend_from_slice(b"value"),
                None => self.path.iter().for_each(|position| drop(write!(label, "_{position}"))),
            }
        });
        frame(&mut self.texts, |text| value.write_text(text));
    }
}

fn text_of<T: Serialize + ?Sized>(value: &T) -> Outcome<Vec<u8>> {
    let mut row = Row::default();
    row.add(Some(b""), value)?;
    Ok(frames(&row.texts).next().unwrap_or_default().to_vec())
}

/// The cells of one value.
struct Cells<'a> {
    row: &'a mut Row,
    name: Option<&'a [u8]>,
    /// The value has parts, but gets one cell.
    is_nested: bool,
    elements: usize,
    /// The last key, and whether its place is fixed.
    key: (Vec<u8>, bool),
    /// Names and texts of entries whose order may be random.
    unordered: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Cells<'_> {
    /// `start` is the length of the texts before the value.
    fn finish(mut self, start: usize) {
        self.unordered.sort_unstable();
        self.unordered.iter().for_each(|(name, text)| self.row.cell(Some(name), Scalar::Bytes(text)));
        if self.row.texts.len() == start {
            self.row.cell(None, Scalar::Null);
        }
    }
}

impl Visit for Cells<'_> {
    fn scalar(&mut self, scalar: Scalar<'_>, _: About) -> Outcome<()> {
        self.row.cell(self.name, scalar);
        Ok(())
    }

    /// Only a list that is the whole record is a row, and the elements of a set have no positions.
    fn open(&mut self, group: Group, about: About) -> Outcome<()> {
        let has_no_row = matches!((group, about.kind), (Group::Set { .. }, _) | (_, Kind::Variant(_)));
        self.is_nested = self.name.is_some() || has_no_row || group == Group::List && !self.row.path.is_empty();
        Ok(())
    }

    fn part<T: Serialize + ?Sized>(&mut self, label: Label, value: &T) -> Outcome<()> {
        match label {
            _ if self.is_nested => {}
            Label::Field(name) => self.row.add(Some(name.as_bytes()), value)?,
            Label::Key { is_ordered } => self.key = (text_of(value)?, is_ordered),
            Label::Value if self.key.1 => self.row.add(Some(&self.key.0), value)?,
            Label::Value => self.unordered.push((std::mem::take(&mut self.key.0), text_of(value)?)),
            Label::Element => {
                self.elements += 1;
                self.row.path.push(self.elements);
                self.row.add(None, value)?;
                self.row.path.pop();
            }
        }
        Ok(())
    }

    fn skipped(&mut self, field: &'static str) -> Outcome<()> {
        self.part(Label::Field(field), &())
    }
}
