//! Turns records into the columns that `millpond._sql_input` has found in their annotations.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Float64Array, Int64Array, ListArray, MapArray, NullArray, RecordBatch,
    StringArray, StructArray,
};
use arrow_schema::{DataType, Field as Column, Schema, SchemaRef};
use millpond::datum::Token;
use millpond::schemas::value::{Time, TimeKind, Value};
use millpond::{Datum, Error, Result};
use millpond_sql::datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use millpond_sql::types;

use crate::arguments::{Arguments, unknown};
use crate::columns::program;
use crate::details;
use crate::graph::parts;
use crate::lake::Field;
use crate::published::{Publisher, Target, is_member, to_json};

/// The values of a column. `None` is null, or a part of something that is.
type Cells = Vec<Option<Datum>>;

pub(super) struct Input {
    name: String,
    record: Field,
    /// The way to each column through the structs of a record.
    paths: Vec<Vec<usize>>,
    json: Publisher,
    pub(super) schema: SchemaRef,
}

impl Input {
    pub(super) fn new(table: &Arguments<'_>) -> Result<Self> {
        let (names, paths): (Vec<String>, _) = table.get::<Vec<(_, Vec<usize>)>>("columns")?.into_iter().unzip();
        let (json, schema) = (Publisher::new("ROWS", Target::Values), Arc::new(Schema::empty()));
        let input = Input { name: table.text("table")?, record: table.get("record")?, paths, json, schema };
        let fields = input.columns(&[])?.into_iter().zip(names).map(|((field, _), name)| field.with_name(name));
        Ok(Input { schema: Arc::new(Schema::new(Vec::from_iter(fields))), ..input })
    }

    pub(super) fn batch(&self, records: &[Datum]) -> Result<RecordBatch> {
        let columns = self.columns(records).map_err(|error| error.context(format!("table `{}`", self.name)))?;
        RecordBatch::try_new(self.schema.clone(), columns.into_iter().map(|(_, array)| array).collect())
            .map_err(program)
    }

    fn columns(&self, records: &[Datum]) -> Result<Vec<(Column, ArrayRef)>> {
        let whole =
            self.column(&self.record, records.iter().map(|one| Some(details::without(one).into_owned())).collect())?;
        let part = |(_, outer): (Column, ArrayRef), at: &usize| {
            ((*outer.as_struct().fields()[*at]).clone(), outer.as_struct().column(*at).clone())
        };
        Ok(self.paths.iter().map(|path| path.iter().fold(whole.clone(), part)).collect())
    }

    fn column(&self, field: &Field, cells: Cells) -> Result<(Column, ArrayRef)> {
        let Field(name, kind, inner) = field;
        if kind == "optional" {
            return self.column(&inner[0], cells.into_iter().map(|cell| cell.filter(|one| !one.is_null())).collect());
        }
        if kind == "default" {
            return self.column(&inner[0], cells);
        }
        let at = |error: Error| if name.is_empty() { error } else { error.context(format!("column `{name}`")) };
        let array = match kind.as_str() {
            "struct" => self.structs(inner, &cells),
            "list" | "map" => self.collections(inner, &cells),
            "json" => self.json(&cells),
            _ => scalars(kind, inner, &cells),
        }
        .map_err(at)?;
        Ok((if kind == "uuid" { types::uuid(name) } else { Column::new(name, array.data_type().clone(), true) }, array))
    }

    fn json(&self, cells: &Cells) -> Result<ArrayRef> {
        let json = |value| to_json(&*self.json.form_of(value)?);
        let texts: BinaryArray = cells.iter().map(|cell| cell.as_ref().map(json).transpose()).collect::<Result<_>>()?;
        convert(Arc::new(texts), DataType::Utf8)
    }

    fn structs(&self, fields: &[Field], cells: &Cells) -> Result<ArrayRef> {
        let mut columns = vec![Vec::with_capacity(cells.len()); fields.len()];
        for cell in cells {
            let mut values = cell.as_ref().map(|record| values_of(record, fields)).transpose()?.into_iter().flatten();
            columns.iter_mut().for_each(|column| column.push(values.next()));
        }
        let (fields, arrays): (Vec<_>, _) =
            fields.iter().zip(columns).map(|(field, cells)| self.column(field, cells)).collect::<Result<_>>()?;
        Ok(Arc::new(StructArray::try_new(fields.into(), arrays, nulls(cells)).map_err(program)?))
    }

