//! The thread that sends committed requests, one for each key at a time.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;
use std::thread::JoinHandle;
use std::time::Instant;

use crossbeam_channel::{Receiver, TryRecvError};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};

use super::caller::COUNT_EVERY;
use super::{Caller, Calls, Job, Signals};

/// Names a call by its encoded key and its id.
type Address = (Vec<u8>, String);
pub(crate) type Request = (Address, Job);
type Outcome = Result<(Address, Vec<u8>)>;

/// Dropping it cancels its calls, and waits for the thread.
pub(crate) struct Sender {
    running: Option<(crossbeam_channel::Sender<Request>, JoinHandle<()>)>,
    /// The encoded results. An error is the last one.
    pub(crate) outcomes: Receiver<Outcome>,
    stuck: Arc<AtomicUsize>,
}

impl Sender {
    pub(crate) fn start(name: &Arc<str>, calls: &Calls, signals: &Arc<Signals>) -> Result<Sender> {
        let ((requests, inbox), (outbox, outcomes)) = (crossbeam_channel::unbounded(), crossbeam_channel::unbounded());
        let mut caller = Caller::<Address>::new(name, calls, signals);
        caller.id_of = Some(|(_, id)| id);
        let (signals, stuck) = (signals.clone(), Arc::new(AtomicUsize::new(0)));
        let counted = stuck.clone();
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
        Ok(Sender { running: Some((requests, thread)), outcomes, stuck })
    }

    /// Returns the number of calls that fail while others succeed, with the requests that wait behind them.
    pub(crate) fn stuck(&self) -> usize {
        self.stuck.load(Ordering::Relaxed)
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

fn send(
    mut caller: Caller<Address>,
    inbox: &Receiver<Request>,
    report: &dyn Fn(Outcome),
    stuck: &AtomicUsize,
) -> Result<()> {
    // For each key that has a call, the requests after it.
    let mut later = HashMap::<Vec<u8>, VecDeque<Request>>::new();
    let mut count_at = Instant::now();
    loop {
        if caller.is_idle() || Instant::now() >= count_at {
            stuck.store(caller.stuck(|(key, _)| later.get(key).map_or(0, VecDeque::len)), Ordering::Relaxed);
            count_at = Instant::now() + COUNT_EVERY;
        }
        match if caller.is_idle() { inbox.recv().map_err(Into::into) } else { inbox.try_recv() } {
            Ok((address, job)) => match later.entry(address.0.clone()) {
                Entry::Occupied(queue) => {
                    queue.into_mut().push_back((address, job));
                    caller.queued += 1;
                }
                Entry::Vacant(free) => {
                    free.insert(VecDeque::new());
                    caller.add(address, job);
                }
            },
            Err(TryRecvError::Disconnected) => return Ok(()),
            Err(TryRecvError::Empty) => {
                let Some((address, result)) = caller.step()? else { continue };
                match later.get_mut(&address.0).and_then(VecDeque::pop_front) {
                    Some((next, job)) => {
                        caller.add(next, job);
                        caller.queued -= 1;
                    }
                    None => drop(later.remove(&address.0)),
                }
                report(Ok((address, result)));
            }
        }
    }
}
