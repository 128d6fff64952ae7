//! [`Mapping`]: how the columns of a result fill a Rust type.

use std::any::type_name;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::logical_expr::LogicalPlan;
use millpond::extend::codec;
use millpond::{Error, Result};
use serde::de::DeserializeOwned;

use super::Input;
use crate::engine::{failed, stored, types};

#[derive(Clone)]
pub(crate) struct Mapping {
    target: Input,
    stored: SchemaRef,
    positions: Vec<usize>,
}

impl Mapping {
    /// Fields of structs take the columns of their names. Other elements of a tuple take the remaining ones, in order.
    pub(crate) fn new<T: DeserializeOwned>(result: &Schema) -> Result<Self> {
        let unfit = |error: Error| error.context(format!("the result does not fit {}", type_name::<T>()));
        Input::of::<T>().and_then(|target| Mapping::of(target, result)).map_err(unfit)
    }

    fn of(target: Input, result: &Schema) -> Result<Self> {
        target.stored.check_readable()?;
        let (positions, stored) = (positions(&target, result)?, target.stored.schema());
        for ((position, field), meant) in positions.iter().zip(stored.fields()).zip(target.schema().fields()) {
            let (name, found) = (result.field(*position).name(), result.field(*position).data_type());
            if !fits(found, field, meant) {
                return Err(Error::configuration(format!(
                    "column `{name}` is {found}, but the type needs {}, or change the type",
                    need(meant)
                )));
            }
        }
        Ok(Mapping { target, stored, positions })
    }

    /// Lets the values that a query only passes on arrive in `T` as they were.
    pub(crate) fn restore<T: DeserializeOwned>(plan: LogicalPlan) -> datafusion::error::Result<LogicalPlan> {
        let result = plan.schema().inner().clone();
        // `new` reports these errors.
        let Ok((positions, target)) = Input::of::<T>().and_then(|target| Ok((positions(&target, &result)?, target)))
        else {
            return Ok(plan);
        };
        let (forms, meanings) = (target.stored.schema(), target.schema());
        stored::restore(plan, &|position, found| {
            positions.iter().position(|taken| *taken == position).is_some_and(|at| {
                let (form, meant, typed) = (forms.field(at), meanings.field(at), result.field(position).data_type());
                fits(found, form, form) && (form == meant || is_alike(typed, meant.data_type()))
            })
        })
    }

    /// Returns for each column of the type its position in the result.
    pub(crate) fn positions(&self) -> &[usize] {
        &self.positions
    }

    pub(crate) fn to_records<T: DeserializeOwned>(&self, chunks: &[RecordBatch]) -> Result<Vec<T>> {
        let mut records = Vec::with_capacity(chunks.iter().map(RecordBatch::num_rows).sum());
        for chunk in chunks {
            self.read(chunk, &mut |encoded| codec::decode(encoded).map(|record| records.push(record)))?;
        }
        Ok(records)
    }

    fn read(&self, chunk: &RecordBatch, each: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut columns = Vec::new();
        for ((position, field), meant) in
            self.positions().iter().zip(self.stored.fields()).zip(self.target.schema().fields())
        {
            let column = types::convert_as(chunk.column(*position), field, meant);
            columns.push(column.map_err(|error| failed(error).context(format!("column `{}`", field.name())))?);
        }
        self.target.stored.read(&columns, chunk.num_rows(), each)
    }
}

