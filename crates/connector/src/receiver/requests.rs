//! The records of a channel of requests: pairs of id and content. A digest tells a repetition from another request with its id.

use std::any::{Any, TypeId};
use std::marker::PhantomData;
use std::time::Duration;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use xxhash_rust::xxh3::xxh3_64;

use super::channel::{ChannelSource, Pusher, channel};
use super::decode::DecodeBlocks;
use super::payload::Payload;
use super::values::{Former, Values};
use crate::codec::Codec;
use crate::datum::Datum;
use crate::error::{BoxError, Result};
use crate::source::{BlockId, Chunks, Decode, FedRecord, RecordId, RecordRef, RequestDigest, SourceStart};

/// The id of a request, and its content.
type Asked<Q> = (String, Q);

/// Creates a channel whose ids have a [`request_digest`], and are remembered for `retention`.
pub fn request_channel<Q: Serialize + DeserializeOwned + Send + 'static>(
    retention: Duration,
) -> (Pusher<Asked<Q>>, ChannelSource<Asked<Q>>) {
    let (pusher, mut source) = channel();
    source.decoder = source.decoder.replaced(Requests(Values::new()));
    (pusher, source.id_retention(retention))
}

/// Returns the same for equal requests, in whatever order their maps and sets are. `None` if the request cannot be encoded.
pub fn request_digest<Q: Serialize + DeserializeOwned + 'static>(request: &Q) -> Option<RequestDigest> {
    Digester::new().digest(request)
}

/// Makes the digests of many requests.
struct Digester<Q> {
    codec: Codec<Q>,
    of_type: u32,
    bytes: Vec<u8>,
}

impl<Q: Serialize + DeserializeOwned + 'static> Digester<Q> {
    fn new() -> Self {
        let codec = Codec::<Q>::new();
        Digester { codec, of_type: xxh3_64(codec.shape().text().as_bytes()) as u32, bytes: Vec::with_capacity(128) }
    }

    fn digest(&mut self, request: &Q) -> Option<RequestDigest> {
        self.bytes.clear();
        match (request as &dyn Any).downcast_ref::<Datum>() {
            // A datum keeps the order of its maps, which says nothing about a request.
            Some(datum) => self.bytes.extend(datum.with_sorted_maps().ok()?.as_bytes()),
            None => self.codec.encode_stable(request, &mut self.bytes).ok()?,
        }
        Some(RequestDigest { of_type: self.of_type, of_value: xxh3_64(&self.bytes) })
    }
}

struct Requests<Q>(Values<(String, Q)>);

impl<Q: Serialize + DeserializeOwned + Send + 'static> DecodeBlocks<(String, Q)> for Requests<Q> {
    fn block(
        &self,
        payload: &Payload<'_>,
        former: &[Former<(String, Q)>],
        out: &mut Chunks<'_, (String, Q)>,
    ) -> Result<()> {
        self.0.block(payload, former, out)
    }

    fn check(&self, start: &SourceStart, blocks: &[BlockId], former: &[Former<(String, Q)>]) -> Result<()> {
        self.0.check(start, blocks, former)
    }

    /// A request that cannot be read has no digest, and fails in its batch.
    fn ids(&self, payload: &Payload<'_>, former: &[Former<(String, Q)>]) -> Result<Vec<RecordId>> {
        let (decoder, values) = (self.0.of_block(payload, former)?, payload.values()?);
        let mut digester = Digester::new();
        let mut digest = |index: u64| digester.digest(&decoder.read(values.get(index as usize)?).ok()?.1);
        Ok(payload.ids()?.into_iter().map(|(index, id)| RecordId { digest: digest(index), ..id }).collect())
    }

    fn fed(&self, records: &[FedRecord], out: &mut Chunks<'_, (String, Q)>) -> Result<()> {
        if is_datum::<Q>() {
            return FedDatums(PhantomData).fed(records, out);
        }
        self.0.fed(&Vec::from_iter(records.iter().map(as_pair)), out)
    }

    fn fed_id(&self, record: &FedRecord) -> Option<RecordId> {
        let (id, request): (String, Q) = match is_datum::<Q>() {
            true => of_datum(record.value.as_deref()?)?,
            false => crate::json::from_slice(as_pair(record).value.as_deref()?).ok()?,
        };
        Some(RecordId { id, received_ms: 0, digest: request_digest(&request) })
    }
}

fn is_datum<Q: 'static>() -> bool {
    TypeId::of::<Q>() == TypeId::of::<Datum>()
}

/// Reads a pair that a test has fed as the bytes of a datum. In JSON, Python's request would lose its classes.
fn of_datum<Q: 'static>(bytes: &[u8]) -> Option<Asked<Q>> {
    let (id, request) = Datum::from_bytes(bytes).as_pair()?;
    Some((id.as_str()?.to_owned(), *(Box::new(request) as Box<dyn Any>).downcast().ok()?))
}

struct FedDatums<Q>(PhantomData<fn() -> Q>);

impl<Q: Serialize + Send + 'static> Decode for FedDatums<Q> {
    type Item = Asked<Q>;

    fn readable(&self, record: &RecordRef<'_>) -> Option<Vec<u8>> {
        serde_json::to_vec(&self.decode(record).ok()?).ok()
    }

    fn decode(&self, record: &RecordRef<'_>) -> Result<Asked<Q>, BoxError> {
        Ok(record.value().and_then(of_datum).ok_or("it is not a pair of an id, which is a text, and a request")?)
    }
}

/// A test feeds a pair in JSON, or the id as the key. The request is then JSON, or a text without quotes.
fn as_pair(record: &FedRecord) -> FedRecord {
    let (Some(id), Some(request)) = (&record.key, &record.value) else { return record.clone() };
    let quoted = |bytes: &[u8]| serde_json::Value::from(String::from_utf8_lossy(bytes)).to_string();
    let request = match serde_json::from_slice::<IgnoredAny>(request) {
        Ok(_) => String::from_utf8_lossy(request).into_owned(),
        Err(_) => quoted(request),
    };
    format!("[{},{request}]", quoted(id)).into()
}
