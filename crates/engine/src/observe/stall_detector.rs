//! Says what a context waits for, and whether it hangs. Console, probes, log and errors all use these words.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{RecvTimeoutError, Sender};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::printable;

use super::at_work::AtWork;
use super::status::{ContextState, Status, StatusSnapshot};
use crate::compute::exec::OVERDUE;

/// Time without a sign of life after which only a restart helps, unless a batch is not overdue by then.
const HUNG: Duration = Duration::from_secs(60);
/// Time for which the error of a source is news. Sources repeat a lasting one more often.
const CURRENT: Duration = Duration::from_secs(45);
const LOOK: Duration = Duration::from_secs(1);
/// Time between two warnings about the same wait.
const WARN_EVERY: Duration = Duration::from_secs(60);

impl StatusSnapshot {
    /// Returns the call that is overdue, and how long it has taken. A batch may be waiting for a sink, so that comes first.
    pub(crate) fn overdue_call(&self, limit: Duration) -> Option<(String, Duration)> {
        let sink = self.sink_at_work.now().map(|(name, age)| (format!("sink `{name}`"), age));
        let source = self.source_at_work.now().map(|(name, age)| (format!("source `{name}`"), age));
        let batch = self.signals.watch.look(Instant::now()).filter(|seen| !self.outages.contains_key(&seen.operator));
        let batch = batch.map(|seen| (format!("operator `{}`: batch {}", seen.operator, seen.batch), seen.age));
        [sink, source, batch].into_iter().flatten().find(|(_, age)| *age >= limit)
    }

    /// Returns what is away, and since when. An outage lasts until the next commit, so a silent function goes before it.
    pub(crate) fn outage(&self) -> Option<&(String, u64)> {
        let is_silent = || self.signals.watch.look(Instant::now()).is_some_and(|seen| seen.silence > self.overdue);
        self.away.as_ref().filter(|_| self.sink_at_work.now().is_some() || !is_silent())
    }

    /// Returns what the context waits for, and since when. A call of a sink counts when it has taken longer than `slow_ms`.
    pub(crate) fn waits(&self, slow_ms: u64, now_ms: u64) -> Vec<(String, u64)> {
        let postponed = self.postponed.as_ref().map(|(_, why)| why);
        let outage = self.outage().map(|(first, since_ms)| match &*self.sink_at_work.waits().reason() {
            Some(newest) if !first.ends_with(newest) => (format!("{first}; and then {newest}"), *since_ms),
            _ => (first.clone(), *since_ms),
        });
        let stuck = outage.or_else(|| self.stuck.as_ref().or(postponed).cloned());
        // A call that repeats its attempts says why, unless that is part of an outage.
        let slow = |kind: &str, at_work: &AtWork| {
            let (name, age) = at_work.now().filter(|(_, age)| age.as_millis() > slow_ms.into())?;
            let reason =
                at_work.waits().reason().clone().filter(|_| stuck.is_none()).map(|reason| format!(": {reason}"));
            (kind == "sink" || reason.is_some())
                .then(|| (format!("{kind} `{name}`{}", reason.unwrap_or_default()), age))
        };
        let call = slow("sink", &self.sink_at_work).or_else(|| slow("source", &self.source_at_work));
        let call = call.or_else(|| self.overdue_call(self.overdue));
        let since = |(what, age): (String, Duration)| (what, now_ms.saturating_sub(age.as_millis() as u64));
        let mut waits = Vec::from_iter(stuck.into_iter().chain(call.map(since)));
        // An effect or an upload that has failed for days must not hide what holds up all batches.
        if waits.is_empty() {
            let services =
                self.outages.iter().map(|(name, since_ms)| (format!("the service that `{name}` calls"), *since_ms));
            waits.extend(services.chain(self.upkeep.values().next().cloned()).chain(self.in_background().map(since)));
        }
        waits
    }

    /// Returns what is wrong, as the end of a sentence: the oldest wait if it has lasted `least_ms`, or else the error of a source.
    pub(crate) fn trouble(&self, least_ms: u64, clock_ms: u64) -> Option<String> {
        let now_ms = clock_ms.saturating_add_signed(self.offset_ms);
        let waits =
            self.waits(u64::MAX, now_ms).into_iter().map(|(what, since_ms)| (now_ms.saturating_sub(since_ms), what));
        let wait = waits.max().filter(|(waited_ms, _)| *waited_ms >= least_ms);
        let error = self.source_error.as_ref().filter(|(_, at)| at.elapsed() < CURRENT);
        wait.map(|(waited_ms, what)| format!("has waited {} s for {what}", waited_ms / 1000))
            .or_else(|| error.map(|(what, _)| format!("has an error in {what}")))
    }

