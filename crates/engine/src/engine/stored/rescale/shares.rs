//! Which old tasks have the state of a new one, and which programs can change their number of tasks. Pure functions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millpond_state::OperatorRecord;

use super::OldTask;
use crate::engine::base::manifest::SourceState;
use crate::engine::base::routes::Routes;
use crate::engine::base::rules;
use crate::engine::base::settings::{SHARDS, Settings};
use crate::engine::stored::directory::partitions_of;
use crate::stream::{GROUPS, GraphParts, Home, is_by_partition, is_dispensable};
use millpond_connector::cluster::task_of_shard;
use millpond_connector::error::{Error, Result};
use millpond_connector::remedy::ON_THE_BUILDER;

pub(super) type Shards = Range<u16>;

/// Returns the shards of one of `count` tasks, or of as many partitions of the state.
pub(super) fn shards_of(number: u32, count: u32) -> Shards {
    let first = |number: u32| (number * u32::from(SHARDS)).div_ceil(count) as u16;
    first(number)..first(number + 1)
}

pub(super) fn overlap(one: &Shards, other: &Shards) -> Shards {
    one.start.max(other.start)..one.end.min(other.end)
}

/// Returns those of `count` tasks that have some of the shards.
pub(super) fn tasks_with(shards: &Shards, count: u32) -> Range<u32> {
    let task = |shard: u16| task_of_shard(shard as u8, count);
    if shards.is_empty() { 0..0 } else { task(shards.start)..task(shards.end - 1) + 1 }
}

/// Where the state of an operator goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heirs {
    /// Each key to the task of its shard.
    ByShard,
    First,
    /// No task inherits it.
    None,
}

/// Returns the operator of the program that a stored one belongs to: `counts` for `counts/times`.
pub(super) fn base_of(stored: &str) -> &str {
    stored.split('/').next().unwrap_or_default()
}

pub(super) fn heirs_of(stored: &str, parts: &GraphParts) -> Heirs {
    match parts.homes.get(base_of(stored)) {
        Some(Home::ByShard) => Heirs::ByShard,
        Some(Home::FirstTask) => Heirs::First,
        Some(Home::ByRecordKey) | None => Heirs::None,
    }
}

fn is_shuffle(name: &str, parts: &GraphParts) -> bool {
    parts.inboxes.iter().any(|inbox| inbox.shuffle == name)
}

/// Refuses a program that cannot continue the old tasks with `count` tasks.
pub(super) fn check(old: &[OldTask], count: u32, settings: &Settings, parts: &GraphParts) -> Result<()> {
    let is_removed =
        |name: &str| settings.removed.iter().any(|removed| matches!(name.strip_prefix(removed), Some("" | GROUPS)));
    let mut types = BTreeMap::new();
    for task in old {
        // The start would refuse these too, but only after the old application is sealed.
        let earlier = task.manifest.fingerprint.placed_like(&parts.fingerprint);
        parts.fingerprint.check_placements(if old.len() == 1 { &earlier } else { &task.manifest.fingerprint })?;
        let routes = Routes::stored(&task.manifest)?;
        let shuffle_of = |stored: &str| routes.name_in(parts, stored);
        if old.len() > 1 {
            routes.check_keys(&earlier.renamed(&shuffle_of), &shuffle_of, parts)?;
        }
        rules::check_settings(&earlier, &parts.fingerprint)?;
        rules::check_interval(&parts.windows, std::iter::empty(), task.manifest.interval_ms, settings.interval_ms())?;
        partitions_of(task.checkpoint.manifest.partitions as usize, settings, "the old tasks have")?;
        for OperatorRecord { name, kind, schema, .. } in &task.checkpoint.manifest.operators {
            if *types.entry(name).or_insert((kind, schema)) != (kind, schema) {
                return Err(Error::configuration(format!(
                    "the old tasks store different types in `{name}`. Run all of them with the same program, and stop them again"
                )));
            }
        }
        for operator in task.checkpoint.manifest.operators.iter().filter(|operator| operator.keys > 0) {
            let name = base_of(&operator.name);
            // The watermark of a shuffle's writer follows from the next records, and its inbox is dealt out like its topic.
            let is_needless = shuffle_of(name).is_some() || is_dispensable(&operator.name);
            if heirs_of(&operator.name, parts) == Heirs::None && !is_needless && !is_removed(name) {
                return Err(Error::configuration(format!(
                    "the state of `{name}` cannot be divided among other tasks. That needs an operator by key after shuffle(), or any \
                     after gather(), with its old name. To begin it anew, call .removed(\"{name}\") {ON_THE_BUILDER}"
                )));
            }
        }
        let is_in_program = |name: &str| parts.sources.iter().any(|source| **source.name() == *name);
        let was_read = |source: &&SourceState| task.manifest.fingerprint.0.contains_key(&source.name);
        let mut sources = task.manifest.sources.iter().filter(was_read).map(|source| &source.name);
        if let Some(name) = sources.find(|name| !is_in_program(name) && shuffle_of(name).is_none() && !is_removed(name))
        {
            return Err(Error::configuration(format!(
                "source `{name}` is not in the program any more. Keep its name until the tasks have started, or call \
                 .removed(\"{name}\") {ON_THE_BUILDER}"
            )));
        }
    }
    positions(old, parts)?;
    check_counts(old, count, parts)
}

