//! Reads the committed output as it appears, and notes how long each task has none.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_chaos::broker::KafkaBroker;

use crate::Failure;
use crate::cluster::{Output, PARTITIONS};

/// A task counts as running if its newest result is not older.
const RECENT: Duration = Duration::from_secs(1);

/// Dropping it ends the reader.
pub(crate) struct Pauses(Arc<Mutex<Seen>>);

struct Seen {
    keys: HashSet<u64>,
    /// When the newest result of each task was read.
    newest: Vec<Option<Instant>>,
    /// The longest pause, and its end.
    longest: (Duration, Instant),
    /// For each task: the longest pause that began at most [`RECENT`] after the newest event, and its end.
    after_event: Vec<(Duration, Instant)>,
    event: Instant,
    failure: Option<Failure>,
}

impl Pauses {
    /// Starts the reader. The results have the keys of the input, so their partition names their task.
    pub(crate) fn watch(broker: &KafkaBroker, tasks: u32) -> Result<Self, Failure> {
        if !PARTITIONS.unsigned_abs().is_multiple_of(tasks) {
            return Err(format!("the number of tasks must divide the {PARTITIONS} partitions of the output").into());
        }
        let (newest, longest) = (vec![None; tasks as usize], (Duration::ZERO, Instant::now()));
        let (after_event, event) = (vec![longest; tasks as usize], Instant::now());
        let seen = Seen { keys: HashSet::new(), newest, longest, after_event, event, failure: None };
        let seen = Arc::new(Mutex::new(seen));
        let (output, wanted) = (Output::new(broker)?, Arc::downgrade(&seen));
        std::thread::spawn(move || {
            while let Some(seen) = wanted.upgrade() {
                let result = output.next_key(RECENT);
                let (mut seen, now) = (seen.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
                match result {
                    Ok(Some((partition, key))) => {
                        seen.keys.insert(key);
                        let task = (partition % tasks) as usize;
                        let before = seen.newest[task].replace(now).unwrap_or(now);
                        seen.longest = seen.longest.max((now - before, now));
                        if before < seen.event + RECENT {
                            seen.after_event[task] = seen.after_event[task].max((now - before, now));
                        }
                    }
                    Ok(None) => {}
                    Err(failure) => seen.failure = Some(failure),
                }
            }
        });
        Ok(Pauses(seen))
    }

    fn seen(&self) -> Result<MutexGuard<'_, Seen>, Failure> {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.failure.take().map_or(Ok(seen), Err)
    }

    /// Returns the number of keys that have had a result.
    pub(crate) fn keys(&self) -> Result<u64, Failure> {
        Ok(self.seen()?.keys.len() as u64)
    }

    /// Returns whether no task is in a pause.
    pub(crate) fn all_have_results(&self) -> Result<bool, Failure> {
        Ok(self.seen()?.newest.iter().all(|newest| newest.is_some_and(|newest| newest.elapsed() < RECENT)))
    }

    /// Notes that something happens to a process now.
    pub(crate) fn begin_event(&self) -> Result<(), Failure> {
        let (mut seen, now) = (self.seen()?, Instant::now());
        seen.event = now;
        seen.after_event.fill((Duration::ZERO, now));
        Ok(())
    }

    /// Returns the time from the newest event until all these tasks had results again. The first result after the event would not do,
    /// because it may have been committed before.
    pub(crate) fn back_after(&self, tasks: &[usize]) -> Result<Duration, Failure> {
        let seen = self.seen()?;
        Ok(tasks.iter().map(|task| seen.after_event[*task].1 - seen.event).max().unwrap_or_default())
    }

    /// Returns the longest pause that has ended since the last call, and its end.
    pub(crate) fn take_longest(&self) -> Result<(Duration, Instant), Failure> {
        Ok(std::mem::replace(&mut self.seen()?.longest, (Duration::ZERO, Instant::now())))
    }
}
