//! Tables of CSV, whose types follow from all rows. A column is text unless another type keeps each of its values.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{RecordBatch, StringArray, new_null_array};
use datafusion::arrow::compute::kernels::cast_utils::{Parser, string_to_datetime};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Date32Type, Field, Schema, TimeUnit};
use millpond::Result;
use millpond::extend::FileRecords;
use millpond::extend::remedy::Term;
use millpond::extend::{Cell, DecodeRow, Row};
use millpond::source::{Csv, RecordRef};

use super::{Listing, Provider, place, type_of_fractions, unfit};
use crate::digits::Digits;
use crate::engine::CHUNK_ROWS;
use crate::engine::types::UTC;

/// What a cell or a column holds, from narrow to wide.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    #[default]
    Empty,
    Boolean,
    Integer(Digits),
    /// An integer that a double would round.
    LongInteger,
    Fraction(Digits),
    /// A number with an exponent, or one that is not finite.
    Float,
    /// A number that needs a setting, with the message that says so.
    Ambiguous(Box<str>),
    Date,
    /// With whether it has an offset.
    Time(TimeUnit, bool),
    /// Text that a setting would make a number or a date, with the error for a query that reads it.
    Unparsed(Box<str>),
    Text,
}

impl Kind {
    fn widen(&mut self, other: Kind) {
        use Kind::*;
        *self = match (std::mem::take(self), other) {
            (Empty, kind) | (kind, Empty) | (kind @ Boolean, Boolean) | (kind @ Ambiguous(_), Ambiguous(_)) => kind,
            (Fraction(one), Integer(other) | Fraction(other)) | (Integer(other), Fraction(one)) => {
                Fraction(one.widen(other))
            }
            (Time(one, has_offset), Time(other, too)) => Time(one.max(other), has_offset || too),
            (one @ (Integer(_) | LongInteger), other @ (Integer(_) | LongInteger))
            | (
                one @ (Integer(_) | Fraction(_) | Float | Ambiguous(_)),
                other @ (Integer(_) | Fraction(_) | Float | Ambiguous(_)),
            )
            | (one @ (Date | Time(..)), other @ (Date | Time(..))) => one.max(other),
            (kind @ Unparsed(_), Integer(_) | Fraction(_) | Float | Date | Unparsed(_))
            | (Integer(_) | Fraction(_) | Float | Date, kind @ Unparsed(_)) => kind,
            _ => Text,
        };
    }

    fn data_type(self) -> Result<DataType> {
        Ok(match self {
            Kind::Empty => DataType::Null,
            Kind::Boolean => DataType::Boolean,
            Kind::Integer(_) | Kind::LongInteger => DataType::Int64,
            Kind::Fraction(digits) => type_of_fractions(Some(digits)),
            Kind::Float => DataType::Float64,
            Kind::Ambiguous(message) => return Err(unfit(message)),
            Kind::Date => DataType::Date32,
            Kind::Time(unit, has_offset) => DataType::Timestamp(unit, has_offset.then(|| UTC.into())),
            Kind::Unparsed(_) | Kind::Text => DataType::Utf8,
        })
    }
}

/// Returns the kind of a cell, and its value as Arrow parses it.
fn judge<'a>(cell: Cell<'a>, record: &RecordRef<'_>) -> (Kind, Cow<'a, str>) {
    let text = Cow::Borrowed(cell.text);
    match if cell.has_local_numbers() { cell.number() } else { Ok(text.clone()) } {
        _ if cell.is_missing() => (Kind::Empty, text),
        _ if ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word)) => (Kind::Boolean, text),
        Err(why) => (Kind::Ambiguous(format!("{}: {} (`csv_with`)", place(record), cell.refuse(why)).into()), text),
        Ok(number) if number.parse::<f64>().is_ok() => (kind_of_number(&number), number),
        Ok(_) => {
            let date = cell.has_local_dates().then(|| cell.date().ok()).flatten().unwrap_or(text);
            (kind_of_date(&date), date)
        }
    }
}

