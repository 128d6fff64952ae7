//! The thread that gets the tokens of a login, and passes them to its clients. rdkafka would ask only while a client is polled.

use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::Backoff;
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::{Error, ErrorKind, Result};

use super::pace::Pace;
use super::{Issuer, Login, Token};
use crate::client::Reports;
use crate::native::{HasHandle, set_token};
use crate::registry::Registry;

/// Shortest time between two requests for a token, and the longest after an error.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));
/// Time that a token is kept without a client. A start closes some clients before it opens the next.
const LINGER: Duration = Duration::from_secs(30);
/// A longer lifetime counts as this one.
const LONGEST_LIFETIME: Duration = Duration::from_secs(24 * 3600);

type Client = Arc<dyn HasHandle + Send + Sync>;

/// Nothing waits for the end of its thread, because the program's function may hang.
pub(crate) struct Renewer {
    state: Mutex<State>,
}

struct State {
    login: Login,
    clients: Vec<(Client, Reports)>,
    /// The newest token, and its end since the epoch.
    token: Option<(String, Duration)>,
    /// Why there is no newer one.
    obstacle: Option<(ErrorKind, String)>,
    /// Time until the next attempt after an error.
    pause: Duration,
    pace: Option<Pace>,
}

impl Renewer {
    /// Returns the renewer of this process for a login.
    pub(crate) fn of(login: Login) -> std::io::Result<Arc<Renewer>> {
        static ALL: Registry<Login, Renewer> = Registry::new();
        let (start, started) = channel();
        let renewer = ALL.get(login.clone(), || {
            let obstacle = Some((ErrorKind::Retry, "the first request has not returned".to_owned()));
            let pace = (login.issuer == Issuer::Msk).then(Pace::default);
            let state = State { login, pace, clients: Vec::new(), token: None, obstacle, pause: PAUSE.0 };
            let thread = std::thread::Builder::new().name("kafka tokens".into());
            thread.spawn(move || started.recv().map(Renewer::run)).map(|_| Renewer { state: Mutex::new(state) })
        })?;
        // Only a new renewer has a receiver.
        let _ = start.send(Arc::clone(&renewer));
        Ok(renewer)
    }

    fn run(mut self: Arc<Self>) {
        // Brokers and librdkafka judge tokens by the real time, whatever clock the context has.
        let now = || Duration::from_millis(SystemClock::new().wall_ms());
        let (login, mut due, mut used) = (lock(&self.state).login.clone(), Instant::now(), Instant::now());
        loop {
            if Arc::strong_count(&self) > 1 {
                used = Instant::now();
                if used >= due {
                    let fetched = login.fetch(now());
                    due = Instant::now() + lock(&self.state).take(fetched, now());
                }
            } else if used.elapsed() >= LINGER || Instant::now() >= due {
                let Err(used_again) = Arc::try_unwrap(self) else { return };
                self = used_again;
            }
            std::thread::sleep(PAUSE.0);
        }
    }

    /// Adds a client, which connects as soon as there is a token. Blocks until the brokers allow new connections.
    pub(crate) fn add(&self, client: Client, reports: Reports) {
        let wait = lock(&self.state).pace.as_mut().map(|pace| pace.admit(Instant::now()));
        wait.into_iter().for_each(std::thread::sleep);
        let mut state = lock(&self.state);
        state.tell(&client, &reports);
        state.clients.push((client, reports));
    }

    pub(crate) fn remove<T>(&self, client: &Arc<T>) {
        lock(&self.state).clients.retain(|(kept, _)| !std::ptr::addr_eq(Arc::as_ptr(kept), Arc::as_ptr(client)));
    }
}

impl State {
    /// Passes the outcome of a request on, and returns the time until the next one.
    fn take(&mut self, fetched: Result<Token>, now: Duration) -> Duration {
        let usable = |token: Token| match token.value.is_empty() || token.lifetime.is_zero() {
            true => Err(Error::new(ErrorKind::Program, "the token is empty, or has expired")),
            false => Ok((token.value, token.lifetime.min(LONGEST_LIFETIME))),
        };
        let pause = match fetched.and_then(usable) {
            Ok((value, lifetime)) => {
                (self.token, self.obstacle, self.pause) = (Some((value, now + lifetime)), None, PAUSE.0);
                PAUSE.0.max(lifetime / 2)
            }
            Err(error) => {
                tracing::warn!("there is no new token for Kafka: {error}");
                // A function that has worked before can work again.
                let is_passing = error.kind() == ErrorKind::Retry
                    || error.kind() != ErrorKind::Configuration && self.token.is_some();
                self.obstacle =
                    Some((if is_passing { ErrorKind::Retry } else { ErrorKind::Configuration }, error.to_string()));
                self.pause = Backoff(self.pause, PAUSE.1).pause(1);
                self.pause
            }
        };
        self.clients.iter().for_each(|(client, reports)| self.tell(client, reports));
        pause
    }

    fn tell(&self, client: &Client, reports: &Reports) {
        let set = |(value, end): &(String, _)| set_token(&**client, value, *end, &self.login.extensions()).err();
        let refused = self.token.as_ref().and_then(set).map(|why| {
            // A token expires while the request for the next one hangs.
            (if why.contains("unexpired") { ErrorKind::Retry } else { ErrorKind::Configuration }, why)
        });
        reports.set_token_obstacle(self.obstacle.clone().or(refused));
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
