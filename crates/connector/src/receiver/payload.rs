//! Binary format of a block's records. They are decoded when the batch is computed, so a replay uses the same path as
//! the first run.
//!
//! Layout (crates/engine/FORMAT.md, "Plans and positions of sources"): version, codec, the shape of values, then for each record its length and its
//! bytes. The length takes four bytes; its highest bit marks a record that was truncated because it was too long.

use super::ids;
use super::records::{Details, Stored};
use crate::codec::{Shape, Shaped, is_named};
use crate::error::{Error, ErrorKind, Result};
use crate::source::{BlockId, Chunks, Decode, MalformedRecord, OwnedRecord, RecordId, RecordRef};

/// The version of new blocks. The positions of a block of version 1 have another format.
const VERSION: u8 = 2;
const HEADER: usize = 2;
/// In the place of the codec: the only record has ids, and then the block that they belong to.
const WITH_IDS: u8 = 6;
/// The header with the shape of a value in the topic of a relay.
pub(crate) const SHAPE_HEADER: &str = "shape";
/// Marks a truncated record.
const CUT: u32 = 1 << 31;

/// How the records of a block are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Codec {
    /// Values of a serde type without their shape. Written only together with [`SHAPE_HEADER`].
    Values = 1,
    /// Lines of text. No longer written.
    Lines = 2,
    /// Records as received, with key, headers, timestamp and topic.
    Records = 3,
    /// The text of a shape in the place of the first record, and then values of that shape.
    ShapeAndValues = 4,
    /// One value with its shape, in the topic of a relay.
    ShapedValue = 5,
}

/// What a source writes into its blocks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Layout {
    Values(&'static Shape),
    Records,
}

impl Layout {
    /// Returns the first bytes of a block.
    pub(crate) fn header(self) -> Vec<u8> {
        let Layout::Values(shape) = self else { return vec![VERSION, Codec::Records as u8] };
        let text = shape.text().as_bytes();
        [&[VERSION, Codec::ShapeAndValues as u8][..], &(text.len() as u32).to_le_bytes(), text].concat()
    }

    /// Returns the size of the shape in a block. It does not count against the limit of a block.
    pub(crate) fn shape_bytes(self) -> usize {
        let Layout::Values(shape) = self else { return 0 };
        4 + shape.text().len()
    }

    /// Divides a block that this process has built into blocks of one record each. With `has_header`, the relay adds their shape.
    pub(crate) fn split(self, payload: &[u8], ids: &[u8], has_header: bool) -> Result<Vec<Vec<u8>>> {
        let block = |record: &[u8]| {
            let Layout::Values(shape) = self else { return Ok([&payload[..HEADER], record].concat()) };
            if has_header && !is_named(&record[4..]) {
                return Ok([&[VERSION, Codec::Values as u8], record].concat());
            }
            let mut block = vec![VERSION, Codec::ShapedValue as u8];
            append(false, &mut block, |out| Shaped::write(None, shape, &record[4..], out)).map(|()| block)
        };
        let mut blocks = each_record(&payload[HEADER + self.shape_bytes()..]).map(block).collect::<Result<Vec<_>>>()?;
        for (index, RecordId { id, received_ms, .. }) in ids::decode(ids)? {
            let (block, mut own) = (&mut blocks[index as usize], Vec::new());
            ids::append(&mut own, 0, &id, received_ms);
            *block = with_ids(&own, std::mem::take(block));
        }
        Ok(blocks)
    }
}

/// Puts encoded ids before a block, if there are any.
pub(crate) fn with_ids(ids: &[u8], block: Vec<u8>) -> Vec<u8> {
    if ids.is_empty() {
        return block;
    }
    let [whole, of_ids] = [4 + ids.len() + block.len(), ids.len()].map(|bytes| (bytes as u32).to_le_bytes());
    [&[VERSION, WITH_IDS][..], &whole, &of_ids, ids, &block].concat()
}

/// A block to decode.
pub(crate) struct Payload<'a> {
    source: &'a str,
    block: BlockId,
    codec: Codec,
    /// The text of the shape of its values; empty if none is recorded.
    pub(crate) shape: &'a str,
    records: &'a [u8],
    ids: &'a [u8],
    /// Ascending indexes of the records that are not decoded.
    pub(crate) repeated: Vec<u64>,
    /// The record of a relay whose value it is.
    relayed: Option<&'a OwnedRecord>,
}

