//! The file source with its options, and rows of CSV for the parser in `millpond._rows`.

use std::collections::HashMap;
use std::path::Path;

use millpond::datum::Token;
use millpond::extend::{Cell, DecodeRow, FileSourceUnpacked, Row, parquet_row, unpack_parquet};
use millpond::source::{Csv, DataLoss, DateOrder, DecimalMark, FileSource, Quotes, RecordRef};
use millpond::{Datum, Result};
use pyo3::prelude::*;

use crate::arguments::Arguments;
use crate::documents::{self, Decode};
use crate::function::{Function, or_fail};
use crate::graph::{compose, list};
use crate::sources::object_files;
use millpond::extend::FileSourceBytes;
use millpond::extend::FileSourceMarked;
use millpond::extend::FileSourceRows;
use millpond::extend::Legacy;

const CELLS: Token<'_> = Token::Record("millpond.errors:_Cells\0row");

pub(crate) fn source(node: &Arguments<'_>, source: &Arguments<'_>, decode: Decode) -> Result<FileSource<Datum>> {
    let files = with_options(source)?;
    if let Some(bytes) = source.optional("fixed_length")? {
        return Ok(files.fixed_length(bytes).decode(decode));
    }
    let parsed = match node.text("format")?.as_str() {
        "csv" => {
            let rows = Rows { fields: node.get("fields")?, parts: node.get("parts")?, is_list: node.flag("is_list")? };
            files.csv_rows(csv(source)?, rows)
        }
        // The type only says whether an array is a record.
        "json" => match node.text("shape")?.as_str() {
            "object" => files.json::<HashMap<String, ()>>().decode(decode),
            "list" => files.json::<Vec<()>>().decode(decode),
            "scalar" => files.json::<()>().decode(decode),
            _ => files.json::<serde::de::IgnoredAny>().decode(decode),
        },
        "parquet" => files.unpacked(unpack_parquet).decode(|record| {
            parquet_row(record.value().unwrap_or_default()).map(|row| documents::with_origin(&row, record))
        }),
        "bytes" => return Ok(files.of_bytes().decode(decode)),
        _ => return Ok(files.decode(decode)),
    };
    Ok(if source.flag("skip_malformed")? { parsed } else { parsed.mark_malformed(documents::of_fault) })
}

fn with_options(source: &Arguments<'_>) -> Result<FileSource> {
    let path = source.text("path")?;
    let mut files = match object_files(source)? {
        Some(objects) => FileSource::store(objects),
        None if path.contains('*') || (path.contains(['?', '[']) && !Path::new(&path).exists()) => {
            FileSource::glob(path)
        }
        None => FileSource::directory(path),
    };
    if let Some(encoding) = source.optional::<String>("encoding")? {
        files = files.encoding(encoding.parse()?);
    }
    files = source.set(files, "existing_files", FileSource::existing_files)?;
    files = source.set(files, "future_files", FileSource::future_files)?;
    files = source.set_flag(files, "skip_malformed", FileSource::skip_malformed)?;
    files = source.set_flag(files, "skip_lost_files", |files| files.on_lost_file(DataLoss::Skip))?;
    files = source.set_duration(files, "quiet_time", FileSource::quiet_time)?;
    files = source.set_duration(files, "remember_window", FileSource::remember_window)?;
    files = source.set(files, "remembered_files_limit", FileSource::remembered_files_limit)?;
    files = source.set(files, "batch_limit_bytes", FileSource::batch_limit_bytes)?;
    files = source.set(files, "partition_bytes", FileSource::partition_bytes)?;
    files = source.set(files, "line_limit_bytes", FileSource::line_limit_bytes)?;
    files = source.set(files, "log_content_bytes", FileSource::log_content_bytes)?;
    source.set(files, "filter", |files, accepts: Bound<'_, PyAny>| {
        let accepts = Function::new(accepts.unbind());
        files.filter(move |path| {
            let path = Datum::from(&*path.to_string_lossy());
            or_fail(accepts.of_values(["path"], [&path])) == Token::Bool(true).into()
        })
    })
}

