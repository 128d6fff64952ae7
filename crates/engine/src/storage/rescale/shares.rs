//! Which old tasks have the state of a new one, and which programs can change their number of tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millpond_state::OperatorRecord;

use super::{NewProgram, OldTask};
use crate::graph::scope::Home;
use crate::operators::event_time::progress::PROGRESS;
use crate::operators::output::trail::TRAIL;
use crate::operators::program::Program;
use crate::operators::state::{Share, is_dispensable};
use crate::protocol::manifest::SourceState;
use crate::protocol::recovery_checks as rules;
use crate::protocol::routes::Routes;
use crate::protocol::settings::{SHARDS, Settings};
use crate::storage::directory::{partitions_of, path_of};
use crate::storage::fit;
use crate::storage::fit::is_shuffle;
use millpond_connector::cluster::{Task, task_of_shard};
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
    /// Each key to the task that reads its partition.
    ByRecordKey,
    /// Each record to the home of its key. It can be in any partition, and in any task if the old program had no shuffle.
    Records(Home),
    /// All of an old task to one new task.
    Whole,
    First,
    /// That of the first task to every task.
    Every,
    /// No task inherits it.
    None,
}

/// Returns the operator of the program that a stored one belongs to: `counts` for `counts/times`.
pub(super) fn base_of(stored: &str) -> &str {
    stored.split('/').next().unwrap_or_default()
}

pub(super) fn heirs_of(stored: &str, program: NewProgram<'_>) -> Heirs {
    let parts = program.divided;
    match parts.graph.homes.get(base_of(stored)) {
        _ if !parts.graph.is_divided => Heirs::Whole,
        _ if program.merges_all() && stored.ends_with(PROGRESS) => Heirs::None,
        Some(Home::ByShard) => Heirs::ByShard,
        Some(Home::FirstTask) => Heirs::First,
        Some(Home::ByRecordKey) => Heirs::ByRecordKey,
        None if is_replicated(base_of(stored), parts) => Heirs::Every,
        None => parts
            .state
            .plain_windows
            .get(base_of(stored))
            .map_or(Heirs::None, |home| home.map_or(Heirs::Whole, Heirs::Records)),
    }
}

impl Heirs {
    pub(super) fn share(self, number: u32, count: u32) -> Share {
        match self {
            Heirs::ByShard | Heirs::Records(Home::ByShard) => Share::ByShard(number, count),
            Heirs::ByRecordKey | Heirs::Records(Home::ByRecordKey) => Share::ByRecordKey(number, count),
            _ => Share::All,
        }
    }

    /// Returns those of `before` old tasks from which a task inherits in some shards.
    pub(super) fn parents(self, task: &Task, before: u32, shards: &Shards) -> Vec<u32> {
        let (number, count, own) = (task.number, task.count, shards_of(task.number, task.count));
        match self {
            // A partition without keys of this task still has a watermark.
            Heirs::ByShard if overlap(shards, &own).is_empty() => vec![tasks_with(&own, before).start],
            Heirs::ByShard => tasks_with(&overlap(shards, &own), before).collect(),
            Heirs::ByRecordKey => {
                BTreeSet::from_iter((0..before).map(|step| (number + step * count) % before)).into_iter().collect()
            }
            Heirs::Records(_) => (0..before).collect(),
            Heirs::Whole => (number..before).step_by(count as usize).collect(),
            Heirs::First if number == 0 => vec![0],
            Heirs::Every => vec![0],
            Heirs::First | Heirs::None => Vec::new(),
        }
    }
}

fn is_replicated(name: &str, parts: &Program) -> bool {
    parts.state.replicated.iter().any(|known| **known == *name)
}

