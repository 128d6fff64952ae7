//! The encoded output of one task, stored in a single buffer.

use std::collections::BTreeMap;

use crate::error::Result;

const ABSENT: u32 = u32::MAX;
/// Instead of a timestamp, for records without one.
const NO_TIME: u64 = u64::MAX;

/// Encoded records in the order in which a task wrote them.
///
/// ```
/// use millpond_connector::sink::Records;
/// let mut records = Records::new();
/// records.push(Some(b"ada"), Some(b"7"));
/// records.record().key("alan").value("9").header("unit", "clicks").end();
///
/// assert_eq!(records.len(), 2);
/// let keys: Vec<_> = records.iter().map(|record| record.key()).collect();
/// assert_eq!(keys, [Some(&b"ada"[..]), Some(&b"alan"[..])]);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Records {
    arena: Vec<u8>,
    entries: Vec<Entry>,
    headers: Vec<Header>,
    /// The timestamps of the first records; empty unless one is set.
    timestamps: Vec<u64>,
    /// The timestamp of records that set none.
    stamp_ms: Option<u64>,
    /// The notes of the first records, and where each ends.
    notes: (Vec<u8>, Vec<usize>),
    /// The topics and partitions of the first records; empty unless one is set.
    routes: Vec<(Span, Option<u32>)>,
    pub(super) has_tombstones: bool,
    /// No sink gets them.
    is_dropped: bool,
    /// The record that is being encoded removes its key from a table.
    pub is_removal: bool,
    /// The values before encoding, recorded only in tests.
    pub values: Vec<serde_json::Value>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    key: Span,
    value: Span,
    headers: (u32, u32),
    /// Its position, by which the timestamp is found.
    number: u32,
}

#[derive(Clone, Copy, Debug)]
struct Header {
    name: Span,
    value: Span,
}

/// A range of the buffer. A length of `ABSENT` means that there is no value.
#[derive(Clone, Copy, Debug)]
struct Span {
    start: usize,
    len: u32,
}

impl Span {
    const NONE: Span = Span { start: 0, len: ABSENT };

    fn of<'a>(&self, arena: &'a [u8]) -> Option<&'a [u8]> {
        (self.len != ABSENT).then(|| &arena[self.start..self.start + self.len as usize])
    }
}

/// A borrowed record.
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    records: &'a Records,
    entry: &'a Entry,
}

impl<'a> RecordView<'a> {
    /// Returns the key, if there is one.
    pub fn key(&self) -> Option<&'a [u8]> {
        self.entry.key.of(&self.records.arena)
    }

    /// Returns the value, if there is one. For Kafka, a record without a value is a tombstone.
    pub fn value(&self) -> Option<&'a [u8]> {
        self.entry.value.of(&self.records.arena)
    }

    /// Returns the timestamp in milliseconds since the Unix epoch, if one is set.
    pub fn timestamp_ms(&self) -> Option<u64> {
        let time_ms = self.records.timestamps.get(self.entry.number as usize).copied();
        time_ms.filter(|time_ms| *time_ms != NO_TIME)
    }

    /// Returns the topic, if one is set.
    pub fn topic(&self) -> Option<&'a str> {
        std::str::from_utf8(self.records.routes.get(self.entry.number as usize)?.0.of(&self.records.arena)?).ok()
    }

    /// Returns the partition, if one is set.
    pub fn partition(&self) -> Option<u32> {
        self.records.routes.get(self.entry.number as usize)?.1
    }

    /// Returns the headers in order.
    pub fn headers(&self) -> impl ExactSizeIterator<Item = (&'a str, Option<&'a [u8]>)> + use<'a> {
        let (from, to) = self.entry.headers;
        let records = self.records;
        records.headers[from as usize..to as usize].iter().map(|header| {
            let name = header.name.of(&records.arena).unwrap_or_default();
            (std::str::from_utf8(name).unwrap_or_default(), header.value.of(&records.arena))
        })
    }

    /// Returns what [`Records::push_noted`] has added; empty for other records.
    pub fn note(&self) -> &'a [u8] {
        let ((notes, ends), number) = (&self.records.notes, self.entry.number as usize);
        ends.get(number).map_or(&[], |end| &notes[ends[..number].last().copied().unwrap_or(0)..*end])
    }
}

impl Records {
    /// Returns the records as JSON, before encoding. Filled only when a test replaces the sinks.
    pub fn values(&self) -> &[serde_json::Value] {
        &self.values
    }

