//! Converts Postgres's texts into the values of table formats.

use chrono::NaiveDate;
use millpond_connector::remedy::option;
use millpond_connector::source::{ColumnDefinition, ColumnKind, ColumnValue};
use millpond_connector::{Error, ErrorKind, Result};

use super::text::{bytes_of, elements_of};

pub(super) fn convert(column: &ColumnDefinition, text: &str) -> Result<ColumnValue> {
    let element = |text: Option<String>| text.map_or(Some(ColumnValue::Null), |text| single(column.kind, &text));
    let value = match column.is_list {
        // The elements of an array with several dimensions would be arrays.
        true if text.starts_with("{{") => None,
        true => elements_of(0, text).and_then(|all| all.into_iter().map(element).collect()).map(ColumnValue::List),
        false => single(column.kind, text),
    };
    value.ok_or_else(|| {
        let what = format!(
            "column `{}` has a value that no {} of a Delta or Iceberg table can hold, such as NaN, a date before the year 1, or an \
             array of arrays. Correct it, or leave the column out with {}",
            column.name,
            column.sql_type,
            option("skip_columns", "")
        );
        Error::new(ErrorKind::Program, what)
    })
}

fn single(kind: ColumnKind, text: &str) -> Option<ColumnValue> {
    Some(match kind {
        ColumnKind::Bool => ColumnValue::Bool(["f", "t"].iter().position(|known| *known == text)? == 1),
        ColumnKind::Int32 => ColumnValue::Int(text.parse::<i32>().ok()?.into()),
        ColumnKind::Int64 => ColumnValue::Int(text.parse().ok()?),
        ColumnKind::Float32 => ColumnValue::Float(text.parse::<f32>().ok()?.into()),
        ColumnKind::Float64 => ColumnValue::Float(text.parse().ok()?),
        ColumnKind::Text => ColumnValue::Text(text.into()),
        ColumnKind::Bytes => ColumnValue::Bytes(bytes_of(text)?),
        ColumnKind::Decimal { precision, scale } => {
            let digits = text.trim_start_matches(['-', '0']);
            let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
            let fits = whole.len() <= usize::from(precision - scale) && fraction.len() <= usize::from(scale);
            (fits && whole.bytes().all(|byte| byte.is_ascii_digit())).then(|| ColumnValue::Text(text.into()))?
        }
        ColumnKind::Date => ColumnValue::Text(moment(text)?.0),
        ColumnKind::LocalTimestamp => ColumnValue::Text(moment(text).map(|(day, time)| format!("{day}T{time}"))?),
        ColumnKind::Timestamp => ColumnValue::Text(moment(text).map(|(day, time)| format!("{day}T{time}Z"))?),
    })
}

/// Returns the day and the time of day. Infinity becomes the first or the last moment that all readers take.
fn moment(text: &str) -> Option<(String, &str)> {
    let text = match text {
        "infinity" => "9999-12-31 23:59:59.999999",
        "-infinity" => "0001-01-01 00:00:00",
        _ if text.ends_with(" BC") => return None,
        _ => text.strip_suffix("+00").unwrap_or(text),
    };
    let (day, time) = text.split_once(' ').unwrap_or((text, "00:00:00"));
    // A year of five digits needs a sign.
    let day = format!("{}{day}", if day.len() > 10 { "+" } else { "" });
    day.parse::<NaiveDate>().is_ok().then_some((day, time))
}
