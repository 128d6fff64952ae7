//! Data that the embedded sources store in plans, positions and blocks.

use std::path::{Path, PathBuf};

use crate::check;
use crate::check::{comes_back, stable, watched, within};
use crate::fields::Fields;
use crate::file_source::ledger::{Ledger, describe};
use crate::file_source::legacy;
use crate::file_source::plan::{self, Part, Piece};
use crate::queue::plan::{self as queue_plan, Taken};
use crate::receiver;
use crate::receiver::decode::{DecodeBlocks, Decoder};
use crate::receiver::encode::{Content, Encoder, RawValues};
use crate::receiver::payload::Payload;
use crate::receiver::positions::{Positions, Producers};
use crate::receiver::values::Values;
use millpond_connector::Result;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::log::{read_position, write_position};
use millpond_connector::source::partitioned::position::{self, End};
use millpond_connector::source::{
    BlockId, MalformedRecord, OnMalformed, OwnedRecord, PartitionPosition, Plan, Raw, SourceOutput,
};

/// Plans and positions of file sources.
pub(super) fn files(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    // Paths of version 1 are absolute, and become relative to this directory.
    let root = Path::new("/in");
    let again =
        |bytes: &[u8]| -> Result<_> { Ok(Ledger::decode(&positions(bytes)?, root)?.positions(usize::MAX, usize::MAX)) };
    match which % 4 {
        0 => {
            let _ = watched(bytes, |bytes| legacy::plan::decode(bytes, root));
            stable(bytes, plan::decode, |parts| plan::encode(parts));
        }
        1 => {
            let parts = Fields(bytes).list(|fields| {
                fields.list(|fields| Part {
                    path: PathBuf::from(fields.text()),
                    identity: fields.u64(),
                    size: fields.u64(),
                    is_compressed: fields.u8() % 2 == 1,
                    pieces: fields.list(|fields| Piece {
                        from: Default::default(),
                        len: fields.u64(),
                        records: fields.u64(),
                        hash: fields.u64(),
                        exceeded_limit: fields.option(|fields| fields.u64()),
                    }),
                    content: fields.option(|fields| fields.bytes().into()),
                    damage: fields.option(|fields| fields.text()),
                })
            });
            comes_back(&parts, plan::decode, |parts| plan::encode(parts));
        }
        2 => {
            stable(bytes, again, |positions| encoded(positions));
            for position in watched(bytes, positions).unwrap_or_default() {
                let _ = describe(&position);
            }
        }
        _ => {
            // A single position, of the head or of a file.
            let partition = if bytes.first() == Some(&0) { "." } else { "/in/a.txt" };
            let position = PartitionPosition {
                partition: partition.into(),
                position: bytes.get(1..).unwrap_or_default().to_vec(),
            };
            let _ = describe(&position);
            stable(&encoded(&[position]), again, |positions| encoded(positions));
        }
    }
}

fn positions(bytes: &[u8]) -> Result<Vec<PartitionPosition>> {
    let mut bytes = Reader::new("positions", bytes);
    let positions = bytes.list(read_position)?;
    bytes.end()?;
    Ok(positions)
}

fn encoded(positions: &[PartitionPosition]) -> Vec<u8> {
    let mut out = Writer::new();
    out.list(positions, write_position);
    out.into_bytes()
}

/// Positions of partitioned logs. The target `kafka` covers their plans.
pub(super) fn partitioned(input: &[u8]) {
    let encode = |&(next, end): &(i64, End)| position::encode(next, end);
    stable(input, position::decode, encode);
    let mut fields = Fields(input);
    let end = [End::NotReached, End::Reached, End::InDoubt][usize::from(fields.u8() % 3)];
    comes_back(&((fields.u64() >> 1) as i64, end), position::decode, encode);
}

