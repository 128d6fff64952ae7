//! Converts between Arrow's columns and stored rows.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, Float64Array, ListArray, MapArray, PrimitiveBuilder, RecordBatch,
    RecordBatchOptions, StructArray, new_null_array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::datatypes::{
    ArrowPrimitiveType, DataType, Decimal128Type, Decimal256Type, Fields, Float64Type, Int32Type, Int64Type, SchemaRef,
    UInt64Type, i256,
};
use datafusion::common::{exec_datafusion_err, plan_err};
use datafusion::error::Result;

use super::row::{self, Cells, NULL, Packed, Row};
use crate::engine::types;

pub(super) fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    if array.data_type() == to {
        return Ok(array.clone());
    }
    types::cast(array, to)
}

pub(super) fn batch(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    Ok(RecordBatch::try_new_with_options(
        schema.clone(),
        columns,
        &RecordBatchOptions::new().with_row_count(Some(rows)),
    )?)
}

/// Returns the type through which values are stored.
fn carrier(of: &DataType) -> Result<DataType> {
    use DataType as T;
    Ok(match of {
        T::UInt64 | T::Decimal128(..) | T::Decimal256(..) | T::Struct(_) | T::Map(..) => of.clone(),
        T::Date32 | T::Time32(_) => T::Int32,
        T::Null | T::Boolean | T::Date64 | T::Time64(_) | T::Timestamp(..) | T::Duration(_) => T::Int64,
        T::Utf8 | T::Utf8View | T::LargeUtf8 | T::Binary | T::BinaryView | T::LargeBinary | T::FixedSizeBinary(_) => {
            T::Binary
        }
        T::List(element) | T::LargeList(element) | T::FixedSizeList(element, _) => T::List(element.clone()),
        _ if of.is_integer() => T::Int64,
        _ if of.is_floating() => T::Float64,
        _ => return plan_err!("a view cannot store a value of type {of}. Cast it to a number or a text"),
    })
}

pub(super) fn to_carrier(column: &ArrayRef) -> Result<ArrayRef> {
    cast(column, &carrier(column.data_type())?)
}

pub(super) fn to_rows<'a>(columns: impl IntoIterator<Item = &'a ArrayRef>, count: usize) -> Result<Vec<Row>> {
    to_rows_after(&[], columns, count)
}

/// Like [`to_rows`], and each row begins with `prefix`.
pub(super) fn to_rows_after<'a>(
    prefix: &[u8],
    columns: impl IntoIterator<Item = &'a ArrayRef>,
    count: usize,
) -> Result<Vec<Row>> {
    let (columns, mut bytes) = (writers(columns)?, prefix.to_vec());
    let row = |at| {
        bytes.truncate(prefix.len());
        columns.iter().for_each(|write| write(at, &mut bytes));
        Row::from(&*bytes)
    };
    Ok((0..count).map(row).collect())
}

pub(super) fn to_packed<'a>(columns: impl IntoIterator<Item = &'a ArrayRef>, count: usize) -> Result<Packed> {
    let (columns, mut packed) = (writers(columns)?, Packed::default());
    for at in 0..count {
        columns.iter().for_each(|write| write(at, &mut packed.bytes));
        packed.end_row();
    }
    Ok(packed)
}

/// Appends the cell that a column has at a position.
pub(super) type Writer = Box<dyn Fn(usize, &mut Vec<u8>)>;

fn writers<'a>(columns: impl IntoIterator<Item = &'a ArrayRef>) -> Result<Vec<Writer>> {
    columns.into_iter().map(writer).collect()
}

pub(super) fn writer(column: &ArrayRef) -> Result<Writer> {
    fn of<A: Array + Clone + 'static>(column: &A, push: impl Fn(&A, usize, &mut Vec<u8>) + 'static) -> Writer {
        let column = column.clone();
        Box::new(move |at, out| if column.is_valid(at) { push(&column, at, out) } else { out.push(NULL) })
    }
    fn numbers<T: ArrowPrimitiveType>(column: &ArrayRef, push: impl Fn(&mut Vec<u8>, T::Native) + 'static) -> Writer {
        of(column.as_primitive::<T>(), move |column, at, out| push(out, column.value(at)))
    }
    let between = |offsets: &[i32], at: usize| offsets[at] as usize..offsets[at + 1] as usize;
    let column = &to_carrier(column)?;
    Ok(match column.data_type() {
        DataType::Int32 => numbers::<Int32Type>(column, |out, value| out.push_integer(value.into())),
        DataType::Int64 => numbers::<Int64Type>(column, Cells::push_integer),
        DataType::UInt64 => numbers::<UInt64Type>(column, |out, value| match value.try_into() {
            Ok(small) => out.push_integer(small),
            Err(_) => out.push_number(&i128::from(value).to_be_bytes()),
        }),
        DataType::Decimal128(..) => {
            numbers::<Decimal128Type>(column, |out, value| out.push_wide(i256::from_i128(value)))
        }
        DataType::Decimal256(..) => numbers::<Decimal256Type>(column, Cells::push_wide),
        DataType::Float64 => numbers::<Float64Type>(column, Cells::push_float),
        DataType::Binary => of(column.as_binary::<i32>(), |texts, at, out| out.push_bytes(texts.value(at))),
        DataType::List(_) => {
            let lists = column.as_list::<i32>();
            let elements = to_packed([lists.values()], lists.values().len())?;
            of(lists, move |lists, at, out| out.push_nested(elements.span(between(lists.offsets(), at))))
        }
        DataType::Map(..) => {
            let entries: ArrayRef = Arc::new(column.as_map().entries().clone());
            let entries = to_packed([&entries], entries.len())?;
            of(column.as_map(), move |maps, at, out| out.push_nested(entries.span(between(maps.offsets(), at))))
        }
        _ => {
            let fields = to_packed(column.as_struct().columns(), column.len())?;
            of(column.as_struct(), move |_, at, out| out.push_nested(fields.span(at..at + 1)))
        }
    })
}