    /// Creates an empty buffer.
    pub fn new() -> Self {
        Records::default()
    }

    /// Creates the buffer of a task. Its output is not written if the sink has committed it, or in a test.
    pub fn for_sink(has_tombstones: bool, is_written: bool) -> Self {
        Records { has_tombstones, is_dropped: !is_written, ..Records::default() }
    }

    /// Passes the key of the last record with `true`, and its value, unless they will not be written.
    pub fn complete_last(&mut self, complete: impl Fn(bool, &mut [u8]) -> Result<()>) -> Result<()> {
        let last = self.entries.last().filter(|_| !self.is_dropped);
        let parts = last.into_iter().flat_map(|last| [(true, last.key), (false, last.value)]);
        let mut parts = parts.filter(|(_, span)| span.len != ABSENT);
        parts.try_for_each(|(is_key, span)| complete(is_key, &mut self.arena[span.start..][..span.len as usize]))
    }

    /// Passes the records of each topic to a sink, in their order. `bytes` stays that of all records.
    pub fn for_each_topic(mut self, default: &str, mut write: impl FnMut(&str, &Records) -> Result<()>) -> Result<()> {
        if self.routes.is_empty() {
            return write(default, &self);
        }
        let mut parts = BTreeMap::<&str, Vec<Entry>>::new();
        self.iter().for_each(|record| parts.entry(record.topic().unwrap_or(default)).or_default().push(*record.entry));
        for (topic, entries) in Vec::from_iter(parts.into_iter().map(|(topic, entries)| (topic.to_owned(), entries))) {
            self.entries = entries;
            write(&topic, &self)?;
        }
        Ok(())
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the total length of keys, values and headers.
    pub fn bytes(&self) -> usize {
        self.arena.len()
    }

    /// Replaces those bytes, so that the engine can keep them on disk for a while.
    pub fn swap_bytes(&mut self, bytes: Vec<u8>) -> Vec<u8> {
        std::mem::replace(&mut self.arena, bytes)
    }

    /// Iterates over the records in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = RecordView<'_>> {
        self.entries.iter().map(|entry| RecordView { records: self, entry })
    }

    /// Keeps the records for which `keeps` returns true. It is called once for each, in order.
    pub fn retain(&mut self, mut keeps: impl FnMut() -> bool) {
        self.entries.retain(|_| keeps());
    }

    /// Appends a record without headers.
    pub fn push(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        let mut writer = self.record();
        if let Some(key) = key {
            writer = writer.key(key);
        }
        if let Some(value) = value {
            writer = writer.value(value);
        }
        writer.end();
    }

    /// Appends a record with a note from an encoder to its sink. The note is no output.
    pub fn push_noted(&mut self, key: Option<&[u8]>, value: &[u8], note: &[&[u8]]) {
        self.note_next(note);
        self.push(key, Some(value));
    }

    /// Sets the note of the next record.
    pub(super) fn note_next(&mut self, note: &[&[u8]]) {
        let (notes, ends) = &mut self.notes;
        ends.resize(self.entries.len(), notes.len());
        note.iter().for_each(|part| notes.extend_from_slice(part));
        ends.push(notes.len());
    }

    /// Sets the timestamp of the next records that set none.
    pub fn stamp(&mut self, time_ms: Option<u64>) {
        self.stamp_ms = time_ms;
    }

    /// Starts a record. [`RecordWriter::end`] appends it.
    pub fn record(&mut self) -> RecordWriter<'_> {
        // Of a record that was begun and not appended.
        self.timestamps.truncate(self.entries.len());
        self.routes.truncate(self.entries.len());
        let first_header = self.headers.len() as u32;
        RecordWriter {
            entry: Entry {
                key: Span::NONE,
                value: Span::NONE,
                headers: (first_header, first_header),
                number: self.entries.len() as u32,
            },
            records: self,
        }
    }

    fn append(&mut self, bytes: &[u8]) -> Span {
        assert!(
            bytes.len() < ABSENT as usize,
            "a key, value or header has {} bytes, but the limit is 4 GiB",
            bytes.len()
        );
        let start = self.arena.len();
        self.arena.extend_from_slice(bytes);
        Span { start, len: bytes.len() as u32 }
    }
}

/// Builds one record in [`Records`].
#[derive(Debug)]
#[must_use = "call `end` to append the record"]
pub struct RecordWriter<'a> {
    records: &'a mut Records,
    entry: Entry,
}

