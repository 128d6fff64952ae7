//! [`TableChange`]: what `as_table` needs to know about the records of a change data capture source.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{BoxError, Result};

/// When and where a change of a table was made, as far as its source knows.
///
/// ```
/// use millpond_connector::source::Stamp;
///
/// let of_a_topic = Stamp { time_ms: Some(1_780_315_200_000), partition: 3, ..Stamp::default() };
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The time in ms since the Unix epoch. In a versioned table, the row is valid from then on.
    pub time_ms: Option<u64>,
    /// Changes of one partition arrive in order. Between partitions, the times decide.
    pub partition: u16,
    /// The row was copied at that time, and nobody knows since when it is valid.
    pub is_copy: bool,
}

/// A record that describes a change of a table. Streams of such records have the operator `as_table`.
///
/// Each row has the *generation* of the change that wrote it. A source starts a higher generation when the table is truncated or
/// copied again, and then removes the rows of the earlier ones.
///
/// ```
/// use millpond_connector::BoxError;
/// use millpond_connector::source::{RowEdit, TableChange, TableEdit};
/// use serde::de::DeserializeOwned;
///
/// /// A record of a compacted topic: a key as JSON, and a row unless it was deleted.
/// struct Compacted<R>(String, Option<R>);
///
/// impl<R: Send + 'static> TableChange for Compacted<R> {
///     type Row = R;
///
///     fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, R>>, BoxError> {
///         let edit = self.1.map_or(RowEdit::Remove, RowEdit::Put);
///         Ok(Some(TableEdit::Row { key: serde_json::from_str(&self.0)?, generation: 0, edit }))
///     }
/// }
/// ```
pub trait TableChange: Send + 'static {
    /// The type of the table's rows.
    type Row;

    /// Returns when the change was made. Default: that is unknown.
    fn stamp(&self) -> Stamp {
        Stamp::default()
    }

    /// Returns the effect on the table, with the primary key decoded as `K`. Returns `None` if there is no effect.
    ///
    /// # Errors
    /// The primary key is not a `K`.
    fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, Self::Row>>, BoxError>;

    /// Returns a row after a [`RowEdit::Patch`].
    ///
    /// # Errors
    /// The result is not a valid row, or the source has no patches, which is the default.
    fn patch(row: &Self::Row, patch: &[u8]) -> Result<Self::Row, BoxError> {
        let _ = (row, patch);
        Err("the source has made a patch, and does not implement TableChange::patch".into())
    }
}

/// The effect of a [`TableChange`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TableEdit<K, R> {
    /// Changes one row.
    Row {
        /// The primary key.
        key: K,
        /// The generation of the row after the change. It must not decrease within a stream.
        generation: u64,
        /// What happens to the row.
        edit: RowEdit<R>,
    },
    /// Removes all rows of generations below this one.
    RemoveOlder(u64),
    /// Like `RemoveOlder`, for the rows whose keys are tuples that begin with this text. Only the differences of a table show it.
    RemoveOlderOf(String, u64),
}

/// What happens to one row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RowEdit<R> {
    /// Inserts or replaces the row.
    Put(R),
    /// Changes a part of the row with [`TableChange::patch`]. Has no effect if the row does not exist.
    Patch(Vec<u8>),
    /// Removes the row if it exists.
    Remove,
}

/// A record that has a key, and sets or removes its row. Streams of such records have the operator `to_table`.
///
/// ```
/// use millpond_connector::source::{KeyedChange, RowEdit};
/// assert_eq!(("tea", None::<u64>).into_edit()?, ("tea", RowEdit::Remove));
/// # Ok::<(), millpond_connector::BoxError>(())
/// ```
#[diagnostic::on_unimplemented(note = "a table needs keys and tombstones: call `.records(Utf8)` on a Kafka source")]
pub trait KeyedChange: Send + 'static {
    /// The type of the table's keys.
    type Key;
    /// The type of the table's rows.
    type Row;
    /// Whether the changes of a key can be in several [partitions](Stamp::partition).
    const HAS_PARTITIONS: bool = false;
    /// Whether its patches replace Debezium's placeholders.
    const HAS_PLACEHOLDERS: bool = false;

    /// Returns when the change was made. Default: that is unknown.
    fn stamp(&self) -> Stamp {
        Stamp::default()
    }

    /// Returns the key, and what happens to its row.
    ///
    /// # Errors
    /// The record has no key.
    fn into_edit(self) -> Result<(Self::Key, RowEdit<Self::Row>), BoxError>;

    /// Returns a row after a [`RowEdit::Patch`]. It is called even if the row does not exist.
    ///
    /// # Errors
    /// The result is not a valid row, or the source has no patches, which is the default.
    fn patch(row: Option<&Self::Row>, patch: &[u8]) -> Result<Self::Row, BoxError> {
        let _ = (row, patch);
        Err("the source has made a patch, and does not implement KeyedChange::patch".into())
    }
}

impl<K: Send + 'static, R: Send + 'static> KeyedChange for (K, Option<R>) {
    type Key = K;
    type Row = R;

    fn into_edit(self) -> Result<(K, RowEdit<R>), BoxError> {
        Ok((self.0, self.1.map_or(RowEdit::Remove, RowEdit::Put)))
    }
}
