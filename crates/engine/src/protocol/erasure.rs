//! Decides when the log, and with `erase_within` the state, forgets what is no longer needed.
//!
//! That happens in rounds, which begin at *marks*: fixed batch times, the same for an owner and its followers. A round ends the log's
//! segment, and has the state rewritten. It then asks for checkpoints, also of an idle pipeline, until one needs neither the old
//! segments nor the old files, and no earlier one is kept. It deletes nothing itself: old checkpoints and the log go by their usual
//! rules, so what a sink still lacks stays.
//!
//! ```text
//!  mark: sweep, checkpoint ──▶ rewrite ──▶ first clean checkpoint ──▶ the earlier ones are gone
//! ```
//!
//! The marks of rewrites are half a deadline apart. Of the other half, the checkpoints need at most one half, and the rewrite and its
//! upload have the rest.

use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

use super::settings::Settings;

/// Maximum time between two marks. The log's deadline of a day then holds even if restarts interrupt two rounds in a row.
const LONGEST_PERIOD_MS: u64 = 6 * 3_600_000;
/// Checkpoints that a round can need besides the retained ones: to begin, to see the rewrite's end, to replace the uploaded ones, and
/// to see their deletion.
const FURTHER_CHECKPOINTS: u64 = 6;

/// Returns how often the time between the checkpoints of a round must fit into the deadline.
pub(super) fn checkpoints_per_deadline(settings: &Settings) -> u64 {
    (settings.retained_checkpoints as u64).saturating_add(FURTHER_CHECKPOINTS).saturating_mul(4)
}

/// How far the newest rewrite of the open state has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rewrite {
    /// There was none, it has failed, or a recovery has undone it.
    Missing,
    Running,
    Done,
}

/// A full checkpoint that has just been published.
pub(crate) struct Published {
    pub(crate) batch: BatchTime,
    /// The oldest position in the log that it needs.
    pub(crate) log: BlockId,
    /// The oldest checkpoint in the directory.
    pub(crate) oldest: BatchTime,
    /// Whether this process uploads its checkpoints.
    pub(crate) is_uploaded: bool,
    pub(crate) rewrite: Rewrite,
}

/// What the driver does after a checkpoint.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Steps {
    /// End the segment, and report the end of the log with [`Erasure::segment_ended`].
    pub(crate) ends_segment: bool,
    pub(crate) rewrites: bool,
    /// What was removed before this time is in no file any more.
    pub(crate) erased: Option<BatchTime>,
}

/// A round that has no clean checkpoint yet.
struct Open {
    log_end: BlockId,
    /// The mark of its rewrite, if it has one.
    rewrites: Option<BatchTime>,
    /// Its rewrite had ended before the newest checkpoint did, so the next one has the new files.
    is_rewritten: bool,
}

pub(crate) struct Erasure {
    zero_ms: u64,
    period_ms: u64,
    /// A multiple of the period, if the state is rewritten.
    rewrite_period_ms: Option<u64>,
    /// Time between the checkpoints of a round.
    gap_ms: u64,
    /// The newest full checkpoint.
    newest: BatchTime,
    /// The marks of the newest round, of the newest rewrite, and of the newest sweep.
    begun: BatchTime,
    rewritten: BatchTime,
    swept: BatchTime,
    open: Option<Open>,
    /// The first clean checkpoint of a round that waits for the earlier ones to go, and the mark of its rewrite.
    clean: Option<(BatchTime, Option<BatchTime>)>,
    /// The store has no checkpoint before this one, and none of the log that they needed.
    pub(crate) oldest_upload: BatchTime,
}

impl Erasure {
    /// Continues from a checkpoint, and from the mark up to which it says that removed keys are erased.
    pub(crate) fn new(settings: &Settings, zero: BatchTime, newest: BatchTime, erased: Option<BatchTime>) -> Self {
        let within_ms = settings.erase_within_ms().unwrap_or(u64::MAX).min(4 * LONGEST_PERIOD_MS);
        let half_ms = settings.erase_within_ms().map(|within_ms| within_ms / 2);
        let rounds = half_ms.map_or(1, |half_ms| half_ms.div_ceil(LONGEST_PERIOD_MS));
        let period_ms = half_ms.map_or(LONGEST_PERIOD_MS, |half_ms| half_ms / rounds);
        let erased = erased.unwrap_or(zero);
        Erasure {
            zero_ms: zero.as_ms(),
            period_ms,
            rewrite_period_ms: half_ms.map(|_| period_ms * rounds),
            gap_ms: settings.checkpoint_interval_ms().min(within_ms / checkpoints_per_deadline(settings)),
            newest,
            begun: newest,
            rewritten: erased,
            swept: erased,
            open: None,
            clean: None,
            oldest_upload: BatchTime::default(),
        }
    }

