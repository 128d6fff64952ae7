//! Compares what readers of the sinks see with what the input requires.

use std::collections::{BTreeMap, BTreeSet};

use super::Batch;
use super::model::Model;
use super::pipeline::{LATE, OPERATORS, TIMEOUT_BATCHES};
use super::world::{World, word};
use crate::program::{Name, Program};

/// The time between two accepted changes of the program.
#[derive(Clone, Debug)]
pub(super) struct Life {
    pub(super) program: Program,
    /// The program computes the batches after this one, which is that of its first checkpoint.
    pub(super) after_ms: u64,
    /// The newest planned batch at that time, which still has the previous batch interval.
    pub(super) planned_ms: u64,
    /// The newest committed batch of each sink at that time.
    pub(super) committed_ms: BTreeMap<Name, u64>,
    /// The parts that started over.
    pub(super) anew: BTreeSet<Name>,
    /// Whether records of a source that were planned, but not committed everywhere, were dropped with it.
    pub(super) gave_up_source: bool,
}

impl Life {
    fn committed(&self, sink: &str) -> u64 {
        self.committed_ms.get(sink).copied().unwrap_or_default()
    }

    /// Returns whether the source of this kind started over.
    fn began_anew(&self, kind: &str) -> bool {
        self.program.sources.iter().any(|(name, of)| *of == kind && self.anew.contains(name))
    }
}

/// Lines by batch.
type Lines = BTreeMap<u64, Vec<String>>;

/// Returns the values of a sink by batch. Checks that each batch is in a single commit and that the batches are in
/// order.
pub(super) fn lines(commits: &[Batch]) -> Result<Lines, String> {
    let (mut found, mut before_ms) = (Lines::new(), 0);
    for commit in commits {
        for value in &commit.values {
            let value = String::from_utf8_lossy(value);
            let parsed = value.split_once(' ').and_then(|(at, text)| Some((at.parse::<u64>().ok()?, text)));
            let (at_ms, text) = parsed.ok_or_else(|| format!("`{value}` has no batch"))?;
            if at_ms <= before_ms || at_ms > commit.time_ms {
                return Err(format!("`{value}` was committed up to {before_ms}, or with {} only", commit.time_ms));
            }
            found.entry(at_ms).or_default().push(text.to_owned());
        }
        before_ms = commit.time_ms;
    }
    Ok(found)
}

impl World {
    /// Returns whether all expected output is there.
    pub(super) fn is_complete(&self) -> bool {
        // Errors in the output are reported by `judge`.
        let complete = lines(&self.outside.committed("copy")).and_then(|copied| {
            let (kind, _, sink) = OPERATORS[2];
            let (_, timeouts) = self.expected(sink, Some(kind), &copied, &lines(&self.outside.committed(sink))?);
            let last_ms = copied.keys().next_back().copied().unwrap_or_default();
            Ok(self.follow(&copied)? && !timeouts.is_some_and(|model| model.is_overdue(last_ms)))
        });
        let has_events = !self.plan.events || self.judge_events().unwrap_or(true);
        has_events && (self.producers.is_idle() || !self.takes_pushes()) && complete.unwrap_or(true)
    }

    /// Checks that every record is there once and in order, or again from where a source started over. Returns whether
    /// all records are there.
    fn follow(&self, copied: &Lines) -> Result<bool, String> {
        let mut complete = true;
        for (number, partition) in self.input.all().into_iter().enumerate() {
            let start = format!("{number}-");
            let mut anew = self.input_began_anew();
            let mut next = 0;
            for (at_ms, records) in copied {
                if anew.first().is_some_and(|after_ms| after_ms < at_ms) {
                    anew.retain(|after_ms| after_ms >= at_ms);
                    next = 0;
                }
                for record in records.iter().filter(|record| record.starts_with(&start)) {
                    if partition.get(next) != Some(record) {
                        let wanted = partition.get(next);
                        return Err(format!("partition {number}: `{record}` in batch {at_ms}, expected {wanted:?}"));
                    }
                    next += 1;
                }
            }
            complete &= anew.is_empty() && next == partition.len() || partition.is_empty();
        }
        let mut seen = BTreeSet::new();
        let mut pushed = copied.values().flatten().filter(|record| record.starts_with("pushed-"));
        if let Some(twice) = pushed.find(|record| !seen.insert(*record)) {
            return Err(format!("record `{twice}` was written twice"));
        }
        let (acknowledged, in_doubt) = self.producers.outcomes();
        if let Some(back) = self.dropped.iter().find(|record| seen.contains(record)) {
            return Err(format!("record `{back}` was dropped with its source, but is in the output"));
        }
        let given: BTreeSet<&String> = acknowledged.iter().chain(&in_doubt).collect();
        if let Some(strange) = seen.iter().find(|record| !given.contains(*record)) {
            return Err(format!("record `{strange}` is in the output, but was never pushed"));
        }
        Ok(complete && acknowledged.iter().all(|record| seen.contains(record) || self.dropped.contains(record)))
    }