pub(crate) fn csv(source: &Arguments<'_>) -> Result<Csv> {
    let mut csv = source.set(Csv::new(), "separator", |csv, separator: char| csv.separator(separator as u8))?;
    csv = source.set(csv, "decimal_mark", |csv, mark: String| {
        csv.decimal_mark(if mark == "comma" { DecimalMark::Comma } else { DecimalMark::Point })
    })?;
    csv = source.set(csv, "date_order", |csv, order: String| {
        csv.date_order(if order == "day_first" { DateOrder::DayFirst } else { DateOrder::MonthFirst })
    })?;
    csv = source
        .set(csv, "date_format", |csv, patterns: Vec<String>| patterns.into_iter().fold(csv, Csv::date_format))?;
    csv = source.set::<_, Vec<String>>(csv, "missing_values", Csv::missing_values)?;
    csv = source.set(csv, "short_rows", Csv::short_rows)?;
    csv = source.set(csv, "header", Csv::header)?;
    csv = source.set(csv, "quotes", |csv, quotes: String| {
        csv.quotes(match &*quotes {
            "none" => Quotes::None,
            "backslash" => Quotes::Backslash,
            _ => Quotes::Doubled,
        })
    })?;
    csv = source.set(csv, "header_line", Csv::header_line)?;
    source.set(csv, "columns", |csv, names: Vec<String>| csv.columns(names))
}

/// `millpond._rows.Field`.
#[derive(FromPyObject)]
struct Field {
    name: String,
    kind: String,
    takes_none: bool,
    has_default: bool,
    check: Option<Py<PyAny>>,
    owner: u64,
    has_hook: bool,
    choices: Vec<String>,
}

impl Field {
    /// A validator of the class gets what has no reading here, unless the parser after it could take that for a number.
    fn read(&self, cell: Cell<'_>, legacy: &Legacy) -> Result<Option<Datum>, &'static str> {
        self.convert(cell, legacy).or_else(|why| {
            let is_left = self.has_hook && cell.text.trim().parse::<f64>().is_err();
            if is_left { Ok(Some(cell.text.into())) } else { Err(why) }
        })
    }

    /// Returns whether the plan of the field can take what [`read`](Self::read) has returned.
    fn is_ready(&self, value: &Datum) -> bool {
        match (value.reader().token(), self.kind.as_str()) {
            (Ok(Token::Null), _) => true,
            (Ok(Token::Text(text)), _) if self.check.is_some() => self.choices.iter().any(|choice| choice == text),
            (Ok(Token::Text(text)), "date" | "day") => is_usual_date(text),
            (Ok(Token::Text(_)), kind) => kind != "int",
            (token, _) => !matches!(token, Ok(Token::Tuple(_))),
        }
    }

    /// Returns `None` for the field's default.
    fn convert(&self, cell: Cell<'_>, legacy: &Legacy) -> Result<Option<Datum>, &'static str> {
        Ok(Some(match self.kind.as_str() {
            _ if self.takes_none && cell.is_blank() => Token::Null.into(),
            "text" => cell.text.into(),
            _ if cell.is_blank() => return if self.has_default { Ok(None) } else { Err("it is empty") },
            "int" => match cell.text.parse::<i64>() {
                Ok(number) => number.into(),
                Err(_) => cell.integer()?.as_str().into(),
            },
            "float" => Token::Float(cell.number()?.parse().map_err(|_| "it is no number")?).into(),
            "bool" => Token::Bool(cell.boolean()?).into(),
            "number" => Datum::from(&*cell.decimal()?),
            "date" | "day" if legacy.files.checks_no_cells => unchecked(&cell.date()?),
            "date" => Datum::from(&*cell.date()?),
            "day" => Datum::from(&*cell.day()?),
            _ if legacy.files.checks_no_cells => unchecked(cell.text),
            _ if legacy.files.ignores_underscores && cell.text.contains('_') => unchecked(cell.text),
            _ => with_readings(cell),
        }))
    }
}

/// Returns whether a text is a date, or a time as RFC 3339 writes it, with or without the offset.
fn is_usual_date(text: &str) -> bool {
    fn after<'t>(shape: &[u8], text: &'t [u8]) -> Option<&'t [u8]> {
        let (head, rest) = text.split_at_checked(shape.len())?;
        head.iter()
            .zip(shape)
            .all(|(byte, like)| byte == like || (*like == b'0' && byte.is_ascii_digit()))
            .then_some(rest)
    }
    let Some(rest) = after(b"0000-00-00T00:00:00", text.as_bytes()) else {
        return after(b"0000-00-00", text.as_bytes()) == Some(b"");
    };
    let digits = |more: &[u8]| more.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let zone = after(b".0", rest).map_or(rest, |more| &more[digits(more)..]);
    [&b""[..], b"Z", b"+00:00", b"-00:00"].iter().any(|shape| after(shape, zone) == Some(b""))
}

