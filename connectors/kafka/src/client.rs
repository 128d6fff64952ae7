//! Kafka clients: collecting what librdkafka reports, and waiting for an unavailable broker.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::source::server_waits::{for_server, tries_again};
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::client::{Client, ClientContext};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::ProducerContext;

use crate::create::Connected;
use crate::error::{is_refusal, kind_of};
use crate::native;
use crate::probe::other_protocol;

/// Upper limit for durations: an `Instant` cannot hold `Duration::MAX`.
pub(crate) const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Returns now plus a duration, which may be `Duration::MAX`.
pub(crate) fn after(time: Duration) -> Instant {
    Instant::now() + time.min(NEVER)
}

/// Maximum time of one request before it is retried.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// Maximum time of one connection attempt. The client's events are served between attempts.
const CONNECT_STEP: Duration = Duration::from_millis(1000);
/// Time between two questions for the protocol of brokers that close connections.
const PROBE_EVERY: Duration = Duration::from_secs(3);
/// Maximum number of events that one call serves.
const MAX_SERVED: usize = 10_000;
/// Maximum number of errors kept until they are read. An unreachable broker causes one per second.
const MAX_KEPT_ERRORS: usize = 64;

/// A consumer with manual assignment. It joins no group.
pub(crate) type Consumer = Connected<BaseConsumer<Reports>>;

/// Collects a client's asynchronous reports. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Reports(Arc<Inner>);

struct Inner {
    /// Owner of the client, for example ``source `lines` ``.
    of: String,
    kept: Mutex<ReportState>,
    /// A request or response may have been lost, so outcomes are uncertain.
    indefinite: AtomicBool,
    /// The broker has answered that an earlier transaction is still being ended.
    is_put_off: AtomicBool,
    /// A line of the log was served.
    has_logged: AtomicBool,
    /// Called before each rebalance, if the client is a member of a group.
    rebalances: OnceLock<OnRebalance>,
}

/// Called by the thread that polls a member of a group, before its assignment changes.
pub(crate) type OnRebalance = Box<dyn Fn(&Rebalance<'_>) + Send + Sync>;

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reports").field("of", &self.of).field("kept", &self.kept).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct ReportState {
    errors: Vec<(Code, String)>,
    undelivered: Option<Undelivered>,
    /// The client's `security.protocol`.
    protocol: String,
    token_obstacle: Option<(ErrorKind, String)>,
    /// Why the last connection has failed.
    last_failure: Option<String>,
    /// That connection was accepted, and then closed by the other side.
    was_cut: bool,
}

/// A record that the broker or the client rejected: the largest one among those with the first error code.
#[derive(Clone, Debug)]
pub(crate) struct Undelivered {
    pub(crate) topic: String,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) bytes: usize,
    pub(crate) code: Code,
}

impl Reports {
    pub(crate) fn new(of: impl Into<String>) -> Self {
        Reports(Arc::new(Inner {
            of: of.into(),
            kept: Mutex::default(),
            indefinite: AtomicBool::new(false),
            is_put_off: AtomicBool::new(false),
            has_logged: AtomicBool::new(false),
            rebalances: OnceLock::new(),
        }))
    }

    /// Sets what is called before each rebalance.
    pub(crate) fn on_rebalance(&self, work: OnRebalance) {
        let _ = self.0.rebalances.set(work);
    }

    fn kept(&self) -> MutexGuard<'_, ReportState> {
        self.0.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn of(&self) -> &str {
        &self.0.of
    }

    /// Takes the errors reported since the last call.
    pub(crate) fn take_errors(&self) -> Vec<(Code, String)> {
        std::mem::take(&mut self.kept().errors)
    }

    /// Takes the record that could not be written since the last call.
    pub(crate) fn take_undelivered(&self) -> Option<Undelivered> {
        self.kept().undelivered.take()
    }

    /// Reports a record that could not be written.
    pub(crate) fn set_undelivered(&self, topic: &str, code: Code) {
        self.kept().undelivered = Some(Undelivered { topic: topic.to_owned(), key: None, bytes: 0, code });
    }

    /// Whether a request may have been lost since the client was created.
    pub(crate) fn is_indefinite(&self) -> bool {
        self.0.indefinite.load(Ordering::Relaxed)
    }

    /// Marks outcomes as uncertain.
    pub(crate) fn set_indefinite(&self) {
        self.0.indefinite.store(true, Ordering::Relaxed);
    }

    /// Clears the mark: all requests in flight have been fenced.
    pub(crate) fn clear_indefinite(&self) {
        self.0.indefinite.store(false, Ordering::Relaxed);
    }

    /// Whether the broker has answered the request for a producer id that an earlier transaction is still being ended.
    /// librdkafka only logs this, and asks again after half a second.
    pub(crate) fn is_put_off(&self) -> bool {
        self.0.is_put_off.load(Ordering::Relaxed)
    }

    pub(crate) fn set_protocol(&self, protocol: &str) {
        self.kept().protocol = protocol.to_owned();
    }

