//! Batches without input in a program with shuffles.
//!
//! Some operators have results in every batch, so a shuffle behind them never runs empty. In a drain, the results of a batch without
//! input are therefore labelled. They arrive like any others, but no change of the program waits for them, and one with other steps
//! drops them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::cluster::Shuffled;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::label::Kind;
use super::receive::{Ends, Shuffles};
use crate::compute::rdd::RddEnv;
use crate::graph::pacing::NextDue;
use crate::graph::run::BatchRun;
use crate::operators::calls::{AfterCommit, each_batch};
use crate::operators::event_time::progress::PROGRESS;
use crate::operators::program::Program;
use crate::operators::sources::Withheld;

/// All that can give a batch input, apart from the shuffles.
struct Causes {
    sources: Vec<usize>,
    schedules: Mutex<Vec<NextDue>>,
    calls: Vec<Arc<dyn AfterCommit>>,
}

impl Causes {
    fn due_ms(&self, env: &RddEnv) -> Result<u64> {
        let schedules = self.schedules.lock().unwrap_or_else(PoisonError::into_inner);
        schedules.iter().try_fold(u64::MAX, |due_ms, next| Ok(due_ms.min(next(env)?)))
    }

    /// Call it before any operator of the batch.
    fn are_absent(&self, run: &BatchRun) -> Result<bool> {
        if !run.is_missed && !self.sources.iter().all(|source| run.inputs[*source].is::<Withheld>()) {
            return Ok(false);
        }
        let mut calls = self.calls.iter().filter_map(|part| part.open_calls());
        let batch = BatchTime::from_ms(run.env.batch.as_ms().saturating_sub(run.env.interval_ms));
        let due_ms = self.due_ms(&RddEnv { batch, ..RddEnv::clone(&run.env) })?;
        Ok(calls.all(|calls| calls.open == 0 && !calls.needs_batch) && due_ms > run.env.batch.as_ms())
    }
}

impl Program {
    /// Notes which batches without input the shuffles need. The description must be complete.
    pub(crate) fn finish_shuffles(&mut self, drains: bool) {
        let Some(shuffles) = self.shuffles.receiver.clone() else { return };
        let is_shuffle = |name: &str| self.shuffles.inboxes.iter().any(|inbox| inbox.shuffle == name);
        let sources = (0..self.graph.sources.len()).filter(|number| !is_shuffle(self.graph.sources[*number].name()));
        let (sources, schedules) = (sources.collect(), std::mem::take(&mut self.graph.batch_needs.schedules).into());
        let causes = Arc::new(Causes { sources, schedules, calls: self.calls.after_commit.clone() });
        let mut wiring = shuffles.rewire();
        let has_groups = (0..wiring.ends.len()).any(|shuffle| wiring.links.group(shuffle).is_some());
        wiring.drains = drains;
        if self.graph.batch_needs.sees_empty && (drains || has_groups) {
            let (shuffles, causes) = (shuffles.clone(), causes.clone());
            let look = move |run: &Arc<BatchRun>| {
                let is_empty = causes.are_absent(run)?;
                run.once(shuffles.is_empty, || Ok(is_empty)).map(drop)
            };
            self.graph.before_outputs.insert(0, each_batch(&"shuffles".into(), look));
        }
        for Ends { inbox, steps, .. } in &mut wiring.ends {
            let around = self.graph.steps.around.get(&inbox.shuffle).into_iter().flat_map(BTreeMap::values);
            *steps = around.fold(0, |all, part| xxh3_64_with_seed(&part.to_le_bytes(), all));
        }
        // Readers wait for the end of each batch, or for its watermark.
        let has_watermarks =
            self.state.operators.iter().any(|of| of.name().strip_suffix(PROGRESS).is_some_and(is_shuffle));
        self.graph.batch_needs.sees_empty |= has_groups || has_watermarks;
        self.graph.batch_needs.is_regular |= has_groups;
        drop(wiring);
        self.graph.batch_needs.schedules.push(Box::new(move |env| {
            let reports = |ends: &Ends| ends.inbox.table.get().is_some_and(|table| table.is_awaited());
            let is_due = shuffles.holds_parts.load(Ordering::Relaxed) || shuffles.wiring().ends.iter().any(reports);
            if is_due { Ok(0) } else { causes.due_ms(env) }
        }));
    }
}

impl Shuffles {
    /// Returns what the records are that a batch sends through a shuffle. Only the shuffles before that one can give them input.
    pub(super) fn kind(&self, shuffle: usize, run: &Arc<BatchRun>) -> Result<Kind> {
        if !run.once(self.is_empty, || Ok(false))? {
            return Ok(Kind::Plain);
        }
        let (delivery, wiring) = (self.delivery(run)?, self.wiring());
        let delivered =
            wiring.links.before(shuffle).nearest.iter().flat_map(|earlier| delivery.records[*earlier].values());
        let is_drained = |record| matches!(Kind::of(record), Ok(Some(Kind::Drained(_))));
        Ok(match delivered.flat_map(|records| records.iter()).all(is_drained) {
            false => Kind::Plain,
            true if wiring.drains => Kind::Drained(wiring.ends[shuffle].steps),
            true => Kind::Missed,
        })
    }
}

/// Drops what empty batches have left for other steps. A round that has nothing else goes whole, or it would lack some tasks.
pub(super) fn drop_drained(records: &mut Vec<Shuffled>, steps: u64, is_round: bool) {
    let is_for_others = |record: &Shuffled| matches!(Kind::of(record), Ok(Some(Kind::Drained(of))) if of != steps);
    let count = records.len();
    records.retain(|record| !is_for_others(record));
    if is_round
        && records.len() < count
        && !records.iter().any(|record| matches!(Kind::of(record), Ok(Some(Kind::Plain))))
    {
        records.clear();
    }
}
