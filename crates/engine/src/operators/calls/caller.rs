//! Runs calls within their limits. The thread that waits for them keeps the time, so the runtime needs no timers.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender};
use millpond_connector::Backoff;
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use millpond_connector::{guard, printable};

use super::settings::{Calls, encode_failure};
use crate::compute::exec::{OVERDUE, Watch};
use crate::threads::reply::Reply;

/// Maximum time for which [`Caller::step`] blocks.
const STEP: Duration = Duration::from_millis(10);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Minimum time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(1);
const ERROR_CHARS: usize = 1000;

/// Minimum time between two updates of the [`Figures`].
pub(crate) const COUNT_EVERY: Duration = Duration::from_millis(200);

type Attempted = Result<Vec<u8>, BoxError>;

/// Makes an attempt of a call, whose output is the encoded answer.
pub(crate) type Job = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Attempted> + Send>> + Send>;

type OnOutage = Box<dyn Fn(&Arc<str>, bool) + Send + Sync>;

/// What the driver and the callers of a context tell each other.
#[derive(Default)]
pub(crate) struct Signals {
    /// It is interrupted when the context stops or recovers, so that no answer is needed any more.
    pub(crate) watch: Arc<Watch>,
    /// The recovery only searches a bad record, so the effects of committed batches go on.
    pub(crate) keeps_effects: AtomicBool,
    /// How much the outcomes that wait for a batch may take, for each operator.
    pub(crate) outcome_bytes: AtomicU64,
    figures: Mutex<BTreeMap<Arc<str>, Figures>>,
    /// Gets the name of an operator when its calls begin and cease to fail.
    pub(crate) on_outage: OnceLock<OnOutage>,
    /// Tells an idle driver of an outcome.
    pub(crate) driver: OnceLock<std::task::Waker>,
}

/// The calls of one operator, for the metrics and the probes.
#[derive(Default)]
pub(crate) struct Figures {
    pub(crate) open: usize,
    /// Failed attempts that the metrics lack.
    pub(crate) failures: u64,
    pub(crate) oldest: Option<Instant>,
    /// Since when the runtime has neither begun nor ended an attempt, although one has timed out waiting for it.
    pub(crate) stalled: Option<Instant>,
}

impl std::fmt::Debug for Signals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.watch.fmt(f)
    }
}

