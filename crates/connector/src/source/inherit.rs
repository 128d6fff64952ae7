//! Deals the positions of a source out among another number of tasks.

use std::collections::BTreeSet;

use crate::error::{Error, Result};
use crate::plan::PartitionPosition;
use crate::task::Task;

/// The tasks of an application that another one continues, each with the last positions of one source.
pub type FormerPositions<'a> = &'a [(Task, &'a [PartitionPosition])];

/// Returns the positions of the partitions that a task `reads`.
pub fn by_partition(
    former: FormerPositions<'_>,
    reads: &dyn Fn(&str) -> Result<bool>,
) -> Result<Vec<PartitionPosition>> {
    let (mut own, mut seen) = (Vec::new(), BTreeSet::new());
    for position in former.iter().flat_map(|(_, positions)| *positions).filter(|position| !position.is_answer()) {
        own.extend(reads(&position.partition)?.then(|| position.clone()));
        if !seen.insert(&position.partition) {
            return Err(Error::configuration("each task has its own position in it, so their number cannot change"));
        }
    }
    Ok(own)
}
