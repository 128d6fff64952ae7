//! The columns of a table in a checkpoint.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use millpond::extend::codec::{Special, Type};
use millpond::inspect::{SavedState, StoredValue};
use millpond::{Datum, Error, ErrorKind, Result};
use millpond_columns::ColumnBuilder;

use super::datums::{self, Kind};
use super::items::{self, Row};
use super::layouts::{Layout, Part};
use crate::engine::{CHUNK_ROWS, failed};
use crate::records;

/// A chunk ends early when its encoded values have this size.
const CHUNK_BYTES: usize = 4 << 20;

/// The rows that one task has of a table.
pub(super) type Share = (Arc<SavedState>, Layout);

/// What a column shows of its part.
#[derive(Clone, Copy, PartialEq)]
enum Shown {
    Whole,
    Field(usize),
    /// The whole of a Python value whose fields have columns too.
    Json,
}

#[derive(PartialEq)]
struct Column {
    part: usize,
    shown: Shown,
    /// As it is stored, and as a query computes with it.
    fields: [Field; 2],
}

pub(super) struct Columns {
    /// For each part, its kind if its values decide that.
    kinds: Vec<Option<Kind>>,
    columns: Vec<Column>,
}

impl Columns {
    /// Reads all rows if they have values of Python, as long as `is_wanted` holds.
    pub(super) fn new(shares: &[Share], is_wanted: &dyn Fn() -> Result<()>) -> Result<Self> {
        let layout = &shares[0].1;
        let expected = |part: &Part| {
            let structure = part.structure.as_ref().filter(|structure| datums::is_dynamic(structure))?;
            Some(Kind::expected(structure.root(), layout.declared.as_deref().filter(|_| part.name == "value")))
        };
        let mut kinds = Vec::from_iter(layout.parts.iter().map(expected));
        let is_dynamic = kinds.iter().any(Option::is_some);
        for (state, layout) in shares.iter().filter(|_| is_dynamic) {
            items::scan(state, layout, &mut |row| {
                for ((kind, part), encoded) in kinds.iter_mut().zip(&layout.parts).zip(row) {
                    if let Some(kind) = kind {
                        kind.see(&datum(part, encoded)?);
                    }
                }
                is_wanted().map(|()| true)
            })?;
        }
        let columns = all_columns(layout, &kinds)?;
        for (_, other) in &shares[1..] {
            if other.parts.len() != kinds.len() || all_columns(other, &kinds)? != columns {
                let what =
                    format!("the tasks have different types in `{}`. Ask again after the deployment", layout.name);
                return Err(Error::new(ErrorKind::Retry, what));
            }
        }
        Ok(Columns { kinds, columns })
    }

    /// Returns the stored columns, and those with their SQL types.
    pub(super) fn schemas(&self) -> [SchemaRef; 2] {
        [0, 1]
            .map(|form| Arc::new(Schema::new(Vec::from_iter(self.columns.iter().map(|one| one.fields[form].clone())))))
    }

    /// Passes the rows to `send`, until it returns false. Columns that are not in `projection` may be null.
    pub(super) fn scan(
        &self,
        state: &SavedState,
        layout: &Layout,
        projection: Option<&[usize]>,
        send: impl Fn(RecordBatch) -> bool,
    ) -> Result<()> {
        let builders = layout.parts.iter().zip(&self.kinds).map(|(part, kind)| match kind {
            Some(kind) => Ok(Builder::Dynamic(kind, Vec::new())),
            None => ColumnBuilder::new(part.name, part.structure.clone()).map(|builder| Builder::Fixed(builder.into())),
        });
        let mut chunk = Chunk { table: self, layout, projection, builders: builders.collect::<Result<_>>()? };
        let (mut rows, mut bytes) = (0, 0);
        items::scan(state, layout, &mut |row| {
            chunk.push(row)?;
            (rows, bytes) = (rows + 1, bytes + row.iter().map(|part| part.len()).sum::<usize>());
            if rows < CHUNK_ROWS && bytes < CHUNK_BYTES {
                return Ok(true);
            }
            (rows, bytes) = (0, 0);
            Ok(send(chunk.finish()?))
        })?;
        send(chunk.finish()?);
        Ok(())
    }
}

fn all_columns(layout: &Layout, kinds: &[Option<Kind>]) -> Result<Vec<Column>> {
    let mut columns = Vec::new();
    for (number, (part, kind)) in layout.parts.iter().zip(kinds).enumerate() {
        let own = columns_of(part, kind.as_ref())?;
        columns.extend(own.into_iter().map(|(shown, fields)| Column { part: number, shown, fields }));
    }
    columns.sort_by_key(|column| column.shown == Shown::Json);
    name_fields(&mut columns, layout);
    Ok(columns)
}