    /// Returns the newest mark up to a time.
    fn mark(&self, time: BatchTime, period_ms: u64) -> BatchTime {
        BatchTime::from_ms(self.zero_ms + time.as_ms().saturating_sub(self.zero_ms) / period_ms * period_ms)
    }

    /// Returns the mark of a rewrite that is due for a batch, if it is later than `known`.
    fn new_rewrite(&self, batch: BatchTime, known: BatchTime) -> Option<BatchTime> {
        Some(self.mark(batch, self.rewrite_period_ms?)).filter(|mark| *mark > known)
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.open.is_some() || self.clean.is_some()
    }

    /// Returns the time from which a batch is needed, with a full checkpoint.
    pub(crate) fn due(&self) -> BatchTime {
        let after = |time, period_ms| self.mark(time, period_ms).as_ms().saturating_add(period_ms);
        let due_ms = if self.is_under_way() {
            self.newest.as_ms().saturating_add(self.gap_ms)
        } else {
            let rewrite_ms = self.rewrite_period_ms.map_or(u64::MAX, |period_ms| after(self.rewritten, period_ms));
            after(self.begun, self.period_ms).min(rewrite_ms)
        };
        BatchTime::from_ms(due_ms.max(self.newest.as_ms() + 1))
    }

    /// Returns whether a batch that is about to be computed takes the removed keys out of the schedules of timers. It is the first
    /// one after the mark of a rewrite.
    pub(crate) fn sweeps(&mut self, batch: BatchTime) -> bool {
        self.new_rewrite(batch, self.swept).inspect(|mark| self.swept = *mark).is_some()
    }

    /// Notes that the batches after the newest checkpoint may be undone.
    pub(crate) fn recovered(&mut self) {
        self.swept = self.rewritten;
    }

    pub(crate) fn published(&mut self, published: &Published) -> Steps {
        let Published { batch, log, oldest, is_uploaded, rewrite } = *published;
        let (mut steps, mut is_replaceable) = (Steps::default(), true);
        self.newest = batch;
        if let Some(open) = &mut self.open {
            let is_done = open.rewrites.is_none() || rewrite == Rewrite::Done;
            let has_new_files = std::mem::replace(&mut open.is_rewritten, is_done) && is_done;
            steps.rewrites = open.rewrites.is_some() && rewrite == Rewrite::Missing;
            // A round that waits for a sink or for a backlog does not hold up the next rewrite.
            is_replaceable = has_new_files;
            if has_new_files && log >= open.log_end && self.clean.is_none() {
                self.clean = self.open.take().map(|open| (batch, open.rewrites));
            }
        }
        let oldest = if is_uploaded { oldest.min(self.oldest_upload) } else { oldest };
        steps.erased = self.clean.take_if(|(first, _)| *first <= oldest).and_then(|(_, mark)| mark);
        let new = self.new_rewrite(batch, self.rewritten);
        if is_replaceable && (new.is_some() || self.mark(batch, self.period_ms) > self.begun) {
            let rewrites = new.or(self.open.take().and_then(|open| open.rewrites));
            self.open = Some(Open { log_end: log, rewrites, is_rewritten: new.is_none() });
            (self.begun, self.rewritten) = (batch, new.unwrap_or(self.rewritten));
            // A follower gets the owner's sweep, and need not repeat it when it takes over.
            self.swept = self.swept.max(self.rewritten);
            (steps.ends_segment, steps.rewrites) = (true, new.is_some());
        }
        steps
    }

    pub(crate) fn segment_ended(&mut self, log_end: BlockId) {
        self.open.iter_mut().for_each(|open| open.log_end = log_end);
    }
}

#[cfg(test)]
mod tests;
