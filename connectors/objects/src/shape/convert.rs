//! Converts texts and milliseconds into the decimals, dates, times and UUIDs of a table, also inside lists, maps and structs.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Decimal128Type, Int64Type, Time64MicrosecondType, TimestampMicrosecondType};
use arrow_array::{
    Array, ArrayRef, ArrowPrimitiveType, FixedSizeBinaryArray, ListArray, MapArray, PrimitiveArray, StringArray,
    StructArray,
};
use arrow_schema::{DataType, Field, FieldRef};
use chrono::{DateTime, NaiveDateTime, NaiveTime, Utc};
use millpond_columns::{Time, TimeKind};
use millpond_connector::remedy::{COLUMN_TYPE, LOCAL_TIMESTAMP};
use millpond_connector::texts::has_short_year;
use millpond_connector::{Error, ErrorKind, Result};
use uuid::Uuid;

use super::decimal::decimal;
use super::{Chosen, UUID, failed};

/// The times that have a date, which a partition needs.
const DATES_MS: std::ops::RangeInclusive<i64> =
    DateTime::<Utc>::MIN_UTC.timestamp_millis()..=DateTime::<Utc>::MAX_UTC.timestamp_millis();

/// Returns the field in which values of `own` are collected until they are converted for `to`.
pub(super) fn collected(own: &FieldRef, to: &FieldRef) -> FieldRef {
    let data = match (own.data_type(), to.data_type()) {
        (DataType::Utf8, _) => DataType::Utf8,
        (DataType::Binary, DataType::Utf8) => UUID,
        (DataType::Int64, DataType::Utf8) | (_, DataType::Timestamp(..)) => DataType::Int64,
        (DataType::List(own), DataType::List(to)) => DataType::List(collected(own, to)),
        (DataType::Map(own, _), DataType::Map(to, is_sorted)) => DataType::Map(collected(own, to), *is_sorted),
        (DataType::Struct(own), DataType::Struct(to)) => {
            DataType::Struct(own.iter().zip(to).map(|(own, to)| collected(own, to)).collect())
        }
        (_, to) => to.clone(),
    };
    Arc::new(Field::clone(to).with_data_type(data))
}

#[derive(Clone, Copy)]
pub(super) struct Conversion<'a> {
    /// The column is in the key of a table whose rows can have decimals that were cut off. A rounded one would miss its row.
    pub(super) is_cut_key: bool,
    /// The type that the program has asked for.
    pub(super) declared: &'a Field,
    pub(super) to: &'a Field,
    /// Committed rows cannot be refused any more. They can have decimals without digits, which are zero.
    pub(super) is_committed: bool,
    /// Whether the structs around a value are there. The values in a missing struct are fillers.
    pub(super) is_present: &'a dyn Fn(usize) -> bool,
}

