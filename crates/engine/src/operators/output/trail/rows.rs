//! The stored form of a trail (crates/state/FORMAT.md): a head, and the parcels in numbered rows.

use std::collections::BTreeMap;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::Records;
use millpond_connector::time::BatchTime;
use millpond_state::{KeyBytes, Operator, Partition, Slot, hash};
use serde::{Deserialize, Serialize};

use crate::compute::rdd::RddEnv;
use crate::operators::state::as_bytes;

/// The number of the row with the head.
const HEAD: u64 = u64::MAX;
/// Maximum size of a part.
const PART_BYTES: usize = 256 << 10;

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Row {
    Head(Head),
    /// Only the last part of a parcel has the number of its records.
    Part {
        batch_ms: u64,
        records: u64,
        #[serde(with = "as_bytes")]
        bytes: Vec<u8>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) deployment: [u8; 16],
    /// A hash of the sink's name and encoding.
    pub(crate) addressee: u64,
    /// The parts have the numbers `first..next`.
    pub(super) first: u64,
    pub(super) next: u64,
    /// The batch of the first part, if there is one.
    pub(super) oldest_ms: Option<u64>,
    pub(super) bytes: u64,
    pub(crate) records: u64,
    /// The sink has had a cursor of this batch.
    pub(crate) cursor_ms: Option<u64>,
    /// See [`Sink::remember`](millpond_connector::sink::Sink::remember).
    pub(crate) remembered: Vec<u8>,
}

/// The output of one batch time.
pub(crate) struct Parcel {
    /// The batch that commits it: the last one of its plan.
    pub(crate) batch: BatchTime,
    pub(crate) records: u64,
    /// The number after that of its last part.
    pub(super) end: u64,
    pub(super) bytes: Vec<u8>,
}

impl Parcel {
    /// Passes on the output of each task, with the batch time that has produced it.
    pub(crate) fn read(&self, mut each: impl FnMut(BatchTime, Records) -> Result<()>) -> Result<()> {
        let mut bytes = Reader::new("the output for a trailing sink", &self.bytes);
        let pieces = bytes.list(|bytes| Ok((BatchTime::from_ms(bytes.u64()?), bytes.bytes()?)))?;
        pieces.into_iter().try_for_each(|(of, records)| each(of, Records::decode(records)?))
    }
}

impl Head {
    /// Reads the head between two batches.
    pub(super) fn stored(operator: &Operator<Row>) -> Result<Option<Head>> {
        let mut found = None;
        match operator.read(&[KeyBytes::encode(&HEAD)?], |_, row| found = row.cloned())? {
            true => found.map(Head::of).transpose(),
            false => Err(Error::new(ErrorKind::Restart, format!("`{}` cannot be read", operator.name()))),
        }
    }

    fn of(row: Row) -> Result<Head> {
        if let Row::Head(head) = row { Ok(head) } else { Err(damaged()) }
    }
}

fn damaged() -> Error {
    Error::new(ErrorKind::Restore, "the output that waits for a trailing sink is damaged. Restore the directory")
}

/// The rows of a trail in one batch. Changes count after [`commit`](Self::commit).
pub(super) struct Rows<'a> {
    operator: Operator<Row>,
    env: &'a RddEnv,
    locked: BTreeMap<usize, Partition<Row>>,
    stored: Option<Head>,
    pub(super) head: Head,
}

impl<'a> Rows<'a> {
    /// Begins again with `empty` if the stored rows are those of another deployment or addressee.
    pub(super) fn open(operator: Operator<Row>, env: &'a RddEnv, empty: Head) -> Result<Self> {
        let mut rows = Rows { operator, env, locked: BTreeMap::new(), stored: None, head: empty };
        let (state, slot) = rows.find(HEAD)?;
        rows.stored = state.get(slot).cloned().map(Head::of).transpose()?;
        match rows.stored.clone() {
            Some(head) if (head.deployment, head.addressee) == (rows.head.deployment, rows.head.addressee) => {
                rows.head = head;
            }
            Some(other) => {
                for number in other.first..other.next {
                    rows.put(number, None)?;
                }
            }
            None => {}
        }
        Ok(rows)
    }

    fn find(&mut self, number: u64) -> Result<(&mut Partition<Row>, Slot)> {
        let key = KeyBytes::encode(&number)?;
        let hash = hash::key_hash(key.as_bytes());
        let partition = hash::partition_of(hash, self.env.shards, self.env.partitions);
        let state = self.locked.entry(partition).or_insert_with(|| self.operator.partition(partition));
        let slot = state.slot(hash, key.as_bytes());
        state.load_misses()?;
        Ok((state, slot))
    }

