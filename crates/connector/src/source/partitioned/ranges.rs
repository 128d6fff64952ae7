//! Binary format of a plan's ranges (crates/engine/FORMAT.md, "Partitioned logs").
//!
//! A plan names each partition once, in its positions. Ranges refer to partitions by index.

use crate::bytes::{Reader, Writer};
use crate::error::{Error, ErrorKind, Result};

const VERSION: u8 = 1;

/// The records that a batch takes from one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedRange {
    /// Index of the partition in the plan's positions.
    pub index: u32,
    /// Position of the partition before this batch.
    pub start: i64,
    /// One past the last record of the batch.
    pub end: i64,
    pub records: u64,
    /// Number of log blocks that hold the records; 0 if only offsets are logged.
    pub blocks: u32,
}

pub fn encode_ranges(ranges: &[PlannedRange]) -> Vec<u8> {
    let mut out = Writer::new();
    out.u8(VERSION);
    out.list(ranges, |out, range| {
        out.u32(range.index);
        out.u64(range.start as u64);
        out.u64(range.end as u64);
        out.u64(range.records);
        out.u32(range.blocks);
    });
    out.into_bytes()
}

pub fn decode_ranges(bytes: &[u8]) -> Result<Vec<PlannedRange>> {
    // A plan for batches without any input.
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut reader = Reader::new("the plan of a partitioned source", bytes);
    reader.version(VERSION)?;
    let ranges = reader.list(|reader| {
        let index = reader.u32()?;
        let (start, end) = (reader.u64()? as i64, reader.u64()? as i64);
        if start < 0 || end < start {
            return Err(reader.broken(&format!("a range from {start} to {end}")));
        }
        Ok(PlannedRange { index, start, end, records: reader.u64()?, blocks: reader.u32()? })
    })?;
    reader.end()?;
    Ok(ranges)
}

/// Returns each partition of a plan with its range; `None` if the batch takes nothing from it.
pub fn with_ranges<T>(
    partitions: impl IntoIterator<Item = T>,
    ranges: Vec<PlannedRange>,
) -> Result<Vec<(T, Option<PlannedRange>)>> {
    let mut ranges = ranges.into_iter().peekable();
    let partitions = partitions.into_iter().zip(0..);
    let all = partitions.map(|(partition, index)| (partition, ranges.next_if(|range| range.index == index))).collect();
    match ranges.next() {
        None => Ok(all),
        Some(_) => Err(Error::new(ErrorKind::Restore, "the ranges of a plan do not fit its positions")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_come_back_as_written() {
        let ranges = [
            PlannedRange { index: 0, start: 0, end: 4, records: 4, blocks: 0 },
            PlannedRange { index: 7, start: 1 << 40, end: (1 << 40) + 9, records: 2, blocks: 3 },
        ];
        assert_eq!(decode_ranges(&encode_ranges(&ranges)).ok().as_deref(), Some(&ranges[..]));
        let bytes = encode_ranges(&ranges);
        for length in 1..bytes.len() {
            assert!(decode_ranges(&bytes[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn q7_a_range_that_ends_before_it_begins_is_an_error() {
        let ranges = [PlannedRange { index: 0, start: 5, end: 4, records: 0, blocks: 0 }];
        let error = decode_ranges(&encode_ranges(&ranges)).expect_err("5 to 4");
        assert!(error.to_string().contains("from 5 to 4"), "{error}");
    }

    #[test]
    fn a_range_belongs_to_the_partition_at_its_index() {
        let range = |index| PlannedRange { index, start: 0, end: 1, records: 1, blocks: 0 };
        let found = with_ranges(["a", "b", "c"], vec![range(1)]).unwrap();
        assert_eq!(found, [("a", None), ("b", Some(range(1))), ("c", None)]);
        for wrong in [vec![range(3)], vec![range(1), range(0)], vec![range(0), range(0)]] {
            assert_eq!(with_ranges(["a", "b", "c"], wrong).unwrap_err().kind(), ErrorKind::Restore);
        }
    }
}