    /// Sets why there is no new token, and whether waiting can help.
    pub(crate) fn set_token_obstacle(&self, obstacle: Option<(ErrorKind, String)>) {
        self.kept().token_obstacle = obstacle.map(|(kind, why)| (kind, format!("there is no token: {why}")));
    }

    /// Returns the reported error that no retry can fix, such as a wrong password or certificate, with its remedy.
    pub(crate) fn refusal(&self) -> Option<String> {
        let kept = self.kept();
        if let Some((ErrorKind::Configuration, why)) = &kept.token_obstacle {
            return Some(why.clone());
        }
        let (code, reason) = kept.errors.iter().find(|(code, reason)| is_refusal(*code, reason))?;
        let remedy = match code {
            _ if reason.contains("alert") => {
                "`ssl.certificate.location` and `ssl.key.location`, or `ssl.keystore.location`"
            }
            Code::SSL => "`security.protocol` and `ssl.ca.location`",
            _ => "`security.protocol`, `sasl.mechanism` and the credentials",
        };
        Some(format!("{reason}. Check {remedy}"))
    }

    /// Asks brokers that have closed a connection whether they expect another protocol.
    fn wrong_protocol(&self, brokers: &str) -> Option<String> {
        let ours = Some(self.kept()).filter(|kept| kept.was_cut)?.protocol.clone();
        let expected = other_protocol(brokers, &ours)?;
        Some(format!(
            "they expect security.protocol={expected}, and it has {ours}. Each source, sink and cluster needs the settings of the \
             login: make them from one KafkaConnection"
        ))
    }

    /// Returns why the client has no connection, as far as that is known.
    fn reason(&self) -> Option<String> {
        let kept = self.kept();
        kept.token_obstacle.clone().map(|(_, why)| why).or_else(|| kept.last_failure.clone())
    }
}

/// Whether librdkafka's message about a connection means that requests may have been lost or are still in flight. That
/// is so if the connection was up. A failed connection attempt carried no request.
///
/// librdkafka retries a commit on another connection and only logs this message. With a single request in flight it
/// does not report an error.
fn cuts_requests_off(text: &str) -> bool {
    text.contains("in state UP") || text.contains("Timed out")
}

impl ClientContext for Reports {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        let of = &self.0.of;
        self.0.has_logged.store(true, Ordering::Relaxed);
        // The setting `debug` must not change what the sink does.
        if matches!(level, RDKafkaLogLevel::Debug) {
            return tracing::debug!(%of, facility, "{message}");
        }
        if facility == "FAIL" {
            let mut kept = self.kept();
            kept.was_cut = !["state CONNECT", "imed out"].iter().any(|part| message.contains(part));
            kept.last_failure = Some(message.to_owned());
        }
        if matches!(facility, "FAIL" | "REQTMOUT") && cuts_requests_off(message) {
            self.set_indefinite();
        }
        // librdkafka then drops the records without a report.
        if facility == "ADDPARTS"
            && message.contains("Topic authorization failed")
            && let Some(topic) = message.split('"').nth(1)
        {
            self.set_undelivered(topic, Code::TopicAuthorizationFailed);
        }
        if facility == "GETPID" && message.contains("retrying") {
            self.0.is_put_off.store(true, Ordering::Relaxed);
        }
        match level {
            // A login on a connection that was closed already.
            _ if message.contains("in state DOWN") => tracing::debug!(%of, facility, "{message}"),
            RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical | RDKafkaLogLevel::Error => {
                // Errors are also returned as errors, and reported by the code that receives them.
                tracing::warn!(%of, facility, "{message}");
            }
            RDKafkaLogLevel::Warning | RDKafkaLogLevel::Notice => tracing::info!(%of, facility, "{message}"),
            RDKafkaLogLevel::Info | RDKafkaLogLevel::Debug => tracing::debug!(%of, facility, "{message}"),
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        // Events without a code carry no information.
        let Some(code) = error.rdkafka_error_code() else { return };
        let timed_out = matches!(code, Code::OperationTimedOut | Code::RequestTimedOut | Code::MessageTimedOut);
        if timed_out || cuts_requests_off(reason) {
            self.set_indefinite();
        }
        let mut kept = self.kept();
        let code = match (code, &kept.token_obstacle) {
            // librdkafka looks for the coordinator of a group that it never joins. A member gets the error from its poll.
            (Code::GroupAuthorizationFailed, _) => return,
            // The token has expired during an outage of its provider.
            (Code::Authentication, Some((ErrorKind::Retry, _))) => Code::BrokerTransportFailure,
            (Code::Authentication, _) if !is_refusal(code, reason) => Code::BrokerTransportFailure,
            _ => code,
        };
        if kept.errors.len() < MAX_KEPT_ERRORS && !kept.errors.iter().any(|(_, text)| text == reason) {
            kept.errors.push((code, reason.to_owned()));
        }
    }

    fn stats_raw(&self, statistics: &[u8]) {
        tracing::debug!(of = %self.0.of, statistics = %String::from_utf8_lossy(statistics), "librdkafka statistics");
    }
}