    /// `inner` has the elements of a list, or the keys and the values of a map.
    fn collections(&self, inner: &[Field], cells: &Cells) -> Result<ArrayRef> {
        let elements = |value: &Datum| match (value.reader().token()?, inner) {
            (Token::List(_) | Token::Tuple(_) | Token::Set(_), [_]) | (Token::Map(_), [_, _]) => Ok(parts(value)),
            (Token::Record("frozenset"), [_]) => Ok(parts(value).iter().flat_map(parts).collect()),
            _ => Err(unfit(value, if inner.len() == 1 { "list" } else { "dict" })),
        };
        let rows: Vec<_> =
            cells.iter().map(|cell| cell.as_ref().map_or(Ok(Vec::new()), elements)).collect::<Result<_>>()?;
        let offsets = OffsetBuffer::from_lengths(rows.iter().map(|row| row.len() / inner.len()));
        let column = |at: usize| {
            self.column(&inner[at], rows.iter().flatten().skip(at).step_by(inner.len()).cloned().map(Some).collect())
        };
        let (first, firsts) = column(0)?;
        if inner.len() == 1 {
            return Ok(Arc::new(
                ListArray::try_new(first.with_name("item").into(), offsets, firsts, nulls(cells)).map_err(program)?,
            ));
        }
        let (value, values) = column(1)?;
        let fields = vec![first.with_name("key").with_nullable(false), value.with_name("value")];
        let entries = StructArray::try_new(fields.clone().into(), vec![firsts, values], None).map_err(program)?;
        let entry = Column::new_struct("entries", fields, false).into();
        Ok(Arc::new(MapArray::try_new(entry, offsets, entries, nulls(cells), false).map_err(program)?))
    }
}

fn nulls(cells: &Cells) -> Option<NullBuffer> {
    Some(cells.iter().map(Option::is_some).collect())
}

/// A tuple fills the fields in their order. Other records may have further fields, and lack those that are optional or have a default.
fn values_of(record: &Datum, fields: &[Field]) -> Result<Vec<Datum>> {
    let all = parts(record);
    let named: Vec<(&str, &Datum)> = match record.reader().token()? {
        Token::Tuple(count) | Token::List(count) if count == fields.len() => return Ok(all),
        Token::Record(names) if names.contains('\0') => names.split('\0').skip(1).zip(&all).collect(),
        Token::Map(_) => all.chunks(2).filter_map(|entry| Some((entry[0].as_str()?, entry.get(1)?))).collect(),
        _ => return Err(unfit(record, &format!("record of {} fields", fields.len()))),
    };
    let value = |Field(name, ..): &Field| named.iter().find(|(other, _)| other == name).map(|found| found.1.clone());
    Ok(fields.iter().map(|field| value(field).unwrap_or_else(|| default_of(field))).collect())
}

/// The second part of a field with a default has the bytes of that value as its name, one in each character.
fn default_of(Field(_, kind, inner): &Field) -> Datum {
    let Some(Field(bytes, ..)) = inner.get(1).filter(|_| kind == "default") else { return Datum::default() };
    details::without(&Datum::from_bytes(&Vec::from_iter(bytes.chars().map(|byte| byte as u8)))).into_owned()
}