pub(super) fn to_batch<'a>(schema: &SchemaRef, rows: impl ExactSizeIterator<Item = &'a [u8]>) -> Result<RecordBatch> {
    let count = rows.len();
    batch(schema, to_columns(schema.fields(), rows)?, count)
}

fn to_columns<'a>(fields: &Fields, rows: impl Iterator<Item = &'a [u8]>) -> Result<Vec<ArrayRef>> {
    let mut rows = Vec::from_iter(rows.map(row::cells));
    // A struct that is null has no cells.
    let mut next = || Vec::from_iter(rows.iter_mut().map(|cells| cells.next().unwrap_or(&[NULL])));
    fields.iter().map(|field| to_column(field.data_type(), &next())).collect()
}

fn to_column(of: &DataType, cells: &[&[u8]]) -> Result<ArrayRef> {
    fn numbers<T: ArrowPrimitiveType>(
        of: DataType,
        cells: &[&[u8]],
        narrow: impl Fn(i256) -> Option<T::Native>,
    ) -> Result<ArrayRef> {
        let overflow = || exec_datafusion_err!("a sum overflows {of}. Cast its argument to a wider type");
        let mut values = PrimitiveBuilder::<T>::with_capacity(cells.len());
        for cell in cells {
            match cell {
                [NULL] => values.append_null(),
                _ => values.append_value(narrow(row::number(cell)).ok_or_else(overflow)?),
            }
        }
        Ok(Arc::new(values.finish().with_data_type(of)))
    }
    fn narrow<N: TryFrom<i128>>(number: i256) -> Option<N> {
        number.to_i128()?.try_into().ok()
    }
    let within = |digits: u8| {
        let limit = i256::from(10).wrapping_pow(digits.into());
        move |number: i256| (number.wrapping_abs() < limit).then_some(number)
    };
    let nulls = || Some(NullBuffer::from_iter(cells.iter().map(|cell| **cell != [NULL])));
    let parts = || cells.iter().map(|cell| row::cells(&cell[1..]));
    let elements = |of: &DataType| to_column(of, &Vec::from_iter(parts().flatten()));
    let offsets = || OffsetBuffer::from_lengths(parts().map(Iterator::count));
    let column: ArrayRef = match carrier(of)? {
        _ if of.is_null() => new_null_array(of, cells.len()),
        of @ DataType::Int32 => numbers::<Int32Type>(of, cells, narrow)?,
        of @ DataType::Int64 => numbers::<Int64Type>(of, cells, narrow)?,
        of @ DataType::UInt64 => numbers::<UInt64Type>(of, cells, narrow)?,
        of @ DataType::Decimal128(digits, _) => {
            let within = within(digits);
            numbers::<Decimal128Type>(of, cells, |number| within(number)?.to_i128())?
        }
        of @ DataType::Decimal256(digits, _) => numbers::<Decimal256Type>(of, cells, within(digits))?,
        DataType::Float64 => {
            Arc::new(Float64Array::from_iter(cells.iter().map(|cell| (**cell != [NULL]).then(|| row::float(cell)))))
        }
        DataType::List(element) => {
            Arc::new(ListArray::try_new(element.clone(), offsets(), elements(element.data_type())?, nulls())?)
        }
        DataType::Map(entry, is_sorted) => Arc::new(MapArray::try_new(
            entry.clone(),
            offsets(),
            elements(entry.data_type())?.as_struct().clone(),
            nulls(),
            is_sorted,
        )?),
        DataType::Struct(fields) => {
            let columns = to_columns(&fields, cells.iter().map(|cell| &cell[1..]))?;
            Arc::new(StructArray::try_new_with_length(fields, columns, nulls(), cells.len())?)
        }
        _ => {
            let mut bytes = Vec::with_capacity(cells.iter().map(|cell| cell.len()).sum());
            let offsets = OffsetBuffer::from_lengths(cells.iter().map(|cell| {
                let start = bytes.len();
                if **cell != [NULL] {
                    row::read_bytes(cell, &mut bytes);
                }
                bytes.len() - start
            }));
            Arc::new(BinaryArray::try_new(offsets, bytes.into(), nulls())?)
        }
    };
    cast(&column, of)
}
