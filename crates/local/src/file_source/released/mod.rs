//! Replays plans of versions 1 and 2 by the rules of the releases that made them: a file is known by size and mtime, a
//! line ends at `\n`, and only the name `.gz` means compression.

mod decode;
mod partition;
pub(super) mod plan;

pub(super) use decode::{DecodeRun, Framing, Run, malformed};
pub(super) use partition::{FilePartition, Ranges};

use super::partition::Reading;
use millpond_connector::error::Result;
use millpond_connector::rules::Rules;
use millpond_connector::source::Plan;

/// Returns the partitions in a plan of an earlier release.
pub(super) fn partitions(plan: &Plan, reading: &Reading, framing: Framing) -> Result<Vec<Ranges>> {
    let store = &reading.place.store;
    let partition = |ranges| Ranges { store: store.clone(), ranges, framing, losses: reading.losses.clone() };
    Ok(plan::decode(&plan.read, store.root())?.into_iter().map(partition).collect())
}

/// A data set has no plan, so today's reader also serves batches of those releases. Reports text that they read otherwise.
pub(super) fn report_differences(text: &[u8]) {
    let has_lone_return = || memchr::memchr_iter(b'\r', text).any(|at| text.get(at + 1) != Some(&b'\n'));
    if Rules::of_batch() == Rules::First && (text.starts_with("\u{feff}".as_bytes()) || has_lone_return()) {
        Rules::First.cannot_keep("a byte order mark is now dropped, and a carriage return ends a line");
    }
}
