//! The [`Plan`]: which records a batch takes from one source. Recovery reads the same records again from it.

use std::collections::HashSet;
use std::time::Duration;

use crate::time::BatchTime;

/// The position of a block in the log. Ids are ordered like the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockId(pub [u8; 16]);

/// The position of one partition of a source: its next record that is in no batch yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionPosition {
    /// The partition's name within its source, such as `topic/3` or a path.
    pub partition: String,
    /// The position in the source's own encoding. At most 64 KiB.
    pub position: Vec<u8>,
}

/// The name of [`PartitionPosition::changes_only`]. No path and no topic contains a null byte.
const CHANGES_ONLY: &str = "\0changes";

impl PartitionPosition {
    /// Returns the first position of a plan that lists only what has changed, for a source with too many partitions to
    /// list in every plan. Other partitions keep their positions, and one with an empty position is removed.
    ///
    /// A start receives all positions, including this one. Sinks see only those that the plan lists.
    ///
    /// ```
    /// use millpond_connector::source::PartitionPosition;
    ///
    /// let at = |name: &str, position: &[u8]| PartitionPosition { partition: name.into(), position: position.into() };
    /// let all = [at("a", b"1"), at("b", b"1"), at("c", b"1")];
    /// let changes = [PartitionPosition::changes_only(), at("a", b"2"), at("b", b"")];
    /// let after = PartitionPosition::after([&all[..], &changes[..]]).unwrap();
    /// assert!(after[0].is_changes_only());
    /// assert_eq!(after[1..], [at("c", b"1"), at("a", b"2")]);
    /// ```
    pub fn changes_only() -> Self {
        PartitionPosition { partition: CHANGES_ONLY.into(), position: Vec::new() }
    }

    /// Returns whether this is [`changes_only`](Self::changes_only), and not the position of a partition.
    pub fn is_changes_only(&self) -> bool {
        self.partition == CHANGES_ONLY
    }

    /// The name of the positions in which a source keeps [answers](crate::source::lookup), before their number.
    pub const ANSWERS: &str = "\0answers/";

    /// Returns whether this is an entry for answers, and no position.
    pub fn is_answer(&self) -> bool {
        self.partition.starts_with(Self::ANSWERS)
    }

    /// Returns all positions after consecutive plans of a source, given oldest first. Returns `None` without a plan.
    pub fn after<'a>(plans: impl IntoIterator<Item = &'a [Self]>) -> Option<Vec<Self>> {
        let has_changes = |plan: &[Self]| plan.first().is_some_and(Self::is_changes_only);
        let plans: Vec<&[Self]> = plans.into_iter().collect();
        let whole = plans.iter().rposition(|plan| !has_changes(plan)).unwrap_or(0);
        let (oldest, later) = plans[whole..].split_first()?;
        if later.is_empty() {
            return Some(oldest.to_vec());
        }
        let mut changed = HashSet::new();
        let newest_first = later.iter().rev().flat_map(|plan| plan.iter().rev());
        let newest: Vec<&Self> =
            newest_first.filter(|one| changed.insert(&*one.partition) && !one.position.is_empty()).collect();
        let kept = oldest.iter().filter(|one| !changed.contains(&*one.partition));
        Some([Self::changes_only()].into_iter().chain(kept.chain(newest.into_iter().rev()).cloned()).collect())
    }
}

/// The records that a batch takes from one source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// How to read the records again, such as ranges of offsets or files, in the source's own encoding. At most 16 MiB.
    pub read: Vec<u8>,
    /// The log blocks that contain the records, if the source logs their content.
    pub blocks: Vec<BlockId>,
    /// The position of every partition after this batch. Include idle partitions: after a restart, a partition without
    /// a position starts at its default. At most 100,000; with more, list [only changes](PartitionPosition::changes_only).
    pub positions: Vec<PartitionPosition>,
    /// Number of records in the batch.
    pub records: u64,
    /// Watermark after this batch, in event-time milliseconds since the epoch: the source expects no older records.
    /// `None` by default. The watermark is logged with the plan, so a replayed batch has the same one. Operators use
    /// it only after [`Pacing::survey_partitions`](crate::source::Pacing::survey_partitions), which gives it another meaning.
    pub watermark_ms: Option<u64>,
}

/// The argument of [`Source::plan`](crate::source::Source::plan).
#[derive(Clone, Debug, Default)]
pub struct PlanRequest {
    /// The batch to plan.
    pub time: BatchTime,
    /// The batch interval.
    pub interval: Duration,
    /// Maximum number of records to plan. `None` if there is no rate limit. With 0, plan only the positions: the source waits for a table.
    pub max_records: Option<u64>,
    /// Plan only records with timestamps up to this one, in ms since the Unix epoch. `None`: no limit. Sources without
    /// [`Pacing::next_time`](crate::source::Pacing::next_time) can ignore it.
    pub until_ms: Option<u64>,
}
