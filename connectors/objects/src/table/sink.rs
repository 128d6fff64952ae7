//! [`TableSink`]: the settings that the sinks for Delta and Iceberg share.

use std::sync::Arc;
use std::time::Duration;

use millpond_columns::{Declared, FieldType};
use millpond_connector::sink::{Encode, EncodeRow, EncodeTexts, EncodedSink, Mirror, ValueOnly};
use millpond_connector::source::{Origin, OriginTable};
use millpond_connector::{Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Definition;
use super::database::{Database, Encoder, Place};
use super::keys::check_mirrored;
use super::writer::{Open, Writer};
use crate::format::Table;
use crate::shape::{Chosen, ColumnType};
use crate::{ObjectSink, Parquet};

/// Appends records of type `T` to a table, exactly once. You create it as a `DeltaSink` or an `IcebergSink`.
///
/// Each batch is staged as [`ObjectSink`] does. After a minute, or at 128 MiB, the staged batches become one commit of the table.
/// The start creates the table, or adds the columns that it lacks. It fails with
/// [`ErrorKind::Configuration`](millpond_connector::ErrorKind::Configuration) if the table cannot take the records.
///
/// ```
/// use millpond::objects::ColumnType;
/// use millpond::prelude::*;
///
/// fn write(visits: DStream<(String, String, u64)>) {
///     let sink = DeltaSink::to("s3://shop/visits")
///         .columns(["day", "page", "visits"])
///         .column_type("day", ColumnType::Date)
///         .partition_by(["day"])
///         .property("delta.appendOnly", "true")
///         .commit_interval(Duration::from_secs(10))
///         .commit_limit_bytes(64 << 20);
///     visits.sink("visits", sink);
/// }
/// ```
#[derive(Debug)]
pub struct TableSink<T, F> {
    pub(crate) format: F,
    pub(crate) definition: Definition,
    pub(crate) commit_interval: Duration,
    commit_limit_bytes: Option<u64>,
    encoder: Parquet<T>,
    is_mirror: bool,
    is_shared: bool,
    origin: Option<OriginTable>,
}

impl<T, F> TableSink<T, F> {
    pub(crate) fn new(format: F) -> Self {
        TableSink {
            format,
            definition: Definition::default(),
            commit_interval: Duration::from_secs(60),
            commit_limit_bytes: None,
            encoder: Parquet::new(),
            is_mirror: false,
            is_shared: false,
            origin: None,
        }
    }

    /// Names the columns of records that are tuples or single values. Default: `_1`, `_2` ..., or `value`.
    pub fn columns<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Self {
        self.encoder.names = names.into_iter().map(Into::into).collect();
        self
    }

    /// Declares the columns of records whose type does not show them, as [`ObjectSink::schema`] does.
    pub fn schema<N: Into<String>>(mut self, fields: impl IntoIterator<Item = (N, FieldType)>) -> Self {
        self.encoder.declared = Some(Declared::new(fields));
        self
    }

    /// Stores a column as a timestamp, a date, a decimal or a UUID. A value that cannot be converted fails its batch.
    ///
    /// For a list or a map, this is the type of its values. `lines.price` names a field of the structs in column `lines`.
    pub fn column_type(mut self, name: impl Into<String>, to: ColumnType) -> Self {
        self.encoder.types.insert(name.into(), to);
        self
    }

    /// Partitions a new table by these columns: text, whole numbers, bools, dates or timestamps. An existing table must have the same
    /// ones. Default: those of the existing table, or none.
    ///
    /// Iceberg also takes decimals and bytes, and the transforms `year(at)`, `month(at)`, `day(at)`, `hour(at)`,
    /// `bucket(16, id)` and `truncate(4, name)`.
    pub fn partition_by<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Self {
        self.definition.partition_by = names.into_iter().map(Into::into).collect();
        self
    }

    /// Replaces the row with the same values in these columns, instead of appending. A mirror needs those that have the key of its table.
    ///
    /// A commit rewrites each file that has one of its keys, or marks the rows in a Delta table with `delta.enableDeletionVectors`. To
    /// find them, the sink reads the table once after each start, and keeps 16 bytes for each row in memory. No other program may add
    /// rows with these keys.
    pub fn upsert<N: Into<String>>(mut self, key: impl IntoIterator<Item = N>) -> Self {
        self.encoder.key = key.into_iter().map(Into::into).collect();
        self
    }

    /// Lets a mirror begin with a table that has rows, and leave those alone whose keys it does not have.
    pub fn shared(mut self) -> Self {
        self.is_shared = true;
        self
    }

    /// Sets a property of a new table. An existing table keeps its properties.
    pub fn property(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.definition.properties.insert(key.into(), value.into());
        self
    }

    /// Time after which staged rows are committed to the table, however few. Default: one minute.
    ///
    /// With zero, each batch waits until its rows are in the table.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.commit_interval = interval;
        self
    }

    /// Size at which staged rows are committed to the table, before compression. A batch is never divided. Default: 128 MiB, or
    /// 12 % of the context's `memory` if that is less; at most 512 MiB.
    pub fn commit_limit_bytes(mut self, bytes: u64) -> Self {
        self.commit_limit_bytes = Some(bytes);
        self
    }

    /// Returns the object sink that stages for the table `name`, and its encoder.
    pub(crate) fn build(self, name: String, open: Open) -> (ObjectSink, Parquet<T>)
    where
        T: DeserializeOwned,
    {
        let writer = Writer::new(name, self.encoder.shape(), open);
        let writer = writer.of_mirror(self.is_mirror && !self.is_shared, self.origin.clone());
        (self.staging(Arc::new(writer)), self.encoder)
    }

    /// Like `build`, for a mirror of all tables.
    pub(crate) fn build_all(
        self,
        name: String,
        origin: Arc<dyn Origin>,
        place: Box<dyn Place>,
    ) -> Result<(ObjectSink, EncodeTexts)> {
        let Parquet { key, names, types, declared, .. } = &self.encoder;
        if key.len() + names.len() + types.len() + self.definition.partition_by.len() > 0 || declared.is_some() {
            return Err(Error::configuration(
                "columns, their types, a key and partitions are for a single table. Remove them",
            ));
        }
        let encoder = Encoder { origin: origin.clone(), known: Default::default() };
        let database = Database { name, origin, place, is_shared: self.is_shared, fenced: Default::default() };
        let encode: EncodeTexts = Box::new(move |table, row, change, out| encoder.encode(table, row, change, out));
        Ok((self.staging(Arc::new(database)), encode))
    }

    fn staging(&self, table: Arc<dyn Table>) -> ObjectSink {
        let sink = self.commit_limit_bytes.into_iter().fold(ObjectSink::table(table), ObjectSink::object_limit_bytes);
        sink.object_interval(self.commit_interval)
    }
}

