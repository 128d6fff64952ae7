//! Records for tests: those read from a topic, and those to write.

use std::fmt;

/// A record read from a topic, or created from another sink's output to be checked by an [`oracle`](crate::oracle).
///
/// ```
/// use millpond_chaos::Record;
///
/// let record = Record {
///     partition: 0,
///     offset: 7,
///     key: Some("home".into()),
///     value: Some("2".into()),
///     headers: vec![("batch".into(), Some("1700000000050".into()))],
///     timestamp_ms: None,
/// };
/// assert_eq!(format!("{}: {}", record.key_text(), record.value_text()), "home: 2");
/// assert_eq!(record.header("batch"), Some("1700000000050"));
/// // In another topic, the same record has another offset.
/// let copy = Record { offset: 90, ..record.clone() };
/// assert!(copy.same_content(&record));
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Record {
    /// The partition number.
    pub partition: i32,
    /// The offset in the partition. Gaps are normal: control records take offsets, and compaction removes records.
    pub offset: i64,
    /// The key, if there is one.
    pub key: Option<Vec<u8>>,
    /// The value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers in order. Names may repeat.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// The timestamp in milliseconds since the epoch, if there is one.
    pub timestamp_ms: Option<i64>,
}

impl Record {
    /// Returns the key as text; empty if there is none. Invalid UTF-8 is replaced.
    pub fn key_text(&self) -> String {
        text(self.key.as_deref())
    }

    /// Returns the value as text; empty for a tombstone. Invalid UTF-8 is replaced.
    pub fn value_text(&self) -> String {
        text(self.value.as_deref())
    }

    /// Returns the last header with this name as text; `None` if there is none or it is not valid UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().rev().find(|(found, _)| found == name)?;
        std::str::from_utf8(value.as_deref()?).ok()
    }

    /// Returns whether two records have the same key, value and headers.
    pub fn same_content(&self, other: &Record) -> bool {
        (&self.key, &self.value, &self.headers) == (&other.key, &other.value, &other.headers)
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{} {:?}={:?}", self.partition, self.offset, self.key_text(), self.value_text())?;
        for (name, value) in &self.headers {
            write!(f, " {name}:{:?}", text(value.as_deref()))?;
        }
        Ok(())
    }
}

fn text(bytes: Option<&[u8]>) -> String {
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
}

/// A record to write. Created from its value; everything else is optional.
///
/// ```
/// use millpond_chaos::Outgoing;
/// let record = Outgoing::value("1 espresso").key("card-7").header("n", "1").partition(0);
/// // This one comes late, and the next one deletes the card from a compacted topic.
/// let late = Outgoing::value("2 espressi").key("card-7").timestamp_ms(1_700_000_000_000);
/// let deleted = Outgoing::tombstone("card-7");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Outgoing {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<(String, Option<Vec<u8>>)>,
    pub(crate) partition: Option<i32>,
    pub(crate) timestamp_ms: Option<i64>,
}

impl Outgoing {
    /// Creates a record with a value and no key.
    pub fn value(value: impl Into<Vec<u8>>) -> Self {
        Outgoing { value: Some(value.into()), ..Outgoing::default() }
    }

    /// Creates a record without a value.
    pub fn tombstone(key: impl Into<Vec<u8>>) -> Self {
        Outgoing::default().key(key)
    }

    /// Sets the key. Unless a partition is set, the record goes to the one that the Java client would choose.
    pub fn key(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    /// Sets the partition, regardless of the key.
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp in milliseconds since the epoch. Default: the time of sending.
    pub fn timestamp_ms(mut self, timestamp: i64) -> Self {
        self.timestamp_ms = Some(timestamp);
        self
    }
}
