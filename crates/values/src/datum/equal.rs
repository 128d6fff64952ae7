//! One form for the values that Python calls equal, for keys and for the digests of requests.

use super::{DEPTH_LIMIT, Datum, Reader, Token, Writer};
use crate::error::Result;

const DATETIME: &str = "datetime";
const DAY_SECONDS: i32 = 86_400;

/// Returns a key with an integer for each whole float, and with each time that has an offset in UTC. `None` if it has neither.
pub(crate) fn canonical(key: &Datum) -> Result<Option<Datum>> {
    let mut reader = key.reader();
    let mut tokens = std::iter::from_fn(|| reader.token().ok());
    if key.as_bytes().is_ascii() || !tokens.any(|token| matches!(token, Token::Float(_) | Token::Record(DATETIME))) {
        return Ok(None);
    }
    copied(&mut key.reader(), Form::Key, 0).map(Some)
}

impl Datum {
    /// Returns this value with the entries of each map in the order of their keys' bytes.
    ///
    /// # Errors
    /// If the bytes are not those of a value.
    pub fn with_sorted_maps(&self) -> Result<Datum> {
        copied(&mut self.reader(), Form::SortedMaps, 0)
    }
}

#[derive(Clone, Copy)]
enum Form {
    Key,
    SortedMaps,
}

fn copied(from: &mut Reader<'_>, form: Form, depth: usize) -> Result<Datum> {
    let mut writer = Writer::default();
    copy(from, &mut writer, form, depth).map(|()| writer.finish())
}

fn copy(from: &mut Reader<'_>, to: &mut Writer, form: Form, depth: usize) -> Result<()> {
    if depth > DEPTH_LIMIT {
        to.datum(&from.datum()?);
        return Ok(());
    }
    let token = from.token()?;
    match (token, form) {
        (Token::Float(number), Form::Key)
            if number.fract() == 0.0 && (i64::MIN as f64..i64::MAX as f64).contains(&number) =>
        {
            to.token(Token::Int(number as i64))
        }
        (Token::Record(DATETIME), Form::Key) => {
            let text = from.datum()?;
            to.token(token);
            to.datum(&text.as_str().and_then(in_utc).map_or(text.clone(), |utc| utc.as_str().into()));
        }
        // A set is sorted by the bytes of its members, and a map by those of its keys.
        (Token::Set(_), Form::Key) | (Token::Map(_), Form::SortedMaps) => {
            let parts = (0..token.parts()).map(|_| copied(from, form, depth + 1)).collect::<Result<Vec<_>>>()?;
            let mut entries = Vec::from_iter(parts.chunks(if matches!(token, Token::Map(_)) { 2 } else { 1 }));
            entries.sort_unstable_by_key(|entry| entry[0].as_bytes());
            to.token(token);
            entries.into_iter().flatten().for_each(|part| to.datum(part));
        }
        _ => {
            to.token(token);
            (0..token.parts()).try_for_each(|_| copy(from, to, form, depth + 1))?;
        }
    }
    Ok(())
}

/// Converts a text such as `2026-03-01T00:30:00+01:00[Europe/Berlin]`. `None` if it has no offset.
fn in_utc(text: &str) -> Option<String> {
    let (date, time) = text.split('[').next()?.split_once('T')?;
    let (clock, offset) = time.split_at(time.find(['+', '-'])?);
    let (clock, fraction) = clock.split_at_checked("00:00:00".len())?;
    let shift = seconds_of(&offset[1..])?;
    let seconds = seconds_of(clock)? + if offset.starts_with('+') { -shift } else { shift };
    let mut parts = date.split('-').map(|part| part.parse::<u16>().ok().map(i32::from));
    let (year, month, day) = (parts.next()??, parts.next()??, parts.next()?? + seconds.div_euclid(DAY_SECONDS));
    let (year, month, day) = match (month, day) {
        (1, 0) => (year - 1, 12, 31),
        (_, 0) => (year, month - 1, days_in(year, month - 1)),
        (12, 32) => (year + 1, 1, 1),
        _ if day > days_in(year, month) => (year, month + 1, 1),
        _ => (year, month, day),
    };
    let seconds = seconds.rem_euclid(DAY_SECONDS);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    // Python has no other years.
    (1..=9999)
        .contains(&year)
        .then(|| format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{fraction}+00:00"))
}

/// Reads `HH:MM` or `HH:MM:SS`.
fn seconds_of(clock: &str) -> Option<i32> {
    clock.split(':').zip([3600, 60, 1]).map(|(part, unit)| Some(i32::from(part.parse::<u8>().ok()?) * unit)).sum()
}

fn days_in(year: i32, month: i32) -> i32 {
    match month {
        2 => 28 + i32::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_time_with_an_offset_moves_to_utc() {
        for (text, utc) in [
            ("2026-01-01T00:30:00.000001+01:00[Europe/Berlin]", Some("2025-12-31T23:30:00.000001+00:00")),
            ("2024-03-01T05:00:00+05:30", Some("2024-02-29T23:30:00+00:00")),
            ("2026-02-28T23:00:00-01:00:30", Some("2026-03-01T00:00:30+00:00")),
            ("2026-12-31T23:00:00-02:00", Some("2027-01-01T01:00:00+00:00")),
            ("0001-01-01T00:00:00+01:00", None),
            ("2026-03-01T00:00:00", None),
            ("NaT", None),
        ] {
            assert_eq!(super::in_utc(text).as_deref(), utc);
        }
    }
}