impl Signals {
    pub(crate) fn figures(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Figures>> {
        self.figures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs the calls of one operator. `I` identifies a call. Dropping it cancels them all.
pub(crate) struct Caller<I> {
    name: Arc<str>,
    calls: Calls,
    signals: Arc<Signals>,
    waiting: VecDeque<(I, Job)>,
    /// By a number that changes with each attempt and pause, so that a late answer finds nothing.
    active: HashMap<u64, Active<I>>,
    deadlines: BTreeSet<(Instant, u64)>,
    numbers: u64,
    reports: (Sender<Report>, Receiver<Report>),
    /// Number of active calls that are in trouble.
    failing: usize,
    /// When the service has last answered a call.
    pub(crate) answered: Option<Instant>,
    warned: Option<Instant>,
    /// When a blocked runtime was reported.
    blocked: Option<Instant>,
    stalled: Option<Instant>,
    /// A call that keeps failing for [`PATIENCE`] fails the batch.
    pub(crate) is_impatient: bool,
    /// Set for effects: returns the id by which an order can give one up.
    pub(crate) id_of: Option<fn(&I) -> &str>,
    /// Number of calls that wait for an earlier one of their key.
    pub(crate) queued: usize,
    /// No call begins.
    pub(crate) is_paused: bool,
    /// Effects whose pause has ended, those with the fewest attempts first.
    rested: BTreeMap<(u32, u64), Active<I>>,
    /// Number of running first attempts, and of further ones.
    running: [usize; 2],
    was_first: bool,
    counted: Option<Instant>,
}

struct Active<I> {
    id: I,
    job: Job,
    began: Instant,
    deadline: Instant,
    attempts: u32,
    failing_since: Option<Instant>,
    /// `None` during a pause.
    running: Option<Running>,
}

/// An attempt on the runtime. Dropping this cancels it.
struct Running {
    cancel: Arc<Reply<()>>,
    first_polled: Arc<OnceLock<Instant>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.cancel.set(());
    }
}

/// The number of an attempt, and its result unless its future was dropped.
type Report = (u64, Option<Attempted>);

struct Reporter(Sender<Report>, Report);

impl Drop for Reporter {
    fn drop(&mut self) {
        let _ = self.0.send(std::mem::take(&mut self.1));
    }
}

impl<I> Caller<I> {
    pub(crate) fn new(name: &Arc<str>, calls: &Calls, signals: &Arc<Signals>) -> Self {
        Caller {
            name: name.clone(),
            calls: calls.clone(),
            signals: signals.clone(),
            waiting: VecDeque::new(),
            active: HashMap::new(),
            deadlines: BTreeSet::new(),
            numbers: 0,
            reports: crossbeam_channel::unbounded(),
            failing: 0,
            answered: None,
            warned: None,
            blocked: None,
            stalled: None,
            is_impatient: false,
            id_of: None,
            queued: 0,
            is_paused: false,
            rested: BTreeMap::new(),
            running: [0; 2],
            was_first: false,
            counted: None,
        }
    }

    pub(crate) fn add(&mut self, id: I, job: Job) {
        self.waiting.push_back((id, job));
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.active.is_empty() && self.rested.is_empty()
    }

    /// Returns the calls that fail although the service has answered another one since they began, each with its first failure.
    pub(crate) fn stuck(&self) -> impl Iterator<Item = (&I, Instant)> {
        let overtaken =
            self.active.values().chain(self.rested.values()).filter(|call| Some(call.began) < self.answered);
        overtaken.filter_map(|call| Some((&call.id, call.failing_since?)))
    }

    /// Returns whether calls give up their places during pauses, because some may fail for ever.
    fn shares_places(&self) -> bool {
        self.id_of.is_some() && self.calls.retry_for == Duration::MAX
    }

    /// Takes the next call that there is room for. First attempts and further ones take turns.
    fn next(&mut self, now: Instant) -> Option<Active<I>> {
        let [first, further] = self.running;
        let taken = if self.shares_places() { first + further } else { self.active.len() };
        if self.is_paused || taken >= self.calls.in_flight {
            return None;
        }
        let retries = 2 * further < self.calls.in_flight && (self.was_first || self.waiting.is_empty());
        let call = retries.then(|| self.rested.pop_first()).flatten().map(|(_, call)| call).or_else(|| {
            let (id, job) = self.waiting.pop_front()?;
            Some(Active { id, job, began: now, deadline: now, attempts: 0, failing_since: None, running: None })
        });
        call.inspect(|call| self.was_first = call.attempts == 0)
    }

    fn count(&mut self, now: Instant) {
        self.counted = Some(now);
        let mut begun = self.active.values().filter_map(|call| call.running.as_ref()?.first_polled.get());
        self.stalled.take_if(|since| begun.any(|began| *began > *since));
        let open = self.waiting.len() + self.active.len() + self.rested.len() + self.queued;
        let oldest = self.active.values().chain(self.rested.values()).map(|call| call.began).min();
        self.report(|figures| (figures.open, figures.oldest, figures.stalled) = (open, oldest, self.stalled));
    }

    fn report(&self, change: impl FnOnce(&mut Figures)) {
        change(self.signals.figures().entry(self.name.clone()).or_default());
    }

    /// Starts the calls that there is room for, and waits a moment. Returns a call that has ended, with its encoded result.
    pub(crate) fn step(&mut self) -> Result<Option<(I, Vec<u8>)>> {
        let goes_on = || self.id_of.is_some() && self.signals.keeps_effects.load(Ordering::SeqCst);
        if self.signals.watch.is_interrupted() && !goes_on() {
            return Err(Error::new(ErrorKind::Stopped, "its calls are cancelled"));
        }
        let now = Instant::now();
        while let Some(call) = self.next(now) {
            self.attempt(call, now);
        }
        if self.counted.is_none_or(|counted| now >= counted + COUNT_EVERY) {
            self.count(now);
        }
        let next = self.deadlines.first().copied().filter(|(deadline, _)| *deadline <= now + STEP);
        let Ok((number, result)) = self.reports.1.recv_deadline(next.map_or(now + STEP, |(deadline, _)| deadline))
        else {
            return next.map_or(Ok(None), |(_, number)| self.overdue(number, Instant::now()));
        };
        self.stalled = None;
        let Some(call) = self.take(number) else { return Ok(None) };
        match result {
            Some(Ok(answer)) => {
                self.answered = Some(Instant::now());
                Ok(Some((self.end(call), answer)))
            }
            Some(Err(error)) => {
                let error = Error::new(ErrorKind::Retry, error.to_string()).with_source(error);
                self.failed(call, &error.to_string(), Instant::now())
            }
            None => Err(Error::new(
                ErrorKind::Stopped,
                "the runtime of its calls has shut down. Nothing is lost. Stop the context before the runtime",
            )),
        }
    }

    fn attempt(&mut self, mut call: Active<I>, now: Instant) {
        self.numbers += 1;
        let (cancel, first_polled) = (Reply::new(), Arc::new(OnceLock::new()));
        call.running = Some(Running { cancel: cancel.clone(), first_polled: first_polled.clone() });
        call.attempts = call.attempts.saturating_add(1);
        let (mut future, reporter) = ((call.job)(), Reporter(self.reports.0.clone(), (self.numbers, None)));
        let attempt = poll_fn(move |context| {
            first_polled.get_or_init(Instant::now);
            if cancel.poll(context).is_ready() {
                return Poll::Ready(None);
            }
            let polled = guard::caught(|| future.as_mut().poll(context));
            polled.unwrap_or_else(|panic| Poll::Ready(Err(format!("panicked: {panic}").into()))).map(Some)
        });
        (self.calls.spawn)(Box::pin(async move {
            let mut reporter = reporter;
            reporter.1.1 = attempt.await;
            drop(reporter);
        }));
        self.keep(self.numbers, call, now + self.calls.timeout);
    }

    /// Ends a pause, or an attempt that has had its time. One that the runtime has not begun says nothing about the service.
    fn overdue(&mut self, number: u64, now: Instant) -> Result<Option<(I, Vec<u8>)>> {
        let (Some(mut call), timeout) = (self.take(number), self.calls.timeout) else { return Ok(None) };
        match call.running.as_ref().map(|running| running.first_polled.get().copied()) {
            None if self.shares_places() => drop(self.rested.insert((call.attempts, number), call)),
            None => self.attempt(call, now),
            Some(Some(began)) if began + timeout > now => self.keep(number, call, began + timeout),
            Some(Some(_)) => return self.failed(call, &format!("no answer within {timeout:?}"), now),
            Some(None) => {
                self.stalled.get_or_insert(now);
                if self.blocked.is_none_or(|warned| now >= warned + WARN_EVERY) {
                    self.blocked = Some(now);
                    tracing::warn!(
                        target: OVERDUE,
                        operator = %self.name,
                        "the runtime of its calls is blocked. Move blocking work out of async code, and use start_async and stop_gracefully_async there"
                    );
                }
                self.warn(&mut call, "its runtime has not begun it", now);
                self.keep(number, call, now + timeout);
            }
        }
        Ok(None)
    }

    fn failed(&mut self, mut call: Active<I>, error: &str, now: Instant) -> Result<Option<(I, Vec<u8>)>> {
        let error: String = error.chars().take(ERROR_CHARS).collect();
        self.warn(&mut call, &error, now);
        self.report(|figures| figures.failures += 1);
        let left = self.calls.retry_for.saturating_sub(now - call.began);
        if left.is_zero() {
            let result = encode_failure(call.attempts, error)?;
            return Ok(Some((self.end(call), result)));
        }
        if self.is_impatient && now >= call.began + PATIENCE {
            return Err(Error::new(ErrorKind::Program, format!("a call keeps failing: {error}")));
        }
        let pause = Backoff(FIRST_PAUSE, LONGEST_PAUSE).pause(call.attempts - 1).min(left);
        (call.running, self.numbers) = (None, self.numbers + 1);
        self.keep(self.numbers, call, now + pause);
        Ok(None)
    }

    fn warn(&mut self, call: &mut Active<I>, error: &str, now: Instant) {
        if self.warned.is_none_or(|warned| now >= warned + WARN_EVERY) {
            self.warned = Some(now);
            let id = self.id_of.map(|id_of| id_of(&call.id));
            tracing::warn!(operator = %self.name, id, error = %printable::lines(error), attempt = call.attempts, "a call has failed");
        }
        if call.failing_since.is_none() {
            call.failing_since = Some(now);
            self.set_failing(self.failing + 1);
        }
    }

    fn end(&mut self, call: Active<I>) -> I {
        self.stalled = None;
        self.set_failing(self.failing - usize::from(call.failing_since.is_some()));
        if self.is_idle() {
            self.count(Instant::now());
        }
        call.id
    }

    fn set_failing(&mut self, failing: usize) {
        let has_changed = (std::mem::replace(&mut self.failing, failing) > 0) != (failing > 0);
        if let Some(report) = self.signals.on_outage.get().filter(|_| has_changed) {
            report(&self.name, failing > 0);
        }
    }

    fn keep(&mut self, number: u64, call: Active<I>, deadline: Instant) {
        self.deadlines.insert((deadline, number));
        self.running[usize::from(call.attempts > 1)] += usize::from(call.running.is_some());
        self.active.insert(number, Active { deadline, ..call });
    }

    fn take(&mut self, number: u64) -> Option<Active<I>> {
        let call = self.active.remove(&number)?;
        self.deadlines.remove(&(call.deadline, number));
        self.running[usize::from(call.attempts > 1)] -= usize::from(call.running.is_some());
        Some(call)
    }
}

impl<I> Drop for Caller<I> {
    fn drop(&mut self) {
        self.set_failing(0);
        self.report(|figures| (figures.open, figures.oldest, figures.stalled) = (0, None, None));
    }
}
