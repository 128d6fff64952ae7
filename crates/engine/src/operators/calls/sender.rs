//! The thread that sends committed requests, one for each key at a time.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;
use std::thread::JoinHandle;
use std::time::Instant;

use crossbeam_channel::{Receiver, TryRecvError};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};

use super::caller::COUNT_EVERY;
use super::settings::{Caller, Calls, Job, Signals};

/// Names a call by its encoded key and its id.
type Address = (Vec<u8>, String);
type Outcome = Result<(Address, Vec<u8>)>;

/// Maximum size of the requests that do not count for `max_open`. They stay in memory, and those of a key are one value of the state.
const EXCUSED_BYTES: usize = 32 << 20;
/// What a request takes beside its encoded value.
const REQUEST_BYTES: usize = 256;

pub(crate) struct Request {
    pub(crate) address: Address,
    pub(crate) job: Job,
    /// Of its encoded value.
    pub(crate) bytes: usize,
}

/// The requests of a key.
struct Line {
    /// The size of the one whose call is under way.
    first_bytes: usize,
    /// Each with its arrival.
    later: VecDeque<(Instant, Request)>,
}

/// Returns how many requests of these sizes may stay open without counting for `max_open`.
pub(crate) fn excusable(sizes: impl Iterator<Item = usize>) -> usize {
    sizes.scan(EXCUSED_BYTES, |left, bytes| left.checked_sub(REQUEST_BYTES + bytes).map(|rest| *left = rest)).count()
}

/// Dropping it cancels its calls, and waits for the thread.
pub(crate) struct Sender {
    running: Option<(crossbeam_channel::Sender<Request>, JoinHandle<()>)>,
    /// The encoded results. An error is the last one.
    outcomes: Receiver<Outcome>,
    counts: Arc<Counts>,
}

struct Counts {
    stuck: AtomicUsize,
    /// Of the results that no batch has taken.
    outcome_bytes: AtomicUsize,
    signals: Arc<Signals>,
}

impl Counts {
    fn is_clogged(&self) -> bool {
        self.outcome_bytes.load(Ordering::Relaxed) as u64 > self.signals.outcome_bytes.load(Ordering::Relaxed)
    }
}

impl Sender {
    pub(crate) fn start(name: &Arc<str>, calls: &Calls, signals: &Arc<Signals>) -> Result<Sender> {
        let ((requests, inbox), (outbox, outcomes)) = (crossbeam_channel::unbounded(), crossbeam_channel::unbounded());
        let mut caller = Caller::<Address>::new(name, calls, signals);
        caller.id_of = Some(|(_, id)| id);
        let counts = Arc::new(Counts { stuck: 0.into(), outcome_bytes: 0.into(), signals: signals.clone() });
        let (signals, counted) = (signals.clone(), counts.clone());
        let report = move |outcome| {
            let _ = outbox.send(outcome);
            signals.driver.get().into_iter().for_each(Waker::wake_by_ref);
        };
        let thread = std::thread::Builder::new().name(format!("{name}-calls")).spawn(move || {
            let sent = guard::call(Place::Output, || send(caller, &inbox, &report, &counted));
            if let Ok(Err(error)) | Err(error) = sent.map_err(|panic| Error::configuration(panic.message())) {
                report(Err(error));
            }
        });
        let thread =
            thread.map_err(|error| Error::new(ErrorKind::Restart, "cannot start a thread").with_source(error))?;
        Ok(Sender { running: Some((requests, thread)), outcomes, counts })
    }

    pub(crate) fn answered(&self) -> usize {
        self.outcomes.len()
    }

    /// Returns whether no further call begins until a batch takes the outcomes.
    pub(crate) fn is_clogged(&self) -> bool {
        self.counts.is_clogged()
    }

    pub(crate) fn take_outcomes(&self) -> Result<Vec<(Address, Vec<u8>)>> {
        let outcomes = self.outcomes.try_iter().collect::<Result<Vec<_>>>()?;
        self.counts.outcome_bytes.fetch_sub(outcomes.iter().map(|(_, result)| result.len()).sum(), Ordering::Relaxed);
        Ok(outcomes)
    }

    /// Returns the number of calls that fail while others succeed, with the requests that wait behind them, as far as they are [`excusable`].
    pub(crate) fn stuck(&self) -> usize {
        self.counts.stuck.load(Ordering::Relaxed)
    }

    pub(crate) fn send(&self, request: Request) {
        if let Some((requests, _)) = &self.running {
            // If the thread has ended, the next batch finds its error.
            let _ = requests.send(request);
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let Some((requests, thread)) = self.running.take() {
            drop(requests);
            let _ = thread.join();
        }
    }
}

/// Counts the requests that no outage explains. An outage finds some calls under way too, so what has joined their lines since the
/// last answer counts only if the call had failed before it.
fn count_stuck(caller: &Caller<Address>, lines: &HashMap<Vec<u8>, Line>) -> usize {
    excusable(caller.stuck().flat_map(|((key, _), failed)| {
        let Line { first_bytes, later } = &lines[key];
        let overtaken = later.iter().take_while(move |(arrived, _)| Some(failed.min(*arrived)) < caller.answered);
        once(*first_bytes).chain(overtaken.map(|(_, request)| request.bytes))
    }))
}

fn send(
    mut caller: Caller<Address>,
    inbox: &Receiver<Request>,
    report: &dyn Fn(Outcome),
    counts: &Counts,
) -> Result<()> {
    let (mut lines, mut count_at) = (HashMap::<Vec<u8>, Line>::new(), Instant::now());
    loop {
        let now = Instant::now();
        if caller.is_idle() || now >= count_at {
            counts.stuck.store(count_stuck(&caller, &lines), Ordering::Relaxed);
            count_at = now + COUNT_EVERY;
        }
        match if caller.is_idle() { inbox.recv().map_err(Into::into) } else { inbox.try_recv() } {
            Ok(request) => match lines.entry(request.address.0.clone()) {
                Entry::Occupied(line) => {
                    line.into_mut().later.push_back((now, request));
                    caller.queued += 1;
                }
                Entry::Vacant(free) => {
                    free.insert(Line { first_bytes: request.bytes, later: VecDeque::new() });
                    caller.add(request.address, request.job);
                }
            },
            Err(TryRecvError::Disconnected) => return Ok(()),
            Err(TryRecvError::Empty) => {
                caller.is_paused = counts.is_clogged();
                let Some((address, result)) = caller.step()? else { continue };
                counts.outcome_bytes.fetch_add(result.len(), Ordering::Relaxed);
                match lines.get_mut(&address.0).and_then(|line| Some((line.later.pop_front()?.1, line))) {
                    Some((next, line)) => {
                        line.first_bytes = next.bytes;
                        caller.add(next.address, next.job);
                        caller.queued -= 1;
                    }
                    None => drop(lines.remove(&address.0)),
                }
                report(Ok((address, result)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excused_requests_fit_into_one_value_of_the_state() {
        assert_eq!(excusable([1 << 20; 100].into_iter()), 31);
        assert_eq!(excusable(std::iter::repeat(0)), 131_072);
        assert_eq!(excusable([7; 3].into_iter()), 3);
    }
}
