//! Reads dates and times as exports write them, and passes them on in the form of ISO 8601.

use std::borrow::Cow;

use chrono::Datelike;
use chrono::format::{Parsed, StrftimeItems};

use super::cell::{Cell, is_digits};
use super::settings::DateOrder;

const MONTHS: &str = "january february march april may june july august september october november december";

impl<'a> Cell<'a> {
    /// Returns a date, and the time after it, in the form of ISO 8601. Other text is left for its parser to refuse.
    pub fn date(self) -> Result<Cow<'a, str>, &'static str> {
        let (text, patterns) = (self.text.trim(), &self.notation.csv.date_formats);
        if let Some(date) = patterns.iter().find_map(|pattern| by_pattern(text, pattern)) {
            return Ok(Cow::Owned(date));
        }

        if let [_, _, _, _, b'-', _, _, b'-', _, _] | [_, _, _, _, b'-', _, _, b'-', _, _, b'T', ..] = text.as_bytes() {
            return Ok(Cow::Borrowed(text));
        }
        if matches!(
            text.as_bytes(),
            [_, _, _, _, b'-', _, _, b'-', _, _, b'-', _, _, b':', _, _]
                | [_, _, _, _, b'-', _, _, b'-', _, _, b' ', b'-', _, _, b':', _, _]
        ) && !self.notation.legacy.files.checks_no_cells
        {
            return Err("its end may be a time or an offset. Set `date_format`");
        }
        let (marks, mut rest) = (['-', '/', '.', ',', ' '], text);
        let [first, second, third] = [(); 3].map(|()| {
            let (part, after) = rest.split_once(marks).unwrap_or((rest, ""));
            rest = after.trim_start_matches(marks);
            part
        });
        let small = |part: &str| part.parse::<u8>().ok().filter(|_| part.len() <= 2);
        let is_year = |part: &str| part.len() == 4 && is_digits(part);
        let (year, month, day) = match (small(first), small(second), self.notation.csv.date_order) {
            (_, month, _) if is_year(first) => (first, month, small(third)),
            _ if !patterns.is_empty() && text.contains(|one: char| one.is_ascii_digit()) => {
                return Err("it fits no `date_format`");
            }
            (Some(_), Some(_), _) if small(third).is_some() => {
                return Err("a year must have four digits, unless you set `date_format`, for example to %d.%m.%y");
            }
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

    /// Like [`date`](Self::date), without a time of midnight.
    pub fn day(self) -> Result<Cow<'a, str>, &'static str> {
        let date = self.date()?;
        let is_midnight =
            |time: &str| time.starts_with("T00:00") && time[1..].bytes().all(|byte| b"0:.".contains(&byte));
        Ok(match date.split_at_checked(10) {
            Some((day, time)) if is_midnight(time) => Cow::Owned(day.to_owned()),
            _ => date,
        })
    }
}

/// Returns the date or the time that a text has by a pattern.
fn by_pattern(text: &str, pattern: &str) -> Option<String> {
    let mut parts = Parsed::new();
    chrono::format::parse(&mut parts, text, StrftimeItems::new(pattern)).ok()?;
    // chrono skips the name of a zone.
    let is_utc =
        pattern.contains("%Z") && (text.contains("UTC") || text.contains("GMT")) || parts.timestamp().is_some();
    let offset = parts.offset().or(is_utc.then_some(0));
    if pattern.contains("%Z") && offset.is_none() {
        return None;
    }
    // It also takes any number of digits for `%Y`.
    if parts.hour_mod_12().is_none() && parts.timestamp().is_none() {
        return parts.to_naive_date().ok().filter(|day| day.year() > 999).map(|day| day.to_string());
    }
    let time = parts
        .to_naive_datetime_with_offset(offset.unwrap_or(0))
        .ok()
        .filter(|time| (1000..=9999).contains(&time.year()))?;
    Some(format!(
        "{time:?}{}",
        offset.and_then(chrono::FixedOffset::east_opt).map(|zone| zone.to_string()).unwrap_or_default()
    ))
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
    if let Some(local) = text.strip_suffix(" UTC").filter(|local| !local.ends_with("UTC")) {
        return time_of(local).map(|time| time + "+00:00");
    }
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