/// Like [`judge`], but finds out whether a setting is missing.
fn kind_of(cell: Cell<'_>, record: &RecordRef<'_>) -> Kind {
    let kind = judge(cell, record).0;
    let is_number = |number: Cow<'_, str>| number != cell.text && number.parse::<f64>().is_ok();
    let setting = match kind {
        Kind::Text if !cell.has_local_numbers() && cell.number().map_or(true, is_number) => "decimal_mark",
        Kind::Text if !cell.has_local_dates() && cell.date().map_or(true, |date| date != cell.text.trim()) => {
            "date_order"
        }
        _ => return kind,
    };
    let (place, name) = (place(record), &cell.column.name);
    let remedy = Term("with `csv_with`, or give the types with `csv_as`", "on the FileTable");
    Kind::Unparsed(format!("{place}: column `{name}` has more than one reading. Set `{setting}` {remedy}").into())
}

fn kind_of_number(text: &str) -> Kind {
    match (text.trim_start_matches('-').as_bytes(), text.parse::<i64>()) {
        ([b'0', b'0'..=b'9', ..] | [b'+', ..], _) => Kind::Text,
        (_, Ok(integer)) if integer.unsigned_abs() > 1 << f64::MANTISSA_DIGITS => Kind::LongInteger,
        (_, Ok(integer)) => Kind::Integer(Digits::of_integer(integer)),
        (b"NaN" | b"nan" | b"inf", _) => Kind::Float,
        _ if text.contains(['.', 'e', 'E']) => Digits::of_plain(text).map_or(Kind::Float, Kind::Fraction),
        _ => Kind::Text,
    }
}

fn kind_of_date(text: &str) -> Kind {
    let is_time = || "+00:00".parse::<Tz>().and_then(|utc| string_to_datetime(&utc, text)).is_ok();
    match text.as_bytes() {
        [_, _, _, _, b'-', _, _, b'-', _, _] if Date32Type::parse(text).is_some() => Kind::Date,
        bytes if bytes.get(16) == Some(&b':') && is_time() => {
            let has_offset = bytes[17..].iter().any(|byte| !byte.is_ascii_digit() && *byte != b'.');
            let fraction = text.split_once('.').unwrap_or_default().1;
            match fraction.bytes().take_while(u8::is_ascii_digit).count() {
                0 => Kind::Time(TimeUnit::Second, has_offset),
                1..=3 => Kind::Time(TimeUnit::Millisecond, has_offset),
                4..=6 => Kind::Time(TimeUnit::Microsecond, has_offset),
                7..=9 => Kind::Time(TimeUnit::Nanosecond, has_offset),
                _ => Kind::Text,
            }
        }
        _ => Kind::Text,
    }
}

/// Returns the type of the values in the names of directories. Leading zeros make it text, as in a cell.
pub(super) fn type_of_names<'a>(values: impl Iterator<Item = &'a str> + Clone) -> DataType {
    let all = |is_fit: fn(&str) -> bool| values.clone().all(is_fit);
    if all(|value| value.parse::<i64>().is_ok_and(|number| number.to_string() == value)) {
        DataType::Int64
    } else if all(|value| kind_of_date(value) == Kind::Date) {
        DataType::Date32
    } else {
        DataType::Utf8
    }
}

struct EachCell<T>(fn(Cell<'_>, &RecordRef<'_>) -> T);

impl<T: Send + 'static> DecodeRow for EachCell<T> {
    type Item = Vec<T>;

    fn fields(&self) -> Vec<String> {
        Vec::new()
    }

    fn decode_row(&self, row: Result<Row<'_>, String>, record: &RecordRef<'_>) -> Result<Vec<T>, String> {
        Ok(row?.all_cells().map(|cell| self.0(cell, record)).collect())
    }
}

/// A cell that is not empty.
struct Value {
    text: String,
    /// The form for a column that is not text, if it differs.
    plain: Option<String>,
}

fn value(cell: Cell<'_>, record: &RecordRef<'_>) -> Option<Value> {
    let plain = (cell.has_local_numbers() || cell.has_local_dates()).then(|| judge(cell, record).1);
    let plain = plain.filter(|plain| plain != cell.text).map(Cow::into_owned);
    (!cell.is_missing()).then(|| Value { text: cell.text.to_owned(), plain })
}