/// Refuses numbers of tasks with which state would have to be merged that is not stored by key.
fn check_counts(old: &[OldTask], count: u32, parts: &GraphParts) -> Result<()> {
    let (before, partitions) = (old.len() as u32, old[0].checkpoint.manifest.partitions);
    let refuse = |name: &str| {
        Err(Error::configuration(format!(
            "the state of `{name}` in {before} tasks cannot be merged for {count} tasks. Choose a multiple of {before}, \
             and another application id, because the topics of this one have {count} partitions"
        )))
    };
    if old.iter().any(|task| task.checkpoint.manifest.partitions != partitions) {
        return Err(Error::configuration("the old tasks have different numbers of partitions"));
    }
    // The tasks may have stopped before and after a slide.
    if let Some(window) = parts.windows.first().filter(|_| is_merged(before, count, 1)) {
        return refuse(window);
    }
    let mut stored = old.iter().flat_map(|task| &task.checkpoint.manifest.operators).map(|operator| &operator.name);
    match stored.find(|name| is_by_partition(name) && heirs_of(name, parts) == Heirs::ByShard) {
        Some(name) if is_merged(before, count, partitions) => refuse(base_of(name)),
        _ => Ok(()),
    }
}

/// Returns whether one of the `partitions` of a new task gets keys from several old ones.
fn is_merged(before: u32, count: u32, partitions: u32) -> bool {
    let mut pieces = (0..count).flat_map(|task| (0..partitions).map(move |partition| (task, partition)));
    pieces.any(|(task, partition)| {
        tasks_with(&overlap(&shards_of(task, count), &shards_of(partition, partitions)), before).len() > 1
    })
}

/// Returns where the sources of this task continue. Shuffles begin anew.
pub(super) fn positions(old: &[OldTask], parts: &GraphParts) -> Result<Vec<SourceState>> {
    let mut sources = Vec::new();
    for source in parts.sources.iter().filter(|source| !is_shuffle(source.name(), parts)) {
        let name = source.name().to_string();
        let (mut own, mut seen) = (Vec::new(), BTreeSet::new());
        let positions = old.iter().filter_map(|task| task.manifest.positions_of(&name)).flatten();
        for position in positions.filter(|position| !position.is_answer()) {
            if source.reads(&position.partition).map_err(|error| error.context(format!("source `{name}`")))? {
                own.push(position.clone());
            }
            if !seen.insert(&position.partition) {
                return Err(Error::configuration(format!(
                    "each task has its own position in source `{name}`, so their number cannot change"
                )));
            }
        }
        // Without positions it would be a first start, at which a source may skip to the end of new partitions.
        sources.push(SourceState { positions: (!seen.is_empty()).then_some(own), name });
    }
    Ok(sources)
}

/// Returns the sums of all tasks.
pub(super) fn accumulators(old: &[OldTask]) -> BTreeMap<String, i64> {
    let mut sums: BTreeMap<String, i64> = BTreeMap::new();
    for (name, value) in old.iter().flat_map(|task| &task.manifest.accumulators) {
        let sum = sums.entry(name.clone()).or_default();
        *sum = sum.wrapping_add(*value);
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shards_of_a_task_are_those_that_a_shuffle_sends_to_it() {
        for count in 1..=256 {
            for shard in 0..SHARDS {
                let task = task_of_shard(shard as u8, count);
                assert!(shards_of(task, count).contains(&shard), "shard {shard} of {count} tasks");
                assert_eq!(tasks_with(&shards_of(task, count), count), task..task + 1);
            }
        }
    }

    #[test]
    fn nothing_is_merged_for_a_multiple_and_no_partition_if_tasks_end_where_partitions_do() {
        for before in 1..=32 {
            assert!((1..=8).all(|factor| !is_merged(before, before * factor, 1)), "{before}");
        }
        for before in [1, 2, 4, 8, 16] {
            assert!((1..=256).all(|count| !is_merged(before, count, 16)), "{before}");
        }
        assert!(is_merged(2, 3, 1) && is_merged(32, 16, 16) && is_merged(3, 4, 16));
    }
}
