//! Fetched records of one partition, packed closely.
//!
//! librdkafka takes 320 bytes for each message, in an allocation of its own. Records that wait for their batch in that form would
//! fill the memory for input, and each would have to be loaded into the processor's cache twice more, to decode and to free it.

use std::ops::Range;
use std::sync::Arc;

/// The length that stands for a missing key or value.
const NULL: u32 = u32::MAX;

/// The records of one fetch.
pub(crate) struct Chunk {
    entries: Vec<Entry>,
    /// For each record its key, its value and its headers. Names and values of headers follow their lengths.
    content: Vec<u8>,
}

struct Entry {
    offset: i64,
    /// Negative if there is none.
    timestamp_ms: i64,
    /// Where the record begins in the content.
    start: usize,
    key_bytes: u32,
    value_bytes: u32,
}

impl Chunk {
    /// Returns an empty chunk with room for records whose keys and values have `bytes` together.
    pub(crate) fn with_capacity(records: usize, bytes: usize) -> Self {
        Chunk { entries: Vec::with_capacity(records), content: Vec::with_capacity(bytes) }
    }

    #[inline]
    pub(crate) fn push(&mut self, offset: i64, timestamp_ms: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        let start = self.content.len();
        self.entries.push(Entry { offset, timestamp_ms, start, key_bytes: length(key), value_bytes: length(value) });
        self.content.extend_from_slice(key.unwrap_or_default());
        self.content.extend_from_slice(value.unwrap_or_default());
    }

    /// Adds a header to the last record.
    pub(crate) fn push_header(&mut self, name: &[u8], value: Option<&[u8]>) {
        for bytes in [Some(name), value] {
            self.content.extend_from_slice(&length(bytes).to_ne_bytes());
            self.content.extend_from_slice(bytes.unwrap_or_default());
        }
    }

    #[inline]
    fn start_of(&self, index: usize) -> usize {
        self.entries.get(index).map_or(self.content.len(), |entry| entry.start)
    }

    #[inline]
    fn message(&self, index: usize) -> MessageView<'_> {
        let entry = &self.entries[index];
        let mut rest = &self.content[entry.start..self.start_of(index + 1)];
        let (key, value) = (take(&mut rest, entry.key_bytes), take(&mut rest, entry.value_bytes));
        MessageView { entry, key, value, headers: rest }
    }
}

/// Kafka's protocol limits every length to `i32::MAX`.
#[inline]
fn length(bytes: Option<&[u8]>) -> u32 {
    bytes.map_or(NULL, |bytes| bytes.len() as u32)
}

#[inline]
fn take<'a>(rest: &mut &'a [u8], length: u32) -> Option<&'a [u8]> {
    if length == NULL { None } else { rest.split_off(..length as usize) }
}

/// Messages of one partition, in order and without missing deliveries. Splitting and appending copy no records.
#[derive(Default)]
pub(crate) struct Messages {
    /// None of the ranges is empty.
    parts: Vec<(Arc<Chunk>, Range<usize>)>,
}

impl From<Chunk> for Messages {
    fn from(mut chunk: Chunk) -> Self {
        chunk.content.shrink_to_fit();
        let all = 0..chunk.entries.len();
        Messages { parts: if all.is_empty() { Vec::new() } else { vec![(Arc::new(chunk), all)] } }
    }
}

impl Messages {
    pub(crate) fn len(&self) -> usize {
        self.parts.iter().map(|(_, range)| range.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Approximate memory usage in bytes, before the records are decoded.
    pub(crate) fn packed_bytes(&self) -> u64 {
        let of_part = |(chunk, range): &(Arc<Chunk>, Range<usize>)| {
            chunk.start_of(range.end) - chunk.start_of(range.start) + range.len() * size_of::<Entry>()
        };
        self.parts.iter().map(of_part).sum::<usize>() as u64
    }

    pub(crate) fn first_offset(&self) -> Option<i64> {
        self.parts.first().map(|(chunk, range)| chunk.entries[range.start].offset)
    }

    pub(crate) fn last_offset(&self) -> Option<i64> {
        self.parts.last().map(|(chunk, range)| chunk.entries[range.end - 1].offset)
    }

    /// Returns the timestamp of a message, if it has one.
    pub(crate) fn timestamp_ms(&self, index: usize) -> Option<i64> {
        let (part, index) = self.find(index)?;
        self.parts[part].0.message(index).timestamp_ms()
    }

    /// Returns the number of messages before an offset.
    pub(crate) fn count_before(&self, offset: i64) -> usize {
        let entries = self.parts.iter().map(|(chunk, range)| &chunk.entries[range.clone()]);
        entries.map(|entries| entries.partition_point(|entry| entry.offset < offset)).sum()
    }

    /// Keeps the first `count` messages and returns the rest.
    pub(crate) fn split_off(&mut self, count: usize) -> Messages {
        let Some((part, index)) = self.find(count) else { return Messages::default() };
        let mut parts = self.parts.split_off(part);
        let (chunk, range) = &mut parts[0];
        if range.start < index {
            self.parts.push((Arc::clone(chunk), range.start..index));
            range.start = index;
        }
        Messages { parts }
    }

    /// Appends the messages that follow these.
    pub(crate) fn append(&mut self, mut next: Messages) {
        self.parts.append(&mut next.parts);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = MessageView<'_>> {
        self.parts.iter().flat_map(|(chunk, range)| range.clone().map(|index| chunk.message(index)))
    }

    /// Returns the part that has a message, and its index in that chunk.
    fn find(&self, mut index: usize) -> Option<(usize, usize)> {
        for (part, (_, range)) in self.parts.iter().enumerate() {
            if index < range.len() {
                return Some((part, range.start + index));
            }
            index -= range.len();
        }
        None
    }
}

/// A borrowed message.
#[derive(Clone, Copy)]
pub(crate) struct MessageView<'a> {
    entry: &'a Entry,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: &'a [u8],
}

impl<'a> MessageView<'a> {
    #[inline]
    pub(crate) fn offset(self) -> i64 {
        self.entry.offset
    }