    /// Returns the batches after which the input was read from its beginning again. Batches planned before that are
    /// computed as planned.
    fn input_began_anew(&self) -> Vec<u64> {
        self.lives.iter().skip(1).filter(|life| life.began_anew("input")).map(|life| life.planned_ms).collect()
    }

    /// Checks that every record is there once, and that the batches of all other sinks follow from the records.
    pub(super) fn judge(&mut self) -> Result<(), String> {
        let copied = lines(&self.outside.committed("copy"))?;
        if !self.follow(&copied)? {
            let (acknowledged, _) = self.producers.outcomes();
            let came: BTreeSet<&String> = copied.values().flatten().collect();
            let lost = self.input.all().into_iter().flatten().chain(acknowledged).find(|record| !came.contains(record));
            return Err(format!("records are missing from the output: {lost:?}"));
        }
        self.set_batches(copied.len() as u64);
        for late in LATE {
            let sorted = |mut records: Vec<String>| {
                records.sort_unstable();
                records
            };
            let (wanted, _) = self.expected(late, None, &copied, &Lines::new());
            let found = lines(&self.outside.committed(late))?.into_iter().map(|(at, records)| (at, sorted(records)));
            self.compare(late, found.collect(), wanted)?;
        }
        for (kind, _, sink) in OPERATORS {
            let mut found = lines(&self.outside.committed(sink))?;
            let (wanted, _) = self.expected(sink, Some(kind), &copied, &found);
            found.values_mut().for_each(|lines| lines.sort_unstable());
            self.compare(sink, found, wanted)?;
        }
        if self.plan.draws {
            self.judge_draws()?;
        }
        if self.plan.events && !self.judge_events()? {
            return Err("a window over event time has no result".to_owned());
        }
        match self.outside.left_open() {
            Some(open) => Err(format!("still open at the end: {open}")),
            None => Ok(()),
        }
    }

    /// Returns the expected output of a sink: the records themselves, or the result of an operator of this kind, with
    /// that operator's last state. `found` tells in which batches timeouts have come.
    fn expected(&self, sink: Name, kind: Option<&str>, copied: &Lines, found: &Lines) -> (Lines, Option<Model>) {
        let mut wanted = Lines::new();
        let mut state: Option<Model> = None;
        let now = self.cursors();
        for (number, life) in self.lives.iter().enumerate() {
            let next = self.lives.get(number + 1);
            let operator = life.program.sinks.get(sink).copied().flatten();
            if !life.program.sinks.contains_key(sink) {
                state = None;
                continue;
            }
            if let Some(kind) = kind
                && (state.is_none() || operator.is_some_and(|name| life.anew.contains(name)))
            {
                let timeout_ms = TIMEOUT_BATCHES * self.first_interval_ms();
                state = Some(Model::new(kind, life.program.interval_ms, timeout_ms));
            }
            let begin_ms = life.after_ms.max(life.committed(sink));
            let end_ms = next.map_or(now.get(sink).copied().unwrap_or_default(), |next| next.committed(sink));
            let checkpoint_ms = next.map_or(u64::MAX, |next| next.after_ms);
            let mut carried = state.clone();
            for at_ms in self.batches_of(number, copied, end_ms) {
                let records = self.records_of(number, at_ms, copied);
                let words = Vec::from_iter(records.iter().map(|record| word(record)));
                let committed = (at_ms > begin_ms).then(|| found.get(&at_ms).map_or(&[][..], Vec::as_slice));
                let lines = match &mut state {
                    Some(state) => state.batch(at_ms, &words, committed),
                    None => records.into_iter().map(str::to_owned).collect(),
                };
                if at_ms <= checkpoint_ms {
                    carried.clone_from(&state);
                }
                if at_ms > begin_ms && at_ms <= end_ms && !lines.is_empty() {
                    wanted.insert(at_ms, lines);
                }
            }
            state = carried;
        }
        (wanted, state)
    }

