//! Runs the parts of the engine as actors, which process messages from their inbox one at a time. In a service each
//! actor has its own thread. A simulation runs all of them in one thread, and controls scheduling, time and random
//! numbers ([`crate::simulation`]). The actors' code is the same in both cases: only [`Runtime`] knows the difference.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvError, Sender, TryRecvError, unbounded};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;

/// A part of the engine that runs step by step.
pub trait Actor: Send {
    /// Returns whether there is work to do.
    fn is_ready(&self) -> bool;

    /// Returns when there will be work to do if no message arrives earlier.
    fn due(&self) -> Option<Instant> {
        None
    }

    /// Returns whether no more work can arrive, so that a thread would end.
    fn is_abandoned(&self) -> bool {
        false
    }

    /// Does one step. Returns false if it was the last one.
    fn step(&mut self) -> bool;
}

/// Schedules the actors.
pub trait Simulator: Send + Sync + 'static {
    /// Adds an actor.
    fn add(&self, name: &str, actor: Box<dyn Actor>);

    /// Called by an actor that blocks. Runs other actors until `ready` returns true or `until` is reached. Returns
    /// false on timeout, or if no actor can make progress.
    fn wait(&self, ready: &dyn Fn() -> bool, until: Option<Instant>) -> bool;

    /// Returns the current time, which is monotonic.
    fn now(&self) -> Instant;

    /// Fills an id with random bytes.
    fn random(&self, id: &mut [u8; 16]);
}

/// The system's threads and clock, or a simulation's.
#[derive(Clone, Default)]
pub(crate) struct Runtime(Option<Arc<dyn Simulator>>);

impl Runtime {
    pub(crate) fn simulated(simulator: Arc<dyn Simulator>) -> Self {
        Runtime(Some(simulator))
    }

    /// Returns whether each actor has a thread of its own, and may therefore block until another one has done its work.
    pub(crate) fn has_threads(&self) -> bool {
        self.0.is_none()
    }

    /// Runs an actor to its last step, on a thread of its own. Its steps block until there is work. `panicked` gets the
    /// text of a panic; a simulator handles panics itself.
    ///
    /// # Errors
    /// Fails if the system has no more threads.
    pub(crate) fn run(
        &self,
        name: String,
        mut actor: impl Actor + 'static,
        panicked: impl FnOnce(String) + Send + 'static,
    ) -> Result<()> {
        if let Some(simulator) = &self.0 {
            simulator.add(&name, Box::new(actor));
            return Ok(());
        }
        let run = move || {
            // The actor is dropped before its panic is reported: whoever waits for the report may start a new one.
            let run = move || while actor.step() {};
            if let Err(panic) = guard::caught(run) {
                panicked(panic);
            }
        };
        std::thread::Builder::new().name(name).spawn(run).map(drop).map_err(no_thread)
    }

    /// Runs a function as an actor with a single step.
    pub(crate) fn spawn(&self, name: String, run: impl FnOnce() + Send + 'static) -> Result<()> {
        self.run(name, Once(Some(run)), drop)
    }

    /// Precedes a wait for `ready` on a condition variable or a channel, and returns its limit. A simulation does the waiting
    /// here, so that other actors can run.
    pub(crate) fn before_wait(&self, limit: Duration, ready: impl Fn() -> bool) -> Duration {
        let Some(simulator) = &self.0 else { return limit };
        simulator.wait(&ready, simulator.now().checked_add(limit));
        Duration::ZERO
    }

    /// Returns the current monotonic time.
    pub(crate) fn now(&self) -> Instant {
        self.0.as_ref().map_or_else(Instant::now, |simulator| simulator.now())
    }

    pub(crate) fn sleep(&self, time: Duration) {
        match &self.0 {
            None => std::thread::sleep(time),
            Some(simulator) => drop(simulator.wait(&|| false, Some(simulator.now() + time))),
        }
    }

    /// Blocks until a message arrives.
    pub(crate) fn receive<M>(&self, inbox: &Receiver<M>) -> Result<M, RecvError> {
        match &self.0 {
            None => inbox.recv(),
            Some(simulator) => {
                simulator.wait(&|| !inbox.is_empty(), None);
                inbox.try_recv().map_err(|_| RecvError)
            }
        }
    }

    /// Blocks until a message arrives, up to `limit`.
    pub(crate) fn receive_within<M>(&self, inbox: &Receiver<M>, limit: Duration) -> Option<M> {
        inbox.recv_timeout(self.before_wait(limit, || !inbox.is_empty())).ok()
    }

