//! Finds out up to which moment the plans have all input of the operators with timers or timeouts.
//!
//! A source that receives pushes knows when its oldest record has arrived. Any other is asked for its ends before a plan, and is
//! complete up to that moment once a plan has reached them. A source that is away gives no ends, so deadlines wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::graph::source::AnySource;
use crate::operators::state::map_with_state::{TimedInput, clock_name};
use millpond_connector::error::Result;
use millpond_connector::source::PlanRequest;
use millpond_connector::time::BatchTime;

/// Minimum time between two questions for the ends of a source.
const PAUSE_MS: u64 = 100;
/// The status shows a wait from this length on. Other tasks need some batches for their reports.
const NOTABLE_MS: u64 = 5000;
const NOTABLE_BATCHES: u64 = 5;

pub(crate) struct Deadlines {
    inputs: Vec<TimedInput>,
    /// The inputs whose operators have had no deadline yet. Their sources are not asked.
    unused: Vec<TimedInput>,
    /// By the number of the source.
    sources: BTreeMap<usize, Progress>,
    notable_ms: u64,
    /// The first and the newest plan since the sources were started.
    planned_ms: Option<(u64, u64)>,
}

/// How far the plans have the input of a source. Times are in ms, and 0 until they are known.
#[derive(Default)]
struct Progress {
    complete_ms: u64,
    /// The same without the records of the plan that is being made.
    before_ms: u64,
    /// When the source was asked for the ends that no plan has reached yet.
    asked_ms: Option<u64>,
    has_ends: bool,
    /// When a plan last had records.
    active_ms: u64,
}

/// Returns when the oldest record that is in no plan has arrived, or `now` without one. Only pushes arrive in the process itself.
fn oldest_push(source: &mut AnySource, now: BatchTime) -> Result<Option<BatchTime>> {
    if !matches!(source.kind(), "channel" | "receiver") {
        return Ok(None);
    }
    let left_over = source.pending_since(&PlanRequest { time: now, ..PlanRequest::default() })?;
    Ok(left_over.or(source.follow_arrivals(now)?))
}

impl Progress {
    fn check(&mut self, source: &mut AnySource) {
        if let Some(asked_ms) = self.asked_ms.take_if(|_| source.is_loaded()) {
            self.complete_ms = asked_ms;
        }
    }
}

impl Deadlines {
    pub(super) fn new(inputs: Vec<TimedInput>, interval_ms: u64) -> Self {
        let notable_ms = NOTABLE_MS + NOTABLE_BATCHES * interval_ms;
        Deadlines { inputs: Vec::new(), unused: inputs, sources: BTreeMap::new(), notable_ms, planned_ms: None }
    }

    /// Forgets what was read, because the sources start.
    pub(super) fn reset(&mut self) {
        self.inputs.iter().for_each(|input| input.load.restart(true));
        self.sources.values_mut().for_each(|progress| *progress = Progress::default());
        self.planned_ms = None;
        self.follow_needed();
    }

    fn follow_needed(&mut self) {
        for input in self.unused.extract_if(.., |input| input.is_needed()) {
            input.load.restart(true);
            input.sources.iter().for_each(|number| _ = self.sources.entry(*number).or_default());
            self.inputs.push(input);
        }
    }

    /// Asks the sources before they are planned. `now` is the newest batch that is due. The batches of a stop are ahead of the clock,
    /// so no server can confirm them.
    pub(super) fn begin(&mut self, sources: &mut [AnySource], now: BatchTime, is_stopping: bool) -> Result<()> {
        let now_ms = now.as_ms();
        self.follow_needed();
        self.planned_ms = Some((self.planned_ms.map_or(now_ms, |(first_ms, _)| first_ms), now_ms));
        for (number, progress) in &mut self.sources {
            let source = &mut sources[*number];
            if let Some(oldest) = oldest_push(source, now)? {
                progress.complete_ms = oldest.as_ms();
            } else {
                progress.check(source);
                let is_due = !progress.has_ends || now_ms >= progress.complete_ms + PAUSE_MS && !is_stopping;
                if progress.asked_ms.is_none() && is_due {
                    progress.has_ends = source.reload();
                    progress.asked_ms = progress.has_ends.then_some(now_ms);
                    progress.check(source);
                }
            }
            progress.before_ms = progress.complete_ms;
        }
        Ok(())
    }

    /// Notes that a source has planned this many records, of which it could have planned `limit`.
    pub(super) fn planned(
        &mut self,
        (number, source): (usize, &mut AnySource),
        records: u64,
        limit: Option<u64>,
    ) -> Result<()> {
        let (Some(progress), Some((_, now_ms))) = (self.sources.get_mut(&number), self.planned_ms) else {
            return Ok(());
        };
        if let Some(oldest) = oldest_push(source, BatchTime::from_ms(now_ms))? {
            progress.complete_ms = oldest.as_ms();
        } else if progress.has_ends {
            progress.check(source);
        } else if limit.is_none_or(|limit| records < limit) && source.is_loaded() {
            progress.complete_ms = now_ms;
        }
        if records > 0 {
            progress.active_ms = now_ms;
        } else {
            progress.before_ms = progress.complete_ms;
        }
        Ok(())
    }

    /// Returns the clocks for the plan that ends with this batch, by their names.
    pub(super) fn clocks(&self, batch: BatchTime) -> Vec<(String, u64)> {
        let mut clocks = Vec::new();
        for input @ TimedInput { sources, load, .. } in &self.inputs {
            let lowest = |ms: fn(&Progress) -> u64| {
                sources.iter().map(|number| self.sources.get(number).map_or(0, ms)).fold(batch.as_ms(), u64::min)
            };
            let (missed_ms, last_ms) = (lowest(|of| of.before_ms), lowest(|of| of.complete_ms));
            load.set_loaded(0);
            load.set_complete(batch.as_ms(), last_ms);
            for (is_missed, own_ms) in [(true, missed_ms), (false, last_ms)] {
                let clock_ms = load.confirmed_ms().unwrap_or(own_ms);
                clocks.extend(input.operators().map(|operator| (clock_name(operator, is_missed), clock_ms)));
            }
        }
        clocks
    }

    /// Returns each operator whose deadlines wait for something that is away, with what that is and since when.
    pub(crate) fn waits(&self, sources: &[AnySource]) -> Vec<(Arc<str>, String, u64)> {
        let Some((first_ms, newest_ms)) = self.planned_ms else { return Vec::new() };
        let wait = |input: &TimedInput| {
            let of_sources = input.sources.iter().filter_map(|number| {
                let of = self.sources.get(number)?;
                let since_ms = if of.has_ends { of.asked_ms? } else { of.complete_ms };
                Some((format!("source `{}`", sources[*number].name()), since_ms.max(of.active_ms)))
            });
            let of_tasks = input.load.confirmed_ms().map(|ms| ("the input of other tasks".to_owned(), ms));
            let mut all = of_sources.chain(of_tasks).map(|(what, since_ms)| (what, since_ms.max(first_ms)));
            let (what, since_ms) = all.find(|(_, since_ms)| since_ms + self.notable_ms <= newest_ms)?;
            Some((input.operators().next()?.clone(), format!("{what}, before its timers and timeouts fire"), since_ms))
        };
        self.inputs.iter().filter_map(wait).collect()
    }
}