fn columns_of(part: &Part, kind: Option<&Kind>) -> Result<Vec<(Shown, [Field; 2])>> {
    let fixed = Field::clone(ColumnBuilder::new(part.name, part.structure.clone())?.field());
    let is_spread = !fixed.is_nullable();
    let (stored, typed) = match (kind, &part.meant) {
        (Some(kind), _) => (kind.field(part.name), kind.field(part.name)),
        (None, Some(of)) if !of.has(Special::Unknown) => (fixed.clone(), records::typed_field(of, of.root(), &fixed)),
        _ => (fixed.clone(), fixed),
    };
    let (DataType::Struct(fields), true) = (stored.data_type(), is_spread) else {
        return Ok(vec![(Shown::Whole, [stored, typed])]);
    };
    let is_datum = kind.is_some() && part.structure.as_ref().is_some_and(|of| matches!(of.root(), Type::Named(_)));
    let (typed_fields, whole) = match typed.data_type() {
        DataType::Struct(typed) => {
            (typed, is_datum.then(|| (Shown::Json, [part.name; 2].map(|name| Kind::Json.field(name)))))
        }
        // A duration is stored as a struct.
        _ => (fields, Some((Shown::Whole, [stored.clone(), typed.clone()]))),
    };
    let pairs = fields.iter().zip(typed_fields).map(|(stored, typed)| [Field::clone(stored), Field::clone(typed)]);
    Ok((0..).map(Shown::Field).zip(pairs).chain(whole).collect())
}

/// Gives the columns of fields names that no other column has.
fn name_fields(columns: &mut [Column], layout: &Layout) {
    let (fields, wholes): (Vec<_>, Vec<_>) = columns.iter_mut().partition(|one| matches!(one.shown, Shown::Field(_)));
    let mut taken = Vec::from_iter(wholes.iter().map(|column| column.fields[0].name().clone()));
    for column in fields {
        let whole = layout.parts[column.part].name;
        let mut name = match column.fields[0].name() {
            // An element of a tuple.
            name if name.starts_with('_') => format!("{whole}{name}"),
            name if whole != "value" => format!("{whole}_{name}"),
            name => name.clone(),
        };
        while taken.contains(&name) {
            name = format!("{whole}_{name}");
        }
        column.fields.iter_mut().for_each(|field| field.set_name(&name));
        taken.push(name);
    }
}

fn datum(part: &Part, encoded: &[u8]) -> Result<Datum> {
    let read = part.structure.as_ref().and_then(|of| datums::read(StoredValue::new(Some(of), encoded), of.root()));
    read.ok_or_else(|| Error::new(ErrorKind::Restore, format!("a stored {} lacks its recorded structure", part.name)))
}

enum Builder<'a> {
    Fixed(Box<ColumnBuilder>),
    Dynamic(&'a Kind, Vec<Datum>),
}

/// Collects rows, with a builder for each part.
struct Chunk<'a> {
    table: &'a Columns,
    layout: &'a Layout,
    projection: Option<&'a [usize]>,
    builders: Vec<Builder<'a>>,
}

impl Chunk<'_> {
    /// Fails if the query reads a column that would be null in place of a skipped value.
    fn push(&mut self, row: &Row<'_>) -> Result<()> {
        for (number, (part, encoded)) in self.layout.parts.iter().zip(row).enumerate() {
            let builder = match &mut self.builders[number] {
                Builder::Fixed(builder) => builder,
                Builder::Dynamic(_, values) => {
                    values.push(datum(part, encoded)?);
                    continue;
                }
            };
            for (place, field) in builder.unknown_fields(encoded, ["key", "entry"].contains(&part.name)) {
                let reads_it = |(at, column): &(usize, &Column)| {
                    let has_it = column.part == number && [Shown::Whole, Shown::Field(place)].contains(&column.shown);
                    has_it && self.projection.is_none_or(|read| read.contains(at))
                };
                if let Some((_, column)) = self.table.columns.iter().enumerate().find(reads_it) {
                    return Err(Error::configuration(format!(
                        "`{}` was stored without field `{field}`, because of `skip_serializing_if`, and only the program knows its \
                         value. Leave column `{}` out of the query",
                        self.layout.name,
                        column.fields[0].name()
                    )));
                }
            }
            builder.push(encoded)?;
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<RecordBatch> {
        let parts = self.builders.iter_mut().map(|builder| match builder {
            Builder::Fixed(builder) => Ok((builder.finish()?, Vec::new())),
            Builder::Dynamic(kind, values) => {
                Ok((datums::column(kind, values).map_err(failed)?, std::mem::take(values)))
            }
        });
        let parts: Vec<(ArrayRef, Vec<Datum>)> = parts.collect::<Result<_>>()?;
        let columns = self.table.columns.iter().enumerate().map(|(at, column)| {
            let (whole, values) = &parts[column.part];
            match column.shown {
                Shown::Whole => Ok(whole.clone()),
                Shown::Field(number) => Ok(whole.as_struct().column(number).clone()),
                Shown::Json if self.projection.is_none_or(|read| read.contains(&at)) => {
                    datums::column(&Kind::Json, values)
                }
                Shown::Json => Ok(new_null_array(&DataType::Utf8, values.len())),
            }
        });
        let [stored, _] = self.table.schemas();
        columns.collect::<Result<_, _>>().and_then(|columns| RecordBatch::try_new(stored, columns)).map_err(failed)
    }
}
