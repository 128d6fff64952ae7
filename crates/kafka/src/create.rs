//! Creates Kafka clients: checks that the machine can start their threads, and keeps them in touch with their cluster.

use std::ops::Deref;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::ClientConfig;
use rdkafka::config::FromClientConfigAndContext;
use rustix::process::{Resource, getrlimit};

use crate::client::Reports;
use crate::error::refused_setting;
use crate::native::{HasHandle, knows_no_broker, tell_brokers};

/// Number of threads that a client of a small cluster starts, immediately or soon after creation: its own, and one for
/// each bootstrap server, each broker those servers name, and the coordinator. One more than that: with as many, a client
/// could still lack a thread on a busy machine.
const THREADS: usize = 6;
/// How often a client is asked whether it still knows a broker.
const CHECK: Duration = Duration::from_secs(1);
/// Maximum interval at which a client without brokers gets its bootstrap servers again. The first intervals are shorter.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// A client that finds its cluster again after the cluster has named no broker.
///
/// A broker whose session with the controller has ended answers so if there is no other broker. librdkafka (2.10 to
/// 2.16) then forgets all brokers, bootstrap servers included, and may never connect again. A call that adds offsets to
/// a transaction even ignores its time limit. A thread of this client therefore tells it the bootstrap servers again.
pub(crate) struct Connected<T> {
    client: Arc<T>,
    /// `None` once dropped, which ends the thread.
    to_thread: Option<Sender<Arc<T>>>,
    thread: Option<JoinHandle<()>>,
}

impl<T> Deref for Connected<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.client
    }
}

impl<T> Drop for Connected<T> {
    fn drop(&mut self) {
        drop(self.to_thread.take());
        // The thread also holds the client. After this, the client is closed here, and not some time later.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Creates a client. Does not connect yet.
///
/// If librdkafka (2.12) cannot start its main thread, creating the client never returns, because it waits for the
/// coordinator's thread. A client without the thread of a bootstrap server never finds a broker. So this function first
/// starts the same number of threads at once. The C library keeps their stacks and reuses them for the client's
/// threads.
pub(crate) fn create<T>(config: &ClientConfig, reports: Reports) -> Result<Connected<T>>
where
    T: FromClientConfigAndContext<Reports> + HasHandle + Send + Sync + 'static,
{
    let of = reports.of().to_owned();
    let no_thread = |error| {
        let what = format!("{of}: cannot start {THREADS} threads for a Kafka client: out of memory, or a limit");
        Error::new(ErrorKind::Retry, what).with_source(error)
    };
    let brokers = config.get("bootstrap.servers").unwrap_or_default().to_owned();
    if brokers.contains('@') {
        let advice = "List only hosts and ports, and use the settings `sasl.username` and `sasl.password`";
        return Err(Error::configuration(format!("{of}: the list of Kafka brokers contains a login. {advice}")));
    }
    let (to_thread, client) = channel();
    // Started first, so that it takes no thread from the client.
    let thread = thread::Builder::new().name("kafka brokers".into()).spawn(move || keep_connected(&client, &brokers));
    let thread = thread.map_err(no_thread)?;
    try_threads().map_err(no_thread)?;
    let client = Arc::new(config.create_with_context(reports).map_err(|error| refused_setting(&of, error))?);
    // The thread is waiting for it.
    let _ = to_thread.send(Arc::clone(&client));
    Ok(Connected { client, to_thread: Some(to_thread), thread: Some(thread) })
}

/// Waits for a client, and tells it its brokers whenever it knows none. Returns when the sender is dropped.
fn keep_connected<T: HasHandle>(from_owner: &Receiver<Arc<T>>, brokers: &str) {
    let Ok(client) = from_owner.recv() else { return };
    let mut pause = CHECK;
    while let Err(RecvTimeoutError::Timeout) = from_owner.recv_timeout(pause) {
        if !knows_no_broker(&*client) {
            pause = CHECK;
            continue;
        }
        tell_brokers(&*client, brokers);
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

fn try_threads() -> std::io::Result<()> {
    // The C library's default stack size: the resource limit, or 2 MiB if there is none.
    let limit = getrlimit(Resource::Stack).current.and_then(|bytes| usize::try_from(bytes).ok());
    let stack_bytes = limit.unwrap_or(2 << 20);
    let gate = Mutex::new(());
    thread::scope(|scope| {
        // Keeps all threads alive until the last one has started.
        let _held = gate.lock();
        let wait = || drop(gate.lock());
        let start = |_| thread::Builder::new().stack_size(stack_bytes).spawn_scoped(scope, wait).map(drop);
        (0..THREADS).try_for_each(start)
    })
}

#[cfg(test)]
mod tests {
    use rdkafka::consumer::BaseConsumer;

    use super::*;

    #[test]
    fn a_login_in_the_list_of_brokers_is_refused_without_quoting_it() {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", "alice:sesame@127.0.0.1:1");
        let error =
            create::<BaseConsumer<Reports>>(&config, Reports::new("source")).err().expect("refused").to_string();
        assert!(error.contains("sasl.password") && !error.contains("sesame"), "{error}");
    }
}
