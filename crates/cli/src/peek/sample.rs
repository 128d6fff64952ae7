//! The first rows of a file, and the types that fit their columns.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime};
use millpond::Result;
use millpond::source::{Csv, Json, RecordRef};
use millpond_files::file_records::FileRecords;
use millpond_files::{Cell, DecodeRow, Row};
use serde_json::{Map, Value};

use super::settings::Setting;

const ROWS: usize = 1000;
/// No further rows are read after this many bytes or cells.
const SIZE_LIMIT: usize = 1 << 20;
/// What exports write for no value.
const MARKERS: [&str; 9] = ["NA", "N/A", "n/a", "#N/A", "NULL", "null", "None", r"\N", "-"];

/// The narrowest one comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Integer,
    Decimal,
    Boolean,
    Day,
    Local,
    Instant,
    Text,
    Any,
}

/// What a cell is as each kind that it fits. An empty cell has none.
type Readings = BTreeMap<Kind, String>;

pub(super) struct Column {
    pub(super) name: String,
    pub(super) values: Vec<Readings>,
}

impl Column {
    pub(super) fn kind(&self) -> Kind {
        common(self.values.iter())
    }

    pub(super) fn is_optional(&self) -> bool {
        self.values.iter().any(Readings::is_empty)
    }

    pub(super) fn shown(&self, value: &Readings) -> String {
        match value.get_key_value(&self.kind()) {
            Some((Kind::Text, text)) => format!("{text:?}"),
            Some((_, text)) => text.clone(),
            None => "None".into(),
        }
    }
}

fn common<'a>(values: impl Iterator<Item = &'a Readings> + Clone) -> Kind {
    let present = values.filter(|value| !value.is_empty());
    let mut kinds = present.clone().next().into_iter().flat_map(Readings::keys);
    kinds.find(|kind| present.clone().all(|value| value.contains_key(kind))).copied().unwrap_or(Kind::Text)
}

#[derive(Default)]
pub(super) struct Sample {
    pub(super) format: String,
    pub(super) rows: usize,
    pub(super) columns: Vec<Column>,
    pub(super) faults: Vec<String>,
    pub(super) markers: BTreeSet<&'static str>,
    /// Why the header may be the wrong row, and the setting that settles it.
    pub(super) header: Option<(String, Setting)>,
}

impl Sample {
    /// Returns `None` unless the file begins with an object, or is named as JSON.
    pub(super) fn of_json(path: &Path) -> Option<Sample> {
        let mut file = FileRecords::<Map<String, Value>>::json::<Map<String, Value>>(path, Json::default()).ok()?;
        let mut sample = Sample { format: "JSON".into(), ..Sample::default() };
        let mut size = 0;
        while sample.rows < ROWS && size < SIZE_LIMIT && sample.faults.is_empty() {
            match file.next_chunk(1) {
                Ok(Some(rows)) => {
                    size +=
                        sample.add(rows.into_iter().flatten().map(|(name, value)| (name, of_json(&value))).collect())
                }
                Ok(None) => break,
                Err(error) => sample.faults.push(error.to_string()),
            }
        }
        let is_named =
            path.extension().is_some_and(|ending| ["json", "jsonl", "ndjson"].iter().any(|one| ending == *one));
        (sample.rows > 0 || is_named).then_some(sample)
    }

    pub(super) fn of_csv(path: &Path, csv: Csv) -> Result<Sample> {
        let (mut sample, mut size, mut first_line) = (Sample::default(), 0, None);
        let mut read = || -> Result<()> {
            let mut file = FileRecords::rows(path, csv.clone(), Cells)?;
            while sample.rows + sample.faults.len() < ROWS
                && size < SIZE_LIMIT
                && let Some(rows) = file.next_chunk(8)?
            {
                for (line, row) in rows {
                    match row {
                        Ok((separator, cells)) => {
                            sample.format = format!(
                                "CSV with {:?} between cells, and rows from line {}",
                                char::from(separator),
                                first_line.get_or_insert(line)
                            );
                            size += sample.add(cells);
                        }
                        Err(why) => sample.faults.push(format!("{}, line {line}: {why}", path.display())),
                    }
                }
            }
            Ok(())
        };
        if let Err(error) = read() {
            sample.header = Some(guessed_header(error.message()).ok_or(error)?);
        }
        Ok(sample)
    }

