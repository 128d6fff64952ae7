//! The formats of input files, as pure functions on bytes.
//!
//! A file is walked twice: [`Format::scan`] counts its records for a plan, and [`DecodePiece`] decodes them. The second
//! walk sees only what the first has consumed, so no decision may depend on later bytes. The settings that an error can
//! advise (encoding, decimal mark, order of dates) move no record boundary, so they work on a planned piece.
//!
//! - `compression` recognizes and decompresses files, and `encoding` converts their text
//! - `cursor` is a place between two records, and `ends` finds the end of one
//! - `walk` goes from record to record, with the decisions of `json` and `csv`
//! - `piece` decodes records

mod compression;
mod csv;
mod cursor;
pub(crate) mod encoding;
mod ends;
mod json;
mod piece;
#[cfg(test)]
mod tests;
mod walk;

pub(crate) use self::compression::Compression;
pub use self::csv::{Cell, Column, Csv, DateOrder, DecimalMark, DecodeRow, Quotes, Row};
pub(crate) use self::csv::{Layout, Typed};
pub(crate) use self::cursor::Cursor;
pub use self::encoding::Encoding;
pub(crate) use self::piece::{DecodePiece, Piece, Rows};

use std::sync::Arc;

use millpond_connector::Legacy;
use millpond_connector::walk::{Asked, Outline};
use serde::de::DeserializeOwned;

/// How a file is split into records. A record of more than `limit_bytes` is malformed.
#[derive(Clone, Debug)]
pub(crate) enum Framing {
    /// Lines that end with `\n`, `\r\n` or `\r`.
    Lines { limit_bytes: usize },
    /// Binary records of this length in bytes.
    FixedLength(usize),
    /// JSON values: one per line, indented, or the elements of an array.
    Json { limit_bytes: usize, shape: Outline },
    /// The rows below a header.
    Csv { limit_bytes: usize, layout: Arc<Layout> },
}

/// How the text of a file becomes records.
#[derive(Clone, Debug)]
pub(crate) struct Format {
    pub(crate) framing: Framing,
    pub(crate) encoding: Encoding,
    /// A lone CR ends lines even in a file that has LF. Only the stored habits of a source set this.
    pub(crate) splits_at_lone_returns: bool,
    /// Takes the place of a compression.
    pub(crate) unpack: Option<Unpack>,
}

/// Returns the text that a stored file stands for. An error of the kind `InvalidData` says that the file is damaged.
pub type Unpack = fn(&std::path::Path, Box<dyn std::io::Read + Send>) -> Box<dyn std::io::Read + Send>;

impl Format {
    pub(crate) fn lines() -> Self {
        Format {
            framing: Framing::Lines { limit_bytes: 16 << 20 },
            encoding: Encoding::UTF_8,
            splits_at_lone_returns: false,
            unpack: None,
        }
    }

    /// Returns the format that hands each line or binary record to the decoder as it is; `None` for rows, which need a header.
    pub(crate) fn without_structure(&self) -> Option<Format> {
        let framing = match self.framing {
            Framing::Csv { .. } => return None,
            Framing::FixedLength(length) => Framing::FixedLength(length),
            _ => Framing::Lines { limit_bytes: self.limit_bytes() },
        };
        Some(Format { framing, encoding: Encoding::BINARY, unpack: self.unpack, ..Format::lines() })
    }

    /// Returns the maximum length of a record.
    pub(crate) fn limit_bytes(&self) -> usize {
        let (Framing::Lines { limit_bytes }
        | Framing::FixedLength(limit_bytes)
        | Framing::Json { limit_bytes, .. }
        | Framing::Csv { limit_bytes, .. }) = self.framing;
        limit_bytes
    }

    /// Does nothing to records of fixed length. A piece must be decoded with the limit that it was scanned with.
    pub(crate) fn set_limit_bytes(&mut self, bytes: usize) {
        if let Framing::Lines { limit_bytes } | Framing::Json { limit_bytes, .. } | Framing::Csv { limit_bytes, .. } =
            &mut self.framing
        {
            *limit_bytes = bytes;
        }
    }

    /// Splits text into JSON values of a type.
    pub(crate) fn expect_json<T: DeserializeOwned>(&mut self) {
        self.expect_json_of(Asked::by::<T>().outline);
    }

    /// Does nothing to records of fixed length.
    fn expect_json_of(&mut self, shape: Outline) {
        if !matches!(self.framing, Framing::FixedLength(_)) {
            self.framing = Framing::Json { limit_bytes: self.limit_bytes(), shape };
        }
    }

    /// Splits text into rows, and returns their decoder.
    pub(crate) fn expect_csv<D: DecodeRow>(&mut self, csv: Csv, decoder: D) -> Rows<D> {
        self.encoding = csv.encoding.unwrap_or(self.encoding);
        let layout = Arc::new(Layout::new(csv, decoder.fields(), decoder.owners()));
        self.framing = Framing::Csv { limit_bytes: self.limit_bytes(), layout: layout.clone() };
        Rows { layout, decoder }
    }

    /// Returns false for a place that was reached with another format or separator, and so lacks the right header.
    pub(crate) fn fits(&self, cursor: &Cursor) -> bool {
        let Framing::Csv { layout, .. } = &self.framing else { return true };
        match cursor.dialect() {
            Some(dialect) => layout.csv.separator.is_none_or(|separator| separator == dialect.separator),
            None => cursor.lines == 0,
        }
    }

    /// Returns the columns of the header that `cursor` has passed.
    pub(crate) fn columns(&self, cursor: &Cursor) -> Result<Vec<Column>, String> {
        let (Framing::Csv { layout, .. }, Some(header)) = (&self.framing, &cursor.header) else {
            return Ok(Vec::new());
        };
        Ok(csv::Table::new(layout, Some(header), self.encoding, cursor.units, Legacy::none())?.columns)
    }
}
