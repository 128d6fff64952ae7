//! Binary format of a raw record in a block (crates/engine/FORMAT.md, "Plans and positions of sources").
//!
//! Layout: one byte that says which parts follow, then these parts in the order of their bits. The value takes the rest
//! of the record.

use crate::bytes::Reader;
use crate::error::Result;
use crate::source::{OwnedRecord, RecordDetails};

const TOPIC: u8 = 1;
const PLACE: u8 = 2;
const TIMESTAMP: u8 = 4;
const KEY: u8 = 8;
const HEADERS: u8 = 16;
const VALUE: u8 = 32;
const KNOWN: u8 = 63;

type Header<'a> = (&'a str, Option<&'a [u8]>);

/// Returns the parts that a record has.
fn parts(record: &OwnedRecord) -> u8 {
    let part = |bit, present| if present { bit } else { 0 };
    part(TOPIC, !record.topic.is_empty())
        | part(PLACE, (record.partition, record.offset) != (0, 0))
        | part(TIMESTAMP, record.timestamp_ms.is_some())
        | part(KEY, record.key.is_some())
        | part(HEADERS, !record.headers.is_empty())
        | part(VALUE, record.value.is_some())
}

/// Returns the length of an encoded record.
pub(crate) fn encoded_len(record: &OwnedRecord) -> usize {
    let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, |bytes| 4 + bytes.len());
    let headers = record.headers.iter().map(|(name, value)| 4 + name.len() + 1 + length(value));
    let part = |bit, bytes| if parts(record) & bit == 0 { 0 } else { bytes };
    1 + part(TOPIC, 4 + record.topic.len())
        + part(PLACE, 12)
        + part(TIMESTAMP, 8)
        + length(&record.key)
        + part(HEADERS, 4 + headers.sum::<usize>())
        + record.value.as_ref().map_or(0, Vec::len)
}

/// Appends an encoded record. The limit on the size of a group keeps all lengths below 4 GiB.
pub(crate) fn append(record: &OwnedRecord, out: &mut Vec<u8>) {
    fn bytes(bytes: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(bytes);
    }
    let parts = parts(record);
    out.push(parts);
    if parts & TOPIC != 0 {
        bytes(record.topic.as_bytes(), out);
    }
    if parts & PLACE != 0 {
        out.extend_from_slice(&record.partition.to_le_bytes());
        out.extend_from_slice(&record.offset.to_le_bytes());
    }
    if let Some(timestamp_ms) = record.timestamp_ms {
        out.extend_from_slice(&timestamp_ms.to_le_bytes());
    }
    if let Some(key) = &record.key {
        bytes(key, out);
    }
    if parts & HEADERS != 0 {
        out.extend_from_slice(&(record.headers.len() as u32).to_le_bytes());
        for (name, value) in &record.headers {
            bytes(name.as_bytes(), out);
            out.push(value.is_some().into());
            if let Some(value) = value {
                bytes(value, out);
            }
        }
    }
    if let Some(value) = &record.value {
        out.extend_from_slice(value);
    }
}

/// Appends an encoded record that has only a value.
pub(crate) fn append_value(value: &[u8], out: &mut Vec<u8>) {
    out.push(VALUE);
    out.extend_from_slice(value);
}

/// A record in a block, without its headers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stored<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
}

impl<'a> Stored<'a> {
    /// Decodes a record. `headers` is a buffer that is reused for all records of a block.
    pub(crate) fn decode(record: &'a [u8], headers: &mut Vec<Header<'a>>) -> Result<Self> {
        let mut bytes = Reader::new("a received record in the log", record);
        let parts = bytes.u8()?;
        if parts & !KNOWN != 0 {
            return Err(bytes.unknown("parts", parts & !KNOWN));
        }
        let mut stored = Stored::default();
        headers.clear();
        if parts & TOPIC != 0 {
            stored.topic = bytes.str()?;
        }
        if parts & PLACE != 0 {
            (stored.partition, stored.offset) =
                (i32::from_le_bytes(bytes.fixed()?), i64::from_le_bytes(bytes.fixed()?));
        }
        if parts & TIMESTAMP != 0 {
            stored.timestamp_ms = Some(i64::from_le_bytes(bytes.fixed()?));
        }
        if parts & KEY != 0 {
            stored.key = Some(bytes.bytes()?);
        }
        if parts & HEADERS != 0 {
            for _ in 0..bytes.u32()? {
                let name = bytes.str()?;
                let value = match bytes.u8()? {
                    0 => None,
                    _ => Some(bytes.bytes()?),
                };
                headers.push((name, value));
            }
        }
        if parts & VALUE != 0 {
            stored.value = Some(bytes.rest());
        }
        bytes.end()?;
        Ok(stored)
    }
}

/// The timestamp and the headers of a record in a block.
pub(crate) struct Details<'a> {
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) headers: &'a [Header<'a>],
}

impl RecordDetails for Details<'_> {
    fn timestamp_ms(&self) -> Option<i64> {
        self.timestamp_ms
    }

    fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
        self.headers.get(index).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole() -> OwnedRecord {
        OwnedRecord {
            topic: "t".into(),
            partition: 3,
            offset: 9,
            timestamp_ms: Some(-5),
            key: Some(b"k".to_vec()),
            value: Some(b"v".to_vec()),
            headers: vec![("a".into(), Some(b"1".to_vec())), ("b".into(), None)],
        }
    }

    #[test]
    fn the_length_is_known_before_a_record_is_encoded() {
        let none = OwnedRecord::default();
        let empty = OwnedRecord { key: Some(Vec::new()), value: Some(Vec::new()), ..whole() };
        for record in [whole(), none, empty, OwnedRecord { offset: -1, ..OwnedRecord::default() }] {
            let mut bytes = Vec::new();
            append(&record, &mut bytes);
            assert_eq!(bytes.len(), encoded_len(&record), "{record:?}");
        }
    }
}
