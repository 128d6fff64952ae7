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
    failure: Option<Failure>,
}

impl Pauses {
    /// Starts the reader. The results have the keys of the input, so their partition names their task.
    pub(crate) fn watch(broker: &KafkaBroker, tasks: u32) -> Result<Self, Failure> {
        if !PARTITIONS.unsigned_abs().is_multiple_of(tasks) {
            return Err(format!("the number of tasks must divide the {PARTITIONS} partitions of the output").into());
        }
        let (newest, longest) = (vec![None; tasks as usize], (Duration::ZERO, Instant::now()));
        let seen = Arc::new(Mutex::new(Seen { keys: HashSet::new(), newest, longest, failure: None }));
        let (output, wanted) = (Output::new(broker)?, Arc::downgrade(&seen));
        std::thread::spawn(move || {
            while let Some(seen) = wanted.upgrade() {
                let result = output.next_key(RECENT);
                let (mut seen, now) = (seen.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
                match result {
                    Ok(Some((partition, key))) => {
                        seen.keys.insert(key);
                        let before = seen.newest[(partition % tasks) as usize].replace(now);
                        seen.longest = seen.longest.max((now - before.unwrap_or(now), now));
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

    /// Returns the longest pause that has ended since the last call, and its end.
    pub(crate) fn take_longest(&self) -> Result<(Duration, Instant), Failure> {
        Ok(std::mem::replace(&mut self.seen()?.longest, (Duration::ZERO, Instant::now())))
    }
}
