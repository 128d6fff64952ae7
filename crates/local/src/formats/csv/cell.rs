//! Reads numbers, dates and truth values as spreadsheets write them. What has two readings needs a setting.

use std::borrow::Cow;
use std::fmt::Display;

use super::settings::{DateOrder, DecimalMark};
use super::table::Column;

const MONTHS: &str = "january february march april may june july august september october november december";
const SET_MARK: &str = "its mark may precede a fraction or separate thousands. Set `decimal_mark` to comma or point";

/// How a file writes its values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Notation {
    pub(super) mark: Option<DecimalMark>,
    pub(super) order: Option<DateOrder>,
    pub(super) separator: u8,
}

/// What a field that parses text expects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wanted {
    Text,
    Decimal,
    /// A decimal that would round what exceeds 96 bits or 28 places.
    FixedPoint,
    Date,
    /// Serde keeps the value for a flattened field or an untagged enum.
    Unknown,
}

/// The errors of its methods say why the cell has no such value.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Cell<'a> {
    pub column: &'a Column,
    pub text: &'a str,
    pub(super) notation: Notation,
}

impl<'a> Cell<'a> {
    #[doc(hidden)]
    #[inline]
    pub fn is_blank(self) -> bool {
        self.text.trim_start().is_empty()
    }

    /// Whether a setting or the separator suggests that numbers may have commas.
    #[doc(hidden)]
    pub fn has_local_numbers(self) -> bool {
        self.notation.mark.is_some() || self.notation.separator != b','
    }

    #[doc(hidden)]
    pub fn has_local_dates(self) -> bool {
        self.notation.order.is_some()
    }

    /// Returns the reason why the row is malformed.
    #[doc(hidden)]
    #[cold]
    pub fn refuse(self, why: impl Display) -> String {
        match self.is_blank() {
            true => format!("column `{}` is empty. Make its field optional", self.column.name),
            false => format!("column `{}` has `{:.100}`: {why}", self.column.name, self.text),
        }
    }

    #[doc(hidden)]
    pub fn boolean(self) -> Result<bool, &'static str> {
        let is_any = |words: [&str; 3]| words.iter().any(|word| self.text.trim().eq_ignore_ascii_case(word));
        let is_true = is_any(["true", "yes", "1"]);
        (is_true || is_any(["false", "no", "0"])).then_some(is_true).ok_or("it is neither true nor false")
    }

    /// Returns a number with a decimal point and without thousands marks. Other text is left for its parser to refuse.
    #[doc(hidden)]
    #[inline]
    pub fn number(self) -> Result<Cow<'a, str>, &'static str> {
        let Notation { mark, separator, .. } = self.notation;
        let has_point = mark.map_or(separator != b';', |mark| mark == DecimalMark::Point);
        if self.text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-' || (has_point && byte == b'.')) {
            return Ok(Cow::Borrowed(self.text));
        }
        self.number_with_marks(has_point)
    }

    /// `prefers_point` decides `1.250` if no mark is set.
    fn number_with_marks(self, prefers_point: bool) -> Result<Cow<'a, str>, &'static str> {
        let text = self.text.trim();
        // A source with a decimal comma may also get files from programs, which separate cells with commas.
        let may_have_point = self.notation.separator == b',';
        let number = match (self.notation.mark, plain(text, '.', ','), plain(text, ',', '.')) {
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
    #[doc(hidden)]
    pub fn integer(self) -> Result<String, &'static str> {
        let number = self.number_with_marks(false)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        let digits = whole.strip_prefix(['-', '+']).unwrap_or(whole);
        let is_whole = !digits.is_empty() && is_digits(digits) && fraction.bytes().all(|digit| digit == b'0');
        is_whole.then(|| whole.to_owned()).ok_or("it is no whole number")
    }

    /// Returns a date, and the time after it, in the form of ISO 8601. Other text is left for its parser to refuse.
    #[doc(hidden)]
    pub fn date(self) -> Result<Cow<'a, str>, &'static str> {
        let text = self.text.trim();
        if let [_, _, _, _, b'-', _, _, b'-', _, _] | [_, _, _, _, b'-', _, _, b'-', _, _, b'T', ..] = text.as_bytes() {
            return Ok(Cow::Borrowed(text));
        }
        let (marks, mut rest) = (['-', '/', '.', ',', ' '], text);
        let [first, second, third] = [(); 3].map(|()| {
            let (part, after) = rest.split_once(marks).unwrap_or((rest, ""));
            rest = after.trim_start_matches(marks);
            part
        });
        let small = |part: &str| part.parse::<u8>().ok().filter(|_| part.len() <= 2);
        let is_year = |part: &str| part.len() == 4 && is_digits(part);
        let (year, month, day) = match (small(first), small(second), self.notation.order) {
            (_, month, _) if is_year(first) => (first, month, small(third)),
            (Some(_), Some(_), _) if small(third).is_some() => return Err("a year must have four digits"),
            _ if !is_year(third) => return Ok(Cow::Borrowed(text)),
            (day, None, _) => (third, month_of(second), day),
            (None, day, _) => (third, month_of(first), day),
            (month, day, Some(DateOrder::MonthFirst)) | (day, month, Some(DateOrder::DayFirst)) => (third, month, day),
            (day, month, None) if text[first.len()..].starts_with('.') => (third, month, day),
            _ => return Err("a date may begin with its day or its month. Set `date_order`"),
        };
        let (Some(month), Some(day)) = (month, day) else { return Ok(Cow::Borrowed(text)) };
        let time =
            if rest.is_empty() { String::new() } else { format!("T{}", time_of(rest).as_deref().unwrap_or(rest)) };
        Ok(Cow::Owned(format!("{year}-{month:02}-{day:02}{time}")))
    }
}

fn is_digits(text: &str) -> bool {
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

fn month_of(name: &str) -> Option<u8> {
    let name = name.to_lowercase();
    MONTHS
        .split(' ')
        .zip(1..)
        .find_map(|(month, number)| (name.len() >= 3 && month.starts_with(&name)).then_some(number))
}

/// Returns `15:05:00` for `3:05 PM` or `15:05`.
fn time_of(text: &str) -> Option<String> {
    let (clock, half) = text.split_once(' ').unwrap_or((text, ""));
    let (hour, rest) = clock.split_once(':')?;
    let hour = match (hour.parse::<u8>().ok()?, &*half.to_lowercase()) {
        (hour, "") => hour,
        (hour @ 1..=12, "am") => hour % 12,
        (hour @ 1..=12, "pm") => hour % 12 + 12,
        _ => return None,
    };
    Some(format!("{hour:02}:{rest}{}", if rest.len() == 2 { ":00" } else { "" }))
}
