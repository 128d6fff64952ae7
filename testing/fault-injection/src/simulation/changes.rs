//! Changes the program between two processes, and compares the result with the [rules](crate::program).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, PoisonError};

use millpond::{ContextState, Error, ErrorKind};
use millpond_connector::log::{BatchLog, LogEntry, ShortPlan};
use millpond_wal::LocalBatchLog;

use super::judge::Life;
use super::log::{is_note, withdrawn_after_ms};
use super::pipeline::{COUNTS, INPUT, LATE, OPERATORS, PUSHED, SINKS, operator};
use super::start::log_options;
use super::world::{World, snapshot_ms};
use crate::program::{Expected, Found, Name, Program, expected};

/// A start whose outcome is not known yet.
pub(super) struct Awaited {
    /// The expected outcome.
    expected: Expected,
    /// The newest batch that a sink had committed at the start. The new program continues after it.
    snapshot_ms: u64,
    /// P at the start.
    planned_ms: u64,
    /// Number of checkpoints published before.
    published: u64,
}

/// Returns the other one of two names.
fn other(names: [Name; 2], name: Name) -> Name {
    if name == names[0] { names[1] } else { names[0] }
}

fn names_of(kind: &str) -> [Name; 2] {
    if kind == "input" { INPUT } else { PUSHED }
}

impl World {
    /// Called before a start. Chooses a program, possibly a changed one, and computes the expected outcome.
    pub(super) fn choose_program(&mut self) -> Result<(), String> {
        if !self.plan.changes {
            return Ok(());
        }
        if !self.healed && self.live.is_some() {
            match self.scheduler.below(6) {
                0 | 1 => self.program = self.changed(),
                2 => self.program = self.stored.clone(),
                _ => {}
            }
        }
        let (saved_ms, snapshot_ms) = (snapshot_ms(&self.home.pond), self.decided_ms());
        let (found, planned_ms) = self.found(snapshot_ms)?;
        if saved_ms < Some(planned_ms) {
            // Only the results tell whether a sink that is gone may lack output.
            self.program
                .removed
                .extend(self.stored.sinks.keys().filter(|sink| !self.program.sinks.contains_key(*sink)));
        }
        // A stop may have withdrawn the plans of an earlier program.
        self.lives.iter_mut().for_each(|life| life.planned_ms = life.planned_ms.min(planned_ms));
        let expected = expected(&found, &self.program);
        if self.program != self.stored {
            let (program, stored) = (&self.program, &self.stored);
            self.scheduler.note(|| format!("the program was {stored:?}"));
            self.scheduler.note(|| format!("now it is {program:?}"));
            self.scheduler.note(|| format!("found {found:?}, so expected {expected:?}"));
        }
        self.awaited = Some(Awaited { expected, snapshot_ms, planned_ms, published: self.scheduler.published() });
        Ok(())
    }

    /// Called when the directory is open. Everything from now on belongs to the start.
    pub(super) fn begin_awaiting(&mut self) {
        let published = self.scheduler.published();
        if let Some(awaited) = &mut self.awaited {
            awaited.published = published;
        }
    }

    /// Returns the newest batch that a sink of both the former and the next program has committed, and at least S.
    fn decided_ms(&self) -> u64 {
        let counts = |sink: &Name| self.program.sinks.contains_key(*sink) && self.counted.contains(*sink);
        let committed = self.cursors().into_iter().filter(|(sink, _)| counts(sink)).map(|(_, at_ms)| at_ms);
        committed.chain(snapshot_ms(&self.home.pond)).max().unwrap_or_default()
    }

