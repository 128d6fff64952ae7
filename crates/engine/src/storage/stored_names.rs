//! Stored names of sources, sinks and operators, when the program changes between two starts.
//!
//! - A missing part keeps its entry: the positions of a source, or the cursor of a sink. If the part returns, it
//!   resumes from there.
//! - `removed(name)` drops the entry. It is required if something would be lost: state, acknowledged records, or output
//!   of batches that must be replayed.
//! - `renamed(old, new)` moves the entry. It is required if a source is missing and there is a new one of the same
//!   kind.

use std::collections::BTreeSet;

use super::plans::{LogState, Plans};
use crate::graph::fingerprint::Fingerprint;
use crate::protocol::manifest::{Manifest, SinkState, SourceState};
use millpond_connector::error::{Error, Result};
use millpond_connector::log::BatchPlan;
use millpond_connector::remedy::ON_THE_BUILDER;
use millpond_connector::time::BatchTime;

/// Entries kept for parts that the program does not currently have.
#[derive(Default)]
pub(crate) struct Absent {
    pub(crate) sources: Vec<SourceState>,
    pub(crate) sinks: Vec<SinkState>,
}

impl Absent {
    /// Refuses a missing source if batches that must be computed contain its records: they would be computed without
    /// those records, and the source would later resume after them. If a changed program is `accepted`, only batches
    /// after `committed` matter.
    pub(crate) fn check(&self, plans: &Plans, committed: BatchTime, accepted: bool) -> Result<()> {
        let to_compute = plans.iter().filter(|plan| !accepted || plan.last > committed);
        let planned = to_compute.flat_map(|plan| &plan.sources);
        let mut lost = planned.filter(|planned| planned.plan.records > 0);
        let Some(lost) = lost.find(|planned| self.sources.iter().any(|source| source.name == planned.source)) else {
            return Ok(());
        };
        Err(Error::configuration(format!(
            "source `{0}` is not in the program any more, but batches after the newest checkpoint, which have to be computed, hold records of it. \
             Put it back, and remove it after a graceful stop; or call .renamed(\"{0}\", new_name) if it has another name now, or \
             .removed(\"{0}\") to drop these records",
            lost.source
        )))
    }
}

/// The names of the program's parts, and the builder's renames and removals.
pub(crate) struct Names<'a> {
    pub(crate) sources: &'a [&'a str],
    pub(crate) sinks: &'a [&'a str],
    pub(crate) removed: &'a [String],
    /// Sources that Millpond has added to an earlier program, and not to this one.
    pub(crate) retired: &'a [String],
    pub(crate) renamed: &'a [(String, String)],
    /// Of the current program.
    pub(crate) fingerprint: &'a Fingerprint,
}

/// Splits a stored name into its operator or source and the rest. A window stores its panes under `name/panes`.
fn owner(stored: &str) -> (&str, &str) {
    stored.find('/').map_or((stored, ""), |slash| stored.split_at(slash))
}

