//! Reads numbers and truth values as spreadsheets write them. What has two readings needs a setting.

use std::borrow::Cow;
use std::fmt::Display;

use millpond_connector::Legacy;

use super::settings::{Csv, DecimalMark};
use super::table::Column;

const SET_MARK: &str = "its mark may precede a fraction or separate thousands. Set `decimal_mark` to comma or point";

/// How a file writes its values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Notation<'a> {
    pub(super) csv: &'a Csv,
    pub(super) separator: u8,
    pub(super) legacy: &'a Legacy,
}

/// What a field that parses text expects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wanted {
    Text,
    Decimal,
    /// A decimal that would round what exceeds 96 bits or 28 places.
    FixedPoint,
    Date,
    /// A date without a time.
    Day,
    /// Serde keeps the value for a flattened field or an untagged enum.
    Unknown,
}

/// The errors of its methods say why the cell has no such value.
#[derive(Clone, Copy, Debug)]
pub struct Cell<'a> {
    /// The column that it is in.
    pub column: &'a Column,
    /// Its text, without quotes.
    pub text: &'a str,
    pub(super) notation: &'a Notation<'a>,
}

impl<'a> Cell<'a> {
    /// Returns whether it has nothing but spaces.
    #[inline]
    pub fn is_blank(self) -> bool {
        self.text.trim_start().is_empty() || self.is_missing()
    }

    /// Returns whether it stands for no value.
    #[inline]
    pub fn is_missing(self) -> bool {
        self.text.is_empty() || self.notation.csv.missing_values.iter().any(|text| text == self.text.trim())
    }

    /// Returns the separator of its file.
    pub fn separator(self) -> u8 {
        self.notation.separator
    }

    /// Whether a setting or the separator suggests that numbers may have commas.
    pub fn has_local_numbers(self) -> bool {
        self.notation.csv.decimal_mark.is_some() || self.notation.separator != b','
    }

    /// Returns whether the program has set the order of day and month.
    pub fn has_local_dates(self) -> bool {
        self.notation.csv.date_order.is_some() || !self.notation.csv.date_formats.is_empty()
    }

    /// Returns the reason why the row is malformed. It does not quote the cell.
    #[cold]
    pub fn refuse(self, why: impl Display) -> String {
        let name = &self.column.name;
        if self.is_blank() {
            return format!("column `{name}` is empty. Make its field optional");
        }
        let is_marker = ["NA", "N/A", "#N/A", "NULL", "null", r"\N"].contains(&self.text);
        let advice = if is_marker { ". If its text stands for no value, list it in `missing_values`" } else { "" };
        format!("column `{name}`: {why}{advice}")
    }

