//! Records as decoders see them: borrowed from the source's buffer, and an owned copy.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::lookup::{Answer, Answered};
use super::{FedRecord, MalformedRecord};
use crate::Legacy;
use crate::error::BoxError;

/// The topic of the records of a test.
const FED: &str = "fed by the test";
const TOMBSTONE_HINT: &str = ". It is a tombstone, which needs an optional type, or records() on the source";
const REGISTRY_HINT: &str =
    ". It begins with zero bytes, like the id of a schema: read it with a SchemaRegistry, or as bytes";

/// A received record, borrowed from the source's buffer. Nothing is copied unless a decoder asks for it.
///
/// ```
/// use millpond_connector::source::{FedRecord, RecordRef};
///
/// let fed = FedRecord { timestamp_ms: 5, ..FedRecord::from(("till-7", "a coffee")) };
/// let record = RecordRef::fed(&fed, 12);
/// assert_eq!((record.partition(), record.offset(), record.timestamp_ms()), (0, 12, Some(5)));
/// assert_eq!((record.key(), record.value()), (Some(&b"till-7"[..]), Some(&b"a coffee"[..])));
/// assert!(record.headers().next().is_none() && record.header("till").is_none() && record.line().is_none());
/// assert_eq!(record.to_owned().topic, record.topic());
/// ```
#[derive(Clone, Copy)]
pub struct RecordRef<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    more: &'a dyn RecordDetails,
    /// Sorted.
    answers: &'a [Answered],
    is_key: bool,
    refuses_placeholders: bool,
    legacy: Option<&'a Legacy>,
}

/// Parts of a record that few decoders use. Sources look them up on demand.
pub trait RecordDetails {
    /// Returns the timestamp in milliseconds since the epoch, if the record has one.
    fn timestamp_ms(&self) -> Option<i64> {
        None
    }

    /// Returns the number of the line in which a record of a text file begins.
    fn line(&self) -> Option<u64> {
        None
    }

    /// Returns name and value of the header at `index`, or `None` after the last one.
    fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
        let _ = index;
        None
    }
}

/// For records without timestamp and headers.
impl RecordDetails for () {}

impl RecordDetails for FedRecord {
    fn timestamp_ms(&self) -> Option<i64> {
        i64::try_from(self.timestamp_ms).ok()
    }
}

impl<'a> RecordRef<'a> {
    /// Returns a record with a value, and without key, timestamp and headers.
    ///
    /// ```
    /// use millpond_connector::source::RecordRef;
    ///
    /// let line = RecordRef::new("access.log", 0, 4711, Some(b"GET /")).with_key(Some(b"10.0.0.1"));
    /// assert_eq!(line.text()?, "GET /");
    /// # Ok::<_, millpond_connector::BoxError>(())
    /// ```
    pub fn new(topic: &'a str, partition: i32, offset: i64, value: Option<&'a [u8]>) -> Self {
        RecordRef {
            topic,
            partition,
            offset,
            key: None,
            value,
            more: &(),
            answers: &[],
            is_key: false,
            refuses_placeholders: false,
            legacy: None,
        }
    }

    /// Returns the record with this key.
    pub fn with_key(self, key: Option<&'a [u8]>) -> Self {
        RecordRef { key, ..self }
    }

    /// Returns the record with a timestamp and headers.
    ///
    /// ```
    /// use millpond_connector::source::{RecordDetails, RecordRef};
    ///
    /// struct Stamp(i64);
    ///
    /// impl RecordDetails for Stamp {
    ///     fn timestamp_ms(&self) -> Option<i64> {
    ///         Some(self.0)
    ///     }
    /// }
    ///
    /// let record = RecordRef::new("orders", 0, 4711, None).with_details(&Stamp(5));
    /// assert_eq!(record.timestamp_ms(), Some(5));
    /// ```
    pub fn with_details(self, more: &'a dyn RecordDetails) -> Self {
        RecordRef { more, ..self }
    }

    /// Returns the record with the answers of its plan, which must be sorted.
    pub fn with_answers(self, answers: &'a [Answered]) -> Self {
        RecordRef { answers, ..self }
    }