impl Names<'_> {
    /// Returns the new name of a stored entry, if it was renamed.
    pub(crate) fn renamed(&self, stored: &str) -> Option<String> {
        let (name, rest) = owner(stored);
        let (_, new) = self.renamed.iter().find(|(old, _)| old == name)?;
        Some(format!("{new}{rest}"))
    }

    /// Refuses a rename of a part that the program still has. Every start would move that part's own entry.
    pub(crate) fn check(&self) -> Result<()> {
        let is_there = |(old, _): &&(String, String)| self.fingerprint.0.contains_key(old);
        match self.renamed.iter().find(is_there) {
            None => Ok(()),
            Some((old, new)) => Err(Error::configuration(format!(
                "the builder calls .renamed(\"{old}\", \"{new}\"), but the program has a `{old}` too. If an earlier start has carried `{old}` \
                 over, take the call out; if not, start once without the new `{old}`"
            ))),
        }
    }

    fn is_removed(&self, name: &str) -> bool {
        self.removed.iter().any(|removed| removed == name)
    }

    /// Applies renames to the contents of checkpoint and log. Returns whether anything was renamed.
    pub(crate) fn apply(&self, manifest: &mut Manifest, log: &mut LogState) -> bool {
        let mut changed = false;
        let mut rename = |name: &mut String| {
            if let Some(new) = self.renamed(name) {
                *name = new;
                changed = true;
            }
        };
        manifest.sources.iter_mut().for_each(|source| rename(&mut source.name));
        let plans = log.plans.iter_mut().flat_map(|plan| &mut plan.sources);
        plans.for_each(|planned| rename(&mut planned.source));
        log.unplanned.iter_mut().for_each(|(_, source)| rename(source));
        let fingerprint = manifest.fingerprint.renamed(&|name| self.renamed(name));
        changed |= fingerprint != manifest.fingerprint;
        manifest.fingerprint = fingerprint;
        changed
    }

    /// Returns the entries of parts that the program does not have.
    ///
    /// # Errors
    /// Fails if the log contains acknowledged records of a missing source that are in no batch, or if the program has a
    /// new source of the same kind, which may be a renamed one.
    pub(crate) fn absent(&self, manifest: &Manifest, log: &LogState) -> Result<Absent> {
        let planned = log.plans.iter().flat_map(|plan| &plan.sources).map(|planned| &*planned.source);
        let mut known: BTreeSet<&str> = manifest.sources.iter().map(|source| &*source.name).chain(planned).collect();
        known.extend(log.unplanned.iter().map(|(_, source)| &**source));
        let has_blocks = |name: &str| {
            let mut planned = log.plans.iter().flat_map(|plan| &plan.sources);
            log.unplanned.iter().any(|(_, source)| source == name)
                || planned.any(|of| of.source == name && !of.plan.blocks.is_empty())
        };
        let moves_to_topic = |name: &str| {
            self.fingerprint.kind_of(name) == Some("kafka")
                && manifest.fingerprint.kind_of(name).is_some_and(|kind| kind != "kafka")
        };
        if let Some(name) = self.sources.iter().find(|name| moves_to_topic(name) && has_blocks(name)) {
            return Err(Error::configuration(format!(
                "source `{name}` reads a topic now, but the log still has records that it has received. Start the program that ran before, and stop it gracefully"
            )));
        }
        let new: Vec<&str> = self.sources.iter().copied().filter(|name| !known.contains(name)).collect();
        known.retain(|name| !self.sources.contains(name) && !self.is_removed(name));
        for name in &known {
            let blocks = log.unplanned.iter().filter(|(_, source)| source == name).count();
            if blocks > 0 {
                return Err(Error::configuration(format!(
                    "source `{name}` is not in the program any more, but the log holds {blocks} blocks of its acknowledged records that no \
                     batch has taken. Put it back and stop gracefully before you remove it; or call .renamed(\"{name}\", new_name) if it has \
                     another name now, or .removed(\"{name}\") to drop these records"
                )));
            }
            // The kind of a source is unknown if an earlier program already lacked it.
            let kind = manifest.fingerprint.kind_of(name);
            // A name that only plans from before this source have can be its former one, whose position is outdated.
            let is_former = |other: &&&str| {
                let has = |plan: &BatchPlan, name: &str| plan.sources.iter().any(|planned| planned.source == name);
                kind.is_some()
                    && manifest.fingerprint.kind_of(other).is_none()
                    && manifest.sources.iter().all(|source| source.name != **other)
                    && log.plans.iter().any(|plan| has(plan, name))
                    && !log.plans.iter().any(|plan| has(plan, name) && has(plan, other))
            };
            let of_its_kind = new
                .iter()
                .chain(self.sources.iter().filter(is_former))
                .find(|new| kind.is_none() || kind == self.fingerprint.kind_of(new));
            if let Some(new) = of_its_kind.filter(|_| self.retired.iter().all(|retired| retired != name)) {
                return Err(Error::configuration(format!(
                    "source `{name}` is not in the program any more, and `{new}` is new: it would be read from its beginning. If it is the same \
                     source, call .renamed(\"{name}\", \"{new}\") {ON_THE_BUILDER}; if not, call .removed(\"{name}\")"
                )));
            }
        }
        // Removed sinks are kept too, because their cursors still exist at the output.
        let sinks = manifest.sinks.iter().filter(|sink| !self.sinks.contains(&sink.name.as_str()));
        let absent = |sink: &SinkState| {
            let remembered = if self.is_removed(&sink.name) { Vec::new() } else { sink.remembered.clone() };
            SinkState { absent: true, remembered, ..sink.clone() }
        };
        let state =
            |name: &str| SourceState { name: name.into(), positions: manifest.positions_after(name, log.plans.iter()) };
        Ok(Absent { sources: known.into_iter().map(state).collect(), sinks: sinks.map(absent).collect() })
    }
}
