//! The methods of [`FileSource`] and [`TextFiles`] that choose CSV or an encoding.

use std::marker::PhantomData;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::{FileSource, TextFiles};
use crate::formats::{Csv, DecodeRow, Encoding, Typed};

impl FileSource<String> {
    /// Reads the rows of CSV files. A struct takes its fields from the columns of their names, in any order and case. A
    /// map takes all columns, and a tuple takes them by position.
    ///
    /// The header of each file shows its separator. A title above it and empty rows are skipped. An empty cell is `None`.
    ///
    /// ```
    /// use millpond::source::{Csv, DecimalMark, FileSource};
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Order {
    ///     zip_code: String,
    ///     price: Option<f64>,
    /// }
    ///
    /// let orders = FileSource::directory("in").csv::<Order>();
    /// let german = FileSource::directory("de").csv_with::<Order>(Csv::new().decimal_mark(DecimalMark::Comma));
    /// ```
    pub fn csv<T: DeserializeOwned + Send + 'static>(self) -> FileSource<T> {
        self.csv_with(Csv::new())
    }

    /// Like [`csv`](FileSource::csv), with settings for files that are ambiguous.
    pub fn csv_with<T: DeserializeOwned + Send + 'static>(self, csv: Csv) -> FileSource<T> {
        self.csv_rows(csv, Typed(PhantomData))
    }
}

/// Methods of `FileSource` for extensions.
#[easy_ext::ext(FileSourceRows)]
impl FileSource<String> {
    /// Reads CSV, and gives each row to a decoder.
    pub fn csv_rows<D: DecodeRow>(mut self, csv: Csv, decoder: D) -> FileSource<D::Item> {
        let rows = self.format.expect_csv(csv, decoder);
        self.decode_pieces(Arc::new(rows))
    }
}

/// Methods of `FileSource` for extensions.
#[easy_ext::ext(FileSourceUnpacked)]
impl FileSource<String> {
    /// Reads the text that `unpack` makes of each file, as if that were compressed.
    pub fn unpacked(mut self, unpack: crate::formats::Unpack) -> Self {
        (self.format.unpack, self.place.has_columns) = (Some(unpack), true);
        self
    }
}

impl<T: Send + 'static> FileSource<T> {
    /// Sets the encoding of files without a byte order mark. Decoders get UTF-8. Default: UTF-8.
    pub fn encoding(mut self, encoding: Encoding) -> Self {
        self.format.encoding = encoding;
        self.settings.has_encoding = true;
        self
    }
}

impl TextFiles {
    /// Like [`FileSource::encoding`].
    pub fn encoding(mut self, encoding: Encoding) -> Self {
        self.format.encoding = encoding;
        self
    }
}
