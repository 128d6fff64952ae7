//! [`Database`]: a table for each table of a source, behind one sink.
//!
//! Each staged row names its table and its columns, because both can change at any time. A shipment becomes one commit of each table
//! that it has rows for. Each table has its own marks, so a shipment that is repeated skips those that it has reached.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use millpond_columns::{Declared, FieldType};
use millpond_connector::remedy::option;
use millpond_connector::sink::{Records, RowChange, SinkStart};
use millpond_connector::source::{ColumnKind, ColumnValue, Origin, TableDefinition, TextRow};
use millpond_connector::{Error, ErrorKind, Result, codec};
use serde::{Deserialize, Serialize, Serializer};

use super::writer::{Open, Writer, lock};
use crate::Parquet;
use crate::files::ObjectFiles;
use crate::format::{Stage, Table};
use crate::parquet::frames;
use crate::shape::{ColumnType, Shape};

/// Begins each staged file, and names the layout of its rows.
const DESCRIPTION: &[u8] = b"rows of tables 1";

/// A column with its kind, and whether it is a list.
type Column = (String, ColumnKind, bool);

/// It follows the name of its table.
#[derive(Serialize, Deserialize)]
struct StagedRow {
    is_new: bool,
    is_removal: bool,
    key: Vec<String>,
    values: Vec<(Column, ColumnValue)>,
}

/// Where a table format keeps the tables of a database.
pub(crate) trait Place: Send + Sync {
    /// Returns a name for messages, and the way to one table.
    fn table(&self, name: &str) -> (String, Open);

    /// Returns the files below which a cluster stages its rows.
    fn staging(&self) -> Result<ObjectFiles>;
}

/// Converts rows with the types that their tables have in the source.
pub(super) struct Encoder {
    pub(super) origin: Arc<dyn Origin>,
    /// By the name in the source. `None` is a table that is gone.
    pub(super) known: Mutex<HashMap<String, Option<Arc<TableDefinition>>>>,
}

impl Encoder {
    pub(super) fn encode(&self, label: &str, row: &TextRow, change: RowChange, out: &mut Records) -> Result<()> {
        let known = lock(&self.known).get(label).cloned().flatten();
        let (table, values) = match known.and_then(|table| Some((self.values(&table, row).ok()??, table))) {
            Some((values, table)) => (table, values),
            // The table is new or has been altered, or a value fits no column.
            None => {
                let Some(table) = self.describe(label, row)? else { return Ok(()) };
                let values = self.values(&table, row)?.unwrap_or_default();
                (table, values)
            }
        };
        let (is_new, is_removal) = (change == RowChange::Inserted, change == RowChange::Removed);
        let mut staged = Vec::with_capacity(512);
        codec::encode(&(&table.name, StagedRow { is_new, is_removal, key: table.key.clone(), values }), &mut staged)?;
        out.push(None, Some(&staged));
        Ok(())
    }

    /// Asks the source. A column of the row that is gone there is kept as text, so that the next row need not ask again.
    fn describe(&self, label: &str, row: &TextRow) -> Result<Option<Arc<TableDefinition>>> {
        let table = self.origin.describe(Some(label))?.pop().map(stored_part).transpose()?.map(|mut table| {
            let is_gone = |name: &&str| table.columns.iter().all(|column| column.name != *name);
            let gone = Vec::from_iter(row.columns().map(|(name, _)| name).filter(is_gone));
            table.columns.extend(gone.into_iter().map(millpond_connector::source::ColumnDefinition::text));
            Arc::new(table)
        });
        lock(&self.known).insert(label.to_owned(), table.clone());
        Ok(table)
    }

    /// Returns `None` if the table lacks a column of the row.
    fn values(&self, table: &TableDefinition, row: &TextRow) -> Result<Option<Vec<(Column, ColumnValue)>>> {
        let mut values = Vec::with_capacity(table.columns.len());
        for (name, text) in row.columns() {
            let Some(column) = table.columns.iter().find(|column| column.name == name) else { return Ok(None) };
            let value = text.map_or(Ok(ColumnValue::Null), |text| self.origin.convert(column, text));
            let value = value.map_err(|error| error.context(format!("table {}", table.name)))?;
            values.push(((column.name.clone(), column.kind, column.is_list), value));
        }
        Ok(Some(values))
    }
}