/// `members` has the names of the members of enums, each with the text that stands for it.
fn scalars(kind: &str, members: &[Field], cells: &Cells) -> Result<ArrayRef> {
    // The patterns match the class of a value, which is empty for a plain one, and its token.
    macro_rules! array {
        ($type:ty, $($pattern:pat $(if $guard:expr)? => $value:expr),+) => {
            Arc::new(cells.iter().map(|cell| {
                let Some(value) = cell else { return Ok(None) };
                let found = match scalar(value, members)? {
                    $($pattern $(if $guard)? => $value,)+
                    _ => None,
                };
                found.map(Some).ok_or_else(|| unfit(value, kind))
            }).collect::<Result<$type>>()?)
        };
    }
    let counts = |unit: (TimeKind, i64)| -> Result<ArrayRef> {
        // The name of a zone follows in brackets.
        let count =
            |text: &str| Time::of(&Value::Text(text.split('[').next()?.into()), unit).ok()?.count.try_into().ok();
        Ok(array!(Int64Array, (_, Token::Text(text)) => count(text)))
    };
    match kind {
        "unread" => Ok(Arc::new(NullArray::new(cells.len()))),
        "bool" => Ok(array!(BooleanArray, (_, Token::Bool(value)) => Some(value))),
        "text" => Ok(array!(StringArray, (_, Token::Text(text)) => Some(text))),
        "bytes" => Ok(array!(BinaryArray, (_, Token::Bytes(bytes)) => Some(bytes))),
        "int32" | "int64" => Ok(array!(Int64Array,
            (_, Token::Int(number)) => Some(number),
            (_, Token::Bool(value)) => Some(value.into()),
            (class, Token::Text(digits)) if is_member(class) => digits.parse().ok()
        )),
        "float32" | "float64" => Ok(array!(Float64Array,
            (_, Token::Float(number)) => Some(number),
            ("", Token::Int(number)) if number as f64 as i128 == i128::from(number) => Some(number as f64)
        )),
        "uuid" => types::convert(&scalars("text", members, cells)?, &types::uuid("")).map_err(program),
        "timestamp" => convert(counts((TimeKind::Instant, Time::MICROSECOND))?, types::instant()),
        "local_timestamp" => convert(counts((TimeKind::Local, Time::MICROSECOND))?, types::LOCAL),
        "date" => convert(convert(counts((TimeKind::Date, Time::DAY))?, DataType::Int32)?, DataType::Date32),
        "time" => convert(counts((TimeKind::OfDay, 1))?, types::TIME),
        "duration" => convert(array!(Int64Array, ("timedelta", Token::Int(micros)) => Some(micros)), types::DURATION),
        "decimal" => {
            let texts = array!(StringArray,
                (_, Token::Text(digits)) => Some(digits.to_owned()),
                ("", Token::Int(number)) => Some(number.to_string())
            );
            convert(texts, types::DECIMAL)
        }
        _ => with_scale(kind, scalars("decimal", members, cells)?),
    }
}

fn scalar<'a>(value: &'a Datum, members: &'a [Field]) -> Result<(&'a str, Token<'a>)> {
    let mut reader = value.reader();
    Ok(match reader.token()? {
        Token::Record(class) if !class.contains('\0') => {
            let plain = reader.token()?;
            let member = members.iter().find(|Field(name, ..)| plain == Token::Text(name));
            (class, member.map_or(plain, |Field(_, text, _)| Token::Text(text)))
        }
        plain => ("", plain),
    })
}

/// `kind` is such as `decimal(12, 2)`.
fn with_scale(kind: &str, exact: ArrayRef) -> Result<ArrayRef> {
    let scaled = convert(exact.clone(), kind.replace("decimal", "Decimal128").parse().map_err(|_| unknown(kind))?)?;
    if *convert(scaled.clone(), types::DECIMAL)? != *exact {
        return Err(program(format!("a number has more places than {kind}. Round it, or change column_types")));
    }
    Ok(scaled)
}

pub(super) fn convert(array: ArrayRef, to: DataType) -> Result<ArrayRef> {
    types::convert(&array, &Column::new("", to, true)).map_err(program)
}

fn unfit(value: &Datum, kind: &str) -> Error {
    program(match (kind, value.reader().token()) {
        (_, Ok(Token::Null)) => "a value is None or missing. Add `| None` to its annotation".into(),
        ("timestamp", Ok(Token::Record("datetime"))) => {
            format!("{value} has no time zone. Give it one, or make the column a \"local_timestamp\" with with_columns")
        }
        // A record may have fields that its class excludes.
        (_, Ok(token)) if token.parts() > 1 || matches!(token, Token::List(_) | Token::Tuple(_) | Token::Set(_)) => {
            format!("a record or a collection is no {kind}. Convert it, or declare its type with with_columns")
        }
        _ => format!("{:.60} is no {kind}. Convert it, or declare its type with with_columns", value.to_string()),
    })
}