    /// Returns what the own threads of sinks and sources wait for, and for how long.
    fn in_background(&self) -> impl Iterator<Item = (String, Duration)> {
        [&self.sink_at_work, &self.source_at_work].into_iter().flat_map(|at_work| at_work.waits().in_trouble())
    }

    /// Returns for how long a server or space on a disk has been away.
    pub(crate) fn outage_ms(&self, now_ms: u64) -> u64 {
        let failed = self.away.iter().chain(self.upkeep.values()).map(|(_, since_ms)| now_ms.saturating_sub(*since_ms));
        let sink = self.sink_at_work.now().map(|(_, age)| age).filter(|age| *age >= self.overdue);
        let calls = self.in_background().map(|(_, age)| age).chain(sink);
        failed.chain(calls.map(|age| age.as_millis() as u64)).max().unwrap_or(0)
    }

    /// Returns what holds up a stop, as the end of a sentence.
    pub(crate) fn holdup(&self) -> String {
        let what = self.outage().cloned().map(|(what, _)| what).or_else(|| Some(self.overdue_call(Duration::ZERO)?.0));
        what.map(|what| format!(". It was held up by {what}")).unwrap_or_default()
    }

    pub(crate) fn batch_awaits_service(&self) -> bool {
        self.postponed.is_some()
            || self.signals.watch.look(Instant::now()).is_some_and(|seen| self.outages.contains_key(&seen.operator))
    }

    /// Returns the function that has given no sign of life for so long that only a restart helps.
    pub(crate) fn hang(&self, now: Instant) -> Option<String> {
        let limit = HUNG.max(self.overdue);
        let seen =
            self.signals.watch.look(now).filter(|seen| seen.silence > limit && self.sink_at_work.now().is_none());
        let batch = seen.map(|seen| (format!("operator `{}`", seen.operator), seen.silence));
        let source = self
            .source_at_work
            .now()
            .filter(|(_, age)| *age > limit)
            .map(|(name, age)| (format!("source `{name}`"), age));
        let runtime = self.signals.figures().iter().find_map(|(name, calls)| {
            let silence = now - calls.stalled?;
            (silence > limit).then(|| (format!("the runtime of the calls of `{name}`"), silence))
        });
        let (what, silence) =
            batch.or(runtime).or(source.filter(|_| self.away.is_none() && !self.source_at_work.waits().is_any()))?;
        Some(format!("{what} has given no sign of life for {} s", silence.as_secs()))
    }

    /// Returns whether a function hangs, or the driver does for no known reason.
    pub(crate) fn is_hung(&self, clock_ms: u64) -> bool {
        let silence =
            Duration::from_millis(clock_ms.saturating_add_signed(self.offset_ms).saturating_sub(self.active_ms));
        let is_explained = self.stuck.is_some() || self.away.is_some() || self.sink_at_work.now().is_some();
        let is_explained = is_explained || self.source_at_work.waits().is_any();
        self.hang(Instant::now()).is_some() || silence > HUNG && self.state == ContextState::Active && !is_explained
    }
}

/// The thread that logs overdue calls. The driver cannot, because it may be waiting for one of them.
pub(crate) struct StallDetector(Option<(Sender<()>, JoinHandle<()>)>);

impl StallDetector {
    pub(crate) fn start(application: String, status: Arc<Status>) -> Result<Self> {
        let (alive, ended) = crossbeam_channel::bounded(0);
        let thread = std::thread::Builder::new().name(format!("{application}-lookout")).spawn(move || {
            // When, and about which outage.
            let mut warned: Option<(Instant, Option<_>)> = None;
            while ended.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) {
                let shown = status.read();
                let (away, overdue) = (shown.outage().cloned(), shown.overdue_call(shown.overdue));
                let overdue = overdue.or_else(|| {
                    let (what, age) = shown.in_background().find(|(_, age)| *age >= shown.overdue)?;
                    Some((format!("the wait for {}", printable::line(&what)), age))
                });
                drop(shown);
                match (&away, overdue) {
                    (None, None) => {
                        warned = None;
                        continue;
                    }
                    _ if warned.as_ref().is_some_and(|(at, of)| *of == away && at.elapsed() < WARN_EVERY) => continue,
                    (Some((what, _)), _) => tracing::warn!(application, "waiting for {}", printable::line(what)),
                    (_, Some((what, age))) => {
                        tracing::warn!(target: OVERDUE, application, "{what} has not ended after {} s", age.as_secs());
                    }
                }
                warned = Some((Instant::now(), away));
            }
        });
        let thread =
            thread.map_err(|error| Error::new(ErrorKind::Retry, "cannot start a thread").with_source(error))?;
        Ok(StallDetector(Some((alive, thread))))
    }
}