fn position<'a>(mut names: impl Iterator<Item = &'a String> + Clone, name: &str) -> Option<usize> {
    names
        .clone()
        .position(|one| one == name)
        .or_else(|| names.position(|one| one.to_lowercase() == name.to_lowercase()))
}

/// Returns the names and kinds of a file's columns, without those that have neither a name nor a value.
fn columns_of(path: &Path, csv: &Csv) -> Result<(Vec<String>, Vec<Kind>)> {
    let mut file = FileRecords::rows(path, csv.clone(), EachCell(kind_of))?;
    let mut kinds = Vec::new();
    while let Some(rows) = file.next_chunk(CHUNK_ROWS)? {
        for row in rows {
            kinds.resize(kinds.len().max(row.len()), Kind::Empty);
            kinds.iter_mut().zip(row).for_each(|(kind, cell)| kind.widen(cell));
        }
    }
    let columns = file.columns()?.into_iter().zip(kinds.into_iter().chain(std::iter::repeat(Kind::Empty)));
    let used = columns.filter(|(column, kind)| column.is_named || *kind != Kind::Empty);
    Ok(used.map(|(column, kind)| (column.name, kind)).unzip())
}

fn schema_of(files: &[PathBuf], csv: &Csv, unparsed: &mut Vec<(String, Box<str>)>) -> Result<Schema> {
    let (mut names, mut kinds) = (Vec::new(), Vec::new());
    for path in files {
        let (own_names, own_kinds) = columns_of(path, csv)?;
        let places: Vec<_> = names.iter().filter_map(|name: &String| position(own_names.iter(), name)).collect();
        if names.is_empty() {
            (names, kinds) = (own_names, own_kinds);
        } else if places.len() == names.len() && (0..own_names.len()).all(|place| places.contains(&place)) {
            kinds.iter_mut().zip(places).for_each(|(kind, place): (&mut Kind, _)| kind.widen(own_kinds[place].clone()));
        } else if !own_names.is_empty() {
            let (path, own, others) = (path.display(), own_names.join(", "), names.join(", "));
            let advice = Term("Choose the columns with `csv_as`", "Make a FileTable of each kind of file");
            return Err(unfit(format!(
                "{path} has the columns {own}, but the files before it have {others}. {advice}"
            )));
        }
    }
    let fields = names.into_iter().zip(kinds).map(|(name, kind)| {
        if let Kind::Unparsed(error) = &kind {
            unparsed.push((name.clone(), error.clone()));
        }
        Ok(Field::new(name, kind.data_type()?, true))
    });
    Ok(Schema::new(fields.collect::<Result<Vec<_>>>()?))
}

/// Adds each column that needs a setting to `unparsed`, with its error.
pub(crate) fn table(files: Listing, csv: Csv, unparsed: &mut Vec<(String, Box<str>)>) -> Result<Provider> {
    let schema = Arc::new(schema_of(&files.paths(), &csv, unparsed)?);
    let open = move |path: &Path| FileRecords::rows(path, csv.clone(), EachCell(value));
    super::table(schema.clone(), files, open, move |rows, file| {
        let (header, strict) = (file.columns()?, CastOptions { safe: false, ..CastOptions::default() });
        let column = |field: &Arc<Field>| {
            let place = position(header.iter().map(|column| &column.name), field.name());
            let place = place.ok_or_else(|| unfit(format!("the column `{}` is gone", field.name())))?;
            let (kind, values) = (field.data_type(), rows.iter().map(|row| row.get(place)?.as_ref()));
            if kind.is_null() && values.clone().all(|value| value.is_none()) {
                return Ok(new_null_array(kind, rows.len()));
            }
            let is_parsed = *kind != DataType::Utf8;
            let texts = values.map(|value| Some(value?.plain.as_ref().filter(|_| is_parsed).unwrap_or(&value?.text)));
            cast_with_options(&texts.collect::<StringArray>(), kind, &strict).map_err(unfit)
        };
        let columns = schema.fields().iter().map(column).collect::<Result<_>>()?;
        Ok(vec![RecordBatch::try_new(schema.clone(), columns).map_err(unfit)?])
    })
}
