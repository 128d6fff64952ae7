//! Single values of columns: partitions, and the bounds by which readers skip files.

use std::borrow::Cow;
use std::collections::BTreeMap;

use arrow_array::cast::AsArray;
use arrow_array::temporal_conversions::{date32_to_datetime, timestamp_us_to_datetime};
use arrow_array::types::{
    Date32Type, Decimal128Type, Int8Type, Int16Type, Int32Type, Int64Type, Time64MicrosecondType,
    TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType,
};
use arrow_array::{Array, RecordBatch, UInt32Array};
use arrow_schema::{DataType, FieldRef, TimeUnit};
use millpond_connector::Result;

use super::transform::Transform;
use super::{Layout, failed};

/// Longer texts are not recorded as bounds, because every reader loads all bounds.
const BOUND_LIMIT_BYTES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Scalar<'a> {
    Bool(bool),
    Int(i32),
    Long(i64),
    /// Days since 1970.
    Date(i32),
    /// Microseconds since 1970.
    Timestamp(i64),
    LocalTimestamp(i64),
    Text(Cow<'a, str>),
    /// Units of the last place, big-endian. Only partitions have it: it does not sort by value.
    Decimal([u8; 16]),
    Bytes(Box<[u8]>),
}

/// The values of the partition columns.
pub(crate) type Partition = Vec<Option<Scalar<'static>>>;

impl Scalar<'_> {
    /// Returns the value as the log of a Delta table has it for a partition.
    pub(crate) fn partition_text(&self) -> Option<String> {
        match self {
            Scalar::Bool(value) => Some(value.to_string()),
            Scalar::Int(value) => Some(value.to_string()),
            Scalar::Long(value) => Some(value.to_string()),
            Scalar::Timestamp(us) => Some(timestamp_us_to_datetime(*us)?.format("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()),
            Scalar::LocalTimestamp(us) => {
                Some(timestamp_us_to_datetime(*us)?.format("%Y-%m-%d %H:%M:%S%.6f").to_string())
            }
            Scalar::Decimal(_) | Scalar::Bytes(_) => unreachable!("the start refuses such partition columns"),
            Scalar::Date(days) => date32_to_datetime(*days).map(|time| time.date().to_string()),
            // The protocol defines an empty value as null.
            Scalar::Text(text) => (!text.is_empty()).then(|| text.to_string()),
        }
    }

    pub(super) fn into_owned(self) -> Scalar<'static> {
        match self {
            Scalar::Bool(value) => Scalar::Bool(value),
            Scalar::Int(value) => Scalar::Int(value),
            Scalar::Long(value) => Scalar::Long(value),
            Scalar::Date(value) => Scalar::Date(value),
            Scalar::Timestamp(value) => Scalar::Timestamp(value),
            Scalar::LocalTimestamp(value) => Scalar::LocalTimestamp(value),
            Scalar::Decimal(units) => Scalar::Decimal(units),
            Scalar::Bytes(bytes) => Scalar::Bytes(bytes),
            Scalar::Text(text) => Scalar::Text(text.into_owned().into()),
        }
    }
}

