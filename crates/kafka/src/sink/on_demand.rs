//! Clients that are created by their first request, and can be closed while they are idle.
//!
//! An idle client has four threads that wake up several times per second. A process with many tasks would have hundreds.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use millpond_connector::Result;
use rdkafka::config::FromClientConfigAndContext;

use crate::client::Reports;
use crate::config::Config;
use crate::create::{Connected, create};
use crate::native::HasHandle;

pub(super) struct OnDemand<T> {
    config: Config,
    reports: Reports,
    state: Mutex<State<T>>,
}

struct State<T> {
    client: Option<Arc<Connected<T>>>,
    /// The threads that close earlier clients.
    closing: Vec<JoinHandle<()>>,
}

impl<T> OnDemand<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: FromClientConfigAndContext<Reports> + HasHandle + Send + Sync + 'static> OnDemand<T> {
    pub(super) fn new(config: Config, reports: Reports) -> Self {
        OnDemand { config, reports, state: Mutex::new(State { client: None, closing: Vec::new() }) }
    }

    /// Returns the client, which is created if there is none.
    pub(super) fn get(&self) -> Result<Arc<Connected<T>>> {
        Ok(Arc::clone(match &mut self.state().client {
            Some(client) => client,
            none => none.insert(Arc::new(create(&self.config, self.reports.clone())?)),
        }))
    }

    /// Closes the client on another thread, because that takes a tenth of a second.
    pub(super) fn close(&self) {
        let mut state = self.state();
        let Some(client) = state.client.take() else { return };
        state.closing.retain(|thread| !thread.is_finished());
        // Without a thread, it is closed here.
        state.closing.extend(thread::Builder::new().name("kafka closes".into()).spawn(|| drop(client)));
    }
}

impl<T> Drop for OnDemand<T> {
    fn drop(&mut self) {
        // librdkafka must not be at work when the process exits.
        self.state().closing.drain(..).for_each(|thread| drop(thread.join()));
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::admin::AdminClient;

    use super::*;
    use crate::settings::Settings;

    #[test]
    fn a_client_lives_from_its_first_use_until_it_is_closed() {
        let config = Settings::default().client("127.0.0.1:1", &[], &[]);
        let clients = OnDemand::<AdminClient<Reports>>::new(config, Reports::new("test"));
        assert!(clients.state().client.is_none());
        let first = Arc::downgrade(&clients.get().expect("created"));
        assert!(first.ptr_eq(&Arc::downgrade(&clients.get().expect("kept"))));
        clients.close();
        assert!(clients.state().client.is_none());
        assert!(!first.ptr_eq(&Arc::downgrade(&clients.get().expect("created again"))));
        drop(clients);
        assert_eq!(first.strong_count(), 0);
    }
}
