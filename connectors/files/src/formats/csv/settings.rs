//! The settings for reading CSV.

use crate::formats::Encoding;

/// Settings for CSV files that are ambiguous. Most files need none.
///
/// ```
/// use millpond::source::{Csv, DateOrder, DecimalMark, Encoding, Quotes};
///
/// let german = Csv::new().decimal_mark(DecimalMark::Comma).date_order(DateOrder::DayFirst);
/// let statement = Csv::new().header_line(5).encoding(Encoding::WINDOWS_1252);
/// let without_header = Csv::new().separator(b':').columns(["user", "password", "id"]);
/// let of_a_bank = Csv::new().date_format("%d.%m.%y").short_rows(true);
/// let of_postgres = Csv::new().header(false).quotes(Quotes::None).missing_values([r"\N"]);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Csv {
    pub(crate) encoding: Option<Encoding>,
    pub(crate) separator: Option<u8>,
    pub(super) decimal_mark: Option<DecimalMark>,
    pub(super) date_order: Option<DateOrder>,
    pub(super) header_line: Option<u64>,
    pub(super) columns: Option<Vec<String>>,
    pub(super) date_formats: Vec<String>,
    pub(super) missing_values: Vec<String>,
    pub(super) has_short_rows: bool,
    pub(super) lacks_header: bool,
    pub(super) quotes: Option<Quotes>,
}

/// How a file writes a quote that is part of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Quotes {
    /// `"12"" single"`
    Doubled,
    /// `"12\" single"`
    Backslash,
    /// `12" single`. A quote never has a meaning, so no cell has a separator or a line break.
    None,
}

/// What precedes the fraction of a number. The other mark separates thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalMark {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

/// The order of a date that ends with its year.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// `03/04/2026` is in April.
    DayFirst,
    /// `03/04/2026` is in March.
    MonthFirst,
}

impl Csv {
    /// Returns the default settings.
    pub fn new() -> Self {
        Csv::default()
    }

    /// Sets the separator of cells. Default: a comma, a semicolon, a tab or `|`, whichever the header of a file has.
    ///
    /// # Panics
    /// If it is a quote, a line end, or not ASCII.
    pub fn separator(self, separator: u8) -> Self {
        assert!(separator.is_ascii() && !b"\"\r\n".contains(&separator), "this byte cannot separate cells");
        Csv { separator: Some(separator), ..self }
    }

    /// Sets the encoding of files without a byte order mark. Default: that of the source.
    pub fn encoding(self, encoding: Encoding) -> Self {
        Csv { encoding: Some(encoding), ..self }
    }

    /// Sets the decimal mark. Default: a point, and a comma in a number such as `19,90` that can mean nothing else. `1,250` is
    /// then malformed, and so is `1.250` as an integer or between semicolons.
    pub fn decimal_mark(self, mark: DecimalMark) -> Self {
        Csv { decimal_mark: Some(mark), ..self }
    }

    /// Sets how to read a date such as `03/04/2026`. Default: it is malformed.
    pub fn date_order(self, order: DateOrder) -> Self {
        Csv { date_order: Some(order), ..self }
    }

    /// Sets the line of the header, counted from 1. Default: it is searched in the first 32 rows.
    pub fn header_line(self, line: u64) -> Self {
        Csv { header_line: Some(line), ..self }
    }

    /// Adds a pattern of `strftime` for dates and times, such as `%d.%m.%y`. The first one that fits a cell counts. Besides these,
    /// only dates that begin with a year of four digits are read. `%y` stands for 1970 to 2069.
    ///
    /// # Panics
    /// If it is no such pattern.
    pub fn date_format(mut self, pattern: impl Into<String>) -> Self {
        // For chrono, `%f` counts nanoseconds, however few digits it has.
        let pattern = pattern.into().replace(".%f", "%.f");
        let is_valid = pattern.contains('%') && chrono::format::StrftimeItems::new(&pattern).parse().is_ok();
        assert!(is_valid, "the date_format {pattern:?} is no pattern of strftime, such as %d.%m.%y");
        self.date_formats.push(pattern);
        self
    }

    /// Sets the texts that count as an empty cell, such as `NA`. A text field that is not optional keeps them. Default: none.
    pub fn missing_values(self, texts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Csv { missing_values: texts.into_iter().map(Into::into).collect(), ..self }
    }

    /// Sets whether a row may leave out its last cells, which then count as empty. Default: such a row is malformed.
    pub fn short_rows(self, are_allowed: bool) -> Self {
        Csv { has_short_rows: are_allowed, ..self }
    }

    /// Sets whether files have a header. Without one, the cells fill the fields in their order, and a map gets the keys `column_1`,
    /// `column_2` and so on. Default: they have one, unless [`columns`](Self::columns) is set.
    pub fn header(self, is_present: bool) -> Self {
        Csv { lacks_header: !is_present, ..self }
    }

    /// Sets what quotes mean. Default: [`Quotes::Doubled`].
    pub fn quotes(self, quotes: Quotes) -> Self {
        Csv { quotes: Some(quotes), ..self }
    }

    /// Names the columns of files that have no header. With [`header_line`](Self::header_line), they replace the header.
    pub fn columns(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Csv { columns: Some(names.into_iter().map(Into::into).collect()), ..self }
    }
}
