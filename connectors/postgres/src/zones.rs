//! Converts the text of a time to UTC. For a column without a zone, Postgres would just drop the offset.

use chrono::{NaiveDateTime, NaiveTime, TimeDelta};

/// Returns whether a text has a time whose offset from UTC is not zero.
pub(crate) fn has_offset(text: &str) -> bool {
    let Some((_, time)) = text.split_once(':') else { return false };
    let is_zone = |word: &str| {
        !["", "Z", "UTC", "GMT", "AM", "PM", "AD", "BC"].iter().any(|other| word.eq_ignore_ascii_case(other))
    };
    match time.split_once(['+', '-']) {
        Some((_, offset)) => offset.trim_start_matches(['0', ':']).starts_with(char::is_numeric),
        None => time.split(|letter: char| !letter.is_ascii_alphabetic()).any(is_zone),
    }
}

/// Converts a time of ISO 8601 with an offset, with or without a date.
pub(crate) fn in_utc(text: &str) -> Option<String> {
    let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
    let (local, offset) = (local.trim().replace(['T', 't'], " "), parse_offset(offset.trim_end())?);
    ["%H:%M:%S%.f", "%H:%M"].into_iter().find_map(|clock| {
        match NaiveDateTime::parse_from_str(&local, &format!("%Y-%m-%d {clock}")) {
            Ok(local) => Some(local.checked_sub_signed(offset)?.to_string()),
            Err(_) => Some((NaiveTime::parse_from_str(&local, clock).ok()? - offset).to_string()),
        }
    })
}

/// Reads a sign and hours, which minutes and seconds can follow.
fn parse_offset(text: &str) -> Option<TimeDelta> {
    let digits = text[1..].replace(':', "");
    let all: u32 = format!("{digits:0<6}").parse().ok().filter(|_| matches!(digits.len(), 2 | 4 | 6))?;
    let offset = TimeDelta::seconds((all / 10_000 * 3600 + all / 100 % 100 * 60 + all % 100).into());
    Some(if text.starts_with('-') { -offset } else { offset })
}