/// Blocks, plans and positions of receivers, and plans and positions of queues.
pub(super) fn receivers(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    match which % 8 {
        0 => block(|| Raw, Encoder::records(), bytes),
        1 => block(Values::new, Encoder::<(u64, String)>::values(), bytes),
        2 => {
            let decode = |bytes: &[u8]| {
                let mut positions = Positions::default();
                positions.pass(bytes).map(|()| positions)
            };
            stable(bytes, decode, |positions| receiver::positions::encode(&positions.iter().collect::<Vec<_>>()));
            let of_version_1 = |bytes: &[u8]| receiver::legacy::from_version_1(Producers::Many, bytes);
            if let Some(positions) = watched(bytes, of_version_1) {
                decode(&positions).expect("just converted");
            }
        }
        3 => {
            let recover = |bytes: &[u8]| positions(bytes).map(|positions| Positions::of_plan(&positions));
            stable(bytes, recover, |positions| encoded(&positions.to_plan()));
            if let Some(positions) = watched(bytes, recover) {
                let _ = receiver::recover_numbers(&positions).map_err(|error| error.to_string());
            }
        }
        4 => {
            let mut fields = Fields(bytes);
            let blocks = fields.list(Fields::block);
            let plan = Plan { read: fields.0.to_vec(), blocks, ..Plan::default() };
            if let Some(partitions) = watched(bytes, |_| receiver::plan::partitions(&plan)) {
                let counts: Vec<Vec<u64>> =
                    partitions.iter().map(|blocks| blocks.iter().map(|(_, records)| *records).collect()).collect();
                let again = Plan { read: receiver::plan::encode(&counts), ..plan };
                assert_eq!(receiver::plan::partitions(&again).expect("just encoded"), partitions);
            }
        }
        5 => stable(bytes, Taken::decode, |taken| taken.encode()),
        6 => {
            let decode = |bytes: &[u8]| {
                queue_plan::read_position(&PartitionPosition { partition: "queue".into(), position: bytes.to_vec() })
            };
            stable(bytes, decode, |&(queue, next)| queue_plan::position(queue, next).position);
        }
        _ => {
            let mut fields = Fields(bytes);
            let stored = fields.list(|fields| (fields.text(), fields.bytes()));
            let stored: Vec<_> = stored.iter().map(|(partition, position)| (&**partition, &**position)).collect();
            let positions = receiver::positions::encode(&stored);
            assert_eq!(receiver::positions::decode(&positions).expect("just encoded"), stored);
            written(Values::new(), Encoder::values(), &fields.list(|fields| (fields.u64(), fields.text())));
            written(Raw, Encoder::records(), &fields.list(record));
        }
    }
}

fn record(fields: &mut Fields<'_>) -> OwnedRecord {
    OwnedRecord {
        topic: fields.text(),
        partition: fields.u32() as i32,
        offset: fields.u64() as i64,
        timestamp_ms: fields.option(|fields| fields.u64() as i64),
        key: fields.option(Fields::bytes),
        value: fields.option(Fields::bytes),
        headers: fields.list(|fields| (fields.text(), fields.option(Fields::bytes))),
    }
}

/// A block as a program writes it, with a truncated record at its end.
fn written<T: PartialEq + std::fmt::Debug>(
    decoder: impl DecodeBlocks<T> + 'static,
    encoder: Encoder<T>,
    records: &[T],
) {
    let mut payload = encoder.layout().header();
    records.iter().for_each(|record| encoder.append(record, &mut payload).expect("far below the limit"));
    RawValues(vec![(b"the beginning", true)]).copy_to(&mut payload);
    let mut out = Collected::default();
    let decoder = Decoder::new(decoder, OnMalformed::Stop);
    let count = decoder
        .decode(&Payload::open("fuzz", BlockId([0; 16]), &payload).expect("just encoded"), &mut out)
        .expect("just encoded");
    assert_eq!((count, out.refused), (records.len() as u64 + 1, 1));
    assert_eq!(out.records, records);
}

/// What a block gave.
struct Collected<T> {
    records: Vec<T>,
    refused: u64,
}

impl<T> Default for Collected<T> {
    fn default() -> Self {
        Collected { records: Vec::new(), refused: 0 }
    }
}

impl<T> SourceOutput<T> for Collected<T> {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        self.records.extend(chunk);
        Ok(())
    }

    fn wants_malformed(&self) -> bool {
        true
    }

    fn malformed(&mut self, _record: MalformedRecord) -> Result<()> {
        self.refused += 1;
        Ok(())
    }

    fn skipped(&mut self, _count: u64, _: &str) {}
}

/// A block, and what it holds written once more.
fn block<T, D>(decoder: impl Fn() -> D, encoder: Encoder<T>, bytes: &[u8])
where
    T: PartialEq + std::fmt::Debug,
    D: DecodeBlocks<T> + 'static,
{
    let decode = |bytes: &[u8]| {
        let mut out = Collected::default();
        let decoder = Decoder::new(decoder(), OnMalformed::Stop);
        let count = decoder.decode(&Payload::open("fuzz", BlockId([0; 16]), bytes)?, &mut out)?;
        assert_eq!(count, out.records.len() as u64 + out.refused);
        Ok::<_, millpond_connector::Error>(out.records)
    };
    // Chunks have capacity for 4096 records, and a text may allocate the length that it claims, as in the target
    // `codec`.
    let limit = millpond_connector::codec::VALUE_LIMIT_BYTES + (1 << 20) + 4 * check::FACTOR * bytes.len();
    let Some(records) = within(limit, bytes, decode) else { return };
    let mut again = encoder.layout().header();
    records.iter().for_each(|record| encoder.append(record, &mut again).expect("it was decoded"));
    assert_eq!(decode(&again).expect("just encoded"), records);
}
