//! Creates Kafka clients: checks that the machine can start their threads, and keeps them in touch with their cluster.

use std::ops::Deref;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use millpond_connector::Backoff;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::config::FromClientConfigAndContext;
use rustix::process::{Resource, getrlimit};

use crate::client::Reports;
use crate::config::Config;
use crate::error::refused_setting;
use crate::exit::Counted;
use crate::native::{HasHandle, knows_no_broker, tell_brokers};
use crate::registry::Registry;
use crate::tokens::Renewer;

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
/// a transaction even ignores its time limit. A [`Keeper`] therefore tells it the bootstrap servers again.
pub(crate) struct Connected<T> {
    client: Arc<T>,
    keeper: Arc<Keeper>,
    renewer: Option<Arc<Renewer>>,
    _counted: Counted,
}

impl<T> Deref for Connected<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.client
    }
}

impl<T> Drop for Connected<T> {
    fn drop(&mut self) {
        // After this, the client is closed here, and not some time later.
        self.renewer.iter().for_each(|renewer| renewer.remove(&self.client));
        lock(&self.keeper.clients)
            .retain(|kept| !std::ptr::addr_eq(Arc::as_ptr(&kept.client), Arc::as_ptr(&self.client)));
    }
}

/// Creates a client. Does not connect yet.
///
/// If librdkafka (2.12) cannot start its main thread, creating the client never returns, because it waits for the
/// coordinator's thread. A client without the thread of a bootstrap server never finds a broker. So this function first
/// starts the same number of threads at once. The C library keeps their stacks and reuses them for the client's
/// threads.
pub(crate) fn create<T>(config: &Config, reports: Reports) -> Result<Connected<T>>
where
    T: FromClientConfigAndContext<Reports> + HasHandle + Send + Sync + 'static,
{
    let (of, counted) = (reports.of().to_owned(), Counted::new()?);
    let no_thread = |error| {
        let what = format!("{of}: cannot start {THREADS} threads for a Kafka client: out of memory, or a limit");
        Error::new(ErrorKind::Retry, what).with_source(error)
    };
    let (brokers, (config, login)) = (config.brokers.clone(), config.resolve().map_err(|error| error.context(&of))?);
    let renewer = login.map(Renewer::of).transpose().map_err(no_thread)?;
    reports.set_protocol(config.get("security.protocol").unwrap_or("PLAINTEXT"));
    static KEEPER: Registry<(), Keeper> = Registry::new();
    // Started first, so that it takes no thread from the client.
    let keeper = KEEPER.get((), Keeper::start).map_err(no_thread)?;
    try_threads().map_err(no_thread)?;
    let client: Arc<T> =
        Arc::new(config.create_with_context(reports.clone()).map_err(|error| refused_setting(&of, error))?);
    lock(&keeper.clients).push(Kept { client: client.clone(), brokers, pause: CHECK, waited: Duration::ZERO });
    renewer.iter().for_each(|renewer| renewer.add(client.clone(), reports.clone()));
    Ok(Connected { client, keeper, renewer, _counted: counted })
}

/// The thread that checks all clients of the process. It ends with the last one.
struct Keeper {
    clients: Arc<Mutex<Vec<Kept>>>,
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

struct Kept {
    client: Arc<dyn HasHandle + Send + Sync>,
    brokers: String,
    pause: Duration,
    /// Time since the client last got its bootstrap servers.
    waited: Duration,
}

impl Keeper {
    fn start() -> std::io::Result<Keeper> {
        let (clients, (stop, stopped)) = (Arc::new(Mutex::new(Vec::new())), channel());
        let checked = Arc::clone(&clients);
        let thread = thread::Builder::new().name("kafka brokers".into()).spawn(move || {
            while stopped.recv_timeout(CHECK) == Err(RecvTimeoutError::Timeout) {
                lock(&checked).iter_mut().for_each(Kept::check);
            }
        })?;
        Ok(Keeper { clients, stop, thread: Some(thread) })
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Kept {
    fn check(&mut self) {
        if !knows_no_broker(&*self.client) {
            self.pause = CHECK;
        } else if self.waited >= self.pause {
            tell_brokers(&*self.client, &self.brokers);
            (self.pause, self.waited) = (Backoff(self.pause, MAX_PAUSE).pause(1), Duration::ZERO);
        }
        self.waited += CHECK;
    }
}

fn lock(clients: &Mutex<Vec<Kept>>) -> MutexGuard<'_, Vec<Kept>> {
    clients.lock().unwrap_or_else(PoisonError::into_inner)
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
        let config = crate::settings::Settings::default().client("alice:sesame@127.0.0.1:1", &[], &[]);
        let error =
            create::<BaseConsumer<Reports>>(&config, Reports::new("source")).err().expect("refused").to_string();
        assert!(error.contains("sasl.password") && !error.contains("sesame"), "{error}");
    }
}
