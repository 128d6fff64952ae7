//! Measures how the tasks of a cluster compete for the threads of their process.

use std::cell::Cell;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

thread_local! {
    /// What the calls of this thread have met since it last asked.
    static MET: Cell<Sharing> = const { Cell::new(Sharing::ALONE) };
    /// When it last asked, and how long its pool had been busy then.
    static ASKED: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// How a batch has shared a pool with the batches of other contexts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sharing {
    /// How long its stages waited for other contexts.
    pub(crate) queued: Duration,
    /// The largest number of contexts that wanted the pool at a time, including its own.
    pub(crate) contexts: u32,
    /// The share of the time since the previous batch in which the pool was busy.
    pub(crate) load: f64,
}

impl Sharing {
    pub(crate) const ALONE: Sharing = Sharing { queued: Duration::ZERO, contexts: 1, load: 1.0 };
}

/// The calls that wait for the tasks of a pool.
#[derive(Default)]
pub(super) struct Callers(Mutex<Busy>);

#[derive(Default)]
struct Busy {
    callers: u32,
    /// How long there have been any, up to `counted`.
    time: Duration,
    counted: Option<Instant>,
}

impl Callers {
    /// Runs a call, which returns when its first task began.
    pub(super) fn call(&self, call: impl FnOnce() -> Option<Instant>) {
        let (sent, mut busy) = self.count();
        busy.callers += 1;
        let before = busy.callers;
        drop(busy);
        let began = call();
        let (_, mut busy) = self.count();
        let mut met = MET.get();
        met.contexts = met.contexts.max(before).max(busy.callers);
        busy.callers -= 1;
        if before > 1 {
            met.queued += began.map_or(Duration::ZERO, |began| began.saturating_duration_since(sent));
        }
        MET.set(met);
    }

    /// Returns what the calls of this thread have met since it last asked.
    pub(super) fn take(&self) -> Sharing {
        let (now, busy) = self.count();
        let mut met = MET.replace(Sharing::ALONE);
        if let Some((then, time)) = ASKED.replace(Some((now, busy.time))).filter(|(then, _)| *then < now) {
            met.load = busy.time.saturating_sub(time).div_duration_f64(now - then);
        }
        met
    }

    /// Brings the busy time up to now.
    fn count(&self) -> (Instant, MutexGuard<'_, Busy>) {
        let (mut busy, now) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if let Some(counted) = busy.counted.replace(now).filter(|_| busy.callers > 0) {
            busy.time += now - counted;
        }
        (now, busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_beside_another_is_queued() {
        let callers = Callers::default();
        let late = || Some(Instant::now() + Duration::from_secs(5));
        callers.call(late);
        let alone = callers.take();
        assert_eq!((alone.queued, alone.contexts), (Duration::ZERO, 1));
        callers.call(|| {
            callers.call(late);
            None
        });
        let shared = callers.take();
        assert!(shared.queued >= Duration::from_secs(5) && shared.contexts == 2, "{shared:?}");
        assert_eq!(callers.take().load, 0.0);
    }
}
