//! Decodes blocks, and records fed by tests.

use std::sync::Arc;

use super::payload::{Codec, Payload, origin_of};
use super::values::Former;
use crate::error::Result;
use crate::source::{
    BlockId, Chunks, Decode, FedRecord, MalformedRecord, OnMalformed, OwnedRecord, Prefetch, RecordId, RecordRef,
    SourceOutput, SourceStart,
};

/// Decodes the records of a source, with one dynamic call per block instead of per record.
pub(crate) trait DecodeBlocks<T>: Send + Sync {
    fn block(&self, payload: &Payload<'_>, former: &[Former<T>], out: &mut Chunks<'_, T>) -> Result<()>;

    /// Fails if logged blocks have values of a type that the program cannot read.
    fn check(&self, _start: &SourceStart, _blocks: &[BlockId], _former: &[Former<T>]) -> Result<()> {
        Ok(())
    }

    fn ids(&self, payload: &Payload<'_>, _former: &[Former<T>]) -> Result<Vec<RecordId>> {
        Ok(payload.ids()?.into_iter().map(|(_, id)| id).collect())
    }

    fn fed(&self, records: &[FedRecord], out: &mut Chunks<'_, T>) -> Result<()>;

    /// Returns the id of a record that a test feeds, if it has one.
    fn fed_id(&self, _: &FedRecord) -> Option<RecordId> {
        None
    }
}

/// Raw records, which any decoder accepts.
impl<D: Decode> DecodeBlocks<D::Item> for D {
    fn block(&self, payload: &Payload<'_>, _: &[Former<D::Item>], out: &mut Chunks<'_, D::Item>) -> Result<()> {
        payload.expect(&[Codec::Records, Codec::Lines])?;
        payload.decode(self, out)
    }

    fn fed(&self, records: &[FedRecord], out: &mut Chunks<'_, D::Item>) -> Result<()> {
        for (index, fed) in records.iter().enumerate() {
            out.decode(self, &RecordRef::fed(fed, index as i64), || format!("fed by the test, record {index}"))?;
        }
        Ok(())
    }
}

/// The decoder of a source, and its policy for malformed records.
pub(crate) struct Decoder<T> {
    decode: Arc<dyn DecodeBlocks<T>>,
    pub(crate) on_malformed: OnMalformed,
    /// The records are the lines of a socket.
    pub(crate) has_lines: bool,
    pub(crate) former: Vec<Former<T>>,
    /// The first block that a start reads again.
    replayed: Option<BlockId>,
}

impl<T> Clone for Decoder<T> {
    fn clone(&self) -> Self {
        Decoder { decode: Arc::clone(&self.decode), former: self.former.clone(), ..*self }
    }
}

impl<T> Decoder<T> {
    pub(crate) fn new(decode: impl DecodeBlocks<T> + 'static, on_malformed: OnMalformed) -> Self {
        Decoder { decode: Arc::new(decode), on_malformed, has_lines: false, former: Vec::new(), replayed: None }
    }

    /// Returns another decoder with the same policy.
    pub(crate) fn replaced<U>(&self, decode: impl DecodeBlocks<U> + 'static) -> Decoder<U> {
        Decoder { has_lines: self.has_lines, ..Decoder::new(decode, self.on_malformed) }
    }

    pub(crate) fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        self.replayed = prefetch.plan.and_then(|plan| plan.blocks.first().copied());
    }

    /// Refuses a start whose oldest or newest records cannot become the program's type. Each other block is checked in its batch.
    pub(crate) fn check_start(&self, start: &SourceStart) -> Result<()> {
        let blocks = [self.replayed.as_ref(), start.unplanned.first(), start.unplanned.last()];
        self.decode.check(start, &blocks.into_iter().flatten().copied().collect::<Vec<_>>(), &self.former)
    }

