//! Determines the outcome of a start with a changed program, from the documented rules alone and without using engine
//! code. The simulation and the chaos suite compute this before they start the program, and then compare.
//!
//! The rules (docs/run/change-a-program.md; the builder's documentation):
//!
//! - Stop gracefully, change the program and start it. A new sink begins at the checkpoint, a new operator with empty
//!   state.
//! - A changed graph with batches to replay is refused, with the difference in the message. `accept_changed_program()`
//!   accepts the change.
//! - A source or sink that is missing for a while keeps its position and continues there when it is back.
//!   `removed(name)` gives up the position. It is required if something would be lost: state, acknowledged records, or
//!   records of batches that must be computed.
//! - Calls for names that are gone must stay in the program until its next graceful stop, because the log may still
//!   contain these names.
//! - `renamed(old, new)` moves the position of a source or the state of an operator. It is required if a source is
//!   missing and another one is new.
//! - The type of a state can only change with `.schema(version, migrate)`.
//! - The number of partitions is fixed when the directory is created. The batch interval may change at every start,
//!   unless a window depends on it, or missed batches that were planned together must still be computed at their
//!   original times.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

/// The name of a source, operator or sink.
pub type Name = &'static str;

/// The parts of a program that the rules depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// Sources with their kinds, in the order in which their streams are combined.
    pub sources: Vec<(Name, &'static str)>,
    /// Operators with state.
    pub operators: BTreeMap<Name, Operator>,
    /// Sinks, each with the operator that it receives output from. `None` if it receives records directly from the
    /// sources.
    pub sinks: BTreeMap<Name, Option<Name>>,
    /// The batch interval.
    pub interval_ms: u64,
    /// Number of partitions of a shuffle.
    pub partitions: usize,
    /// Calls of `.removed(name)` on the builder.
    pub removed: BTreeSet<Name>,
    /// Calls of `.renamed(old, new)` on the builder.
    pub renamed: BTreeMap<Name, Name>,
    /// Whether the builder has `.accept_changed_program()`.
    pub accepted: bool,
}

/// An operator with state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// Kind of operator.
    pub kind: &'static str,
    /// Version of the state's type.
    pub version: u32,
    /// The state's type.
    pub state: &'static str,
    /// The previous version's type, if the program can migrate it.
    pub migrates: Option<&'static str>,
    /// Whether it is a window.
    pub is_window: bool,
    /// Whether it must be called for every batch, even without input.
    pub every_batch: bool,
}

impl Operator {
    /// Returns whether this program can read or migrate a state written by `stored`.
    fn reads(&self, stored: &Operator) -> bool {
        let same = stored.version == self.version && stored.state == self.state;
        same || stored.version + 1 == self.version && self.migrates == Some(stored.state)
    }
}

impl Program {
    fn has_source(&self, name: &str) -> bool {
        self.sources.iter().any(|(source, _)| *source == name)
    }

    /// Returns whether the program has a source, operator or sink with this name.
    pub fn has(&self, name: &str) -> bool {
        self.has_source(name) || self.operators.contains_key(name) || self.sinks.contains_key(name)
    }

    /// Returns whether an operator must be called for every batch.
    pub fn computes_every_batch(&self) -> bool {
        self.operators.values().any(|operator| operator.is_window || operator.every_batch)
    }

    /// Returns the same program with other names.
    fn with_names(&self, new_name: impl Fn(Name) -> Name) -> Program {
        Program {
            sources: self.sources.iter().map(|(name, kind)| (new_name(name), *kind)).collect(),
            operators: self.operators.iter().map(|(name, operator)| (new_name(name), operator.clone())).collect(),
            sinks: self.sinks.iter().map(|(name, of)| (new_name(name), of.map(&new_name))).collect(),
            ..self.clone()
        }
    }
}

/// What a start finds.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The program that wrote the newest checkpoint.
    pub before: Program,
    /// Sources of earlier programs that keep their positions.
    pub left_out: BTreeSet<Name>,
    /// Whether no batch was planned yet, so that no source has a position.
    pub untouched: bool,
    /// Whether a sink of the program has committed batches after the newest checkpoint.
    pub has_committed: bool,
    /// Sources with records in planned batches that no sink has committed.
    pub planned: BTreeSet<Name>,
    /// Sources with acknowledged records that no batch has taken.
    pub waiting: BTreeSet<Name>,
    /// Whether a plan after the newest checkpoint covers several missed batches.
    pub stretched: bool,
}

/// The expected outcome of a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The program continues with nothing lost or duplicated. These parts start over: an operator with empty state, a
    /// source at its beginning.
    GoesOn(BTreeSet<Name>),
    /// The start is refused for one of these reasons, and nothing is changed. The previous program can continue.
    Refused(BTreeSet<Refusal>),
}