/// Methods of `TableSink` for extensions.
#[easy_ext::ext(TableSinkEnums)]
impl<T, F> TableSink<T, F> {
    /// Says that the numbers of a field are the members of an enum. A column of text gets their names.
    pub fn enum_members(mut self, name: String, members: Vec<(i64, String)>) -> Self {
        self.encoder.members.insert(name, Chosen::Members(members));
        self
    }

    /// Makes it the sink of a mirror. The texts in `timestamps` get a zone unless their columns in `origin` have none.
    pub fn of_mirror(mut self, origin: Option<OriginTable>, timestamps: Vec<String>) -> Self {
        (self.is_mirror, self.origin) = (true, origin.filter(|_| !timestamps.is_empty()));
        for name in timestamps.into_iter().filter(|_| self.origin.is_some()) {
            self.encoder.types.remove(&name);
            self.encoder.members.insert(name, Chosen::Type(ColumnType::Timestamp));
        }
        self
    }
}

/// The rows are written without their keys, so they need fields for them, which [`upsert`](TableSink::upsert) names.
impl<K: Serialize, T: Serialize + 'static, F> Mirror<K, T> for TableSink<T, F>
where
    Self: EncodedSink<T, ValueOnly, Sink = ObjectSink, Encoder = Parquet<T>>,
    Parquet<T>: Encode<T, ValueOnly>,
{
    type Sink = ObjectSink;

    fn into_mirror(self) -> Result<(ObjectSink, EncodeRow<K, T>)> {
        if self.encoder.key.is_empty() {
            return Err(Error::configuration("name the columns that have the key of a row with `upsert`"));
        }
        let (sink, encoder) = self.of_mirror(None, Vec::new()).into_parts();
        let encode: EncodeRow<K, T> = Box::new(move |key, row, is_removed, out| {
            check_mirrored(key, row, &encoder)?;
            out.is_removal = is_removed;
            encoder.encode(row, out)
        });
        Ok((sink, encode))
    }
}