    /// Returns the size of the row.
    fn add(&mut self, cells: Vec<(String, Readings)>) -> usize {
        let mut size = self.columns.len();
        self.columns.iter_mut().for_each(|column| column.values.push(Readings::new()));
        for (at, (name, value)) in cells.into_iter().enumerate() {
            size += value.values().next_back().map_or(0, String::len);
            self.markers.extend(marker(&value));
            let usual = self.columns.get(at).filter(|column| column.name == name).map(|_| at);
            let at =
                usual.or_else(|| self.columns.iter().position(|column| column.name == name)).unwrap_or_else(|| {
                    self.columns.push(Column { name, values: vec![Readings::new(); self.rows + 1] });
                    self.columns.len() - 1
                });
            self.columns[at].values[self.rows] = value;
        }
        self.rows += 1;
        size
    }

    /// A larger share of readable rows is better, and then more columns that are no text, without their markers and with them.
    pub(super) fn score(&self) -> [usize; 3] {
        let typed = |skips_markers: bool| {
            let kinds = self
                .columns
                .iter()
                .map(|column| common(column.values.iter().filter(|value| !skips_markers || marker(value).is_none())));
            kinds.filter(|kind| *kind < Kind::Text).count()
        };
        [self.rows * ROWS / (self.rows + self.faults.len()).max(1), typed(true), typed(false)]
    }
}

/// Reads the error with which the reader refuses to guess a header.
fn guessed_header(message: &str) -> Option<(String, Setting)> {
    let (line, rest) = message.rsplit_once(", line ")?.1.split_once(" counts as the header")?;
    let why = rest.split_once(". ")?.0;
    let setting = if why.contains("a number") { Setting::NoHeader } else { Setting::HeaderLine(line.parse().ok()?) };
    Some((format!("line {line} counts as the header{why}"), setting))
}

fn marker(value: &Readings) -> Option<&'static str> {
    MARKERS.into_iter().find(|marker| value.get(&Kind::Text).is_some_and(|text| text.trim() == *marker))
}

struct Cells;

impl DecodeRow for Cells {
    /// The line, and the separator with the cells.
    type Item = (u64, Result<(u8, Vec<(String, Readings)>), String>);

    fn fields(&self) -> Vec<String> {
        Vec::new()
    }

    fn decode_row(&self, row: Result<Row<'_>, String>, record: &RecordRef<'_>) -> Result<Self::Item, String> {
        let cells = |row: Row<'_>| {
            (
                row.all_cells().next().map_or(b',', Cell::separator),
                row.all_cells().map(|cell| (cell.column.name.clone(), of_cell(cell))).collect(),
            )
        };
        Ok((record.line().unwrap_or_default(), row.map(cells)))
    }
}

fn of_cell(cell: Cell<'_>) -> Readings {
    if cell.is_blank() {
        return Readings::new();
    }
    // A number would lose the zero of a zip code, and the digits of a long id.
    let is_code = matches!(cell.text.as_bytes(), [b'0', b'0'..=b'9', ..])
        || cell.text.bytes().filter(u8::is_ascii_digit).count() > 18;
    let number =
        cell.number().ok().filter(|number| !is_code && number.parse().is_ok_and(f64::is_finite)).map(String::from);
    let mut all = times(&cell.date().unwrap_or_default());
    all.extend(number.clone().filter(|number| number.parse::<i64>().is_ok()).map(|number| (Kind::Integer, number)));
    all.extend(number.map(|number| (Kind::Decimal, number)));
    all.extend(cell.boolean().ok().map(|truth| (Kind::Boolean, truth.to_string())));
    all.insert(Kind::Text, cell.text.to_owned());
    all
}

fn of_json(value: &Value) -> Readings {
    let kinds: &[Kind] = match value {
        Value::Null => &[],
        Value::String(text) => {
            return times(text).into_iter().chain([Kind::Text, Kind::Any].map(|kind| (kind, text.clone()))).collect();
        }
        Value::Bool(_) => &[Kind::Boolean, Kind::Any],
        Value::Number(number) if number.is_i64() => &[Kind::Integer, Kind::Decimal, Kind::Any],
        Value::Number(_) => &[Kind::Decimal, Kind::Any],
        _ => &[Kind::Any],
    };
    kinds.iter().map(|kind| (*kind, value.to_string())).collect()
}

fn times(text: &str) -> Readings {
    let fits = [
        (Kind::Day, text.len() == 10 && text.parse::<NaiveDate>().is_ok()),
        (Kind::Local, text.parse::<NaiveDateTime>().is_ok()),
        (Kind::Instant, text.parse::<DateTime<FixedOffset>>().is_ok()),
    ];
    fits.into_iter().filter(|(_, fits)| *fits).map(|(kind, _)| (kind, text.to_owned())).collect()
}