    /// Reads it as true or false.
    pub fn boolean(self) -> Result<bool, &'static str> {
        let is_any = |words: [&str; 5]| words.iter().any(|word| self.text.trim().eq_ignore_ascii_case(word));
        let is_true = is_any(["true", "yes", "1", "t", "y"]);
        (is_true || is_any(["false", "no", "0", "f", "n"])).then_some(is_true).ok_or("it is neither true nor false")
    }

    /// Returns a number with a decimal point and without thousands marks. Other text is left for its parser to refuse.
    #[inline]
    pub fn number(self) -> Result<Cow<'a, str>, &'static str> {
        self.number_or_text().or_else(|why| self.with_comma().ok_or(why))
    }

    /// Like [`number`](Self::number), for a field that may also take `1,5` as a text. A decimal comma then needs its setting.
    #[inline]
    pub fn number_or_text(self) -> Result<Cow<'a, str>, &'static str> {
        // Spreadsheets write semicolons where the comma is the decimal mark, so `1.250` may be in the thousands there.
        let has_point =
            self.notation.csv.decimal_mark.map_or(self.notation.separator != b';', |mark| mark == DecimalMark::Point);
        if self.text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-' || (has_point && byte == b'.')) {
            return Ok(Cow::Borrowed(self.text));
        }
        self.number_with_marks(has_point)
    }

    /// Like [`number`](Self::number), for the parsers of decimals, which skip underscores.
    pub fn decimal(self) -> Result<Cow<'a, str>, &'static str> {
        let has_underscores = self.text.contains('_') && self.text.trim().replace('_', "").parse::<f64>().is_ok();
        if has_underscores && !self.notation.legacy.files.ignores_underscores {
            return Err("a number has no underscores");
        }
        self.number()
    }

    /// Returns a number such as `19,90`, which has no reading with a decimal point, if no mark is set.
    fn with_comma(self) -> Option<Cow<'a, str>> {
        let (Notation { csv, legacy, .. }, text) = (self.notation, self.text.trim());
        let needs_setting = legacy.is_committed && legacy.files.needs_decimal_mark;
        let is_clear = csv.decimal_mark.is_none() && !needs_setting && plain(text, '.', ',').is_none();
        plain(text, ',', '.').filter(|_| is_clear).map(Cow::Owned)
    }

    /// `prefers_point` decides `1.250` if no mark is set.
    fn number_with_marks(self, prefers_point: bool) -> Result<Cow<'a, str>, &'static str> {
        let text = self.text.trim();
        // A source with a decimal comma may also get files from programs, which separate cells with commas.
        let may_have_point = self.notation.separator == b',';
        let number = match (self.notation.csv.decimal_mark, plain(text, '.', ','), plain(text, ',', '.')) {
            (_, None, None) => return Ok(Cow::Borrowed(text)),
            (_, Some(point), Some(comma)) if point == comma => point,
            (Some(DecimalMark::Point), Some(point), _) | (None, Some(point), None) => point,
            (None, Some(point), _) if prefers_point && !text.contains(',') => point,
            (None, ..) => return Err(SET_MARK),
            (Some(DecimalMark::Comma), Some(point), None) if may_have_point => point,
            (Some(DecimalMark::Comma), Some(_), _) if may_have_point && !text.contains(',') => {
                return Err("`decimal_mark` is a comma, but a file with commas between its cells may mean a fraction");
            }
            (Some(DecimalMark::Comma), _, Some(comma)) => comma,
            (Some(_), ..) => return Err("its decimal mark is not that of `decimal_mark`"),
        };
        Ok(Cow::Owned(number))
    }

    /// Returns the digits of a whole number, which may be written as `12.0`.
    pub fn integer(self) -> Result<String, &'static str> {
        let number = self.number_with_marks(false).or_else(|why| self.with_comma().ok_or(why))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        let digits = whole.strip_prefix(['-', '+']).unwrap_or(whole);
        let is_whole = !digits.is_empty() && is_digits(digits) && fraction.bytes().all(|digit| digit == b'0');
        is_whole.then(|| whole.to_owned()).ok_or("it is no whole number")
    }
}

pub(super) fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns a number as programs write it, if `text` is one with these marks.
fn plain(text: &str, decimal: char, thousands: char) -> Option<String> {
    let (sign, text) = text.split_at(usize::from(text.starts_with(['-', '+'])));
    let (text, exponent) = text.split_at(text.find(['e', 'E']).unwrap_or(text.len()));
    let (whole, fraction) = text.split_once(decimal).unwrap_or((text, ""));
    let groups = whole.split([thousands, ' ', '\u{a0}', '\u{202f}', '\'', '’']);
    let first = groups.clone().next()?;
    let can_group = (1..=3).contains(&first.len()) && !first.starts_with('0') && exponent.is_empty();
    let is_valid = whole.len() + fraction.len() > 0
        && groups.clone().chain([fraction]).all(is_digits)
        && groups.clone().skip(1).all(|group| can_group && group.len() == 3);
    let point = if fraction.is_empty() { "" } else { "." };
    is_valid.then(|| [sign].into_iter().chain(groups).chain([point, fraction, exponent]).collect())
}