/// Returns a table without its virtual columns. A lake cannot compute the other generated ones.
fn stored_part(mut table: TableDefinition) -> Result<TableDefinition> {
    table.columns.retain(|column| !column.is_virtual);
    let Some(column) = table.columns.iter().find(|column| column.generated.is_some()) else { return Ok(table) };
    Err(Error::configuration(format!(
        "column `{}` of table {} would be missing: the source generates it, and only PostgreSQL 18 logs stored ones. Leave it out \
         with {}",
        column.name,
        table.name,
        option("skip_columns", "")
    )))
}

pub(super) struct Database {
    pub(super) name: String,
    pub(super) origin: Arc<dyn Origin>,
    pub(super) place: Box<dyn Place>,
    pub(super) is_shared: bool,
    pub(super) fenced: Mutex<Option<Fenced>>,
}

pub(super) struct Fenced {
    start: SinkStart,
    task: u32,
    /// A table is fenced when it gets its first rows.
    writers: BTreeMap<String, Arc<Writer>>,
}

impl Database {
    /// Returns the writer of a table, which has been fenced. `staged_ms` is the newest batch that the table can have.
    fn writer(&self, table: &str, shape: Result<Shape>, staged_ms: u64, may_be_new: bool) -> Result<Arc<Writer>> {
        let stopped = || Error::new(ErrorKind::Stopped, "the table sink has stopped");
        let (start, task) = {
            let fenced = lock(&self.fenced);
            let Fenced { start, task, writers } = fenced.as_ref().ok_or_else(stopped)?;
            if let Some(writer) = writers.get(table) {
                return Ok(writer.clone());
            }
            (start.clone(), *task)
        };
        let (name, open) = self.place.table(table);
        let writer = Arc::new(Writer::new(name, shape, open).of_mirror(!self.is_shared, None));
        writer.fence_after(&start, task, &|| Ok(staged_ms), None, may_be_new)?;
        lock(&self.fenced).as_mut().ok_or_else(stopped)?.writers.insert(table.to_owned(), writer.clone());
        Ok(writer)
    }

    /// Creates all tables, so that the empty ones exist too, and a start refuses what cannot be mirrored.
    fn create_all(&self) -> Result<()> {
        for table in self.origin.describe_mirrored()? {
            let table = stored_part(table)?;
            let columns =
                Vec::from_iter(table.columns.iter().map(|column| (column.name.clone(), column.kind, column.is_list)));
            self.writer(&table.name, encoder(&columns, &table.key).shape(), 0, true)?;
        }
        Ok(())
    }