    /// Returns what the start will find according to disk, log and sinks, and P.
    fn found(&self, committed_ms: u64) -> Result<(Found, u64), String> {
        // A new type of state appears in later checkpoints; it does not cause one.
        let before = Program { operators: self.written.1.clone(), ..self.stored.clone() };
        let mut found = Found { before, left_out: self.left_out.clone(), ..Found::default() };
        let Some(snapshot_ms) = snapshot_ms(&self.home.pond) else { return Ok((found, 0)) };
        found.has_committed = committed_ms > snapshot_ms;

        let log = LocalBatchLog::on(Arc::new(self.home.disk.image()), Path::new("/log"), log_options());
        found.untouched = self.zero_ms == Some(snapshot_ms);
        let (mut blocks, mut planned_ms) = (BTreeMap::new(), snapshot_ms);
        let mut entries = Vec::new();
        let outcome = log.recover(&mut |at, entry| {
            match withdrawn_after_ms(&entry) {
                Some(after_ms) => entries.retain(|(_, entry)| match entry {
                    LogEntry::Plan(plan) | LogEntry::ShortPlan(ShortPlan { plan, .. }) => plan.last.as_ms() <= after_ms,
                    _ => true,
                }),
                None => entries.push((at, entry)),
            }
            Ok(())
        });
        for (at, entry) in entries {
            match entry {
                LogEntry::Block(block) if is_note(&block) => {}
                LogEntry::Block(block) => {
                    blocks.insert(at, known(&block.source));
                }
                LogEntry::Plan(plan) | LogEntry::ShortPlan(ShortPlan { plan, .. }) => {
                    for block in plan.sources.iter().flat_map(|source| &source.plan.blocks) {
                        blocks.remove(block);
                    }
                    if plan.last.as_ms() <= snapshot_ms {
                        continue;
                    }
                    planned_ms = plan.last.as_ms();
                    found.untouched = false;
                    found.stretched |= plan.first < plan.last;
                    let with_records = plan.sources.iter().filter(|source| source.plan.records > 0);
                    let uncommitted = with_records.filter(|_| plan.last.as_ms() > committed_ms);
                    found.planned.extend(uncommitted.map(|source| known(&source.source)));
                }
                LogEntry::Run(_) | LogEntry::SinkIntroduced(_) => {}
            }
        }
        outcome.and_then(|()| log.close()).map_err(|error| format!("the log cannot be read: {error}"))?;
        found.waiting = blocks.into_values().collect();
        Ok((found, planned_ms))
    }

    /// Returns the newest committed batch of each sink.
    pub(super) fn cursors(&self) -> BTreeMap<Name, u64> {
        SINKS.iter().filter_map(|sink| Some((*sink, self.outside.cursor(sink)?.batch.as_ms()))).collect()
    }

    /// Called after each turn. Checks whether the awaited start has succeeded, and whether it should have.
    pub(super) fn watch_start(&mut self) -> Result<(), String> {
        if self.written.0 != self.scheduler.published() {
            self.written = (self.scheduler.published(), self.program.operators.clone());
        }
        let live = self.process.as_ref().filter(|(_, running)| running.context_state() == ContextState::Active);
        let live = live.map(|(process, _)| *process);
        if live.is_some() && live != self.live {
            self.live = live;
            self.counted = self.program.sinks.keys().copied().collect();
        }
        let Some(awaited) = &self.awaited else { return Ok(()) };
        // A changed program writes a checkpoint before it is live.
        if live.is_none() && self.scheduler.published() == awaited.published {
            return Ok(());
        }
        match self.awaited.take() {
            Some(Awaited { expected: Expected::GoesOn(anew), snapshot_ms, planned_ms, .. }) => {
                self.goes_on(anew, snapshot_ms, planned_ms);
                Ok(())
            }
            Some(Awaited { expected, .. }) => Err(format!("a changed program was accepted, but expected {expected:?}")),
            None => Ok(()),
        }
    }