impl RecordWriter<'_> {
    /// Sets the key.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.entry.key = self.records.append(key.as_ref());
        self
    }

    /// Sets the value. For Kafka, a record without a value is a tombstone.
    pub fn value(mut self, value: impl AsRef<[u8]>) -> Self {
        self.entry.value = self.records.append(value.as_ref());
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let header = Header { name: self.records.append(name.as_bytes()), value: self.records.append(value.as_ref()) };
        self.records.headers.push(header);
        self.entry.headers.1 += 1;
        self
    }

    /// Adds a header without a value.
    ///
    /// ```
    /// use millpond_connector::sink::Records;
    /// let mut records = Records::new();
    /// assert!(records.is_empty() && records.values().is_empty());
    /// records.record().value("a coffee").header("till", "7").null_header("checked").end();
    /// let headers: Vec<_> = records.iter().flat_map(|record| record.headers()).collect();
    /// assert_eq!(headers, [("till", Some(&b"7"[..])), ("checked", None)]);
    /// println!("{} bytes", records.bytes());
    /// ```
    pub fn null_header(mut self, name: &str) -> Self {
        let header = Header { name: self.records.append(name.as_bytes()), value: Span::NONE };
        self.records.headers.push(header);
        self.entry.headers.1 += 1;
        self
    }

    /// Adds several headers, with or without values.
    pub fn headers<'h>(self, headers: impl IntoIterator<Item = (&'h str, Option<&'h [u8]>)>) -> Self {
        headers.into_iter().fold(self, |record, (name, value)| match value {
            Some(value) => record.header(name, value),
            None => record.null_header(name),
        })
    }

    /// The same as [`header`](Self::header).
    pub fn header_unchecked(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.header(name, value)
    }

    /// Chooses one of the topics of a Kafka sink. Other sinks ignore it.
    ///
    /// ```
    /// let mut records = millpond_connector::sink::Records::new();
    /// records.record().value("a coffee").topic("drinks").partition(2).header_unchecked("span", "1").end();
    /// assert!(records.iter().all(|record| record.topic() == Some("drinks") && record.partition() == Some(2)));
    /// ```
    pub fn topic(mut self, topic: &str) -> Self {
        self.route().0 = self.records.append(topic.as_bytes());
        self
    }

    /// Chooses the partition in a Kafka topic. Other sinks ignore it.
    pub fn partition(mut self, partition: u32) -> Self {
        self.route().1 = Some(partition);
        self
    }

    fn route(&mut self) -> &mut (Span, Option<u32>) {
        let number = self.entry.number as usize;
        self.records.routes.resize(number + 1, (Span::NONE, None));
        &mut self.records.routes[number]
    }

    /// Sets the timestamp: a batch time, or milliseconds since the Unix epoch. Kafka stores it with the record; without one, it
    /// takes the time of the write. Files and Postgres ignore it.
    ///
    /// ```
    /// use millpond_connector::sink::Records;
    /// let mut records = Records::new();
    /// records.record().value("a coffee").timestamp_ms(1_715_000_414_000_u64).end();
    /// records.record().value("a tea").end();
    /// let times: Vec<_> = records.iter().map(|record| record.timestamp_ms()).collect();
    /// assert_eq!(times, [Some(1_715_000_414_000), None]);
    /// ```
    pub fn timestamp_ms(self, time_ms: impl Into<u64>) -> Self {
        let number = self.entry.number as usize;
        self.records.timestamps.resize(number, NO_TIME);
        self.records.timestamps.push(time_ms.into());
        self
    }

    /// Appends the record.
    pub fn end(mut self) {
        if let Some(time_ms) = self.records.stamp_ms
            && self.records.timestamps.len() <= self.entry.number as usize
        {
            self = self.timestamp_ms(time_ms);
        }
        self.records.entries.push(self.entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_come_back_as_written() {
        let mut records = Records::new();
        records.push(None, Some(b"v"));
        records.record().key("k").value("w").header("batch", "12").null_header("n").end();
        records.push(Some(b""), None);
        let seen: Vec<_> = records.iter().map(|r| (r.key(), r.value(), r.headers().count())).collect();
        assert_eq!(
            seen,
            [(None, Some(&b"v"[..]), 0), (Some(&b"k"[..]), Some(&b"w"[..]), 2), (Some(&b""[..]), None, 0)]
        );
        let headers: Vec<_> = records.iter().nth(1).map(|r| r.headers().collect()).unwrap_or_default();
        assert_eq!(headers, [("batch", Some(&b"12"[..])), ("n", None)]);
    }
}