    fn put(&mut self, number: u64, row: Option<Row>) -> Result<()> {
        self.find(number).map(|(state, slot)| state.put(slot, row))
    }

    fn part(&mut self, number: u64) -> Result<(BatchTime, u64, &[u8])> {
        let (state, slot) = self.find(number)?;
        let Some(Row::Part { batch_ms, records, bytes }) = state.get(slot) else { return Err(damaged()) };
        Ok((BatchTime::from_ms(*batch_ms), *records, bytes))
    }

    /// Returns the batch of a part, or `None` after the last one.
    pub(super) fn batch_at(&mut self, number: u64) -> Result<Option<BatchTime>> {
        (number < self.head.next).then(|| self.part(number).map(|(batch, ..)| batch)).transpose()
    }

    pub(super) fn append(&mut self, batch: BatchTime, pieces: Vec<(BatchTime, Records)>) -> Result<()> {
        let records = pieces.iter().map(|(_, records)| records.len() as u64).sum();
        if records == 0 {
            return Ok(());
        }
        let mut out = Writer::new();
        out.list(&pieces, |out, (of, records)| {
            out.u64(of.as_ms());
            out.bytes(&records.encode());
        });
        drop(pieces);
        let mut parts = out.as_bytes().chunks(PART_BYTES).peekable();
        while let Some(part) = parts.next() {
            let records = if parts.peek().is_none() { records } else { 0 };
            self.put(self.head.next, Some(Row::Part { batch_ms: batch.as_ms(), records, bytes: part.to_vec() }))?;
            self.head.next += 1;
        }
        self.head.bytes += out.as_bytes().len() as u64;
        self.head.records += records;
        self.head.oldest_ms.get_or_insert(batch.as_ms());
        Ok(())
    }

    /// Returns the parcel that begins with a part.
    pub(super) fn parcel(&mut self, first: u64) -> Result<Parcel> {
        let mut parcel = Parcel { batch: BatchTime::default(), records: 0, end: first, bytes: Vec::new() };
        while parcel.records == 0 {
            let (batch, records, bytes) = self.part(parcel.end)?;
            parcel.bytes.extend_from_slice(bytes);
            (parcel.batch, parcel.records, parcel.end) = (batch, records, parcel.end + 1);
        }
        Ok(parcel)
    }

    pub(super) fn remove_until(&mut self, delivered: BatchTime) -> Result<()> {
        while self.head.oldest_ms.is_some_and(|oldest_ms| oldest_ms <= delivered.as_ms()) {
            let (records, bytes) = self.part(self.head.first).map(|(_, records, bytes)| (records, bytes.len()))?;
            self.put(self.head.first, None)?;
            self.head.first += 1;
            self.head.records -= records;
            self.head.bytes -= bytes as u64;
            self.head.oldest_ms = self.batch_at(self.head.first)?.map(BatchTime::as_ms);
        }
        Ok(())
    }

    /// Keeps the changes, and returns the head.
    pub(super) fn commit(mut self) -> Result<Head> {
        if self.stored.as_ref() != Some(&self.head) {
            self.put(HEAD, Some(Row::Head(self.head.clone())))?;
        }
        self.locked.values_mut().try_for_each(Partition::commit_task)?;
        Ok(self.head)
    }
}

#[cfg(test)]
mod tests {
    use millpond_connector::codec;

    use super::*;

    #[test]
    fn the_rows_have_the_documented_layout() {
        let encoded = |row: Row| {
            let mut bytes = Vec::new();
            codec::encode(&row, &mut bytes).map(|()| bytes).unwrap()
        };
        let (deployment, oldest_ms, cursor_ms, remembered) = ([9; 16], Some(7), Some(6), vec![8]);
        let head = Head {
            deployment,
            addressee: 1,
            first: 2,
            next: 3,
            oldest_ms,
            bytes: 4,
            records: 5,
            cursor_ms,
            remembered,
        };
        assert_eq!(encoded(Row::Head(head)), [&[0][..], &[9; 16], &[1, 2, 3, 1, 7, 4, 5, 1, 6, 1, 8]].concat());
        assert_eq!(encoded(Row::Part { batch_ms: 7, records: 5, bytes: b"ab".to_vec() }), b"\x01\x07\x05\x02ab");
    }
}
