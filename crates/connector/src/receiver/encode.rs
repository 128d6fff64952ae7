//! Copies records into blocks.

use std::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::payload::{Layout, append};
use super::records;
use crate::codec::{Codec, Shape};
use crate::error::Result;
use crate::source::OwnedRecord;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Records that are ready to be copied into a block. The intake is locked meanwhile, so no code of the program runs.
pub(crate) trait Content {
    /// Returns the number of bytes that the records need in a block.
    fn bytes(&self) -> usize;

    fn copy_to(&self, block: &mut Vec<u8>);
}

/// Records that are encoded already.
impl Content for Vec<u8> {
    fn bytes(&self) -> usize {
        self.len()
    }

    fn copy_to(&self, block: &mut Vec<u8>) {
        block.extend_from_slice(self);
    }
}

/// Raw records, copied directly from where the receiver has them.
struct RawRecords<'a, T> {
    records: &'a [T],
    as_record: fn(&T) -> &OwnedRecord,
}

impl<T> Content for RawRecords<'_, T> {
    fn bytes(&self) -> usize {
        self.records.iter().map(|record| 4 + records::encoded_len((self.as_record)(record))).sum()
    }

    fn copy_to(&self, block: &mut Vec<u8>) {
        for record in self.records {
            copy(false, block, |out| records::append((self.as_record)(record), out));
        }
    }
}

/// Raw records that have only a value. The flag says that the value was truncated.
pub(crate) struct RawValues<'a>(pub(crate) Vec<(&'a [u8], bool)>);

impl Content for RawValues<'_> {
    fn bytes(&self) -> usize {
        self.0.iter().map(|(value, _)| 5 + value.len()).sum()
    }

    fn copy_to(&self, block: &mut Vec<u8>) {
        for (value, cut) in &self.0 {
            copy(*cut, block, |out| records::append_value(value, out));
        }
    }
}

/// Appends a raw record. Its length was checked: the intake refuses content above a limit of at most 8 MiB.
fn copy(cut: bool, block: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let copied = append(cut, block, |out| {
        encode(out);
        Ok(())
    });
    debug_assert!(copied.is_ok(), "{copied:?}");
}

/// Encodes the records of a source.
pub(crate) struct Encoder<T>(Encode<T>);

enum Encode<T> {
    /// Runs code of the program.
    Value(Codec<T>, fn(&Codec<T>, &T, &mut Vec<u8>) -> Result<()>, &'static Shape),
    Record(fn(&T) -> &OwnedRecord),
}

impl<T> Clone for Encoder<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Encoder<T> {}

impl<T> Clone for Encode<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Encode<T> {}

impl<T: Serialize + DeserializeOwned> Encoder<T> {
    /// Values of any serde type, encoded like keyed state. Each is decoded before it is acknowledged.
    pub(crate) fn values() -> Self {
        Encoder(Encode::Value(Codec::new(), Codec::encode_checked, Shape::of::<T>()))
    }
}

impl Encoder<OwnedRecord> {
    /// Records as received.
    pub(crate) fn records() -> Self {
        Encoder(Encode::Record(|record| record))
    }
}

impl<T> Encoder<T> {
    pub(crate) fn layout(&self) -> Layout {
        match self.0 {
            Encode::Value(.., shape) => Layout::Values(shape),
            Encode::Record(_) => Layout::Records,
        }
    }

    /// Appends one encoded record.
    pub(crate) fn append(&self, record: &T, out: &mut Vec<u8>) -> Result<()> {
        match self.0 {
            Encode::Value(codec, encode, _) => append(false, out, |out| encode(&codec, record, out)),
            Encode::Record(as_record) => append(false, out, |out| {
                records::append(as_record(record), out);
                Ok(())
            }),
        }
    }

    /// Calls `store` with the records. Values are encoded into a buffer first, raw records are copied only once.
    pub(crate) fn with_content<R>(&self, records: &[T], store: impl FnOnce(&dyn Content) -> Result<R>) -> Result<R> {
        match self.0 {
            Encode::Value(..) => with_scratch(|bytes| {
                records.iter().try_for_each(|record| self.append(record, bytes))?;
                store(bytes)
            }),
            Encode::Record(as_record) => store(&RawRecords { records, as_record }),
        }
    }
}

/// Lends this thread's empty buffer. A nested call, from an encoder that stores records itself, gets another one.
fn with_scratch<R>(work: impl FnOnce(&mut Vec<u8>) -> R) -> R {
    let mut buffer = SCRATCH.take();
    let outcome = work(&mut buffer);
    buffer.clear();
    if buffer.capacity() <= 1 << 20 {
        SCRATCH.set(buffer);
    }
    outcome
}
