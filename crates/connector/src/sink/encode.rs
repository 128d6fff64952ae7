//! Encoders, which turn the records of a stream into keys and values for a sink.

use std::fmt::Display;

use serde::Serialize;

use super::format::is_none;
use super::{AtLeastOnce, IntoSink, Records, Sink};
use crate::error::Result;
use crate::json::Written;

/// Encodes records of type `T` as keys and values. The compiler infers `M`, which distinguishes pairs from other
/// records.
///
/// ```
/// use millpond_connector::Result;
/// use millpond_connector::sink::{Encode, Records, ValueOnly};
///
/// /// Encodes numbers as 8 bytes.
/// struct BigEndian;
///
/// impl Encode<u64, ValueOnly> for BigEndian {
///     fn encode(&self, record: &u64, out: &mut Records) -> Result<()> {
///         out.push(None, Some(&record.to_be_bytes()));
///         Ok(())
///     }
/// }
///
/// let mut out = Records::new();
/// BigEndian.encode(&7, &mut out)?;
/// assert_eq!(out.bytes(), 8);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
pub trait Encode<T, M>: Send + Sync + 'static {
    /// Appends the encoded record to `out`.
    ///
    /// # Errors
    /// The record cannot be encoded. The batch then fails.
    fn encode(&self, record: &T, out: &mut Records) -> Result<()>;
}

/// Encodes records as text with `Display`. For pairs, the first element becomes the key.
#[derive(Clone, Copy, Debug, Default)]
pub struct Text;

/// Encodes each record as JSON, without a key. The entries of a hash map or hash set are sorted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Json;

/// Encodes pairs: the first element as a text key, the second as a JSON value. For Kafka, `None` is a tombstone.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyedJson;

/// Marks records that have only a value.
#[derive(Debug)]
pub enum ValueOnly {}

/// Marks records that are pairs of key and value.
#[derive(Debug)]
pub enum KeyValue {}

impl<T: Display> Encode<T, ValueOnly> for Text {
    fn encode(&self, record: &T, out: &mut Records) -> Result<()> {
        out.push(None, Some(record.to_string().as_bytes()));
        Ok(())
    }
}

impl<K: Display, V: Display> Encode<(K, V), KeyValue> for Text {
    fn encode(&self, (key, value): &(K, V), out: &mut Records) -> Result<()> {
        out.push(Some(key.to_string().as_bytes()), Some(value.to_string().as_bytes()));
        Ok(())
    }
}

impl<T: Serialize> Encode<T, ValueOnly> for Json {
    fn encode(&self, record: &T, out: &mut Records) -> Result<()> {
        out.push(None, Some(&Written::of(record)?.text));
        Ok(())
    }
}

impl<K: Display, V: Serialize> Encode<(K, V), KeyValue> for KeyedJson {
    fn encode(&self, (key, value): &(K, V), out: &mut Records) -> Result<()> {
        let (key, json) = (key.to_string(), Written::of(value)?);
        if out.has_tombstones && is_none::<V>(&json.text) {
            out.push(Some(key.as_bytes()), None);
        } else {
            out.push(Some(key.as_bytes()), Some(&json.text));
        }
        Ok(())
    }
}

/// A sink combined with an encoder for its records: the argument of `DStream::sink`.
///
/// `FileSink` and `KafkaSink` implement this. For other sinks, use [`Encoded`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot encode records of type `{T}`",
    note = "text needs `Display`, or a pair of such values; for other records choose JSON: `FileSink::json(..)`, `KafkaSink::to(..).json()`",
    note = "a sink of your own needs an encoder: `Encoded(my_sink, Json)`; see also `sink_key_value` and `sink_records`"
)]
pub trait EncodedSink<T, M> {
    /// The sink.
    type Sink: IntoSink;
    /// The encoder.
    type Encoder: Encode<T, M>;

    /// Returns the sink and its encoder.
    fn into_parts(self) -> (Self::Sink, Self::Encoder);
}

/// Combines a sink with an encoder: `Encoded(my_sink, Json)`.
#[derive(Debug)]
pub struct Encoded<S, E>(pub S, pub E);

impl<T, M, S: IntoSink, E: Encode<T, M>> EncodedSink<T, M> for Encoded<S, E> {
    type Sink = S;
    type Encoder = E;

    fn into_parts(self) -> (S, E) {
        (self.0, self.1)
    }
}

impl<T, M, S> EncodedSink<T, M> for AtLeastOnce<S>
where
    S: EncodedSink<T, M>,
    S::Sink: Sink,
{
    type Sink = AtLeastOnce<S::Sink>;
    type Encoder = S::Encoder;

    fn into_parts(self) -> (Self::Sink, S::Encoder) {
        let (sink, encoder) = self.0.into_parts();
        (AtLeastOnce(sink), encoder)
    }
}
