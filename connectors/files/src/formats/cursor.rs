//! A place between two records of a file, and its stored form.

use std::sync::Arc;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;

use super::csv::Header;
use super::encoding::Units;
use super::ends::{After, Dialect, Nesting, Quoting, Search};

/// A place in the text of a file, after decompression. The default is its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) offset: u64,
    /// Number of line ends before this place.
    pub(super) lines: u64,
    pub(super) units: Units,
    pub(super) stage: Stage,
    /// A `\n` at this place belongs to the previous line end.
    pub(super) is_after_cr: bool,
    /// The last record was taken without its end, because the file ended here.
    pub(super) is_cut: bool,
    /// Finds the end of a record that is counted already.
    pub(super) rest: Option<Search>,
    pub(super) header: Option<Arc<Header>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// The encoding is not known yet.
    #[default]
    Start = 0,
    /// A header or a JSON array can follow.
    Top = 1,
    /// Of lines: the file has no LF.
    Records = 2,
    InArray = 3,
    /// The file has counted as one malformed record.
    Refused = 4,
}

impl Cursor {
    /// Returns the start of a record in a binary file.
    pub(crate) fn of_binary(offset: u64) -> Self {
        Cursor { offset, units: Units::Binary, stage: Stage::Top, ..Cursor::default() }
    }

    /// Whether `bytes`, which begin here, add to a record that was taken without its end.
    pub(crate) fn continues_taken_record(&self, bytes: &[u8]) -> bool {
        let text = self.units.narrowed(&bytes[..bytes.len().min(4)], false);
        let ends = |mut rest: Search| {
            rest.end(&text, self.dialect()) == Some(0) || (rest == Search::BinaryLine && text.starts_with(b"\r\n"))
        };
        self.is_cut && !text.is_empty() && !self.rest.is_some_and(ends)
    }

    /// Whether this place is inside a record that has exceeded the limit.
    pub(crate) fn is_in_long_record(&self) -> bool {
        self.rest.is_some() && !self.is_cut
    }

    /// Whether this place is between two elements of a JSON array.
    pub(crate) fn is_in_array(&self) -> bool {
        self.stage == Stage::InArray && self.rest.is_none()
    }

    /// Returns the start of a file that continues this one, if this one has a header.
    pub(crate) fn for_successor(&self) -> Option<Cursor> {
        let header = self.header.clone().filter(|header| !header.row.is_empty())?;
        Some(Cursor { header: Some(header), ..Cursor::default() })
    }

    pub(super) fn dialect(&self) -> Option<Dialect> {
        self.header.as_ref().map(|header| header.dialect)
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        out.u64(self.offset);
        out.u64(self.lines);
        out.fixed(&[self.units as u8, self.stage as u8, self.is_after_cr.into(), self.is_cut.into()]);
        match self.rest {
            None => out.u8(0),
            Some(Search::Line) => out.u8(1),
            Some(Search::BinaryLine) => out.u8(2),
            Some(Search::Row(quoting)) => out.fixed(&[3, quoting as u8]),
            Some(Search::EscapedRow(quoting)) => out.fixed(&[5, quoting as u8]),
            Some(Search::Value(Nesting { after, depth })) => {
                out.fixed(&[4, after as u8]);
                out.u32(depth);
            }
        }
        out.u8(self.header.is_some().into());
        if let Some(header) = &self.header {
            out.fixed(&[header.dialect.separator, header.dialect.is_spaced.into()]);
            out.bytes(&header.row);
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Cursor> {
        let flag = |from: &mut Reader<'_>| one_of(from, "flag", &[false, true]);
        Ok(Cursor {
            offset: from.u64()?,
            lines: from.u64()?,
            units: one_of(from, "encoding", &Units::ALL)?,
            stage: one_of(from, "stage", &[Stage::Start, Stage::Top, Stage::Records, Stage::InArray, Stage::Refused])?,
            is_after_cr: flag(from)?,
            is_cut: flag(from)?,
            rest: match from.u8()? {
                0 => None,
                1 => Some(Search::Line),
                2 => Some(Search::BinaryLine),
                3 => Some(Search::Row(one_of(from, "quoting", &Quoting::ALL)?)),
                4 => Some(Search::Value(Nesting { after: one_of(from, "token", &After::ALL)?, depth: from.u32()? })),
                5 => Some(Search::EscapedRow(one_of(from, "quoting", &Quoting::ALL)?)),
                other => return Err(from.unknown("kind of record", other)),
            },
            header: match flag(from)? {
                false => None,
                true => Some(Arc::new(Header {
                    dialect: Dialect { separator: from.u8()?, is_spaced: flag(from)? },
                    row: from.bytes()?.into(),
                })),
            },
        })
    }
}

fn one_of<T: Copy>(from: &mut Reader<'_>, field: &str, all: &[T]) -> Result<T> {
    let number = from.u8()?;
    all.get(usize::from(number)).copied().ok_or_else(|| from.unknown(field, number))
}