    /// Has the record decoded as the release that has planned it would.
    pub fn with_legacy(self, legacy: &'a Legacy) -> Self {
        RecordRef { legacy: Some(legacy), ..self }
    }

    pub(super) fn refusing_placeholders(self, refuses_placeholders: bool) -> Self {
        RecordRef { refuses_placeholders, ..self }
    }

    /// See [`SourceOutput::refuses_placeholders`](super::SourceOutput::refuses_placeholders).
    pub fn refuses_placeholders(&self) -> bool {
        self.refuses_placeholders && !self.legacy().is_committed
    }

    /// Returns how the batch of the record differs from those of this release.
    pub fn legacy(&self) -> &'a Legacy {
        self.legacy.unwrap_or_else(|| Legacy::none())
    }

    /// Returns what a look-up has answered to this question.
    #[inline]
    pub fn answer(&self, question: &[u8]) -> Option<&'a Answer> {
        let find = |topic: &[u8]| {
            self.answers.binary_search_by(|one| {
                (one.is_for_key, one.question.split_at(question.len().min(one.question.len())))
                    .cmp(&(self.is_key, (question, topic)))
            })
        };
        let at = find(self.topic.as_bytes()).or_else(|_| find(b"")).ok()?;
        Some(&self.answers[at].answer)
    }

    /// Returns the record with another value.
    pub fn with_value(&self, value: &'a [u8]) -> Self {
        RecordRef { value: Some(value), ..*self }
    }

    /// Returns the record for the decoder of its key.
    pub fn key_as_value(&self) -> Self {
        RecordRef { value: self.key, is_key: true, ..*self }
    }

    /// Returns whether the value is in fact the key of the record.
    pub fn is_key(&self) -> bool {
        self.is_key
    }

    /// Returns whether a test has fed the record.
    pub fn is_fed(&self) -> bool {
        self.topic == FED
    }

    /// Returns the reason why the record is malformed, with advice for a tombstone or the id of a schema.
    pub fn explain(&self, reason: impl std::fmt::Display) -> String {
        let reason = reason.to_string();
        let is_tombstone = self.key.is_some() && self.value.is_none() && reason.ends_with("has no value");
        reason + if is_tombstone { TOMBSTONE_HINT } else { self.hint() }
    }

    /// Returns the key of a co-partitioned topic.
    pub fn key_text(&self) -> Result<&'a str, BoxError> {
        Ok(std::str::from_utf8(self.key.ok_or("it has no key")?)
            .map_err(|error| format!("its key is not UTF-8: {error}"))?)
    }

    fn hint(&self) -> &'static str {
        let has_id = matches!(self.value, Some([0, 0, _, _, _, _, ..])) && self.timestamp_ms().is_some();
        if has_id && self.answers.is_empty() { REGISTRY_HINT } else { "" }
    }

    /// Returns a record that a test feeds to a source.
    pub fn fed(record: &'a FedRecord, offset: i64) -> Self {
        RecordRef::new(FED, 0, offset, record.value.as_deref()).with_key(record.key.as_deref()).with_details(record)
    }

    /// Returns the name of what the record was read from: a Kafka topic, a stream, or the path of a file.
    pub fn topic(&self) -> &'a str {
        self.topic
    }

    /// Returns the partition number. It is 0 if the source has no numbered partitions.
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// Returns the offset in the partition, or the byte offset in a file. Gaps between offsets are normal.
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// Returns the number of the line in which a record of a text file begins, counted from 1.
    pub fn line(&self) -> Option<u64> {
        self.more.line()
    }

    /// Returns the key, if there is one.
    pub fn key(&self) -> Option<&'a [u8]> {
        self.key
    }

    /// Returns the value; `None` for a tombstone. Lines of a file end before their line terminator.
    pub fn value(&self) -> Option<&'a [u8]> {
        self.value
    }

    /// Returns the value as text.
    ///
    /// # Errors
    /// If the record has no value, if the value is not valid UTF-8, or if it begins with the id of a schema.
    pub fn text(&self) -> Result<&'a str, BoxError> {
        let text = self.utf8()?;
        if text.starts_with('\0') && !self.hint().is_empty() && !self.legacy().is_committed {
            return Err("it is no text".into());
        }
        Ok(text)
    }

    /// Like [`text`](Self::text), but takes the id of a schema too, for a record that is known to be malformed.
    #[inline]
    pub fn utf8(&self) -> Result<&'a str, BoxError> {
        let value = self.value.ok_or("it has no value")?;
        std::str::from_utf8(value).map_err(|error| format!("not UTF-8: {error}").into())
    }

    /// Returns the timestamp in milliseconds since the epoch, as set by the producer or the server, if there is one.
    pub fn timestamp_ms(&self) -> Option<i64> {
        self.more.timestamp_ms()
    }

    /// Returns the headers in order. Names may repeat.
    pub fn headers(&self) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> + use<'a> {
        let more = self.more;
        (0..).map_while(move |index| more.header(index))
    }

    /// Returns the value of the last header with this name. Returns `None` if there is no such header or it has no
    /// value.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers().filter(|(found, _)| *found == name).last()?.1
    }

    /// Copies the whole record.
    pub fn to_owned(&self) -> OwnedRecord {
        OwnedRecord {
            topic: self.topic.to_owned(),
            partition: self.partition,
            offset: self.offset,
            timestamp_ms: self.timestamp_ms(),
            key: self.key.map(<[u8]>::to_vec),
            value: self.value.map(<[u8]>::to_vec),
            headers: self.headers().map(|(name, value)| (name.to_owned(), value.map(<[u8]>::to_vec))).collect(),
        }
    }

    /// Returns the record for the stream of malformed records.
    pub(super) fn malformed(&self, origin: String, reason: String) -> MalformedRecord {
        let OwnedRecord { key, value, headers, .. } = self.to_owned();
        MalformedRecord { origin, reason, key, value, headers }
    }
}

