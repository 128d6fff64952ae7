//! [`Database`]: a table for each table of a source, behind one sink.
//!
//! Each staged row names its table and its columns, because both can change at any time. A shipment becomes one commit of each table
//! that it has rows for. Each table has its own marks, so a shipment that is repeated skips those that it has reached.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::{Range, RangeInclusive};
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
use crate::format::{Stage, StagedFiles, Table};
use crate::parquet::frames;
use crate::shape::{ColumnType, Shape};
use crate::shipper::object_room;

/// Begins each staged file, and names the layout of its rows.
const DESCRIPTION: &[u8] = b"rows of tables 1";

/// The length before each frame.
const FRAME_BYTES: usize = size_of::<u32>();

/// A column with its kind, and whether it is a list.
type Column<Name = String> = (Name, ColumnKind, bool);

/// It follows the name of its table.
#[derive(Serialize, Deserialize)]
struct StagedRow<'a> {
    is_new: bool,
    is_removal: bool,
    #[serde(borrow)]
    key: Vec<&'a str>,
    values: Values<'a>,
}

type Values<'a> = Vec<(Column<&'a str>, ColumnValue)>;

fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T> {
    codec::take(bytes).ok_or_else(|| Error::new(ErrorKind::Restore, "staged rows are damaged"))
}

/// What a shipment has for one table.
#[derive(Default)]
struct Share {
    /// Its first row is a new one.
    may_be_new: bool,
    /// As in the last row. Columns that only earlier rows have follow.
    columns: Vec<Column>,
    key: Vec<String>,
    /// The number of each file that has its rows, with their runs of frames.
    places: Vec<(usize, Vec<Range<usize>>)>,
}

impl Share {
    fn add(&mut self, row: &StagedRow<'_>, file: usize, frame: Range<usize>) {
        self.may_be_new |= self.places.is_empty() && row.is_new;
        let own = row.values.iter().map(|(column, _)| *column);
        let is_same = |(own, known): (Column<&str>, &Column)| own == (&known.0, known.1, known.2);
        if self.columns.len() < row.values.len() || !own.clone().zip(&self.columns).all(is_same) {
            self.columns.retain(|(known, ..)| own.clone().all(|(name, ..)| name != known));
            self.columns.splice(..0, own.map(|(name, kind, is_list)| (name.to_owned(), kind, is_list)));
        }
        if self.key != row.key {
            self.key = row.key.iter().map(|&name| name.to_owned()).collect();
        }
        match self.places.last_mut().filter(|(last, _)| *last == file) {
            None => self.places.push((file, vec![frame])),
            Some((_, runs)) => match runs.last_mut().filter(|run| run.end == frame.start) {
                None => runs.push(frame),
                Some(run) => run.end = frame.end,
            },
        }
    }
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
        let key = table.key.iter().map(String::as_str).collect();
        codec::encode(&(&table.name, StagedRow { is_new, is_removal, key, values }), &mut staged)?;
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
    fn values<'r>(&self, table: &TableDefinition, row: &'r TextRow) -> Result<Option<Values<'r>>> {
        let mut values = Vec::with_capacity(table.columns.len());
        for (name, text) in row.columns() {
            let Some(column) = table.columns.iter().find(|column| column.name == name) else { return Ok(None) };
            let value = text.map_or(Ok(ColumnValue::Null), |text| self.origin.convert(column, text));
            let value = value.map_err(|error| error.context(format!("table {}", table.name)))?;
            values.push(((name, column.kind, column.is_list), value));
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

    fn append_to<'f>(
        &self,
        table: &str,
        share: &Share,
        batches_ms: &RangeInclusive<u64>,
        read: &dyn Fn(usize) -> Result<Cow<'f, [u8]>>,
    ) -> Result<()> {
        let Share { may_be_new, columns, key, places } = share;
        let encoder = encoder(columns, key);
        let description = encoder.shape()?.description();
        let convert = |at: usize| {
            let ((number, runs), mut converted, mut record) = (&places[at], Vec::new(), Vec::new());
            let mut frame = |value: &[u8]| {
                converted.extend((value.len() as u32).to_le_bytes());
                converted.extend_from_slice(value);
            };
            frame(&description);
            let file = read(*number)?;
            for mut row in runs.iter().flat_map(|run| frames(&file[run.clone()])) {
                let (_, row): (&str, StagedRow<'_>) = take(&mut row)?;
                let value = |(name, ..): &Column| Some(Plain(&row.values.iter().find(|(of, _)| of.0 == name)?.1));
                let values = Vec::from_iter(columns.iter().map(value));
                record.splice(.., [row.is_removal.into()]);
                encoder.declared.iter().try_for_each(|declared| declared.encode(&values, &mut record))?;
                frame(&record);
            }
            Ok(converted)
        };
        let writer = self.writer(table, encoder.shape(), *batches_ms.end(), *may_be_new)?;
        writer.append(batches_ms.clone(), StagedFiles { count: places.len(), read: &convert })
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

    fn append(&self, batches_ms: RangeInclusive<u64>, staged: StagedFiles<'_>) -> Result<()> {
        let mut room_bytes = lock(&self.fenced).as_ref().map_or(0, |fenced| object_room(&fenced.start));
        let (mut shares, mut kept) = (BTreeMap::<String, Share>::new(), Vec::new());
        for number in 0..staged.count {
            let file = (staged.read)(number)?;
            if frames(&file).next() != Some(DESCRIPTION) {
                let what = "rows of another sink are still staged. Start the earlier program once more, and stop it gracefully";
                return Err(Error::new(ErrorKind::Restore, what));
            }
            let mut end = FRAME_BYTES + DESCRIPTION.len();
            for mut row in frames(&file).skip(1) {
                let frame = end..end + FRAME_BYTES + row.len();
                end = frame.end;
                let (table, row): (&str, StagedRow<'_>) = take(&mut row)?;
                match shares.get_mut(table) {
                    Some(share) => share.add(&row, number, frame),
                    None => shares.entry(table.to_owned()).or_default().add(&row, number, frame),
                }
            }
            // Only the files of a large transaction are read again for each table.
            room_bytes = room_bytes.saturating_sub(file.len() as u64);
            kept.extend((room_bytes > 0).then_some(file));
        }
        let read = |number: usize| match kept.get(number) {
            Some(file) => Ok(Cow::Borrowed(&file[..])),
            None => (staged.read)(number).map(Cow::Owned),
        };
        shares.iter().try_for_each(|(table, share)| self.append_to(table, share, &batches_ms, &read))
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