impl Conversion<'_> {
    pub(super) fn apply(self, column: &ArrayRef) -> Result<ArrayRef> {
        // Text that is declared as a UUID keeps its type in Delta, but is checked too.
        let may_have_uuids = *self.declared.data_type() == UUID || column.data_type().is_nested();
        if column.data_type() == self.to.data_type() && !may_have_uuids {
            return Ok(Arc::clone(column));
        }
        let elements = |declared, to, values| Conversion { declared, to, is_present: &|_| true, ..self }.apply(values);
        let text = |row| column.as_string::<i32>().value(row);
        let dated = |row| Some(text(row)).filter(|text| self.is_committed || !has_short_year(text));
        let nulls = column.nulls().cloned();
        match (self.declared.data_type(), self.to.data_type()) {
            (DataType::List(declared), DataType::List(to)) => {
                let list = column.as_list();
                let values = elements(declared, to, list.values())?;
                Ok(Arc::new(ListArray::try_new(to.clone(), list.offsets().clone(), values, nulls).map_err(failed)?))
            }
            (DataType::Map(declared, _), DataType::Map(to, is_sorted)) => {
                let (_, offsets, entries, ..) = column.as_map().clone().into_parts();
                let entries: ArrayRef = Arc::new(entries);
                let entries = elements(declared, to, &entries)?.as_struct().clone();
                Ok(Arc::new(MapArray::try_new(to.clone(), offsets, entries, nulls, *is_sorted).map_err(failed)?))
            }
            (DataType::Struct(declared), DataType::Struct(to)) => {
                let is_present = &|row| column.is_valid(row) && (self.is_present)(row);
                let parts = declared.iter().zip(to).zip(column.as_struct().columns());
                let parts =
                    parts.map(|((declared, to), part)| Conversion { declared, to, is_present, ..self }.apply(part));
                Ok(Arc::new(StructArray::try_new(to.clone(), parts.collect::<Result<_>>()?, nulls).map_err(failed)?))
            }
            (_, DataType::Utf8) if column.data_type().is_integer() => self.names(column),
            (_, DataType::FixedSizeBinary(_) | DataType::Utf8) => self.uuids(column),
            (_, &DataType::Decimal128(precision, scale)) => {
                let (rounded, cut) = (
                    |row| decimal(text(row), precision, scale, true),
                    |row| decimal(text(row), precision, scale, false),
                );
                let expected = format!(
                    "a number of at most {precision} digits, {scale} of them after the point. Correct it, or set the {COLUMN_TYPE}"
                );
                let decimals = self.each::<Decimal128Type>(column, &expected, &|row| {
                    let zero = || (!text(row).contains(|letter: char| letter.is_ascii_digit())).then_some(0);
                    rounded(row).or_else(|| cut(row).or_else(zero).filter(|_| self.is_committed))
                })?;
                if self.is_cut_key && (0..column.len()).any(|row| column.is_valid(row) && rounded(row) != cut(row)) {
                    return Err(Error::configuration(format!(
                        "a key has more than {scale} digits after the point. Rounded, it would miss an existing row in which they \
                         are cut off. Cut or round it in a map"
                    )));
                }
                Ok(decimals)
            }
            (_, DataType::Date32) => self.each::<Date32Type>(column, "a date such as 2026-05-06", &|row| {
                dated(row)?.parse().ok().map(Date32Type::from_naive_date)
            }),
            (_, DataType::Time64(_)) => self.each::<Time64MicrosecondType>(column, "a time such as 13:00:14", &|row| {
                let time = text(row).parse::<NaiveTime>().ok()? - NaiveTime::MIN;
                time.num_microseconds().filter(|_| time.num_days() == 0)
            }),
            _ if column.data_type().is_integer() => {
                for ms in column.as_primitive::<Int64Type>().iter().flatten().filter(|_| !self.is_committed) {
                    let time = Time { kind: TimeKind::Instant, count: ms.into(), unit_ns: Time::MILLISECOND };
                    time.check_unit().map_err(|why| Error::new(why.kind(), why.to_string()))?;
                }
                self.each::<TimestampMicrosecondType>(column, "a time in ms", &|row| {
                    let ms = column.as_primitive::<Int64Type>().value(row);
                    ms.checked_mul(1000).filter(|_| self.is_committed || DATES_MS.contains(&ms))
                })
            }
            (_, DataType::Timestamp(_, None)) => {
                let parse = |row| {
                    let time =
                        dated(row)?.parse::<NaiveDateTime>().or_else(|_| text(row).replacen(' ', "T", 1).parse());
                    Some(time.ok()?.and_utc().timestamp_micros())
                };
                self.each::<TimestampMicrosecondType>(
                    column,
                    "a time without an offset, such as 2026-05-06T13:00:14",
                    &parse,
                )
            }
            _ => {
                // The name of a zone may follow in brackets.
                let parse = |row| {
                    let text = dated(row)?;
                    instant_us(
                        text.strip_suffix(']').and_then(|text| text.split_once('[')).map_or(text, |parts| parts.0),
                    )
                };
                self.each::<TimestampMicrosecondType>(
                    column,
                    &format!("a time with an offset, such as 2026-05-06T13:00:14Z. Add one, or {LOCAL_TIMESTAMP}"),
                    &parse,
                )
            }
        }
    }

    fn names(self, column: &ArrayRef) -> Result<ArrayRef> {
        let members = if let Some(Chosen::Members(members)) = Chosen::of(self.declared) { members } else { Vec::new() };
        let name = |(row, number): (usize, Option<i64>)| match members.iter().find(|(own, _)| Some(*own) == number) {
            Some((_, name)) => Ok(Some(name.as_str())),
            None if number.is_none() || !(self.is_present)(row) => Ok(number.and(Some(""))),
            None => Err(Error::new(ErrorKind::Program, "a number is no member of an enum, so it has no text")),
        };
        Ok(Arc::new(column.as_primitive::<Int64Type>().iter().enumerate().map(name).collect::<Result<StringArray>>()?))
    }

    fn uuids(self, column: &ArrayRef) -> Result<ArrayRef> {
        let read = |row| match column.as_string_opt::<i32>().map(|texts| texts.value(row)) {
            _ if !(self.is_present)(row) => Ok(Uuid::nil()),
            Some(text) => text.parse().map_err(|_| Error::new(ErrorKind::Program, "a text is not a UUID")),
            None => Uuid::from_slice(column.as_fixed_size_binary().value(row)).map_err(failed),
        };
        let ids = (0..column.len()).map(|row| column.is_valid(row).then(|| read(row)).transpose());
        let ids = ids.collect::<Result<Vec<_>>>()?.into_iter();
        Ok(match self.to.data_type() {
            DataType::Utf8 => Arc::new(StringArray::from_iter(ids.map(|id| id.map(|id| id.to_string())))),
            _ => Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(ids, 16).map_err(failed)?),
        })
    }

    fn each<A: ArrowPrimitiveType>(
        self,
        column: &ArrayRef,
        expected: &str,
        convert: &dyn Fn(usize) -> Option<A::Native>,
    ) -> Result<ArrayRef> {
        let mut values = vec![A::Native::default(); column.len()];
        for row in (0..column.len()).filter(|row| column.is_valid(*row) && (self.is_present)(*row)) {
            values[row] =
                convert(row).ok_or_else(|| Error::new(ErrorKind::Program, format!("a value is not {expected}")))?;
        }
        let values = PrimitiveArray::<A>::new(values.into(), column.nulls().cloned());
        Ok(Arc::new(values.with_data_type(self.to.data_type().clone())))
    }
}

