//! [`Origin`]: what a source of changes can tell about its tables, so that a mirror can give its own the same columns.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// The database behind a source of changes. [`Admin::origin`](super::Admin::origin) returns it.
pub trait Origin: fmt::Debug + Send + Sync {
    /// Asks the database for one table of the source, or for all. A table that has been dropped is left out.
    ///
    /// # Errors
    /// The database cannot be reached.
    fn describe(&self, table: Option<&str>) -> Result<Vec<TableDefinition>>;

    /// Returns the tables that a mirror of all creates. The source says what is wrong with those that have no key.
    ///
    /// # Errors
    /// The database cannot be reached, or two tables have one name.
    fn describe_mirrored(&self) -> Result<Vec<TableDefinition>> {
        let (mut tables, mut names) = (self.describe(None)?, BTreeSet::new());
        tables.retain(|table| !table.key.is_empty());
        if let Some(TableDefinition { name, .. }) = tables.iter().find(|table| !names.insert(&table.name)) {
            let what = format!("two tables of the source are named {name}. Give each a source and a mirror");
            return Err(Error::configuration(what));
        }
        Ok(tables)
    }

    /// Returns the [`name`](TableDefinition::name) of a table of the source, without asking the database.
    fn name_of(&self, table: &str) -> String;

    /// Notes which columns the program reads of a table, or of the only one. `None` stands for all. Called before the source starts.
    fn expect_fields(&self, table: Option<&str>, fields: Option<Vec<String>>);

    /// Notes that a mirror finds out itself whether it can do without the [generated](ColumnDefinition::generated) columns.
    fn expect_mirror(&self, table: Option<&str>);

    /// Converts the text of a value.
    ///
    /// # Errors
    /// The column's kind has no such value.
    fn convert(&self, column: &ColumnDefinition, text: &str) -> Result<ColumnValue>;
}

/// One table of an [`Origin`].
#[derive(Clone, Debug)]
pub struct OriginTable {
    /// The database.
    pub origin: Arc<dyn Origin>,
    /// Its name in the source. `None` stands for the only one.
    pub table: Option<String>,
}

impl OriginTable {
    /// Asks the database for the table.
    ///
    /// # Errors
    /// The database cannot be reached.
    pub fn describe(&self) -> Result<Option<TableDefinition>> {
        Ok(self.origin.describe(self.table.as_deref())?.pop())
    }
}

/// A table of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableDefinition {
    /// Its name, without quotes and schema.
    pub name: String,
    /// The columns that the program reads.
    pub columns: Vec<ColumnDefinition>,
    /// The columns of its key.
    pub key: Vec<String>,
}

/// A column of such a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDefinition {
    /// Its name, without quotes.
    pub name: String,
    /// Its type in the SQL of the database.
    pub sql_type: String,
    /// A type that takes the same values, and that needs no definition.
    pub builtin_type: String,
    /// The nearest type that other systems have, or that of its elements.
    pub kind: ColumnKind,
    /// Whether it is an array.
    pub is_list: bool,
    /// Set if the database computes it, and rows come without it: the SQL that says how.
    pub generated: Option<String>,
    /// Whether it is computed for each query, and stores nothing.
    pub is_virtual: bool,
}

impl ColumnDefinition {
    /// Returns a column of text, which can stand for one that the database no longer has.
    pub fn text(name: &str) -> Self {
        let [name, sql_type, builtin_type] = [name, "text", "text"].map(String::from);
        ColumnDefinition {
            name,
            sql_type,
            builtin_type,
            kind: ColumnKind::Text,
            is_list: false,
            generated: None,
            is_virtual: false,
        }
    }
}

/// A type that all table formats have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum ColumnKind {
    Bool,
    Int32,
    Int64,
    Float32,
    Float64,
    Decimal { precision: u8, scale: u8 },
    Text,
    Bytes,
    Date,
    Timestamp,
    LocalTimestamp,
}

/// A value of a [`ColumnKind`]. Decimals, dates and times are texts, the last two as in RFC 3339.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum ColumnValue {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Bytes(Vec<u8>),
    List(Vec<ColumnValue>),
}

/// A row as its database writes it: the name and the text of each column.
///
/// ```
/// use millpond_connector::source::TextRow;
///
/// let mut row = TextRow::default();
/// row.push("id", Some("7"));
/// row.push("note", None);
/// assert_eq!(Vec::from_iter(row.columns()), [("id", Some("7")), ("note", None)]);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextRow(String);

impl TextRow {
    /// Returns an empty row with room for this many bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        TextRow(String::with_capacity(bytes))
    }

    /// Adds a column. Neither its name nor its text may contain a zero byte.
    pub fn push(&mut self, name: &str, text: Option<&str>) {
        self.0.extend([name, if text.is_some() { "\0=" } else { "\0" }, text.unwrap_or_default(), "\0"]);
    }

    /// Returns the columns in their order, with `None` for NULL.
    pub fn columns(&self) -> impl Iterator<Item = (&str, Option<&str>)> + Clone {
        let mut parts = self.0.split_terminator('\0');
        std::iter::from_fn(move || Some((parts.next()?, parts.next()?.strip_prefix('='))))
    }
}