fn positions(target: &Input, result: &Schema) -> Result<Vec<usize>> {
    let (schema, are_named) = (target.schema(), target.are_named());
    let names: Vec<&str> = result.fields().iter().map(|field| field.name().as_str()).collect();
    let wrong = |what: String| Error::configuration(format!("{what}. Its columns are `{}`", names.join("`, `")));
    let find = |name: &str| {
        let is_like = |other: &str| {
            !names.contains(&name) && other.to_lowercase() == name.to_lowercase() && schema.index_of(other).is_err()
        };
        match Vec::from_iter((0..names.len()).filter(|at| names[*at] == name || is_like(names[*at])))[..] {
            [position] => Ok(position),
            [] => Err(wrong(format!("it has no column `{name}`; name one with `as`"))),
            _ => Err(wrong(format!("it has two columns `{name}`"))),
        }
    };
    let named = schema
        .fields()
        .iter()
        .zip(&are_named)
        .map(|(field, is_named)| is_named.then(|| find(field.name())).transpose());
    let named = named.collect::<Result<Vec<_>>>()?;
    let mut remaining = (0..names.len()).filter(|position| !named.contains(&Some(*position)));
    let positions: Option<Vec<_>> = named.iter().map(|position| position.or_else(|| remaining.next())).collect();
    if are_named.contains(&false) && remaining.next().is_some() {
        return Err(wrong("it has too many columns".into()));
    }
    positions.ok_or_else(|| wrong("it has too few columns".into()))
}

fn need(meant: &Field) -> String {
    let (what, cast) = match meant.data_type() {
        _ if types::is_uuid(meant) => ("a UUID", "uuid"),
        DataType::Decimal256(_, 0) => ("an integer", "decimal(38, 0)"),
        DataType::Decimal256(..) => ("a decimal", "decimal(20, 2)"),
        DataType::Timestamp(..) => ("a timestamp", "timestamp"),
        DataType::Date32 => ("a date", "date"),
        DataType::Time64(_) => ("a time of day", "time"),
        DataType::Duration(_) => ("a duration", "interval"),
        other => return format!("{other}. Cast the column"),
    };
    format!("{what}. Write cast(... as {cast})")
}

/// Returns whether the stored form of a type means the same in a field.
fn is_alike(found: &DataType, meant: &DataType) -> bool {
    use DataType::{List, Map, Struct};
    match (found, meant) {
        (List(found), List(meant)) | (Map(found, _), Map(meant, _)) => is_alike(found.data_type(), meant.data_type()),
        (Struct(found), Struct(meant)) => meant.iter().all(|meant| {
            found.find(meant.name()).is_some_and(|(_, found)| is_alike(found.data_type(), meant.data_type()))
        }),
        _ => found == meant || !(meant.is_temporal() || meant.is_decimal()),
    }
}

/// Returns whether values of a type can fill a field, which is the stored form of `meant`. Ranges and nulls are checked for each value.
fn fits(found: &DataType, field: &Field, meant: &Field) -> bool {
    use DataType::*;
    let is_whole = found.is_integer() || matches!(found, Decimal128(_, 0) | Decimal256(_, 0));
    match (found, field.data_type(), meant.data_type()) {
        (Null, ..) => field.is_nullable(),
        (Dictionary(_, values), ..) => fits(values, field, meant),
        _ if types::is_uuid(meant) => found.is_string() || found.is_binary(),
        (Utf8 | Utf8View | LargeUtf8, Utf8, _) | (BinaryView | LargeBinary, Binary, _) => true,
        (Timestamp(..) | Date32 | Date64, _, Timestamp(..)) | (Date32, _, Date32) => true,
        (Time32(_) | Time64(_), _, Time64(_)) | (Duration(_) | Interval(_), _, Duration(_)) => true,
        (.., Decimal256(_, places)) => is_whole || *places > 0 && found.is_decimal(),
        (.., wanted) if wanted.is_integer() => is_whole,
        (.., wanted) if wanted.is_floating() => found.is_numeric(),
        (.., Utf8) => found.is_temporal() || found.is_decimal(),
        (List(found) | LargeList(found), List(field), List(meant)) | (Map(found, _), Map(field, _), Map(meant, _)) => {
            fits(found.data_type(), field, meant)
        }
        (Struct(found), Struct(fields), meant) => {
            let mut wanted = fields.iter().zip(if let Struct(meant) = meant { meant } else { fields });
            found.len() == fields.len()
                && wanted.all(|(field, meant)| {
                    found.find(field.name()).is_some_and(|(_, found)| fits(found.data_type(), field, meant))
                })
        }
        (_, wanted, _) => found == wanted,
    }
}