    fn append_to(&self, table: &str, staged: &[&[u8]], batches_ms: &RangeInclusive<u64>) -> Result<()> {
        let rows = staged.iter().map(|row| codec::decode(row)).collect::<Result<Vec<StagedRow>>>()?;
        let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return Ok(()) };
        let mut columns = Vec::<Column>::new();
        for (column, _) in rows.iter().rev().flat_map(|row| &row.values) {
            if columns.iter().all(|(name, ..)| *name != column.0) {
                columns.push(column.clone());
            }
        }
        let encoder = encoder(&columns, &last.key);
        let (mut file, mut record) = (Vec::new(), Vec::new());
        let mut frame = |value: &[u8]| file.extend([&(value.len() as u32).to_le_bytes(), value].concat());
        frame(&encoder.shape()?.description());
        for row in &rows {
            let value = |(name, ..): &Column| Some(Plain(&row.values.iter().find(|(column, _)| column.0 == *name)?.1));
            record.splice(.., [row.is_removal.into()]);
            encoder
                .declared
                .iter()
                .try_for_each(|declared| declared.encode(&Vec::from_iter(columns.iter().map(value)), &mut record))?;
            frame(&record);
        }
        let writer = self.writer(table, encoder.shape(), *batches_ms.end(), first.is_new)?;
        writer.append(batches_ms.clone(), &mut std::iter::once(Ok(file)))
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Table for Database {
    fn name(&self) -> &str {
        &self.name
    }

    fn description(&self) -> Result<Arc<[u8]>> {
        Ok(DESCRIPTION.into())
    }

    fn files(&self) -> Result<ObjectFiles> {
        self.place.staging()
    }

    fn check_columns(&self) -> Result<()> {
        Ok(())
    }

    /// The encoder has checked each value.
    fn check(&self, _: &Records) -> Result<()> {
        Ok(())
    }

    fn fence(&self, start: &SinkStart, task: u32, stage: &Stage<'_>) -> Result<()> {
        self.cancel();
        *lock(&self.fenced) = Some(Fenced { start: start.clone(), task, writers: BTreeMap::new() });
        if (stage.cursor)()?.is_none() { self.create_all() } else { Ok(()) }
    }

    fn append(&self, batches_ms: RangeInclusive<u64>, staged: &mut dyn Iterator<Item = Result<Vec<u8>>>) -> Result<()> {
        let (files, mut tables) = (staged.collect::<Result<Vec<_>>>()?, BTreeMap::<String, Vec<&[u8]>>::new());
        for file in &files {
            if frames(file).next() != Some(DESCRIPTION) {
                let what = "rows of another sink are still staged. Start the earlier program once more, and stop it gracefully";
                return Err(Error::new(ErrorKind::Restore, what));
            }
            for mut row in frames(file).skip(1) {
                let table =
                    codec::take(&mut row).ok_or_else(|| Error::new(ErrorKind::Restore, "staged rows are damaged"))?;
                tables.entry(table).or_default().push(row);
            }
        }
        tables.iter().try_for_each(|(table, rows)| self.append_to(table, rows, &batches_ms))
    }

    fn cancel(&self) {
        let fenced = lock(&self.fenced).take();
        fenced.iter().flat_map(|fenced| fenced.writers.values()).for_each(|writer| writer.cancel());
    }
}

/// Returns the encoder of an upsert with these columns. All may be null.
pub(crate) fn encoder(columns: &[Column], key: &[String]) -> Parquet<()> {
    let (mut encoder, mut fields) = (Parquet::new(), Vec::new());
    for (name, kind, is_list) in columns {
        let (plain, converted) = match *kind {
            ColumnKind::Bool => (FieldType::Bool, None),
            ColumnKind::Int32 => (FieldType::I32, None),
            ColumnKind::Int64 => (FieldType::I64, None),
            ColumnKind::Float32 => (FieldType::F32, None),
            ColumnKind::Float64 => (FieldType::F64, None),
            ColumnKind::Bytes => (FieldType::Bytes, None),
            ColumnKind::Text => (FieldType::Text, None),
            ColumnKind::Decimal { precision, scale } => {
                (FieldType::Text, Some(ColumnType::Decimal { precision, scale }))
            }
            ColumnKind::Date => (FieldType::Text, Some(ColumnType::Date)),
            ColumnKind::Timestamp => (FieldType::Text, Some(ColumnType::Timestamp)),
            ColumnKind::LocalTimestamp => (FieldType::Text, Some(ColumnType::LocalTimestamp)),
        };
        let optional = |of| FieldType::Optional(Box::new(of));
        fields.push((name, optional(if *is_list { FieldType::List(Box::new(optional(plain))) } else { plain })));
        encoder.types.extend(converted.map(|to| (name.clone(), to)));
    }
    (encoder.declared, encoder.key) = (Some(Declared::new(fields)), key.to_vec());
    encoder
}

/// A value without the name of its variant.
struct Plain<'a>(&'a ColumnValue);

impl Serialize for Plain<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match self.0 {
            ColumnValue::Null => serializer.serialize_none(),
            ColumnValue::Bool(value) => serializer.serialize_bool(*value),
            ColumnValue::Int(value) => serializer.serialize_i64(*value),
            ColumnValue::Float(value) => serializer.serialize_f64(*value),
            ColumnValue::Text(value) => serializer.serialize_str(value),
            ColumnValue::Bytes(value) => serializer.serialize_bytes(value),
            ColumnValue::List(values) => serializer.collect_seq(values.iter().map(Plain)),
        }
    }
}