impl Drop for StallDetector {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.0.take() {
            drop(alive);
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;
    use crate::operators::calls::settings::{Caller, Calls};
    use millpond_connector::time::BatchTime;

    #[test]
    fn a_long_batch_hangs_only_after_a_minute_without_a_sign_of_life() {
        let shown = StatusSnapshot { overdue: Duration::from_secs(10), ..StatusSnapshot::default() };
        let began = Instant::now();
        let hang_after = |seconds| shown.hang(began + Duration::from_secs(seconds));
        shown.signals.watch.during(BatchTime::from_ms(1000), || {
            shown.signals.watch.enter("risk").unwrap();
            for seconds in [50, 100, 150] {
                shown.signals.watch.pulse();
                assert_eq!(hang_after(seconds), None);
            }
            assert_eq!(hang_after(200), None);
            assert_eq!(hang_after(220).unwrap(), "operator `risk` has given no sign of life for 70 s");
            assert_eq!(shown.sink_at_work.during("out".into(), || hang_after(220)), None);
        });
        assert_eq!(hang_after(300), None);
    }

    #[test]
    fn a_source_that_waits_for_its_server_does_not_hang_and_one_that_is_silent_does() {
        use millpond_connector::source::server_waits::for_server;
        let shown = StatusSnapshot { overdue: HUNG, ..StatusSnapshot::default() };
        let (watch, began) = (&shown.signals.watch, Instant::now());
        watch.during(BatchTime::from_ms(1000), || {
            watch.server_waits.count(|| {
                assert_eq!(shown.hang(began), None);
                assert_eq!(for_server(|| shown.hang(began + 2 * HUNG)), None);
                assert!(shown.hang(began + 4 * HUNG).is_some());
            });
            assert!(for_server(|| shown.hang(began + 4 * HUNG)).is_some());
        });
        let awaits = || shown.source_at_work.waits().is_any();
        assert_eq!(shown.source_at_work.during("in".into(), || [for_server(awaits), awaits()]), [true, false]);
    }

    #[test]
    fn a_runtime_that_begins_no_call_hangs_and_a_service_that_is_away_does_not() {
        let shown = StatusSnapshot { overdue: HUNG, ..StatusSnapshot::default() };
        let (spawned, attempts) = crossbeam_channel::unbounded();
        let calls = Calls::with_spawner(move |attempt| drop(spawned.send(attempt))).timeout(Duration::from_millis(1));
        let mut caller = Caller::new(&"risk".into(), &calls, &shown.signals);
        caller.add((), Box::new(|| Box::pin(async { Err("it is away".into()) })));
        let mut hang_once = |hangs: bool| {
            let seen = (0..6000).find_map(|_| {
                assert!(caller.step().unwrap().is_none());
                Some(shown.hang(Instant::now() + 2 * HUNG)).filter(|hang| hang.is_some() == hangs)
            });
            seen.expect("the probe notices")
        };
        assert!(hang_once(true).unwrap().starts_with("the runtime of the calls of `risk` has given no sign of life"));
        assert_eq!(shown.hang(Instant::now()), None);
        let runtime = std::thread::spawn(move || {
            for mut attempt in attempts {
                assert!(attempt.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready());
            }
        });
        hang_once(false);
        drop((caller, calls));
        runtime.join().unwrap();
    }

    #[test]
    fn a_runtime_that_has_begun_the_last_call_does_not_hang_after_that_is_given_up() {
        let shown = StatusSnapshot { overdue: HUNG, ..StatusSnapshot::default() };
        let (spawned, attempts) = crossbeam_channel::unbounded();
        let calls = Calls::with_spawner(move |attempt| drop(spawned.send(attempt)));
        let calls = calls.timeout(Duration::from_millis(1)).retry_for(Duration::ZERO);
        let mut caller = Caller::new(&"risk".into(), &calls, &shown.signals);
        caller.add((), Box::new(|| Box::pin(std::future::pending())));
        let hangs = || shown.hang(Instant::now() + 2 * HUNG).is_some();
        assert!((0..6000).any(|_| caller.step().unwrap().is_none() && hangs()));
        let mut attempt = attempts.recv().unwrap();
        assert!(attempt.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert!((0..6000).any(|_| caller.step().unwrap().is_some()) && !hangs());
    }

    #[test]
    fn an_outage_does_not_hide_a_function_that_hangs() {
        let shown = StatusSnapshot { away: Some(("sink `out`".into(), 0)), overdue: HUNG, ..StatusSnapshot::default() };
        shown.signals.watch.during(BatchTime::from_ms(1000), || {
            shown.signals.watch.enter("risk").unwrap();
            assert_eq!(shown.hang(Instant::now()), None);
            assert!(shown.hang(Instant::now() + 2 * HUNG).unwrap().contains("`risk`"));
        });
    }
}
