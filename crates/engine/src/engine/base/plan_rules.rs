//! Records in each plan by which [`Rules`] and edition its batch is computed (docs/formats.md, "Entries of the log").
//!
//! The rules take the place of a last source without records. They thus reach every log and follower that the plan
//! reaches.

use millpond_connector::doubt::Edition;
use millpond_connector::error::{Error, Result};
use millpond_connector::log::{BatchPlan, SourcePlan};
use millpond_connector::rules::Rules;
use millpond_connector::source::{PartitionPosition, Plan};

/// No source can have this name.
pub(crate) const NAME: &str = "/rules";

/// For how long the sources were watched for a plan, unless that is one interval. No table can have this name, or the next.
pub(crate) const ELAPSED: &str = "/elapsed";
/// In how much time the input of a plan has arrived, if that is more than one interval and counts for dead letters.
pub(crate) const SPAN: &str = "/span";
/// The rules by their numbers in plans and heartbeats, from 1 on.
const ALL: [Rules; 3] = [Rules::First, Rules::Second, Rules::Third];

/// The number of the newest rules.
pub(crate) const NEWEST: u8 = ALL.len() as u8;

pub(crate) fn number(rules: Rules) -> u8 {
    ALL.partition_point(|known| *known <= rules) as u8
}

/// Returns the newest rules that both this release and a member with this number know.
pub(crate) fn shared_with(number: u8) -> Rules {
    ALL[usize::from(number.clamp(1, NEWEST)) - 1]
}

/// Returns the entry that ends the sources of a new plan. The first rules have none, and the second no edition.
pub(crate) fn entry(rules: Rules, edition: &Edition) -> Option<SourcePlan> {
    let mut read = vec![number(rules)];
    if rules >= Rules::Third {
        read[0] += 1;
        read.extend(edition.encode());
    }
    (rules > Rules::First).then(|| SourcePlan { source: NAME.into(), plan: Plan { read, ..Plan::default() } })
}

/// Adds to the entry up to which time, in ms, each versioned table is complete after the batch, and the [lead](lead_ms).
pub(crate) fn with_times(mut entry: SourcePlan, tables: Vec<(String, u64)>, lead_ms: Option<u64>) -> SourcePlan {
    entry.plan.watermark_ms = lead_ms;
    let position = |(partition, ms): (String, u64)| PartitionPosition { partition, position: ms.to_le_bytes().into() };
    entry.plan.positions = tables.into_iter().map(position).collect();
    entry
}

/// Returns the tables that [`with_times`] has added.
pub(crate) fn tables(plan: &BatchPlan) -> Vec<(String, u64)> {
    let positions =
        plan.sources.last().filter(|last| last.source == NAME).into_iter().flat_map(|last| &last.plan.positions);
    positions
        .filter_map(|one| Some((one.partition.clone(), u64::from_le_bytes(*one.position.first_chunk()?))))
        .collect()
}

/// Returns the number that a plan has for [`ELAPSED`] or [`SPAN`].
pub(crate) fn noted_ms(plan: &BatchPlan, note: &str) -> Option<u64> {
    tables(plan).into_iter().find_map(|(name, ms)| (name == note).then_some(ms))
}

/// Returns how far the batches of a plan were ahead of the real time, in ms.
pub(crate) fn lead_ms(plan: &BatchPlan) -> Option<u64> {
    plan.sources.last().filter(|last| last.source == NAME)?.plan.watermark_ms
}

/// Returns how the batch of a plan differs from those of this release.
pub(crate) fn legacy(plan: &BatchPlan, is_committed: bool) -> std::sync::Arc<millpond_connector::Legacy> {
    use millpond_connector::legacy::{Legacy, Planner, Release};
    let planner = match plan.sources.last().filter(|last| last.source == NAME) {
        Some(last) => Planner::decode(&last.plan.read),
        None => Some(Planner { release: Release::First, allowed: None }),
    };
    planner.map_or_else(|| Legacy::none().clone(), |planner| Legacy::of(&planner, is_committed).into())
}

/// Returns the rules and the edition with which a plan was made.
///
/// # Errors
/// Fails if they are newer than this release.
pub(crate) fn of(plan: &BatchPlan) -> Result<(Rules, Edition)> {
    let Some(last) = plan.sources.last().filter(|last| last.source == NAME) else {
        return Ok((Rules::First, Edition::default()));
    };
    let read = &*last.plan.read;
    let known = match read {
        [number @ 2..=4, edition @ ..] => Edition::decode(edition).map(|edition| (shared_with(*number), edition)),
        _ => None,
    };
    known.ok_or_else(|| {
        Error::newer_format(format_args!("the plan of batch {}", plan.last), format_args!("rules {read:?}"))
    })
}