    /// Returns the next message of an actor's step; `None` if `due` passes first. Without a `due`, waits for as long as
    /// it takes. A simulation only calls a step when there is a message or `due` has passed.
    pub(crate) fn next<M>(&self, inbox: &Receiver<M>, due: Option<Instant>) -> Option<M> {
        match (&self.0, due) {
            (Some(_), _) => inbox.try_recv().ok(),
            (None, Some(due)) => inbox.recv_deadline(due).ok(),
            (None, None) => inbox.recv().ok(),
        }
    }

    /// Fills an id with random bytes.
    pub(crate) fn random(&self, id: &mut [u8; 16]) -> Result<()> {
        match &self.0 {
            None => getrandom::fill(id)
                .map_err(|error| Error::new(ErrorKind::Retry, format!("the system gives no random bytes: {error}"))),
            Some(simulator) => {
                simulator.random(id);
                Ok(())
            }
        }
    }
}

fn no_thread(error: std::io::Error) -> Error {
    Error::new(ErrorKind::Retry, "cannot start a thread").with_source(error)
}

/// An actor that processes messages of one type. Dropping it waits for its thread.
pub(crate) struct Worker<M> {
    inbox: Option<Sender<M>>,
    thread: Option<JoinHandle<()>>,
    runtime: Runtime,
}

impl<M: Send + 'static> Worker<M> {
    /// Starts the worker. It exits when `work` returns false or all senders are dropped.
    pub(crate) fn start(runtime: &Runtime, name: String, work: impl FnMut(M) -> bool + Send + 'static) -> Result<Self> {
        let (sender, inbox) = unbounded();
        let mut worker = Work { inbox, work };
        let thread = match &runtime.0 {
            Some(simulator) => {
                simulator.add(&name, Box::new(worker));
                None
            }
            None => {
                let run = move || while worker.inbox.recv().is_ok_and(&mut worker.work) {};
                let thread = std::thread::Builder::new().name(name).spawn(run);
                Some(thread.map_err(no_thread)?)
            }
        };
        Ok(Worker { inbox: Some(sender), thread, runtime: runtime.clone() })
    }

    /// Sends a message; dropped if the worker has exited.
    pub(crate) fn send(&self, message: M) {
        if let Some(inbox) = &self.inbox {
            let _ = inbox.send(message);
        }
    }

    /// Returns another sender for the worker's messages.
    pub(crate) fn sender(&self) -> Option<Sender<M>> {
        self.inbox.clone()
    }

    /// Sends a message and waits for the answer. Returns `None` if the worker has died.
    pub(crate) fn ask<A>(&self, message: impl FnOnce(Sender<A>) -> M) -> Option<A> {
        let (answer, answers) = crossbeam_channel::bounded(1);
        self.send(message(answer));
        self.runtime.receive(&answers).ok()
    }

    /// Lets go of the worker without waiting for its thread, which ends after the messages that it has got.
    pub(crate) fn abandon(mut self) {
        self.thread = None;
    }

    /// Waits until the worker has processed all messages.
    pub(crate) fn close(self) {
        if let (Some(simulator), Some(inbox)) = (&self.runtime.0, &self.inbox) {
            simulator.wait(&|| inbox.is_empty(), None);
        }
    }
}

impl<M> Drop for Worker<M> {
    fn drop(&mut self) {
        self.inbox = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// A worker's inbox and function, which a simulation runs as an actor.
struct Work<M, W> {
    inbox: Receiver<M>,
    work: W,
}

impl<M: Send, W: FnMut(M) -> bool + Send> Actor for Work<M, W> {
    fn is_ready(&self) -> bool {
        !self.inbox.is_empty()
    }

    fn is_abandoned(&self) -> bool {
        // No other actor runs meanwhile, so this takes no message.
        self.inbox.is_empty() && matches!(self.inbox.try_recv(), Err(TryRecvError::Disconnected))
    }

    fn step(&mut self) -> bool {
        self.inbox.try_recv().map_or(true, &mut self.work)
    }
}

struct Once<F>(Option<F>);

impl<F: FnOnce() + Send> Actor for Once<F> {
    fn is_ready(&self) -> bool {
        true
    }

    fn step(&mut self) -> bool {
        self.0.take().into_iter().for_each(|run| run());
        false
    }
}
