//! Reads planned blocks, from memory if possible and otherwise from the log.

use std::borrow::Cow;
use std::sync::Arc;

use super::decode::Decoder;
use super::intake::Intake;
use super::payload::Payload;
use super::plan::partitions;
use crate::error::{Error, ErrorKind, Result};
use crate::log::BlockLog;
use crate::source::{BlockId, FedRecord, Plan, RecordId, SourceOutput, SourcePartition};

/// Returns the partitions of a plan.
pub(crate) fn read<T: Send + 'static>(
    intake: &Intake,
    decoder: &Decoder<T>,
    plan: &Plan,
) -> Result<Vec<Arc<dyn SourcePartition<T>>>> {
    let outside = intake.outside()?;
    let partition = |blocks: Vec<(BlockId, u64)>| {
        let blocks =
            blocks.into_iter().map(|(id, records)| Block { id, records, payload: intake.payload(id) }).collect();
        let (source, log) = (Arc::clone(&outside.source), outside.log.clone());
        Arc::new(BlocksPartition { source, log, blocks, decoder: decoder.clone() }) as Arc<dyn SourcePartition<T>>
    };
    Ok(partitions(plan)?.into_iter().map(partition).collect())
}

struct BlocksPartition<T> {
    source: Arc<str>,
    log: BlockLog,
    blocks: Vec<Block>,
    decoder: Decoder<T>,
}

struct Block {
    id: BlockId,
    records: u64,
    payload: Option<Arc<[u8]>>,
}

impl Block {
    fn bytes(&self, log: &BlockLog) -> Result<Cow<'_, [u8]>> {
        self.payload.as_deref().map_or_else(|| Ok(log.read(self.id)?.payload.into()), |payload| Ok(payload.into()))
    }
}

impl<T: Send> SourcePartition<T> for BlocksPartition<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        self.compute_without(&[], out)
    }

    fn ids(&self) -> Result<Vec<RecordId>> {
        let mut ids = Vec::new();
        for block in &self.blocks {
            ids.extend(self.decoder.ids(&Payload::open(&self.source, block.id, &block.bytes(&self.log)?)?)?);
        }
        Ok(ids)
    }

    fn compute_without(&self, mut repeated: &[bool], out: &mut dyn SourceOutput<T>) -> Result<()> {
        for block @ Block { id, records, .. } in &self.blocks {
            let bytes = block.bytes(&self.log)?;
            let decoded =
                self.decoder.decode(&Payload::open(&self.source, *id, &bytes)?.without(&mut repeated)?, out)?;
            if decoded != *records {
                return Err(Error::new(
                    ErrorKind::Restore,
                    format!("a block of source `{}` has {decoded} records, its plan says {records}", self.source),
                ));
            }
        }
        Ok(())
    }

    fn records(&self) -> u64 {
        self.blocks.iter().map(|block| block.records).sum()
    }
}

/// Returns a partition of records fed by a test.
pub(crate) fn fed<T: Send + 'static>(decoder: Decoder<T>, records: Vec<FedRecord>) -> Arc<dyn SourcePartition<T>> {
    Arc::new(FedPartition { records, decoder })
}

struct FedPartition<T> {
    records: Vec<FedRecord>,
    decoder: Decoder<T>,
}

impl<T: Send> SourcePartition<T> for FedPartition<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        self.decoder.decode_fed(&self.records, out)
    }

    fn ids(&self) -> Result<Vec<RecordId>> {
        Ok(self.records.iter().filter_map(|record| self.decoder.fed_id(record)).collect())
    }

    fn compute_without(&self, mut repeated: &[bool], out: &mut dyn SourceOutput<T>) -> Result<()> {
        let is_new =
            |record: &&FedRecord| self.decoder.fed_id(record).is_none() || repeated.split_off_first() != Some(&true);
        self.decoder.decode_fed(&Vec::from_iter(self.records.iter().filter(is_new).cloned()), out)
    }

    fn records(&self) -> u64 {
        self.records.len() as u64
    }
}
