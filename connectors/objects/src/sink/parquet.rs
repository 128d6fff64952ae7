//! The settings of an [`ObjectSink`] for Parquet files.

use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::ObjectSink;
use crate::files::ObjectFiles;
use crate::format::Format;
use crate::parquet::Parquet;

impl<T: DeserializeOwned> ObjectSink<Parquet<T>> {
    /// Writes Parquet files, which Spark, Trino, DuckDB and Polars read. Needs the feature `parquet`.
    ///
    /// A struct has a column for each field. The elements of a tuple are columns too, and a struct in it contributes its own.
    /// Times, dates, decimals and UUIDs get columns of their types, and enums with data become JSON text.
    /// `docs/connect/object-stores.md` has the whole table.
    ///
    /// ```
    /// use millpond::objects::{ObjectSink, Parquet};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Serialize, Deserialize)]
    /// struct Order {
    ///     shop: String,
    ///     cents: u64,
    /// }
    ///
    /// let orders: ObjectSink<Parquet<Order>> = ObjectSink::parquet("s3://shop/orders");
    /// ```
    pub fn parquet(files: impl Into<ObjectFiles>) -> Self {
        ObjectSink::new(files.into(), Parquet::new(), Format::Text).described()
    }

    /// Names the columns of records that are tuples or single values. Default: `_1`, `_2` ..., or `value`.
    pub fn columns<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Self {
        self.encoder.names = names.into_iter().map(Into::into).collect();
        self.described()
    }

    /// Declares the columns of records whose type does not show them. It replaces `columns`.
    ///
    /// A map or a struct fills them by name, and a tuple by position. A record that does not fit fails its batch.
    pub fn schema<N: Into<String>>(mut self, fields: impl IntoIterator<Item = (N, crate::FieldType)>) -> Self {
        self.encoder.declared = Some(millpond_columns::Declared::new(fields));
        self.described()
    }

    /// Stores a column as a timestamp, a date, a decimal or a UUID. A value that cannot be converted fails its batch.
    ///
    /// All columns then have the types of a table, so unsigned numbers become signed. `lines.price` names a field inside a column.
    pub fn column_type(mut self, name: impl Into<String>, to: crate::ColumnType) -> Self {
        self.encoder.types.insert(name.into(), to);
        self.described()
    }

    fn described(mut self) -> Self {
        self.format = Format::Parquet(self.encoder.describe().map_err(Arc::new), Arc::default());
        self
    }
}

/// Methods of `ObjectSink` for extensions.
#[easy_ext::ext(ObjectSinkEnums)]
impl<T: DeserializeOwned> ObjectSink<Parquet<T>> {
    /// Says that the numbers of a field are the members of an enum. A column of text gets their names.
    pub fn enum_members(mut self, name: String, members: Vec<(i64, String)>) -> Self {
        self.encoder.members.insert(name, crate::shape::Chosen::Members(members));
        self.described()
    }
}