/// Returns the values of a column; none if it has another type than a [`Scalar`].
pub(super) fn scalars<'a>(column: &'a dyn Array) -> Vec<Option<Scalar<'a>>> {
    fn all<'a, T>(
        values: impl IntoIterator<Item = Option<T>>,
        of: impl Fn(T) -> Scalar<'a>,
    ) -> Vec<Option<Scalar<'a>>> {
        values.into_iter().map(|value| value.map(&of)).collect()
    }
    match column.data_type() {
        DataType::Boolean => all(column.as_boolean(), Scalar::Bool),
        DataType::Int8 => all(column.as_primitive::<Int8Type>(), |value| Scalar::Int(value.into())),
        DataType::Int16 => all(column.as_primitive::<Int16Type>(), |value| Scalar::Int(value.into())),
        DataType::Int32 => all(column.as_primitive::<Int32Type>(), Scalar::Int),
        DataType::Int64 => all(column.as_primitive::<Int64Type>(), Scalar::Long),
        DataType::Date32 => all(column.as_primitive::<Date32Type>(), Scalar::Date),
        DataType::Utf8 => all(column.as_string::<i32>(), |text: &'a str| Scalar::Text(text.into())),
        // Other programs can write times in other units.
        DataType::Timestamp(unit, zone) => {
            let of = if zone.is_some() { Scalar::Timestamp } else { Scalar::LocalTimestamp };
            match unit {
                TimeUnit::Second => Vec::new(),
                TimeUnit::Millisecond => {
                    all(column.as_primitive::<TimestampMillisecondType>(), |ms| of(ms.saturating_mul(1000)))
                }
                TimeUnit::Microsecond => all(column.as_primitive::<TimestampMicrosecondType>(), of),
                TimeUnit::Nanosecond => {
                    all(column.as_primitive::<TimestampNanosecondType>(), |ns| of(ns.div_euclid(1000)))
                }
            }
        }
        DataType::Time64(TimeUnit::Microsecond) => all(column.as_primitive::<Time64MicrosecondType>(), Scalar::Long),
        DataType::Decimal128(..) => {
            all(column.as_primitive::<Decimal128Type>(), |units| Scalar::Decimal(units.to_be_bytes()))
        }
        DataType::Binary => all(column.as_binary::<i32>(), |bytes: &[u8]| Scalar::Bytes(bytes.into())),
        DataType::FixedSizeBinary(_) => all(column.as_fixed_size_binary(), |bytes| Scalar::Bytes(bytes.into())),
        _ => Vec::new(),
    }
}

/// Divides rows by their partition, and keeps the columns that files contain.
pub(super) fn split(rows: &RecordBatch, layout: &Layout) -> Result<Vec<(Partition, RecordBatch)>> {
    let stored = rows.project(&layout.stored).map_err(failed)?;
    if layout.partition_by.is_empty() && rows.num_rows() > 0 {
        return Ok(vec![(Vec::new(), stored)]);
    }
    let values = |&(at, transform): &(usize, Transform)| match transform {
        Transform::Identity => scalars(rows.column(at)),
        _ => scalars(rows.column(at)).into_iter().map(|value| transform.apply(value?)).collect(),
    };
    let columns: Vec<_> = layout.partition_by.iter().map(values).collect();
    let (mut groups, mut key) = (BTreeMap::<Vec<_>, Vec<u32>>::new(), Vec::new());
    for row in 0..rows.num_rows() {
        key.clear();
        key.extend(columns.iter().map(|column| &column[row]));
        match groups.get_mut(&key) {
            Some(group) => group.push(row as u32),
            None => drop(groups.insert(key.clone(), vec![row as u32])),
        }
    }
    let mut parts = Vec::new();
    for (key, group) in groups {
        let partition = key.into_iter().map(|value| value.clone().map(Scalar::into_owned)).collect();
        let rows = arrow_select::take::take_record_batch(&stored, &UInt32Array::from(group)).map_err(failed)?;
        parts.push((partition, rows));
    }
    Ok(parts)
}

/// What is known about a column of a file.
pub(crate) struct Statistics {
    pub(crate) field: FieldRef,
    pub(crate) nulls: i64,
    bounds: Option<[Scalar<'static>; 2]>,
}

impl Statistics {
    pub(super) fn new(field: &FieldRef) -> Self {
        Statistics { field: field.clone(), nulls: 0, bounds: None }
    }

    pub(super) fn add(&mut self, column: &dyn Array) {
        self.nulls += column.null_count() as i64;
        if matches!(column.data_type(), DataType::Decimal128(..) | DataType::Binary | DataType::FixedSizeBinary(_)) {
            return;
        }
        let values = scalars(column);
        let all = || values.iter().flatten().chain(self.bounds.iter().flatten());
        self.bounds = all().min().zip(all().max()).map(|(min, max)| [min, max].map(|bound| bound.clone().into_owned()));
    }

    /// Returns the smallest and the largest value.
    pub(crate) fn bounds(&self) -> Option<&[Scalar<'static>; 2]> {
        let is_long = |bound: &Scalar<'_>| matches!(bound, Scalar::Text(text) if text.len() > BOUND_LIMIT_BYTES);
        self.bounds.as_ref().filter(|bounds| !bounds.iter().any(is_long))
    }
}
