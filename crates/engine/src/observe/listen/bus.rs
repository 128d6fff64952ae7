//! Delivers events to the listeners, each with a bounded queue and its own thread.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

use super::{
    BatchInfo, CheckpointInfo, LISTENER_QUEUE_LIMIT, OutputOperationInfo, ProgressTracker, ReceiverInfo, RecoveryInfo,
    StreamingListener,
};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{Place, UserCode};

/// How long a closing context waits for its listeners.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

thread_local! {
    static IS_LISTENER: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether this is a listener's thread. It must not wait for the context, because the context may be waiting
/// for it.
pub(crate) fn is_listener_thread() -> bool {
    IS_LISTENER.get()
}

/// An event for listeners.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Started(u64),
    ReceiverStarted(ReceiverInfo),
    ReceiverError(ReceiverInfo),
    ReceiverStopped(ReceiverInfo),
    BatchSubmitted(BatchInfo),
    BatchStarted(BatchInfo),
    BatchCompleted(BatchInfo),
    OperationStarted(OutputOperationInfo),
    OperationCompleted(OutputOperationInfo),
    Checkpointed(CheckpointInfo),
    Recovered(RecoveryInfo),
}

impl Event {
    pub(crate) fn tell(&self, listener: &mut dyn StreamingListener) {
        match self {
            Event::Started(time_ms) => listener.on_streaming_started(*time_ms),
            Event::ReceiverStarted(receiver) => listener.on_receiver_started(receiver),
            Event::ReceiverError(receiver) => listener.on_receiver_error(receiver),
            Event::ReceiverStopped(receiver) => listener.on_receiver_stopped(receiver),
            Event::BatchSubmitted(batch) => listener.on_batch_submitted(batch),
            Event::BatchStarted(batch) => listener.on_batch_started(batch),
            Event::BatchCompleted(batch) => listener.on_batch_completed(batch),
            Event::OperationStarted(operation) => listener.on_output_operation_started(operation),
            Event::OperationCompleted(operation) => listener.on_output_operation_completed(operation),
            Event::Checkpointed(checkpoint) => listener.on_checkpoint_completed(checkpoint),
            Event::Recovered(recovery) => listener.on_recovered(recovery),
        }
    }
}

/// Delivers events to the progress tracker immediately and to each listener through its queue. Never blocks.
#[derive(Default)]
pub(crate) struct Bus {
    progress: ProgressTracker,
    listeners: Mutex<Vec<Listener>>,
    lost: AtomicU64,
    closed: AtomicBool,
    /// Number of running listener threads.
    alive: Arc<(Mutex<usize>, Condvar)>,
}

struct Listener {
    events: Sender<Arc<Event>>,
    /// Events are being dropped, and this has been logged.
    behind: bool,
}

impl Bus {
    /// Adds a listener, which receives all later events. `name` is its type name.
    ///
    /// # Errors
    /// Fails if the thread cannot be started or the context has stopped.
    pub(crate) fn add(&self, name: &'static str, listener: UserCode<Box<dyn StreamingListener>>) -> Result<()> {
        let mut listeners = lock(&self.listeners);
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::new(ErrorKind::Stopped, "the context has stopped: a listener would hear nothing"));
        }
        let (events, inbox) = bounded(LISTENER_QUEUE_LIMIT);
        *lock(&self.alive.0) += 1;
        let alive = Alive(self.alive.clone());
        std::thread::Builder::new()
            .name("listener".into())
            .spawn(move || {
                listen(name, listener, &inbox);
                drop(alive);
            })
            .map_err(|error| Error::new(ErrorKind::Retry, "cannot start a listener's thread").with_source(error))?;
        listeners.push(Listener { events, behind: false });
        Ok(())
    }

    pub(crate) fn send(&self, event: Event) {
        event.tell(&mut self.progress.clone());
        let mut listeners = lock(&self.listeners);
        if listeners.is_empty() {
            return;
        }
        let event = Arc::new(event);
        listeners.retain_mut(|listener| match listener.events.try_send(event.clone()) {
            Ok(()) => {
                listener.behind = false;
                true
            }
            Err(TrySendError::Full(_)) => {
                self.lost.fetch_add(1, Ordering::Relaxed);
                if !std::mem::replace(&mut listener.behind, true) {
                    tracing::warn!(
                        limit = LISTENER_QUEUE_LIMIT,
                        "a listener is too slow: events are lost to it until it catches up"
                    );
                }
                true
            }
            Err(TrySendError::Disconnected(_)) => false,
        });
    }

    pub(crate) fn progress(&self) -> &ProgressTracker {
        &self.progress
    }

    /// Returns the number of events dropped because of slow listeners.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Ends the event queues and waits until the listeners have processed the remaining events, up to a limit.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        lock(&self.listeners).clear();
        let since = Instant::now();
        let mut alive = lock(&self.alive.0);
        while *alive > 0 {
            let left = CLOSE_LIMIT.saturating_sub(since.elapsed());
            if left.is_zero() {
                tracing::warn!(listeners = *alive, "the context ends before its listeners have heard everything");
                return;
            }
            alive = self.alive.1.wait_timeout(alive, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// Counts a listener's thread while it runs.
struct Alive(Arc<(Mutex<usize>, Condvar)>);

impl Drop for Alive {
    fn drop(&mut self) {
        *lock(&self.0.0) -= 1;
        self.0.1.notify_all();
    }
}

fn listen(name: &str, mut listener: UserCode<Box<dyn StreamingListener>>, inbox: &Receiver<Arc<Event>>) {
    IS_LISTENER.set(true);
    while let Ok(event) = inbox.recv() {
        if let Err(error) = listener.call(Place::Listener, |listener| event.tell(&mut **listener)) {
            tracing::warn!(listener = name, %error, "a listener failed; it hears the next event all the same");
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
