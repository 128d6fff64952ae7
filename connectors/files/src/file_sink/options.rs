//! The formats that a [`FileSink`] can have, and their options.

use std::path::Path;
use std::time::Duration;

use super::{CsvCells, CsvOptions, FileFormat, FileSink};
use millpond_connector::sink::{Json, Text};

impl<E> FileSink<E> {
    /// Collects batches in one directory for this long. It has the name of its first batch, and appears when its time is over or the
    /// context stops or recovers. Each batch is still committed at once. Default: a directory for each batch.
    pub fn roll_interval(mut self, interval: Duration) -> Self {
        self.roll.get_or_insert_default().interval = Some(interval);
        self
    }

    /// Like [`roll_interval`](Self::roll_interval), until a commit has brought the directory to this size. With both, the first counts.
    pub fn roll_limit_bytes(mut self, bytes: u64) -> Self {
        self.roll.get_or_insert_default().limit_bytes = Some(bytes);
        self
    }

    /// Writes every text as it is. A text sink then escapes nothing, so a record with a line break becomes several lines. A CSV sink
    /// does not guard formulas. JSON is always exact.
    pub fn exact(mut self) -> Self {
        match &mut self.format {
            FileFormat::Csv(table) => table.options.is_exact = true,
            FileFormat::Text | FileFormat::EscapedText => self.format = FileFormat::ExactText,
            _ => {}
        }
        self
    }
}

impl FileSink {
    /// Writes text: one line per record. A pair becomes key, tab, value. Line breaks in a record, and tabs in a pair,
    /// are written as `\n`, `\r` and `\t`.
    pub fn text(directory: impl AsRef<Path>) -> Self {
        FileSink::new(directory.as_ref(), FileFormat::Text, Text)
    }

    /// Also escapes every tab and backslash, so that a reader can restore each record.
    pub fn escape(self) -> Self {
        FileSink { format: FileFormat::EscapedText, ..self }
    }
}

impl FileSink<Json> {
    /// Writes newline-delimited JSON: one line per record.
    pub fn json(directory: impl AsRef<Path>) -> Self {
        FileSink::new(directory.as_ref(), FileFormat::Json, Json)
    }
}

impl FileSink<CsvCells> {
    /// Writes CSV files `part-00000.csv` and so on, each with a header.
    ///
    /// Fields of a struct, keys of a map and elements of a tuple are columns. A field with parts of its own becomes JSON. A missing
    /// field is an empty cell, and a new one begins a file with one more column, up to 1,000.
    ///
    /// A text that begins with `=`, `+`, `-`, `@`, a tab or a carriage return gets an apostrophe in front, so that a spreadsheet does
    /// not run it as a formula. So does such a part after a separator. A negative number does not, nor does a `+` with only digits and
    /// spaces. [`exact`](Self::exact) turns this off.
    pub fn csv(directory: impl AsRef<Path>) -> Self {
        FileSink::new(directory.as_ref(), FileFormat::csv(CsvOptions::default()), CsvCells)
    }

    /// Sets the ASCII character between two cells. Default: a comma.
    pub fn separator(self, separator: u8) -> Self {
        self.with(|options| options.separator = separator)
    }

    /// Sets the header of all files. Fields go to their column by name, and elements of tuples by position. A value without
    /// a column is an error. Default: the names of fields, `_1`, `_2` ... for tuples, and `value` for a single value.
    pub fn columns<N: Into<String>>(self, names: impl IntoIterator<Item = N>) -> Self {
        self.with(|options| options.columns = names.into_iter().map(Into::into).collect())
    }

    fn with(mut self, change: impl FnOnce(&mut CsvOptions)) -> Self {
        if let FileFormat::Csv(mut table) = self.format {
            change(&mut table.options);
            self.format = FileFormat::csv(table.options);
        }
        self
    }
}
