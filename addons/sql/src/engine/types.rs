//! The SQL types of decimals, times and ids, and the conversion between them and their stored forms.

use std::sync::Arc;

use chrono::{DateTime, NaiveDateTime, Offset, TimeZone, Utc};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, Int32Array, Int64Array, ListArray, MapArray, StringArray, StructArray,
    make_array,
};
use datafusion::arrow::compute::kernels::cast_utils::string_to_datetime;
use datafusion::arrow::compute::{CastOptions, cast_with_options, is_null, nullif, take};
use datafusion::arrow::datatypes::{
    DataType, Field, Fields, Int64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::common::{exec_datafusion_err, exec_err};
use datafusion::error::Result;
use uuid::Uuid;

use super::decimal;
pub use super::decimal::{DECIMAL, PLACES};

/// A date and a time without a zone.
pub const LOCAL: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
/// A time of day.
pub const TIME: DataType = DataType::Time64(TimeUnit::Nanosecond);
/// A duration.
pub const DURATION: DataType = DataType::Duration(TimeUnit::Microsecond);

pub(crate) const UTC: &str = "+00:00";
const UUID_MARK: &str = "millpond.uuid";
const SECOND_NS: i128 = 1_000_000_000;

/// Returns the type of a point in time.
pub fn instant() -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into()))
}

/// Returns a column of UUIDs, which are texts in lower case.
pub fn uuid(name: &str) -> Field {
    Field::new(name, DataType::Utf8, true).with_metadata([(UUID_MARK.into(), String::new())].into())
}

/// Returns whether a column is one of UUIDs.
pub fn is_uuid(field: &Field) -> bool {
    field.data_type() == &DataType::Utf8 && field.metadata().contains_key(UUID_MARK)
}

/// Converts a column and all its parts. A value that does not fit is an error.
pub fn convert(column: &ArrayRef, to: &Field) -> Result<ArrayRef> {
    convert_as(column, to, to)
}

/// Like [`convert`], where `to` is the stored form of `meant`.
pub(crate) fn convert_as(column: &ArrayRef, to: &Field, meant: &Field) -> Result<ArrayRef> {
    use DataType::*;
    let by_way_of = |step: &DataType| convert_as(&cast(column, step)?, to, meant);
    match (column.data_type(), to.data_type(), meant.data_type()) {
        (Dictionary(_, values), ..) => by_way_of(values),
        (_, wanted, _) if is_uuid(meant) => uuids(column, wanted),
        (found, wanted, _) if found == wanted => Ok(column.clone()),
        (Utf8View | LargeUtf8, ..) => by_way_of(&Utf8),
        (LargeList(element), ..) => by_way_of(&List(element.clone())),
        (Struct(_) | List(_), Struct(fields), Struct(meant)) => structs(&masked(column)?, fields, meant),
        (List(_), List(element), List(meant)) => {
            let (_, offsets, values, nulls) = column.as_list::<i32>().clone().into_parts();
            Ok(Arc::new(ListArray::try_new(element.clone(), offsets, convert_as(&values, element, meant)?, nulls)?))
        }
        (Map(..), Map(entry, is_sorted), Map(meant, _)) => {
            let (_, offsets, entries, nulls, _) = column.as_map().clone().into_parts();
            let entries = convert_as(&(Arc::new(entries) as ArrayRef), entry, meant)?.as_struct().clone();
            Ok(Arc::new(MapArray::try_new(entry.clone(), offsets, entries, nulls, *is_sorted)?))
        }
        (Utf8, wanted, _) if *wanted == DECIMAL => decimal::parse(column),
        // Arrow scales in floats, which changes the last digit.
        (Float32 | Float64, wanted, _) if *wanted == DECIMAL => by_way_of(&Utf8),
        (Float32 | Float64, wanted, _) if wanted.is_decimal() => cast(&decimal::digits(&cast(column, &Utf8)?), wanted),
        (Decimal256(..), wanted, _) if wanted.is_string() || wanted.is_floating() => {
            cast(&decimal::print(column)?, wanted)
        }
        (Date32 | Date64, Utf8 | Struct(_), Timestamp(..)) => by_way_of(meant.data_type()),
        (Timestamp(unit, found), Utf8, Timestamp(_, zone)) if found.is_some() != zone.is_some() => {
            cast(&times(column, &Timestamp(*unit, zone.clone()))?, &Utf8)
        }
        (Utf8 | Struct(_) | Timestamp(..), wanted @ Timestamp(..), _)
        | (Struct(_) | Interval(_) | Duration(_), wanted @ Duration(_), _)
        | (Timestamp(..) | Interval(_) | Duration(_), wanted @ Struct(_), _) => times(column, wanted),
        (_, wanted, _) => cast(column, wanted),
    }
}

