//! Binary format of a receiver's plan (crates/engine/FORMAT.md, "Plans and positions of sources").

use crate::bytes::{Reader, Writer};
use crate::error::Result;
use crate::source::{BlockId, Plan};

const VERSION: u8 = 1;

/// Encodes the record counts of all blocks, by partition.
pub(crate) fn encode(partitions: &[Vec<u64>]) -> Vec<u8> {
    let mut out = Writer::new();
    out.u8(VERSION);
    out.list(partitions, |out, blocks| out.list(blocks, |out, records| out.u64(*records)));
    out.into_bytes()
}

/// Returns the blocks of a plan with their record counts, by partition.
pub(crate) fn partitions(plan: &Plan) -> Result<Vec<Vec<(BlockId, u64)>>> {
    // A plan for batches without any input.
    if plan.read.is_empty() && plan.blocks.is_empty() {
        return Ok(Vec::new());
    }
    let mut bytes = Reader::new("a plan of a receiver", &plan.read);
    bytes.version(VERSION)?;
    let counts = bytes.list(|bytes| bytes.list(Reader::u64))?;
    bytes.end()?;
    if counts.iter().map(Vec::len).sum::<usize>() != plan.blocks.len() {
        return Err(bytes.broken("it does not fit its blocks"));
    }
    let mut blocks = plan.blocks.iter().copied();
    Ok(counts.into_iter().map(|counts| blocks.by_ref().zip(counts).collect()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_whose_blocks_are_in_no_partition_is_damaged_and_not_empty() {
        assert_eq!(partitions(&Plan::default()).ok(), Some(Vec::new()));
        for read in [Vec::new(), encode(&[]), encode(&[vec![3, 4]])] {
            let plan = Plan { read, blocks: vec![BlockId([1; 16])], ..Plan::default() };
            assert!(partitions(&plan).is_err(), "{plan:?}");
        }
    }
}
