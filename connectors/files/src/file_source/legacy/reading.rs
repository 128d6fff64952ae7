//! Reads files as earlier releases did.
//!
//! A plan of version 1 or 2 knows a file by size and mtime. Its lines end at `\n`, and only the name `.gz` means compression.

use std::io::{self, Read};
use std::sync::Arc;

use millpond_connector::error::{Error, Result};
use millpond_connector::files::FileVersion;

use super::Habits;
use super::plan::{Range, decode};
use crate::file_source::cut::{Cut, Limits};
use crate::file_source::mark::Mark;
use crate::file_source::partition::Reading;
use crate::file_source::place::Place;
use crate::file_source::plan::{Part, Piece};
use crate::file_source::settings::Settings;
use crate::file_source::text::unreadable;
use crate::formats::{Compression, Cursor, Encoding, Format, Framing};

impl Habits {
    /// Sets what the program has left open.
    pub(in crate::file_source) fn apply(self, place: &mut Place, format: &mut Format, settings: &Settings) {
        let is_binary = self == Habits::Binary || settings.has_bytes && self != Habits::Text;
        if is_binary && !settings.has_encoding && matches!(format.framing, Framing::Lines { .. }) {
            format.encoding = Encoding::BINARY;
        } else if format.encoding != Encoding::BINARY {
            format.encoding.is_guessed = true;
        }
        format.splits_at_lone_returns = self != Habits::LineFeeds;
        if self == Habits::Binary && place.local.is_some() {
            place.filter.get_or_insert_with(|| {
                Arc::new(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")))
            });
        }
    }
}

/// Returns the partitions of a plan in today's form, and sets the format with which they are read.
pub(in crate::file_source) fn translate(bytes: &[u8], reading: &mut Reading) -> Result<Vec<Vec<Part>>> {
    reading.format = reading.format.without_structure().ok_or_else(|| {
        Error::configuration(
            "an earlier release has planned this batch as lines. Start once with the former decoder, and stop gracefully",
        )
    })?;
    let partitions = decode(bytes, reading.place.store.root())?.into_iter();
    partitions.map(|ranges| ranges.into_iter().map(|range| range.into_part(reading)).collect()).collect()
}

impl Range {
    fn into_part(self, reading: &Reading) -> Result<Part> {
        let is_compressed = self.path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"));
        let mut part = Part { path: self.path.clone(), size: self.size, is_compressed, ..Part::default() };
        if is_compressed && self.from == self.to && self.records > 0 {
            return Ok(Part { damage: Some("it is not a complete gzip file".into()), ..part });
        }
        let from = Cursor::of_binary(if is_compressed { 0 } else { self.from });
        let mut cut = Cut::at(from.clone(), Mark::default(), Limits::NONE);
        if let Some(file) = self.open(reading)? {
            let text = if is_compressed { Compression::Gzip.reader(file) } else { file };
            if let Err(error) = cut.advance(&reading.format, text, || true)
                && !Compression::is_damage(&error)
            {
                return Err(unreadable(&reading.place.full(&self.path), error));
            }
        }
        (part.pieces, part.content) = (cut.pieces, self.content);
        if part.content.is_none() && part.records() != self.records {
            // No text has this hash, so the partition reports the loss.
            part.pieces = vec![Piece { from, len: 0, records: self.records, hash: 0, exceeded_limit: None }];
        }
        Ok(part)
    }

    /// Returns `None` if the file is not the planned one.
    fn open(&self, reading: &Reading) -> Result<Option<Box<dyn Read + Send>>> {
        if let Some(content) = &self.content {
            return Ok(Some(Box::new(io::Cursor::new(content.clone()))));
        }
        let Some(file) = reading.place.store.open(&self.path, self.from..self.to)? else { return Ok(None) };
        Ok((file.version()? == FileVersion { size: self.size, mtime_ns: self.mtime_ns }).then_some(file as _))
    }
}