impl fmt::Debug for RecordRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordRef")
            .field("topic", &self.topic)
            .field("partition", &self.partition)
            .field("offset", &self.offset)
            .field("key", &self.key)
            .field("value", &self.value)
            .finish_non_exhaustive()
    }
}

/// An owned copy of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OwnedRecord {
    /// The Kafka topic, the stream, or the path of the file.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The offset in the partition.
    pub offset: i64,
    /// The timestamp in milliseconds since the epoch, if there is one.
    pub timestamp_ms: Option<i64>,
    /// The key, if there is one.
    pub key: Option<Vec<u8>>,
    /// The value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Two;

    impl RecordDetails for Two {
        fn timestamp_ms(&self) -> Option<i64> {
            Some(5)
        }

        fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
            [("a", Some(&b"1"[..])), ("a", None)].get(index).copied()
        }
    }

    #[test]
    fn a_record_that_begins_with_the_id_of_a_schema_is_no_text() {
        let record = RecordRef::new("t", 0, 0, Some(b"\0\0\0\0\x07tea")).with_details(&Two);
        assert!(record.explain(record.text().unwrap_err()).contains("SchemaRegistry"));
        assert!(record.with_legacy(&Legacy { is_committed: true, ..Legacy::default() }).text().is_ok());
    }

    #[test]
    fn the_advice_for_a_tombstone_does_not_quote_its_key() {
        let reason = RecordRef::new("t", 0, 0, None).with_key(Some(b"4111")).explain("it has no value");
        assert!(reason.contains("tombstone") && !reason.contains("4111"), "{reason}");
    }

    #[test]
    fn an_owned_record_has_all_parts() {
        let record = RecordRef::new("t", 3, 9, None).with_key(Some(b"k")).with_details(&Two);
        assert_eq!(
            record.to_owned(),
            OwnedRecord {
                topic: "t".into(),
                partition: 3,
                offset: 9,
                timestamp_ms: Some(5),
                key: Some(b"k".to_vec()),
                value: None,
                headers: vec![("a".into(), Some(b"1".to_vec())), ("a".into(), None)],
            }
        );
        assert_eq!(record.header("a"), None, "the last header of a name counts, and it has no value");
        assert_eq!(record.text().unwrap_err().to_string(), "it has no value");
    }
}