/// Arrow's usual cast turns a value that does not fit into null.
pub(crate) fn cast(column: &dyn Array, to: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(column, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// Makes the fields of missing structs null. Arrow leaves arbitrary values in them.
pub(super) fn masked(column: &ArrayRef) -> Result<ArrayRef> {
    let Some(whole) = column.as_struct_opt() else { return Ok(column.clone()) };
    let parts = whole.columns().iter().map(|part| match whole.null_count() == 0 || part.data_type().is_null() {
        true => masked(part),
        false => masked(&nullif(part, &is_null(whole)?)?),
    });
    Ok(Arc::new(StructArray::try_new_with_length(
        whole.fields().clone(),
        parts.collect::<Result<_>>()?,
        whole.nulls().cloned(),
        whole.len(),
    )?))
}

fn structs(column: &ArrayRef, fields: &Fields, meant: &Fields) -> Result<ArrayRef> {
    let mut parts = Vec::new();
    for (number, (field, meant)) in fields.iter().zip(meant).enumerate() {
        let part = match column.as_struct_opt().map(|whole| whole.column_by_name(field.name())) {
            Some(Some(part)) => part.clone(),
            Some(None) => return exec_err!("a struct has no field `{}`", field.name()),
            // A tuple whose elements are stored alike is stored as a list.
            None => {
                let lists = column.as_list::<i32>();
                let place = |row| lists.is_valid(row).then(|| lists.offsets()[row] + number as i32);
                take(lists.values(), &Int32Array::from_iter((0..lists.len()).map(place)), None)?
            }
        };
        parts.push(convert_as(&part, field, meant)?);
    }
    Ok(Arc::new(StructArray::try_new_with_length(fields.clone(), parts, column.nulls().cloned(), column.len())?))
}

fn uuids(column: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let read = if column.data_type().is_string() { Uuid::try_parse_ascii } else { Uuid::from_slice };
    let bytes = cast(column, &DataType::Binary)?;
    let ids: Result<Vec<_>, _> = bytes.as_binary::<i32>().iter().map(|id| id.map(read).transpose()).collect();
    let ids = ids.map_err(|_| exec_datafusion_err!("a value is no UUID. Use try_cast(... as uuid)"))?.into_iter();
    Ok(match to {
        DataType::Binary => Arc::new(BinaryArray::from_iter(ids)),
        _ => Arc::new(StringArray::from_iter(ids.map(|id| id.map(String::from)))),
    })
}

pub(crate) fn unit_ns(unit: TimeUnit) -> i128 {
    match unit {
        TimeUnit::Second => SECOND_NS,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1_000,
        TimeUnit::Nanosecond => 1,
    }
}

/// Converts timestamps and durations. As a struct, they are seconds and nanoseconds.
fn times(column: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let all = nanoseconds(column, to)?;
    let counts = |count: &dyn Fn(i128) -> i128, to: &DataType| {
        let counts: Result<Int64Array, _> = all.iter().map(|ns| ns.map(count).map(i64::try_from).transpose()).collect();
        let counts =
            counts.map_err(|_| exec_datafusion_err!("a time is beyond the range of {to}. Use a coarser type"))?;
        match to {
            // A cast would take the counts for local times.
            DataType::Timestamp(..) => Ok(make_array(counts.into_data().into_builder().data_type(to.clone()).build()?)),
            _ => cast(&counts, to),
        }
    };
    match to {
        DataType::Struct(fields) if fields.len() == 2 => {
            let seconds = counts(&|ns| ns.div_euclid(SECOND_NS), fields[0].data_type())?;
            let rest = counts(&|ns| ns.rem_euclid(SECOND_NS), fields[1].data_type())?;
            Ok(Arc::new(StructArray::try_new(fields.clone(), vec![seconds, rest], column.nulls().cloned())?))
        }
        DataType::Timestamp(unit, _) | DataType::Duration(unit) => {
            let size = unit_ns(*unit);
            counts(&|ns| ns.div_euclid(size), to)
        }
        _ => exec_err!("a time does not fit {to}"),
    }
}

fn nanoseconds(column: &ArrayRef, to: &DataType) -> Result<Vec<Option<i128>>> {
    let scaled = |column: &ArrayRef, size: i128| -> Result<Vec<_>> {
        let counts = cast(column, &DataType::Int64)?;
        Ok(counts.as_primitive::<Int64Type>().iter().map(|count| Some(i128::from(count?) * size)).collect())
    };
    match (column.data_type(), to) {
        (DataType::Utf8, DataType::Timestamp(_, zone)) => {
            let zone: Tz = zone.as_deref().unwrap_or(UTC).parse()?;
            column.as_string::<i32>().iter().map(|text| text.map(|text| parse_time(text, &zone)).transpose()).collect()
        }
        // Without its zone, a time is what the clocks there show.
        (DataType::Timestamp(unit, Some(zone)), DataType::Timestamp(_, None)) => {
            let zone: Tz = zone.parse()?;
            let local = |ns: i128| {
                let time = DateTime::from_timestamp(ns.div_euclid(SECOND_NS) as i64, 0).unwrap_or_default();
                ns + i128::from(zone.offset_from_utc_datetime(&time.naive_utc()).fix().local_minus_utc()) * SECOND_NS
            };
            Ok(scaled(column, unit_ns(*unit))?.into_iter().map(|ns| ns.map(local)).collect())
        }
        // As in Postgres, a time that the clocks show twice is the later one, and one that they skip has the offset from before.
        (DataType::Timestamp(unit, None), DataType::Timestamp(_, Some(zone))) => {
            let zone: Tz = zone.parse()?;
            let instant = |ns: i128| {
                let before = |seconds: i128| {
                    DateTime::from_timestamp((ns.div_euclid(SECOND_NS) - seconds) as i64, 0)
                        .unwrap_or_default()
                        .naive_utc()
                };
                let offset = zone.offset_from_local_datetime(&before(0)).latest();
                let offset = offset.unwrap_or_else(|| zone.offset_from_utc_datetime(&before(86_400)));
                ns - i128::from(offset.fix().local_minus_utc()) * SECOND_NS
            };
            Ok(scaled(column, unit_ns(*unit))?.into_iter().map(|ns| ns.map(instant)).collect())
        }
        (DataType::Timestamp(unit, _) | DataType::Duration(unit), _) => scaled(column, unit_ns(*unit)),
        (DataType::Struct(fields), _) if fields.len() == 2 => {
            let parts = column.as_struct().columns();
            let pairs = scaled(&parts[0], SECOND_NS)?.into_iter().zip(scaled(&parts[1], 1)?).enumerate();
            Ok(pairs.map(|(row, (whole, rest))| column.is_valid(row).then_some(whole? + rest?)).collect())
        }
        _ => {
            let intervals = cast(column, &DataType::Interval(IntervalUnit::MonthDayNano))?;
            let lengths = intervals.as_primitive::<IntervalMonthDayNanoType>().iter().map(|interval| {
                // As in Postgres, a month counts as 30 days.
                let days = i128::from(interval?.months) * 30 + i128::from(interval?.days);
                Some(days * 86_400 * SECOND_NS + i128::from(interval?.nanoseconds))
            });
            Ok(lengths.collect())
        }
    }
}

fn parse_time(text: &str, zone: &Tz) -> Result<i128> {
    // Arrow reads only years of four digits.
    let far = || text.parse::<DateTime<Utc>>().or_else(|_| text.parse().map(|time: NaiveDateTime| time.and_utc()));
    let time = match string_to_datetime(zone, text) {
        Ok(time) => time.to_utc(),
        Err(_) if text.len() == "2026-01-01 09:00".len() => return parse_time(&format!("{text}:00"), zone),
        Err(error) => far().ok().filter(|_| text.starts_with(['+', '-'])).ok_or(error)?,
    };
    Ok(i128::from(time.timestamp()) * SECOND_NS + i128::from(time.timestamp_subsec_nanos()))
}
