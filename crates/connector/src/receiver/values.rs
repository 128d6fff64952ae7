//! Decodes the values of a serde type, also those that an earlier program has stored with another type.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::decode::DecodeBlocks;
use super::payload::{self, Payload};
use crate::codec::{Codec, Shape, Shaped, is_named};
use crate::error::{BoxError, Error, Result};
use crate::source::{BlockId, Chunks, Decode, DecodeWith, FedRecord, RecordRef, SourceStart};

/// A former type of a source, and a function that reads one of its records as a `T`.
pub(crate) type Former<T> = (&'static Shape, Arc<dyn Fn(Shaped<'_>) -> Result<T> + Send + Sync>);

/// Values of a serde type.
pub(crate) struct Values<T>(Codec<T>);

impl<T: Serialize + DeserializeOwned> Values<T> {
    pub(crate) fn new() -> Self {
        Values(Codec::new())
    }

    /// Returns the decoder of a block.
    pub(super) fn of_block(&self, payload: &Payload<'_>, former: &[Former<T>]) -> Result<OfBlock<T>> {
        payload.expect(&[payload::Codec::Values, payload::Codec::ShapeAndValues, payload::Codec::ShapedValue])?;
        let recorded = Shaped::new(payload.shape, &[]);
        let is_own = matches!(recorded.conversion(self.0.shape()), Ok(None));
        // Bytes without a shape could pass for any type.
        let former = former.iter().filter(|(shape, _)| !payload.shape.is_empty() && recorded.conversion(shape).is_ok());
        let mut former: Vec<Former<T>> = former.cloned().collect();
        let exact = former.iter().position(|(shape, _)| recorded.is_of(shape));
        former.rotate_left(exact.unwrap_or(0));
        let prefers_former = !is_own && exact.is_some();
        Ok(OfBlock {
            codec: self.0,
            shape: payload.shape.into(),
            is_own,
            prefers_former,
            former,
            has_failed: false.into(),
        })
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> DecodeBlocks<T> for Values<T> {
    fn block(&self, payload: &Payload<'_>, former: &[Former<T>], out: &mut Chunks<'_, T>) -> Result<()> {
        let decoder = self.of_block(payload, former)?;
        let outcome = payload.decode(&decoder, out);
        if decoder.has_failed.load(Ordering::Relaxed) {
            decoder.check_type(payload)?;
        }
        outcome
    }

    fn check(&self, start: &SourceStart, blocks: &[BlockId], former: &[Former<T>]) -> Result<()> {
        // A block that cannot be read at all is left to its batch.
        let mut blocks = blocks.iter().filter_map(|id| Some((*id, start.blocks.read(*id).ok()?)));
        blocks.try_for_each(|(id, block)| {
            let payload = Payload::open(&start.name, id, &block.payload)?;
            self.of_block(&payload, former)?.check_type(&payload)
        })
    }

    fn fed(&self, records: &[FedRecord], out: &mut Chunks<'_, T>) -> Result<()> {
        let codec = self.0;
        // A test must refuse what a push would refuse.
        let checked = move |record: &RecordRef<'_>| {
            json_or_text(record).and_then(|value| Ok(codec.check(&value).map(|()| value)?))
        };
        DecodeWith::new(checked).fed(records, out)
    }
}

pub(super) struct OfBlock<T> {
    codec: Codec<T>,
    shape: Box<str>,
    /// The shape is that of `T`, or is not recorded.
    is_own: bool,
    /// The shape is that of the first former type.
    prefers_former: bool,
    former: Vec<Former<T>>,
    /// A value was not decoded.
    has_failed: AtomicBool,
}

impl<T: Serialize + DeserializeOwned> OfBlock<T> {
    /// Fails if a value of another shape cannot be converted, or after a change that the shape does not show, such as one in a
    /// tagged enum. Such a value was readable when it was acknowledged, so it must not pass for a malformed record.
    fn check_type(&self, payload: &Payload<'_>) -> Result<()> {
        if self.shape.is_empty() {
            return Ok(());
        }
        payload.try_values(&|value| if !self.is_own || is_named(value) { self.read(value).map(drop) } else { Ok(()) })
    }

    #[inline]
    pub(super) fn read(&self, value: &[u8]) -> Result<T> {
        let record = Shaped::new(&self.shape, value);
        let read = match self.former.first() {
            _ if self.is_own => self.codec.decode(value),
            Some((_, read)) if self.prefers_former => read(record),
            _ => record.read(&self.codec),
        };
        read.or_else(|error| {
            self.former.iter().find_map(|(_, read)| read(record).ok()).ok_or_else(|| with_way_out(error, &self.shape))
        })
    }
}

#[cold]
fn with_way_out(error: Error, shape: &str) -> Error {
    match shape {
        "" => error,
        _ => Error::new(
            error.kind(),
            format!("{error:#}. Give the source `.convert_from(|old: FormerType| ..)`, or go back"),
        ),
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Decode for OfBlock<T> {
    type Item = T;

    fn readable(&self, record: &RecordRef<'_>) -> Option<Vec<u8>> {
        serde_json::to_vec(&self.read(record.value()?).ok()?).ok()
    }

    fn decode(&self, record: &RecordRef<'_>) -> Result<T, BoxError> {
        let read = self.read(record.value().unwrap_or_default());
        Ok(read.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))?)
    }
}

/// Decodes JSON. Text is accepted without quotes if the type allows it, for example `a b` for `String`.
fn json_or_text<T: DeserializeOwned>(record: &RecordRef<'_>) -> Result<T, BoxError> {
    let value = record.value().unwrap_or_default();
    crate::json::from_slice(value).or_else(|error| {
        let text = serde_json::Value::String(String::from_utf8_lossy(value).into_owned());
        serde_json::from_value(text).map_err(|_| error)
    })
}