/// Returns the version of a block.
pub(crate) fn version(source: &str, payload: &[u8]) -> Result<u8> {
    match payload.first() {
        Some(version @ 1..=VERSION) => Ok(*version),
        Some(version) => Err(unknown(source, "version", *version)),
        None => Err(broken(source, "it is cut")),
    }
}

impl<'a> Payload<'a> {
    pub(crate) fn open(source: &'a str, block: BlockId, payload: &'a [u8]) -> Result<Self> {
        let (ids, payload) = match payload {
            [VERSION, WITH_IDS, rest @ ..] => {
                let parts = first_record(rest).and_then(|(whole, _)| first_record(&whole[4..]));
                parts.map(|(ids, block)| (&ids[4..], block)).ok_or_else(|| broken(source, "it is cut"))?
            }
            _ => (&[][..], payload),
        };
        version(source, payload)?;
        let codec = match payload.get(1) {
            Some(1) => Codec::Values,
            Some(2) => Codec::Lines,
            Some(3) => Codec::Records,
            Some(4) => Codec::ShapeAndValues,
            Some(5) => Codec::ShapedValue,
            Some(codec) => return Err(unknown(source, "codec", *codec)),
            None => return Err(broken(source, "it is cut")),
        };
        let records = &payload[HEADER..];
        let first = || {
            first_record(records).map(|(first, rest)| (&first[4..], rest)).ok_or_else(|| broken(source, "it is cut"))
        };
        let (shape, records) = match codec {
            Codec::ShapeAndValues => {
                (str::from_utf8(first()?.0).map_err(|_| broken(source, "its shape is no text"))?, first()?.1)
            }
            Codec::ShapedValue => (Shaped::open(first()?.0)?.shape, records),
            _ => ("", records),
        };
        Ok(Payload { source, block, codec, shape, records, ids, repeated: Vec::new(), relayed: None })
    }

    /// Returns the ids, each with the index of its record.
    pub(crate) fn ids(&self) -> Result<Vec<(u64, RecordId)>> {
        ids::decode(self.ids)
    }