    /// Returns the batches that a program has computed, up to `end_ms`: those with records, or all.
    fn batches_of(&self, number: usize, copied: &Lines, end_ms: u64) -> Vec<u64> {
        let life = &self.lives[number];
        match life.program.computes_every_batch() {
            true => self.times_of(number, end_ms),
            false => copied.keys().copied().filter(|at_ms| (life.after_ms + 1..=end_ms).contains(at_ms)).collect(),
        }
    }

    /// Returns all batch times of a program up to `end_ms`. Batches planned by its predecessor are computed as planned.
    fn times_of(&self, number: usize, end_ms: u64) -> Vec<u64> {
        let Life { program, after_ms, planned_ms, .. } = &self.lives[number];
        let mut times = match number.checked_sub(1) {
            Some(before) if planned_ms > after_ms => self.times_of(before, (*planned_ms).min(end_ms)),
            _ => Vec::new(),
        };
        times.retain(|at_ms| at_ms > after_ms);
        let (zero_ms, interval_ms) = (self.zero_ms.unwrap_or_default(), program.interval_ms);
        let last_ms = times.last().copied().unwrap_or(*after_ms).max(zero_ms);
        let first_ms = (last_ms - zero_ms) / interval_ms * interval_ms + interval_ms + zero_ms;
        times.extend((first_ms..=end_ms).step_by(interval_ms as usize));
        times
    }

    /// Returns the records of a batch, sorted. If a changed program has computed the batch again, returns only those of
    /// its own sources.
    fn records_of<'c>(&self, number: usize, at_ms: u64, copied: &'c Lines) -> Vec<&'c str> {
        let life = &self.lives[number];
        // A source that has started over since the batch was planned counts as another source.
        let since =
            |kind: &str| self.lives[..=number].iter().any(|life| life.planned_ms >= at_ms && life.began_anew(kind));
        let has = |kind: &str| life.program.sources.iter().any(|(_, of)| *of == kind) && !since(kind);
        let (has_input, has_pushed) = (has("input"), has("pushed"));
        let is_again = at_ms <= life.committed("copy");
        let is_own = |record: &&str| match record.starts_with("pushed-") {
            true => has_pushed || !is_again,
            false => has_input || !is_again,
        };
        let records = copied.get(&at_ms).into_iter().flatten().map(String::as_str);
        let mut records: Vec<&str> = records.filter(is_own).collect();
        records.sort_unstable();
        records
    }

    /// Compares the output of a sink with the expected output.
    ///
    /// Leaves out batches that the sink had committed, and `copy` had not, when a source was given up: this sink has the
    /// source's records, and `copy`, from which the expected output is derived, does not.
    fn compare(&self, sink: Name, mut found: Lines, mut wanted: Lines) -> Result<(), String> {
        for life in self.lives.iter().filter(|life| life.gave_up_source) {
            let is_known = |at_ms: &u64| *at_ms <= life.committed("copy") || *at_ms > life.committed(sink);
            found.retain(|at_ms, _| is_known(at_ms));
            wanted.retain(|at_ms, _| is_known(at_ms));
        }
        let times: BTreeSet<&u64> = found.keys().chain(wanted.keys()).collect();
        match times.into_iter().find(|at_ms| found.get(at_ms) != wanted.get(at_ms)) {
            None => Ok(()),
            Some(at_ms) => {
                let (found, wanted) = (found.get(at_ms), wanted.get(at_ms));
                Err(format!("sink `{sink}`, batch {at_ms}: {found:?}, expected {wanted:?}"))
            }
        }
    }
}
