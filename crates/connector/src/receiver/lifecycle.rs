//! Starts, stops and restarts a receiver on a separate thread, so that a receiver that hangs blocks nothing for longer
//! than its limit.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use super::block::IntakeContext;
use super::{Receiver, ReceiverHandle};
use crate::error::{Error, ErrorKind, Result};
use crate::guard::{Place, UserCode};

/// The console takes an error for past if it is not repeated.
const REPORT_EVERY_MS: u64 = 30_000;

/// Maximum sleep of the thread, in case it misses a notification.
const LOOK: Duration = Duration::from_secs(1);

/// The state of a receiver, and what was requested of it.
#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    state: Mutex<State>,
    changed: Condvar,
    /// How far the receiver is behind the other system.
    behind_ms: AtomicU64,
    lost_records: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// Number of starts. Handles of earlier starts have no effect.
    incarnation: u64,
    restart: Option<Duration>,
    /// Why the receiver was restarted last.
    reason: String,
    /// Stop permanently.
    stop: bool,
    /// Whether `on_start` was called, but not yet `on_stop`.
    active: bool,
    /// Whether the other system keeps new records for the receiver.
    is_subscribed: bool,
    ended: bool,
}

impl Lifecycle {
    pub(crate) fn set_behind(&self, behind: Duration) {
        self.behind_ms.store(behind.as_millis() as u64, Ordering::Relaxed);
    }

    pub(crate) fn behind_ms(&self) -> u64 {
        self.behind_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn add_lost(&self, records: u64) {
        self.lost_records.fetch_add(records, Ordering::Relaxed);
    }

    pub(crate) fn lost_records(&self) -> u64 {
        self.lost_records.load(Ordering::Relaxed)
    }

    /// Requests a restart after a delay. Has no effect if the incarnation has ended.
    pub(crate) fn restart(&self, incarnation: u64, delay: Duration, reason: String) {
        let mut state = self.lock();
        if state.incarnation == incarnation {
            state.restart.get_or_insert(delay);
            state.reason = reason;
            self.changed.notify_all();
        }
    }

    /// Requests a permanent stop. `incarnation` is set if the receiver itself requests it.
    pub(crate) fn stop(&self, incarnation: Option<u64>) {
        let mut state = self.lock();
        if incarnation.is_none_or(|incarnation| state.incarnation == incarnation) {
            state.stop = true;
            self.changed.notify_all();
        }
    }

    /// Returns whether an incarnation was asked to stop.
    pub(crate) fn is_stopped(&self, incarnation: u64) -> bool {
        let state = self.lock();
        state.stop || state.restart.is_some() || !state.active || state.incarnation != incarnation
    }

    /// Waits until the receiver has ended. Returns false if the time limit is reached.
    pub(crate) fn wait_for_end(&self, limit: Duration) -> bool {
        self.wait_for(limit, |state| state.ended)
    }

    pub(crate) fn subscribed(&self) {
        self.lock().is_subscribed = true;
        self.changed.notify_all();
    }

    /// Also ends when the first attempt has failed, which the receiver has reported.
    pub(crate) fn wait_for_subscription(&self, limit: Duration) {
        self.wait_for(limit, |state| {
            state.is_subscribed || state.stop || state.restart.is_some() || state.incarnation > 1
        });
    }

    fn wait_for(&self, limit: Duration, is_done: fn(&State) -> bool) -> bool {
        let waited = self.changed.wait_timeout_while(self.lock(), limit, |state| !is_done(state));
        is_done(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    fn begin(&self) -> u64 {
        let mut state = self.lock();
        state.incarnation += 1;
        state.restart = None;
        state.active = true;
        state.incarnation
    }

    /// Waits for a request to end the incarnation. Returns the delay before the next one, or `None` for a permanent
    /// stop.
    fn wait_for_request(&self) -> Option<Duration> {
        let mut state = self.lock();
        loop {
            if state.stop {
                return None;
            }
            if let Some(delay) = state.restart {
                return Some(delay);
            }
            state = self.changed.wait_timeout(state, LOOK).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits until a time. Returns false if a stop was requested first.
    fn wait_until(&self, outside: &IntakeContext, time_ms: u64) -> bool {
        let mut state = self.lock();
        while !state.stop {
            if outside.clock.now_ms() >= time_ms {
                return true;
            }
            let time = outside.clock.until(time_ms).unwrap_or(LOOK).clamp(Duration::from_millis(1), LOOK);
            state = self.changed.wait_timeout(state, time).unwrap_or_else(PoisonError::into_inner).0;
        }
        false
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts the thread that runs a receiver.
pub(crate) fn spawn<R: Receiver>(
    receiver: R,
    lifecycle: Arc<Lifecycle>,
    outside: IntakeContext,
    handle: impl Fn(u64) -> ReceiverHandle<R::Item> + Send + 'static,
) -> Result<()> {
    let waker = Arc::downgrade(&lifecycle);
    outside.clock.on_change(Box::new(move || {
        if let Some(lifecycle) = waker.upgrade() {
            drop(lifecycle.lock());
            lifecycle.changed.notify_all();
        }
    }));
    let source = Arc::clone(&outside.source);
    let mut receiver = UserCode::new(receiver);
    let live = move || {
        while live_once(&mut receiver, &lifecycle, &outside, &handle) {}
        drop(receiver);
        lifecycle.lock().ended = true;
        lifecycle.changed.notify_all();
    };
    thread::Builder::new().name(format!("receive {source}")).spawn(live).map(drop).map_err(|error| {
        Error::new(ErrorKind::Retry, format!("cannot start a thread for source `{source}`")).with_source(error)
    })
}

/// Runs one incarnation and waits for the next start. Returns false if there is none.
fn live_once<R: Receiver>(
    receiver: &mut UserCode<R>,
    lifecycle: &Lifecycle,
    outside: &IntakeContext,
    handle: &impl Fn(u64) -> ReceiverHandle<R::Item>,
) -> bool {
    let incarnation = lifecycle.begin();
    let report = |outcome: Result<()>| {
        if let Err(error) = outcome {
            outside.events.fatal(error.context("its receiver"));
            lifecycle.stop(None);
        }
    };
    report(receiver.call(Place::ReceiverStart, |receiver| receiver.on_start(handle(incarnation))));
    outside.events.started();
    let delay = lifecycle.wait_for_request();
    report(receiver.call(Place::ReceiverStop, Receiver::on_stop));
    lifecycle.lock().active = false;
    let stopped_ms = outside.clock.now_ms();
    outside.events.stopped();
    let Some(delay) = delay else { return false };
    let end_ms = stopped_ms.saturating_add(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
    while lifecycle.wait_until(outside, end_ms.min(outside.clock.now_ms() + REPORT_EVERY_MS)) {
        if outside.clock.now_ms() >= end_ms {
            return true;
        }
        let what =
            format!("receiver of source `{}` waits for its restart: {}", outside.source, lifecycle.lock().reason);
        outside.events.error(Error::new(ErrorKind::Retry, what));
    }
    false
}