    pub(crate) fn values(&self) -> Result<Vec<&'a [u8]>> {
        each_record(self.records).map(|record| self.value(&record[4..])).collect()
    }

    /// Takes a flag for each id from the front of `repeated`, and leaves out the records whose flag is set. If none is, they all stay.
    pub(crate) fn without(mut self, repeated: &mut &[bool]) -> Result<Self> {
        if repeated.contains(&true) {
            let indexes = ids::decode(self.ids)?.into_iter().map(|(index, _)| index);
            self.repeated = indexes.filter(|_| repeated.split_off_first() == Some(&true)).collect();
        }
        Ok(self)
    }

    /// Calls `read` with each value, and says where the first one is that fails.
    pub(crate) fn try_values(&self, read: &dyn Fn(&[u8]) -> Result<()>) -> Result<()> {
        each_record(self.records).zip(0..).try_for_each(|(record, index)| {
            read(self.value(&record[4..])?).map_err(|error| error.context(self.origin(&Stored::default(), index)))
        })
    }

    fn value(&self, record: &'a [u8]) -> Result<&'a [u8]> {
        Ok(if self.codec == Codec::ShapedValue { Shaped::open(record)?.value } else { record })
    }

    /// Opens a record of a relay; `None` if [`Layout::split`] has not made it. Every version has a header of two bytes and then a
    /// length, so a record in a newer format is an error, and is never skipped as that of another producer.
    pub(crate) fn relayed(record: &'a OwnedRecord) -> Result<Option<Self>> {
        let Some(value @ [1..=u8::MAX, 1..=u8::MAX, records @ ..]) = record.value.as_deref() else { return Ok(None) };
        let Some((_, [])) = first_record(records) else { return Ok(None) };
        let payload =
            Payload::open(&record.topic, BlockId([0; 16]), value).map_err(|error| error.context(origin_of(record)))?;
        let header = record.headers.iter().find(|(name, _)| name == SHAPE_HEADER);
        let shape = header.and_then(|(_, text)| str::from_utf8(text.as_deref()?).ok()).unwrap_or(payload.shape);
        Ok(Some(Payload { shape, relayed: Some(record), ..payload }))
    }

    /// Fails if the program reads records of another kind from this source than an earlier program stored.
    pub(crate) fn expect(&self, codecs: &[Codec]) -> Result<()> {
        if codecs.contains(&self.codec) {
            return Ok(());
        }
        let (stored, read) = match self.codec {
            Codec::Values | Codec::ShapeAndValues | Codec::ShapedValue => ("values of a type", "raw records"),
            Codec::Lines | Codec::Records => ("raw records", "values of a type"),
        };
        Err(broken(
            self.source,
            &format!(
                "it has {stored}, and the program now reads {read}. Start the former program once more and stop it \
                 gracefully"
            ),
        ))
    }

    /// Decodes all records.
    pub(crate) fn decode<D: Decode>(&self, decoder: &D, out: &mut Chunks<'_, D::Item>) -> Result<()> {
        let mut rest = self.records;
        let mut index = 0_u64;
        let mut headers = Vec::new();
        while !rest.is_empty() {
            let Some((length, behind)) = rest.split_first_chunk::<4>() else {
                return Err(broken(self.source, "it is cut"));
            };
            let length = u32::from_le_bytes(*length);
            let Some((bytes, behind)) = behind.split_at_checked((length & !CUT) as usize) else {
                return Err(broken(self.source, "it is cut"));
            };
            rest = behind;
            if self.repeated.binary_search(&index).is_ok() {
                index += 1;
                continue;
            }
            let stored = match self.codec {
                Codec::Records => Stored::decode(bytes, &mut headers)
                    .map_err(|error| error.context(format!("source `{}`, record {index} of a block", self.source)))?,
                _ => Stored { value: Some(self.value(bytes)?), ..Stored::default() },
            };
            if length & CUT == 0 {
                let details = Details { timestamp_ms: stored.timestamp_ms, headers: &headers };
                let record = RecordRef::new(stored.topic, stored.partition, stored.offset, stored.value)
                    .with_key(stored.key)
                    .with_details(&details);
                out.decode(decoder, &record, || self.origin(&stored, index))?;
            } else {
                out.reject(|| MalformedRecord {
                    origin: self.origin(&stored, index),
                    reason: "the record is longer than the limit".into(),
                    key: stored.key.map(<[u8]>::to_vec),
                    value: stored.value.map(<[u8]>::to_vec),
                    headers: Vec::new(),
                })?;
            }
            index += 1;
        }
        Ok(())
    }

    /// Says where a record was received, and where it is in the log.
    fn origin(&self, record: &Stored<'_>, index: u64) -> String {
        if let Some(relayed) = self.relayed {
            return origin_of(relayed);
        }
        let mut origin = format!("source `{}`", self.source);
        if !record.topic.is_empty() {
            origin += &format!(", topic {}", record.topic);
        }
        if (record.partition, record.offset) != (0, 0) {
            origin += &format!(", partition {}, offset {}", record.partition, record.offset);
        }
        origin + &format!(", block {:x}, record {index}", u128::from_be_bytes(self.block.0))
    }
}

/// Says where a record of a relay is.
pub(crate) fn origin_of(record: &OwnedRecord) -> String {
    format!("topic {}, partition {}, offset {}", record.topic, record.partition, record.offset)
}

/// Returns the first record with its length, and the others.
fn first_record(records: &[u8]) -> Option<(&[u8], &[u8])> {
    records.split_at_checked(4 + (u32::from_le_bytes(*records.first_chunk()?) & !CUT) as usize)
}

/// Returns each whole record, with its length.
fn each_record(records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(first_record(records), |(_, rest)| first_record(rest)).map(|(record, _)| record)
}

/// Appends a record that `encode` writes. Leaves `out` as it was after an error.
pub(crate) fn append(cut: bool, out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<()> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    let encoded = encode(out).and_then(|()| match u32::try_from(out.len() - start - 4) {
        Ok(length) if length < CUT => Ok(length),
        _ => {
            let bytes = out.len() - start;
            Err(Error::new(ErrorKind::Program, format!("a record of {bytes} bytes: the limit is 2 GiB")))
        }
    });
    match encoded {
        Ok(length) => {
            let length = length | if cut { CUT } else { 0 };
            out[start..start + 4].copy_from_slice(&length.to_le_bytes());
            Ok(())
        }
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}

fn unknown(source: &str, field: &str, value: u8) -> Error {
    match value {
        0 => broken(source, &format!("it has {field} 0")),
        _ => Error::newer_format(format_args!("a block of source `{source}`"), format_args!("{field} {value}")),
    }
}

fn broken(source: &str, why: &str) -> Error {
    Error::new(ErrorKind::Restore, format!("a block of source `{source}` in the log cannot be read: {why}"))
}