impl ConsumerContext for Reports {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Some(work) = self.0.rebalances.get() {
            work(rebalance);
        }
    }
}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let Err((error, message)) = result else { return };
        let code = error.rdkafka_error_code().unwrap_or(Code::Unknown);
        // Records purged by an abort were not rejected.
        if matches!(code, Code::PurgeQueue | Code::PurgeInflight) {
            return;
        }
        // librdkafka continues with the next sequence number, which the broker rejects even in the next transaction.
        self.set_indefinite();
        let bytes = message.payload_len() + message.key_len();
        let mut kept = self.kept();
        // A broker rejects a whole record batch if one record is too large, so the largest one is reported.
        let is_larger =
            |known: &Undelivered| known.code == code && known.bytes < bytes && known.topic == message.topic();
        if kept.undelivered.as_ref().is_none_or(is_larger) {
            kept.undelivered =
                Some(Undelivered { topic: message.topic().to_owned(), key: message.key().map(Vec::from), bytes, code });
        }
    }
}

/// Waits until a broker of the cluster answers, and returns the cluster id.
///
/// `serve` handles the client's events. Returns early on an error that no retry can fix, or when `go_on` returns false.
pub(crate) fn wait_for_cluster(
    client: &Client<Reports>,
    brokers: &str,
    limit: Duration,
    serve: impl Fn(),
    go_on: impl Fn() -> bool,
) -> Result<String> {
    let reports = client.context();
    let deadline = after(limit);
    let mut next_probe = Instant::now();
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let result = native::describe_cluster(client, left.clamp(Duration::from_millis(100), CONNECT_STEP));
        serve();
        let error = match result {
            Ok(id) => {
                reports.kept().errors.retain(|(code, reason)| !is_refusal(*code, reason));
                return Ok(id);
            }
            Err(error) => error,
        };
        let (mut refusal, probes) = (reports.refusal(), Instant::now() >= next_probe);
        if refusal.is_none() && probes {
            (refusal, next_probe) = (reports.wrong_protocol(brokers), after(PROBE_EVERY));
        }
        if let Some(reason) = refusal {
            let what = format!("{}: the Kafka brokers {brokers} refuse the client: {reason}", reports.of());
            return Err(Error::configuration(what));
        }
        if !go_on() {
            return Err(Error::new(
                ErrorKind::Stopped,
                format!("{}: stopped while waiting for a broker", reports.of()),
            ));
        }
        let reason = reports.reason().map_or(String::new(), |reason| format!(" ({reason})"));
        tries_again(&Error::new(ErrorKind::Retry, format!("no Kafka broker of {brokers} answers{reason}")));
        if Instant::now() >= deadline {
            let what = format!("{}: no Kafka broker of {brokers} answered within {limit:?}{reason}", reports.of());
            return Err(Error::new(ErrorKind::Retry, what).with_source(error));
        }
        if probes {
            tracing::warn!(
                of = reports.of(),
                brokers,
                ?limit,
                reason = reports.reason(),
                "waiting for a Kafka broker to answer"
            );
        }
        // A refused connection fails at once, so pause before the next attempt.
        std::thread::sleep(Duration::from_millis(50).min(left));
    }
}

/// Serves the consumer's events. Messages go to separate queues, so none is lost here.
pub(crate) fn serve(consumer: &Consumer) {
    for _ in 0..MAX_SERVED {
        // A poll that serves a line of the log returns nothing.
        if consumer.poll(Duration::ZERO).is_none() && !consumer.context().0.has_logged.swap(false, Ordering::Relaxed) {
            break;
        }
    }
}

/// A clock that a simulation can replace.
pub(crate) trait Time: Send + Sync {
    fn now(&self) -> Instant;
    fn sleep(&self, time: Duration);
}

/// An error with librdkafka's code.
pub(crate) trait HasCode {
    fn code(&self) -> Option<Code>;
}

impl HasCode for KafkaError {
    fn code(&self) -> Option<Code> {
        self.rdkafka_error_code()
    }
}

/// Retries a request until it succeeds, fails permanently, or the time limit is reached.
pub(crate) fn retry<T>(
    limit: Duration,
    request: impl FnMut(Duration) -> Result<T, KafkaError>,
    serve: impl Fn(),
) -> Result<T, KafkaError> {
    for_server(|| retry_by(&crate::sink::Librdkafka, limit, request, serve))
}

/// Like [`retry`], with another clock.
pub(crate) fn retry_by<T, E: HasCode>(
    time: &(impl Time + ?Sized),
    limit: Duration,
    mut request: impl FnMut(Duration) -> Result<T, E>,
    serve: impl Fn(),
) -> Result<T, E> {
    let deadline = time.now() + limit.min(NEVER);
    loop {
        let left = deadline.saturating_duration_since(time.now());
        let result = request(left.clamp(Duration::from_millis(100), REQUEST_LIMIT));
        serve();
        match result {
            Err(error) if kind_of(error.code()) == ErrorKind::Retry && time.now() < deadline => {
                time.sleep(Duration::from_millis(50).min(left));
            }
            done => return done,
        }
    }
}

pub(crate) fn client_of(consumer: &Consumer) -> &Client<Reports> {
    consumer.client()
}