/// Refuses a program that cannot continue the old tasks.
pub(super) fn check(old: &[OldTask], settings: &Settings, program: NewProgram<'_>) -> Result<()> {
    let (parts, mut with_shuffles) = (program.divided, settings.clone());
    Routes::stored(&old[0].manifest)?.translate(&mut with_shuffles, parts);
    let is_removed = |name: &str| fit::is_removed(name, &with_shuffles);
    let mut types = BTreeMap::new();
    for task in old {
        // The start would refuse these too, but only after the old application is sealed.
        let earlier = task.manifest.fingerprint.placed_like(&parts.graph.fingerprint);
        parts.graph.fingerprint.check_placements(if old.len() == 1 { &earlier } else { &task.manifest.fingerprint })?;
        let routes = Routes::stored(&task.manifest)?;
        let shuffle_of = |stored: &str| routes.name_in(parts, stored);
        if old.len() > 1 {
            routes.check_keys(&earlier.renamed(&shuffle_of), &shuffle_of, parts)?;
        }
        rules::check_settings(&earlier, &parts.graph.fingerprint)?;
        rules::check_interval(
            &parts.state.windows,
            std::iter::empty(),
            task.manifest.interval_ms,
            settings.interval_ms(),
        )?;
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
            let is_needless = is_needless || operator.name.ends_with(PROGRESS) || operator.name.ends_with(TRAIL);
            if !is_removed(name) {
                fit::check_delivered(operator)?;
            }
            if heirs_of(&operator.name, program) == Heirs::None && !is_needless && !is_removed(name) {
                return Err(Error::configuration(format!(
                    "the state of `{name}` cannot be divided among other tasks. That needs an operator by key after shuffle() or co_partitioned(), or any \
                     after gather(), with its old name. Rename it only in a later deployment. To begin it anew, call .removed(\"{name}\") {ON_THE_BUILDER}"
                )));
            }
        }
        let is_in_program = |name: &str| parts.graph.sources.iter().any(|source| **source.name() == *name);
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
    if old.iter().any(|task| task.checkpoint.manifest.partitions != old[0].checkpoint.manifest.partitions) {
        return Err(Error::configuration("the old tasks have different numbers of partitions"));
    }
    if program.merges_all() {
        check_unchanged(&old[0], program)?;
        positions(old, program.parts)?;
    }
    fit::check_types(&old[0].checkpoint.manifest, program.parts, settings, &path_of(settings)?).map(drop)
}

/// Refuses a changed program for the one task that continues several. Its start cannot compare the two, because it lacks the shuffles.
fn check_unchanged(old: &OldTask, NewProgram { parts, divided }: NewProgram<'_>) -> Result<()> {
    let routes = Routes::stored(&old.manifest)?;
    let earlier = old.manifest.fingerprint.renamed(&|stored| routes.name_in(divided, stored));
    if let Some(change) = divided.graph.fingerprint.difference(&earlier).first() {
        return Err(Error::configuration(format!(
            "a single task continues several only with the same program, but {change}. Change it in a later deployment"
        )));
    }
    let names = |parts: &Program| {
        let names = parts.state.operators.iter().map(|operator| operator.name().to_owned());
        BTreeSet::from_iter(names.filter(|name| !is_shuffle(base_of(name), divided) && !name.ends_with(PROGRESS)))
    };
    names(parts).symmetric_difference(&names(divided)).next().map_or(Ok(()), |name| {
        Err(Error::configuration(format!(
            "several tasks store `{name}` in another way than a single one. Choose two tasks, with another id and directory; one process can run both"
        )))
    })
}

/// Returns where the sources of this task continue. Shuffles begin anew.
pub(super) fn positions(old: &[OldTask], parts: &Program) -> Result<Vec<SourceState>> {
    let mut sources = Vec::new();
    for source in parts.graph.sources.iter().filter(|source| !is_shuffle(source.name(), parts)) {
        let name = source.name().to_string();
        let old = if is_replicated(&name, parts) { &old[..1] } else { old };
        let former = Vec::from_iter(
            old.iter().filter_map(|old| Some((old.task.clone(), &old.manifest.positions_of(&name)?[..]))),
        );
        // Without positions it would be a first start, at which a source may skip to the end of new partitions.
        let has_begun = former.iter().flat_map(|(_, positions)| *positions).any(|position| !position.is_answer());
        let positions = has_begun
            .then(|| source.inherit(&former))
            .transpose()
            .map_err(|error| error.context(format!("source `{name}`")))?;
        sources.push(SourceState { positions, name });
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
    fn the_parents_of_a_task_have_all_its_keys() {
        for (before, count) in (1..=9).flat_map(|before| (2..=9).map(move |count| (before, count))) {
            for (heirs, key) in
                (0..200).flat_map(|key| [Heirs::ByShard, Heirs::ByRecordKey].map(|heirs| (heirs, key.to_string())))
            {
                let key = millpond_state::KeyBytes::encode(&key).expect("a key");
                let owner = |count| {
                    (0..count).find(|number| heirs.share(*number, count).has(key.as_bytes())).expect("an owner")
                };
                let task = Task { application: String::new(), number: owner(count), count };
                assert!(
                    heirs.parents(&task, before, &(0..SHARDS)).contains(&owner(before)),
                    "{heirs:?} {before} {count}"
                );
            }
        }
    }
}