    fn chunks<'a>(&self, out: &'a mut dyn SourceOutput<T>) -> Chunks<'a, T> {
        // A socket has skipped malformed lines by default when such a batch was committed.
        let was_skipped = self.has_lines && out.legacy().is_committed;
        Chunks::new(out, if was_skipped { OnMalformed::Skip } else { self.on_malformed })
    }

    /// Decodes a block into `out`. Returns the number of its records.
    pub(crate) fn decode(&self, payload: &Payload<'_>, out: &mut dyn SourceOutput<T>) -> Result<u64> {
        let mut chunks = self.chunks(out);
        self.decode.block(payload, &self.former, &mut chunks)?;
        Ok(chunks.finish()? + payload.repeated.len() as u64)
    }

    pub(crate) fn ids(&self, payload: &Payload<'_>) -> Result<Vec<RecordId>> {
        self.decode.ids(payload, &self.former)
    }

    pub(crate) fn fed_id(&self, record: &FedRecord) -> Option<RecordId> {
        self.decode.fed_id(record)
    }

    /// Decodes the records of a relay. `repeated` is that of [`Payload::without`].
    pub(crate) fn decode_relayed(
        &self,
        records: &[OwnedRecord],
        repeated: &mut &[bool],
        out: &mut dyn SourceOutput<T>,
    ) -> Result<()> {
        let mut chunks = self.chunks(out);
        for record in records {
            match Payload::relayed(record)? {
                Some(payload) => self.decode.block(&payload.without(repeated)?, &self.former, &mut chunks)?,
                None => chunks.reject(|| {
                    let OwnedRecord { key, value, headers, .. } = record.clone();
                    let reason = "another producer has written it to the topic of `through`".into();
                    MalformedRecord { origin: origin_of(record), reason, key, value, headers }
                })?,
            }
        }
        chunks.finish().map(drop)
    }

    /// Decodes records fed by a test.
    pub(crate) fn decode_fed(&self, records: &[FedRecord], out: &mut dyn SourceOutput<T>) -> Result<()> {
        let mut chunks = self.chunks(out);
        self.decode.fed(records, &mut chunks)?;
        chunks.finish().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::super::encode::{Content, Encoder, RawValues};
    use super::super::values::Values;
    use super::*;
    use crate::error::ErrorKind;
    use crate::source::{OwnedRecord, Raw, Utf8};
    use crate::testing::Collected;

    fn payload<T>(encoder: Encoder<T>, records: &[T]) -> Vec<u8> {
        let mut payload = encoder.layout().header();
        let copy = |content: &dyn Content| {
            let before = payload.len();
            content.copy_to(&mut payload);
            assert_eq!(payload.len() - before, content.bytes());
            Ok(())
        };
        encoder.with_content(records, copy).unwrap();
        payload
    }

    fn decode<T>(
        decoder: impl DecodeBlocks<T> + 'static,
        payload: &[u8],
        on_malformed: OnMalformed,
    ) -> Result<Collected<T>> {
        let mut out = Collected::new(false);
        Decoder::new(decoder, on_malformed).decode(&Payload::open("s", BlockId([0; 16]), payload)?, &mut out)?;
        Ok(out)
    }

    #[test]
    fn a_relayed_record_of_a_newer_version_is_not_skipped_as_that_of_another_producer() {
        let skipped = |value: &[u8]| {
            let (record, mut out) =
                (OwnedRecord { value: Some(value.into()), ..OwnedRecord::default() }, Collected::new(false));
            Decoder::<u64>::new(Values::new(), OnMalformed::Skip)
                .decode_relayed(&[record], &mut &[][..], &mut out)
                .map(|()| out.skipped)
        };
        assert_eq!(skipped(&[2, 1, 1, 0, 0, 0, 5]).unwrap(), 0);
        assert_eq!(skipped(b"a line of text").unwrap(), 1);
        for newer in [[99, 1, 1, 0, 0, 0, 5], [2, 99, 1, 0, 0, 0, 5]] {
            assert!(skipped(&newer).unwrap_err().to_string().contains("newer Millpond"));
        }
    }

    #[test]
    fn blocks_of_version_1_can_still_be_read() {
        assert_eq!(decode::<u64>(Values::new(), &[1, 1, 1, 0, 0, 0, 5], OnMalformed::Stop).unwrap().records, [5]);
        let lines = [1, 2, 2, 0, 0, 0, b'a', b'b', 1, 0, 0, 0x80, b'a'];
        let lines = decode(Utf8, &lines, OnMalformed::Skip).unwrap();
        assert_eq!((lines.records, lines.skipped), (vec!["ab".to_owned()], 1));
    }

    #[test]
    fn values_have_their_shape_in_the_log_and_in_a_topic_and_another_type_is_never_skipped() {
        let block = payload(Encoder::values(), &[10_u64]);
        assert_eq!(block, b"\x02\x04\x03\0\0\0u64\x01\0\0\0\x0A");
        let relayed = Encoder::<u64>::values().layout().split(&block, &[], false).unwrap();
        assert_eq!(relayed, [b"\x02\x05\x0E\0\0\0\xFF\xC1mshap\x01\0\x03u64\x0A"]);
        for bytes in [&block, &relayed[0]] {
            assert_eq!(decode::<u64>(Values::new(), bytes, OnMalformed::Stop).unwrap().records, [10]);
            let error = decode::<i64>(Values::new(), bytes, OnMalformed::Skip).unwrap_err().to_string();
            assert!(error.contains("written as u64, the code now wants i64"), "{error}");
        }
    }

    #[test]
    fn ids_precede_their_block_and_stay_with_their_records_in_a_topic() {
        let (block, ids) =
            (payload(Encoder::values(), &[7_u64, 8]), b"\x01\0\0\0\0\0\0\0\x01\0\0\0a\x09\0\0\0\0\0\0\0");
        let logged = super::super::payload::with_ids(ids, block.clone());
        assert_eq!(logged, [&b"\x02\x06\x2C\0\0\0\x15\0\0\0"[..], ids, &block].concat());
        let relayed = Encoder::<u64>::values().layout().split(&block, ids, false).unwrap();
        let open = |bytes| Payload::open("s", BlockId([0; 16]), bytes);
        let repeated = [&logged, &relayed[0], &relayed[1]]
            .map(|bytes| open(bytes).unwrap().without(&mut &[true][..]).unwrap().repeated);
        assert_eq!(repeated, [vec![1], vec![], vec![0]]);
        assert!((0..logged.len()).all(|length| open(&logged[..length]).is_err()));
    }

    #[test]
    fn records_come_back_as_stored() {
        let values = vec![(1_u64, "a".to_owned()), (2, String::new())];
        let decoded =
            decode::<(u64, String)>(Values::new(), &payload(Encoder::values(), &values), OnMalformed::Stop).unwrap();
        assert_eq!(decoded.records, values);
        let whole = OwnedRecord {
            topic: "t".into(),
            partition: 3,
            offset: 9,
            timestamp_ms: Some(5),
            key: Some(b"k".to_vec()),
            value: None,
            headers: vec![("a".into(), Some(b"1".to_vec())), ("a".into(), None)],
        };
        let records = vec![whole.clone(), OwnedRecord::default(), whole];
        assert_eq!(decode(Raw, &payload(Encoder::records(), &records), OnMalformed::Stop).unwrap().records, records);
    }

    #[test]
    fn cut_blocks_and_those_of_another_codec_are_errors() {
        let whole = payload(Encoder::values(), &[1_u64, 2]);
        for length in (0..whole.len()).filter(|length| ![9, 14].contains(length)) {
            assert!(decode::<u64>(Values::new(), &whole[..length], OnMalformed::Stop).is_err(), "cut to {length}");
        }
        let error = decode(Utf8, &whole, OnMalformed::Skip).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Restore);
        assert!(
            error.to_string().contains("it has values of a type, and the program now reads raw records"),
            "{error}"
        );
        assert!(decode(Utf8, &[3, 3], OnMalformed::Skip).unwrap_err().to_string().contains("version 3"));
        assert!(decode(Utf8, &[2, 9], OnMalformed::Skip).unwrap_err().to_string().contains("codec 9"));
    }

    #[test]
    fn a_malformed_record_is_named_or_counted() {
        let strings = [2, 1, 3, 0, 0, 0, 2, b'a', b'b'];
        let error = decode::<u8>(Values::new(), &strings, OnMalformed::Stop).unwrap_err();
        assert!(error.to_string().contains("source `s`, block 0, record 0"), "{error}");

        let bad = OwnedRecord { value: Some(b"b\xFFd".to_vec()), ..OwnedRecord::default() };
        let bad = [bad.clone(), OwnedRecord { topic: "lamps/3".into(), offset: 7, ..bad }];
        let mut lines = payload(Encoder::records(), &bad);
        let error = decode(Utf8, &lines[..2 + 4 + 1 + 3], OnMalformed::Stop).unwrap_err();
        assert!(
            error.to_string().starts_with("source `s`, block 0, record 0: the record is malformed: not UTF-8"),
            "{error}"
        );
        RawValues(vec![(b"the beginning of a long one", true), (b"good", false)]).copy_to(&mut lines);
        let skipped = decode(Utf8, &lines, OnMalformed::Skip).unwrap();
        assert_eq!((skipped.records, skipped.skipped), (vec!["good".to_owned()], 3));

        let mut out = Collected::new(true);
        Decoder::new(Utf8, OnMalformed::Stop)
            .decode(&Payload::open("s", BlockId([0; 16]), &lines).unwrap(), &mut out)
            .unwrap();
        let origins: Vec<&str> = out.refused.iter().map(|refused| &*refused.origin).collect();
        assert_eq!(origins[1], "source `s`, topic lamps/3, partition 0, offset 7, block 0, record 1");
        assert_eq!(out.refused[1].value.as_deref(), Some(&b"b\xFFd"[..]));
        assert_eq!(out.refused[2].value.as_deref(), Some(&b"the beginning of a long one"[..]));
    }
}