/// Returns the microseconds since 1970. Early offsets of most zones have seconds, which chrono does not parse.
fn instant_us(text: &str) -> Option<i64> {
    let (text, offset_seconds) = match *text.as_bytes() {
        [.., sign @ (b'+' | b'-'), _, _, b':', _, _, b':', tens @ b'0'..=b'5', ones @ b'0'..=b'9'] => {
            let seconds = i64::from((tens - b'0') * 10 + (ones - b'0'));
            (&text[..text.len() - 3], if sign == b'-' { -seconds } else { seconds })
        }
        _ => (text, 0),
    };
    Some(text.parse::<DateTime<Utc>>().ok()?.timestamp_micros() - offset_seconds * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cents(text: &str, is_committed: bool) -> Option<i128> {
        let to = &Field::new("price", DataType::Decimal128(6, 2), true);
        let column: ArrayRef = Arc::new(StringArray::from(vec![text]));
        let converted =
            Conversion { is_cut_key: false, declared: to, to, is_committed, is_present: &|_| true }.apply(&column);
        Some(converted.ok()?.as_primitive::<Decimal128Type>().value(0))
    }

    #[test]
    fn a_decimal_has_digits_and_fits_its_precision() {
        let texts = ["19.999", "-.5", "+7.", "1E+3", "1.234e3", "15e-3", "1_000", "0009999.99", "0e99"];
        assert_eq!(
            texts.map(|text| cents(text, false).unwrap()),
            [2000, -50, 700, 100_000, 123_400, 2, 100_000, 999_999, 0]
        );
        for text in ["", "-", ".", "_", "e3", "1e", "--1", "NaN", "10000", "1e99", "1.50 EUR", "1,50", "1.2.3", " 1"] {
            assert_eq!(cents(text, false), None, "{text}");
        }
    }

    #[test]
    fn a_decimal_is_rounded_with_halves_away_from_zero() {
        let texts = ["5.9381", "1.2349", "1.235", "-1.235", "0.005", "5e-3", "5e-4", "9999.994"];
        assert_eq!(texts.map(|text| cents(text, false).unwrap()), [594, 123, 124, -124, 1, 1, 0, 999_999]);
        assert_eq!(cents("9999.995", false), None);
    }

    #[test]
    fn a_committed_decimal_blocks_no_rows() {
        assert_eq!(cents("9999.995", true), Some(999_999));
        assert_eq!(["", "-", "."].map(|text| cents(text, true)), [Some(0); 3]);
    }
}
