//! Decoders turn received records into the items of a stream. All sources accept the same ones.

use std::fmt;
use std::marker::PhantomData;

use millpond_values::legacy::json_with_doubles;
use serde::de::DeserializeOwned;

use super::lookup::Lookups;
use super::{OwnedRecord, RecordRef};
use crate::error::BoxError;
use crate::sink::is_option;

/// Decodes a record into an item.
///
/// A record may be decoded again until its batch has committed.
///
/// ```
/// use millpond_connector::BoxError;
/// use millpond_connector::source::{Decode, RecordRef};
///
/// /// Decodes `key=value` lines.
/// struct Pairs;
///
/// impl Decode for Pairs {
///     type Item = (String, String);
///
///     fn decode(&self, record: &RecordRef<'_>) -> Result<(String, String), BoxError> {
///         let (key, value) = record.text()?.split_once('=').ok_or("`=` is missing")?;
///         Ok((key.to_owned(), value.to_owned()))
///     }
/// }
///
/// let record = RecordRef::new("settings", 0, 0, Some(b"color=red"));
/// assert_eq!(Pairs.decode(&record)?, ("color".to_owned(), "red".to_owned()));
/// # Ok::<_, BoxError>(())
/// ```
pub trait Decode: Send + Sync + 'static {
    /// The type of the decoded items.
    type Item: Send + 'static;

    /// Decodes one record.
    ///
    /// # Errors
    /// Returns why the record is malformed. The source's settings decide whether it is skipped. An [`Error`](crate::Error) of the
    /// kind [`Retry`](crate::ErrorKind::Retry) says nothing about the record: its batch is computed again after a pause.
    fn decode(&self, record: &RecordRef<'_>) -> Result<Self::Item, BoxError>;

    /// Returns the value for a dead letter, if the stored bytes would mean nothing to its reader.
    fn readable(&self, _record: &RecordRef<'_>) -> Option<Vec<u8>> {
        None
    }

    /// Returns the servers that the decoder needs answers from.
    fn lookups(&self) -> Lookups {
        Lookups::default()
    }
}

/// An error of a decoder that concerns a whole column or setting. It stops the pipeline, even one that skips malformed records.
#[derive(Debug)]
pub struct WrongSetting(pub String);

impl fmt::Display for WrongSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for WrongSetting {}

/// Copies the whole record: key, value, headers, timestamp and where it was read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw;

impl Decode for Raw {
    type Item = OwnedRecord;

    fn decode(&self, record: &RecordRef<'_>) -> Result<OwnedRecord, BoxError> {
        Ok(record.to_owned())
    }
}

/// Decodes the value as UTF-8 text.
#[derive(Clone, Copy, Debug, Default)]
pub struct Utf8;

impl Decode for Utf8 {
    type Item = String;

    fn decode(&self, record: &RecordRef<'_>) -> Result<String, BoxError> {
        record.text().map(str::to_owned)
    }
}

/// Deserializes the value from JSON, [with all digits](crate::json::from_slice) of its numbers. For an `Option`, a tombstone is `None`.
pub struct Json<T>(PhantomData<fn() -> T>);

impl<T> Default for Json<T> {
    fn default() -> Self {
        Json(PhantomData)
    }
}

impl<T: DeserializeOwned + Send + 'static> Decode for Json<T> {
    type Item = T;

    fn decode(&self, record: &RecordRef<'_>) -> Result<T, BoxError> {
        let legacy = &record.legacy().records;
        let tombstone = || (is_option::<T>() && !legacy.tombstone_is_malformed).then_some(&b"null"[..]);
        let json = record.value().or_else(tombstone).ok_or("it has no value")?;
        if legacy.json_has_doubles { json_with_doubles(json) } else { crate::json::from_slice(json) }
    }
}

impl<T> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Json")
    }
}

/// Decodes with a function.
pub struct DecodeWith<F, T, E> {
    function: F,
    result: PhantomData<fn() -> (T, E)>,
}

impl<F, T, E> DecodeWith<F, T, E>
where
    F: Fn(&RecordRef<'_>) -> Result<T, E> + Send + Sync + 'static,
{
    /// Returns a decoder that calls a function. An error means that the record is malformed.
    pub fn new(function: F) -> Self {
        DecodeWith { function, result: PhantomData }
    }
}

impl<F, T, E> Decode for DecodeWith<F, T, E>
where
    F: Fn(&RecordRef<'_>) -> Result<T, E> + Send + Sync + 'static,
    T: Send + 'static,
    E: Into<BoxError> + 'static,
{
    type Item = T;

    fn decode(&self, record: &RecordRef<'_>) -> Result<T, BoxError> {
        (self.function)(record).map_err(Into::into)
    }
}

impl<F, T, E> fmt::Debug for DecodeWith<F, T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DecodeWith")
    }
}