    #[inline]
    pub(crate) fn key(self) -> Option<&'a [u8]> {
        self.key
    }

    #[inline]
    pub(crate) fn value(self) -> Option<&'a [u8]> {
        self.value
    }

    /// Returns the size of key, value and headers.
    #[inline]
    pub(crate) fn content_bytes(self) -> u64 {
        (self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + self.headers.len()) as u64
    }

    /// Returns milliseconds since the epoch, if the message has a timestamp.
    pub(crate) fn timestamp_ms(self) -> Option<i64> {
        Some(self.entry.timestamp_ms).filter(|time| *time >= 0)
    }

    /// Returns the headers in order.
    pub(crate) fn headers(self) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> {
        let mut rest = self.headers;
        let mut field = move || {
            let (length, after) = rest.split_first_chunk()?;
            rest = after;
            Some(take(&mut rest, u32::from_ne_bytes(*length)))
        };
        // The protocol requires UTF-8 names. No program could look up any other name.
        std::iter::from_fn(move || Some((str::from_utf8(field()??).unwrap_or("?"), field()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a message for each offset, with a value of as many bytes.
    fn messages(offsets: Range<i64>) -> Messages {
        let mut chunk = Chunk::with_capacity(0, 0);
        offsets.for_each(|offset| chunk.push(offset, 10 * offset, None, Some(&vec![7; offset as usize])));
        chunk.into()
    }

    #[test]
    fn missing_and_empty_fields_stay_apart() {
        let fields = [None, Some(&b""[..]), Some(b"text")];
        let mut chunk = Chunk::with_capacity(0, 0);
        for (key, value) in fields.iter().flat_map(|key| fields.map(|value| (*key, value))) {
            chunk.push(0, -1, key, value);
            chunk.push_header(b"key", key);
            chunk.push_header(b"", value);
        }
        chunk.push(1, 0, None, None);
        let all = Messages::from(chunk);
        for (number, message) in all.iter().take(9).enumerate() {
            let (key, value) = (fields[number / 3], fields[number % 3]);
            assert_eq!((message.key(), message.value(), message.timestamp_ms()), (key, value, None));
            assert_eq!(message.headers().collect::<Vec<_>>(), [("key", key), ("", value)]);
        }
        let last = all.iter().nth(9).expect("ten messages");
        assert_eq!((last.headers().count(), last.timestamp_ms()), (0, Some(0)));
    }

    #[test]
    fn messages_can_be_split_anywhere() {
        for count in 0..=7 {
            let mut front = messages(0..3);
            [messages(3..3), messages(3..4), messages(4..7)].into_iter().for_each(|next| front.append(next));
            assert_eq!(front.count_before(count), count as usize);
            let back = front.split_off(count as usize);
            for (part, offsets) in [(front, 0..count), (back, count..7)] {
                let (first, last) = (offsets.clone().next(), offsets.clone().next_back());
                assert!(part.iter().map(MessageView::offset).eq(offsets.clone()));
                assert_eq!((part.first_offset(), part.last_offset(), part.is_empty()), (first, last, first.is_none()));
                assert_eq!(part.timestamp_ms(part.len().saturating_sub(1)), last.map(|last| 10 * last));
                assert_eq!(part.packed_bytes(), offsets.map(|offset| 32 + offset as u64).sum::<u64>());
            }
        }
    }
}
