//! Decodes the values of a serde type, also those that an earlier program has stored with another type.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::decode::DecodeBlocks;
use super::payload::{self, Payload};
use millpond_connector::codec::{Codec, Shape, Shaped};
use millpond_connector::error::{BoxError, Error, Result};
use millpond_connector::source::{BlockId, Chunks, Decode, DecodeWith, FedRecord, RecordRef, SourceStart};

/// A former type of a source, and a function that reads one of its records as a `T`.
pub(crate) type Former<T> = (&'static Shape, Arc<dyn Fn(Shaped<'_>) -> Result<T> + Send + Sync>);

/// Values of a serde type.
pub(crate) struct Values<T>(Codec<T>);

impl<T: Serialize + DeserializeOwned> Values<T> {
    pub(crate) fn new() -> Self {
        Values(Codec::new())
    }

    /// Returns the decoder of a block. Fails if its values have another shape, and one of them cannot be converted.
    fn of_block(&self, payload: &Payload<'_>, former: &[Former<T>]) -> Result<OfBlock<T>> {
        payload.expect(&[payload::Codec::Values, payload::Codec::ShapeAndValues, payload::Codec::ShapedValue])?;
        let recorded = Shaped::new(payload.shape, &[]);
        let is_own = matches!(recorded.conversion(self.0.shape()), Ok(None));
        // Bytes without a shape could pass for any type.
        let former = former.iter().filter(|(shape, _)| !payload.shape.is_empty() && recorded.conversion(shape).is_ok());
        let mut former: Vec<Former<T>> = former.cloned().collect();
        let exact = former.iter().position(|(shape, _)| recorded.is_of(shape));
        former.rotate_left(exact.unwrap_or(0));
        let prefers_former = !is_own && exact.is_some();
        let decoder = OfBlock { codec: self.0, shape: payload.shape.into(), is_own, prefers_former, former };
        if !is_own {
            payload.try_values(&|value| decoder.read(value).map(drop))?;
        }
        Ok(decoder)
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> DecodeBlocks<T> for Values<T> {
    fn block(&self, payload: &Payload<'_>, former: &[Former<T>], out: &mut Chunks<'_, T>) -> Result<()> {
        payload.decode(&self.of_block(payload, former)?, out)
    }

    fn check(&self, start: &SourceStart, blocks: &[BlockId], former: &[Former<T>]) -> Result<()> {
        // A block that cannot be read at all is left to its batch.
        let mut blocks = blocks.iter().filter_map(|id| Some((*id, start.blocks.read(*id).ok()?)));
        blocks.try_for_each(|(id, block)| {
            self.of_block(&Payload::open(&start.name, id, &block.payload)?, former).map(drop)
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

struct OfBlock<T> {
    codec: Codec<T>,
    shape: Box<str>,
    /// The shape is that of `T`, or is not recorded.
    is_own: bool,
    /// The shape is that of the first former type.
    prefers_former: bool,
    former: Vec<Former<T>>,
}

impl<T: Serialize + DeserializeOwned> OfBlock<T> {
    #[inline]
    fn read(&self, value: &[u8]) -> Result<T> {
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

    fn decode(&self, record: &RecordRef<'_>) -> Result<T, BoxError> {
        Ok(self.read(record.value().unwrap_or_default())?)
    }
}

/// Decodes JSON. Text is accepted without quotes if the type allows it, for example `a b` for `String`.
fn json_or_text<T: DeserializeOwned>(record: &RecordRef<'_>) -> Result<T, BoxError> {
    let value = record.value().unwrap_or_default();
    serde_json::from_slice(value).or_else(|error| {
        let text = serde_json::Value::String(String::from_utf8_lossy(value).into_owned());
        serde_json::from_value(text).map_err(|_| error.into())
    })
}