/// Why a start is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// The number of partitions has changed.
    Partitions,
    /// The batch interval has changed, and a window depends on it.
    Interval,
    /// The batch interval has changed, and missed batches that were planned together must be computed.
    Stretch,
    /// A part was declared renamed, but still exists.
    OldName,
    /// One source is missing and another one is new, so it may have been renamed.
    WhichSource,
    /// A missing source has acknowledged records.
    Waiting,
    /// A missing source has records in batches that must be computed.
    Planned,
    /// A missing operator has state.
    State,
    /// The type of a state has changed.
    Type,
    /// A missing sink may not have committed what the others have.
    Sink,
}

impl Refusal {
    /// Returns a part of the error message.
    pub fn text(self) -> &'static str {
        match self {
            Refusal::Partitions => "partitions, the settings say",
            Refusal::Interval => "stands on it",
            Refusal::Stretch => "were planned together",
            Refusal::OldName => "but the program has a `",
            Refusal::WhichSource => "is new: it would be read from its beginning",
            Refusal::Waiting => "acknowledged records",
            Refusal::Planned => "hold records of it",
            Refusal::State => "is not in the program any more",
            Refusal::Type => "the code now wants",
            Refusal::Sink => "may not have committed up to",
        }
    }
}

impl Expected {
    /// Returns whether a start with this output was expected to be refused for the reason that it gives.
    pub fn refuses_with(&self, said: &str) -> bool {
        matches!(self, Expected::Refused(reasons) if reasons.iter().any(|reason| said.contains(reason.text())))
    }
}

/// Returns the expected outcome of starting this program.
pub fn expected(found: &Found, now: &Program) -> Expected {
    let new_name = |name: Name| now.renamed.get(name).copied().unwrap_or(name);
    let before = found.before.with_names(new_name);
    let mut reasons = BTreeSet::new();
    reasons.extend((now.partitions != before.partitions).then_some(Refusal::Partitions));
    if now.interval_ms != before.interval_ms {
        let has_window = now.operators.values().any(|operator| operator.is_window);
        reasons.extend(has_window.then_some(Refusal::Interval));
        reasons.extend((found.stretched && now.computes_every_batch()).then_some(Refusal::Stretch));
    }
    if now.renamed.keys().any(|old| now.has(old)) {
        reasons.insert(Refusal::OldName);
    }
    let places: BTreeSet<Name> =
        before.sources.iter().map(|(name, _)| *name).chain(found.left_out.iter().copied().map(new_name)).collect();
    let places = if found.untouched { BTreeSet::new() } else { places };
    reasons.extend(of_sources(found, &before, &places, now));
    for (name, stored) in &before.operators {
        match now.operators.get(name) {
            Some(operator) => reasons.extend((!operator.reads(stored)).then_some(Refusal::Type)),
            None => reasons.extend((!now.removed.contains(name)).then_some(Refusal::State)),
        }
    }
    let is_gone = |sink: &&Name| !now.sinks.contains_key(*sink) && !now.removed.contains(*sink);
    if found.has_committed && before.sinks.keys().any(|sink| is_gone(&sink)) {
        reasons.insert(Refusal::Sink);
    }
    if !reasons.is_empty() {
        return Expected::Refused(reasons);
    }
    let operators = now.operators.keys().filter(|name| !before.operators.contains_key(*name));
    let sources = now.sources.iter().map(|(name, _)| name).filter(|name| !places.contains(*name));
    Expected::GoesOn(operators.chain(sources).copied().collect())
}

/// Returns the reasons against removing the missing sources.
fn of_sources(found: &Found, before: &Program, places: &BTreeSet<Name>, now: &Program) -> BTreeSet<Refusal> {
    let new_names = |names: &BTreeSet<Name>| -> BTreeSet<Name> {
        names.iter().map(|name| now.renamed.get(name).copied().unwrap_or(name)).collect()
    };
    let gone = |name: &Name| !now.has_source(name) && !now.removed.contains(name);
    let mut reasons = BTreeSet::new();
    if new_names(&found.waiting).iter().any(gone) {
        reasons.insert(Refusal::Waiting);
    }
    if new_names(&found.planned).iter().any(gone) {
        reasons.insert(Refusal::Planned);
    }
    for place in places.iter().filter(|name| gone(name)) {
        let kind = before.sources.iter().find(|(name, _)| name == place).map(|(_, kind)| kind);
        // The kind of a source that was already missing before is unknown.
        let may_be = |(name, new): &(Name, &str)| !places.contains(name) && kind.is_none_or(|kind| kind == new);
        if now.sources.iter().any(may_be) {
            reasons.insert(Refusal::WhichSource);
        }
    }
    reasons
}