    /// From now on, the newest checkpoint belongs to the current program.
    fn goes_on(&mut self, anew: BTreeSet<Name>, snapshot_ms: u64, planned_ms: u64) {
        self.counted.retain(|sink| self.program.sinks.contains_key(sink));
        if self.program == self.stored {
            return;
        }
        let now = &self.program;
        let new_name = |name: Name| now.renamed.get(name).copied().unwrap_or(name);
        let before = self.stored.sources.iter().map(|(name, _)| *name);
        let places: BTreeSet<Name> = before.chain(self.left_out.iter().copied()).map(new_name).collect();
        let is_there = |name: &Name| now.sources.iter().any(|(source, _)| source == name);
        let gone = places.into_iter().filter(|name| !is_there(name));
        let (given_up, left_out): (BTreeSet<Name>, BTreeSet<Name>) = gone.partition(|name| now.removed.contains(name));
        // Before the first plan, the directory has no position by which it could remember a source.
        let is_untouched = self.zero_ms == Some(snapshot_ms) && planned_ms == snapshot_ms;
        self.left_out = if is_untouched { BTreeSet::new() } else { left_out };
        let gave_up_source = !given_up.is_empty();
        if given_up.iter().any(|name| PUSHED.contains(name)) {
            let (acknowledged, _) = self.producers.outcomes();
            let copied = self.outside.committed("copy");
            let came: BTreeSet<String> = copied
                .iter()
                .flat_map(|batch| &batch.values)
                .filter_map(|value| Some(String::from_utf8_lossy(value).split_once(' ')?.1.to_owned()))
                .collect();
            self.home.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).give_up_blocks();
            self.dropped.extend(acknowledged.into_iter().filter(|record| !came.contains(record)));
        }
        // The log still contains these names.
        self.given_up.extend(given_up);
        self.renamed.extend(now.renamed.keys().filter(|old| [INPUT, PUSHED].concat().contains(old)));
        let committed_ms = self.cursors();
        let life = Life { program: now.clone(), after_ms: snapshot_ms, planned_ms, committed_ms, anew, gave_up_source };
        self.scheduler
            .note(|| format!("the changed program continues after {snapshot_ms}, starting over: {:?}", life.anew));
        self.lives.push(life);
        self.stored = self.program.clone();
    }

    /// Handles a refused start. Returns true if this was expected; the previous program then continues.
    pub(super) fn was_to_be_refused(&mut self, error: &Error) -> bool {
        let said = error.to_string();
        let is_expected = error.kind() == ErrorKind::Configuration
            && self.awaited.take().is_some_and(|awaited| awaited.expected.refuses_with(&said));
        if is_expected {
            self.scheduler.note(|| "refused as expected: the previous program continues".into());
            self.program = self.stored.clone();
        }
        is_expected
    }

    /// Returns the program with one or two changes.
    fn changed(&mut self) -> Program {
        let mut program = self.stored.clone();
        if self.scheduler.one_in(2) {
            program.renamed.retain(|old, _| self.renamed.contains(old));
        }
        program.removed.clone_from(&self.given_up);
        program.accepted |= self.scheduler.one_in(6);
        for _ in 0..1 + self.scheduler.below(2) {
            self.change(&mut program);
        }
        // Most users remove a call for a name that is in use again, because it would be refused.
        if !self.scheduler.one_in(10) {
            let here = program.clone();
            program.renamed.retain(|old, _| !here.has(old));
        }
        program
    }

    fn change(&self, program: &mut Program) {
        let dice = &self.scheduler;
        match dice.below(12) {
            0 | 1 => self.rename_source(program),
            2 | 3 => self.toggle_source(program),
            4 => program.sources.reverse(),
            5 => self.rename_operator(program),
            6 => self.toggle_operator(program),
            7 | 8 => {
                let late = LATE[dice.below(2) as usize];
                if program.sinks.remove(late).is_none() {
                    program.sinks.insert(late, None);
                }
            }
            9 => {
                let first_ms = self.first_interval_ms();
                program.interval_ms = [first_ms / 2, first_ms * 2, first_ms / 10 * 7, first_ms][dice.below(4) as usize];
            }
            10 if dice.one_in(4) => program.partitions += 1,
            _ => self.retype(program),
        }
    }

    /// After a graceful stop the log contains no old names, so calls for them can be removed.
    pub(super) fn forget_names(&mut self) {
        (self.stored.accepted, self.program.accepted) = (false, false);
        self.given_up.retain(|name| PUSHED.contains(name));
        self.renamed.clear();
    }

    /// Returns whether the log may contain this name of an earlier source.
    fn is_taken(&self, name: Name) -> bool {
        self.given_up.contains(name) || self.renamed.contains(name)
    }

    /// Decides randomly whether the builder is told about a change.
    fn says(&self) -> bool {
        !self.scheduler.one_in(4)
    }

    fn rename_source(&self, program: &mut Program) {
        let number = self.scheduler.below(program.sources.len() as u64) as usize;
        let (name, kind) = program.sources[number];
        let new = other(names_of(kind), name);
        if self.is_taken(new) {
            return;
        }
        program.sources[number].0 = new;
        if self.says() {
            program.renamed.insert(name, new);
        }
    }

    fn toggle_source(&self, program: &mut Program) {
        if program.sources.len() > 1 {
            let number = self.scheduler.below(2) as usize;
            let (name, _) = program.sources.remove(number);
            if self.scheduler.one_in(4) {
                program.removed.insert(name);
            }
            return;
        }
        let missing = if program.sources[0].1 == "input" { "pushed" } else { "input" };
        let names = names_of(missing);
        let name = names.into_iter().find(|name| self.left_out.contains(name));
        let name = name.unwrap_or(names[self.scheduler.below(2) as usize]);
        let (name, renamed) = match self.scheduler.one_in(3) {
            true => (other(names, name), self.left_out.contains(name) && self.says()),
            false => (name, false),
        };
        if self.is_taken(name) {
            return;
        }
        if renamed {
            program.renamed.insert(other(names, name), name);
        }
        program.sources.push((name, missing));
    }

    fn rename_operator(&self, program: &mut Program) {
        let (kind, names, sink) = OPERATORS[self.scheduler.below(3) as usize];
        let found = program.operators.iter().find(|(_, operator)| operator.kind == kind);
        let Some((&name, operator)) = found else { return };
        let (new, operator) = (other(names, name), operator.clone());
        program.operators.remove(name);
        program.operators.insert(new, operator);
        program.sinks.insert(sink, Some(new));
        if self.says() {
            program.renamed.insert(name, new);
        }
    }

    /// Removes an operator with its sink, or adds it again. Only some seeds have windows and timeouts.
    fn toggle_operator(&self, program: &mut Program) {
        let kinds = OPERATORS.iter().filter(|(kind, ..)| *kind == "counts" || self.plan.operators.contains(kind));
        let kinds: Vec<_> = kinds.collect();
        let (kind, names, sink) = kinds[self.scheduler.below(kinds.len() as u64) as usize];
        let found = program.operators.iter().find(|(_, operator)| operator.kind == *kind).map(|(name, _)| *name);
        match found {
            Some(name) => {
                program.operators.remove(name);
                program.sinks.remove(sink);
                if self.says() {
                    program.removed.insert(name);
                }
            }
            None => {
                program.operators.insert(names[0], operator(kind));
                program.sinks.insert(sink, Some(names[0]));
            }
        }
    }

    /// Changes the type of the counts, with or without a migration.
    fn retype(&self, program: &mut Program) {
        let says = self.says();
        for (_, counts) in program.operators.iter_mut().filter(|(name, _)| COUNTS.contains(name)) {
            (counts.version, counts.state, counts.migrates) = match (counts.state, says) {
                ("u64", true) => (2, "i64", Some("u64")),
                ("u64", false) => (1, "i64", None),
                _ => (1, "u64", None),
            };
        }
    }

    /// Returns the program that can process all pending records. It has both sources, except one that was given up.
    pub(super) fn whole_program(&self) -> Program {
        let mut program = self.stored.clone();
        for kind in ["input", "pushed"] {
            let names = names_of(kind);
            let is_there = program.sources.iter().any(|(_, of)| *of == kind);
            let left_out = names.into_iter().find(|name| self.left_out.contains(name));
            let name = left_out.or_else(|| names.into_iter().find(|name| !self.given_up.contains(name)));
            if let Some(name) = name.filter(|_| !is_there) {
                program.sources.push((name, kind));
                program.renamed.remove(name);
            }
        }
        program
    }

    /// Returns whether records can still be pushed, now or later.
    pub(super) fn takes_pushes(&self) -> bool {
        !self.plan.copies && !PUSHED.iter().all(|name| self.given_up.contains(name))
    }
}

/// Returns the name of a source in the log.
fn known(name: &str) -> Name {
    [INPUT, PUSHED].concat().into_iter().find(|known| *known == name).unwrap_or("unknown")
}
