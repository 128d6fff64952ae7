//! Idle clients that stay open for a while. The tasks of a start read their topics several times, and a new client makes three connections.

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub(super) struct Lingering<T> {
    time: Duration,
    state: Mutex<State<T>>,
}

struct State<T> {
    /// A thread holds each client, until its time is over or its sender is dropped.
    idle: Vec<(Weak<T>, Sender<()>)>,
    threads: Vec<JoinHandle<()>>,
}

impl<T> Lingering<T> {
    pub(super) fn new(time: Duration) -> Self {
        Lingering { time, state: Mutex::new(State { idle: Vec::new(), threads: Vec::new() }) }
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the client that was used last.
    pub(super) fn take(&self) -> Option<Arc<T>> {
        let mut state = self.state();
        std::iter::from_fn(|| state.idle.pop()).find_map(|(client, _holds)| client.upgrade())
    }
}

impl<T: Send + Sync + 'static> Lingering<T> {
    /// Closes the client later, unless it is taken. Another thread does it, because that takes a tenth of a second.
    pub(super) fn put(&self, client: Arc<T>) {
        let (mut state, time, (holds, released)) = (self.state(), self.time, channel());
        state.idle.retain(|(client, _)| client.strong_count() > 0);
        state.threads.retain(|thread| !thread.is_finished());
        state.idle.push((Arc::downgrade(&client), holds));
        let close = move || {
            let _ = released.recv_timeout(time);
            drop(client);
        };
        // Without a thread, it is closed here.
        state.threads.extend(thread::Builder::new().name("kafka closes".into()).spawn(close));
    }
}

impl<T> Drop for Lingering<T> {
    fn drop(&mut self) {
        let mut state = self.state();
        state.idle.clear();
        // librdkafka must not be at work when the process exits.
        state.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_has_one_user_at_a_time_and_closes_with_its_owner() {
        let (clients, client) = (Lingering::new(Duration::MAX), Arc::new(7));
        clients.put(client.clone());
        assert_eq!((clients.take(), clients.take()), (Some(client.clone()), None));
        clients.put(client.clone());
        drop(clients);
        assert_eq!(Arc::strong_count(&client), 1);
    }

    #[test]
    fn an_idle_client_closes_after_its_time() {
        let (clients, (client, closed)) = (Lingering::new(Duration::ZERO), channel::<()>());
        clients.put(Arc::new(client));
        assert!(closed.recv().is_err() && clients.take().is_none());
    }
}
