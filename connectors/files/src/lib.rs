//! Reads and writes files: text, CSV and JSON, on a local disk or in any store.
//!
//! Use the `millpond` crate, which re-exports everything a program needs.

pub mod file_records;
mod file_sink;
mod file_source;
mod formats;
#[cfg(test)]
#[path = "../../../tests/formats_page.rs"]
mod formats_page;
mod inspect;
mod local_files;
#[cfg(test)]
#[path = "../../../testing/support/sources.rs"]
#[allow(dead_code, reason = "two crates share it")]
mod testing;

pub use file_sink::{CsvCells, FileSink, committed_in};
pub use file_sink::{CsvOptions, FileFormat, csv_header, export_csv_row};
pub use file_source::{FileSource, TextFiles};
pub use formats::{Cell, Column, DecodeRow, Row};
pub use formats::{Csv, DateOrder, DecimalMark, Encoding, Quotes};
pub use inspect::InspectFiles;
pub use local_files::LocalFiles;

/// What add-ons and language bindings need, and programs do not. It may change in any release.
pub mod extend {
    pub use crate::file_sink::FileSinkStaging;
    pub use crate::file_source::FileSourceBytes;
    pub use crate::file_source::formats::FileSourceRows;
    pub use crate::file_source::formats::FileSourceUnpacked;
    pub use crate::file_source::marked::FileSourceMarked;
    pub use crate::formats::Unpack;
}
