//! The records of a channel of requests: pairs of id and content. A digest tells a repetition from another request with its id.

use std::any::Any;
use std::time::Duration;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use xxhash_rust::xxh3::xxh3_64;

use super::channel::{ChannelSource, Pusher, channel};
use super::decode::DecodeBlocks;
use super::payload::Payload;
use super::values::{Former, Values};
use crate::codec::Codec;
use crate::datum::{DEPTH_LIMIT, Datum, Reader, Token, Writer};
use crate::error::Result;
use crate::source::{BlockId, Chunks, FedRecord, RecordId, RequestDigest, SourceStart};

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
    let (codec, mut bytes) = (Codec::<Q>::new(), Vec::with_capacity(128));
    match (request as &dyn Any).downcast_ref::<Datum>() {
        Some(datum) => bytes.extend(with_sorted_maps(&mut datum.reader(), 0).ok()?.as_bytes()),
        None => codec.encode_stable(request, &mut bytes).ok()?,
    }
    Some(RequestDigest { of_type: xxh3_64(codec.shape().text().as_bytes()) as u32, of_value: xxh3_64(&bytes) })
}

/// Copies the next value. A datum keeps the order of its maps, which says nothing about a request.
fn with_sorted_maps(from: &mut Reader<'_>, depth: usize) -> Result<Datum> {
    if depth > DEPTH_LIMIT {
        return from.datum();
    }
    let (token, mut to) = (from.token()?, Writer::default());
    let mut parts = (0..token.parts()).map(|_| with_sorted_maps(from, depth + 1)).collect::<Result<Vec<_>>>()?;
    if matches!(token, Token::Map(_)) {
        parts.as_chunks_mut::<2>().0.sort_unstable_by(|[one, _], [other, _]| one.as_bytes().cmp(other.as_bytes()));
    }
    to.token(token);
    parts.iter().for_each(|part| to.datum(part));
    Ok(to.finish())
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
        let digest = |index: u64| request_digest(&decoder.read(values.get(index as usize)?).ok()?.1);
        Ok(payload.ids()?.into_iter().map(|(index, id)| RecordId { digest: digest(index), ..id }).collect())
    }

    fn fed(&self, records: &[FedRecord], out: &mut Chunks<'_, (String, Q)>) -> Result<()> {
        self.0.fed(&Vec::from_iter(records.iter().map(as_pair)), out)
    }

    fn fed_id(&self, record: &FedRecord) -> Option<RecordId> {
        let (id, request): (String, Q) = crate::json::from_slice(as_pair(record).value.as_deref()?).ok()?;
        Some(RecordId { id, received_ms: 0, digest: request_digest(&request) })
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