/// Returns a text that goes to the parser of its type as it is.
fn unchecked(text: &str) -> Datum {
    compose(Token::Tuple(1), &[text.into()])
}

/// Returns the text of a cell. If it is written differently as a number or a date, these follow, each as a text and an error. A
/// reading with an error counts only if the field does not take the cell as it is.
fn with_readings(cell: Cell<'_>) -> Datum {
    let readings = [(cell.number_or_text(), cell.number().ok()), (cell.date(), None)];
    if readings.iter().all(|(reading, _)| reading.as_deref() == Ok(cell.text)) {
        return cell.text.into();
    }
    let [number, date] = readings.map(|(reading, otherwise)| match reading {
        Ok(text) => Datum::pair(&Datum::from(&*text), &Datum::default()),
        Err(why) => {
            Datum::pair(&otherwise.as_deref().map(Datum::from).unwrap_or_default(), &cell.refuse(why).as_str().into())
        }
    });
    compose(Token::Tuple(3), &[cell.text.into(), number, date])
}

struct Rows {
    fields: Vec<Field>,
    /// For a type without fields, by position. The last one also reads all further columns.
    parts: Vec<Field>,
    is_list: bool,
}

impl Rows {
    fn read(&self, row: Row<'_>, legacy: &Legacy) -> Result<Datum, String> {
        let mut values = Vec::with_capacity(2 * row.columns.len());
        let mut is_ready = true;
        let mut missing = self.fields.iter().filter(|field| !field.has_default).count();
        for (place, cell) in row.cells().enumerate() {
            let named = cell.column.field.map(|field| &self.fields[field]);
            missing -= usize::from(named.is_some_and(|field| !field.has_default));
            if let Some(field) = named.or(self.parts.get(place)).or(self.parts.last())
                && let Some(value) = field.read(cell, legacy).map_err(|why| cell.refuse(why))?
            {
                is_ready &= field.is_ready(&value);
                values.extend((!self.is_list).then(|| cell.column.name.as_str().into()));
                values.push(value);
            }
        }
        let is_missing =
            |field: &&Field| !field.has_default && row.columns.iter().all(|column| column.name != field.name);
        if missing > 0
            && let Some(field) = self.fields.iter().find(is_missing)
        {
            return Err(row.lacks(&field.name));
        }
        let row = if self.is_list { list(&values) } else { compose(Token::Map(values.len() / 2), &values) };
        Ok(if is_ready { row } else { compose(CELLS, &[row]) })
    }
}

impl DecodeRow for Rows {
    type Item = Datum;

    fn fields(&self) -> Vec<String> {
        self.fields.iter().map(|field| field.name.clone()).collect()
    }

    fn owners(&self) -> Vec<u64> {
        self.fields.iter().map(|field| field.owner).collect()
    }

    fn decode_row(&self, row: Result<Row<'_>, String>, record: &RecordRef<'_>) -> Result<Datum, String> {
        let value = row
            .and_then(|row| self.read(row, record.legacy()))
            .unwrap_or_else(|reason| documents::marked(record, &reason));
        Ok(documents::with_origin(&value, record))
    }
}
