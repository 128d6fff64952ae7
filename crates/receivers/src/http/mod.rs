//! [`HttpSource`]: an HTTP response that never ends, as Mastodon, Wikipedia and X serve their streams.

mod events;

use std::convert::Infallible;
use std::io::{self, BufRead, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use millpond_connector::bytes::Reader;
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::source::OwnedRecord;
use millpond_connector::{BatchTime, Result};
use millpond_local::{Receiver, ReceiverHandle, ReceiverSource};
use ureq::Agent;
use ureq::tls::{RootCerts, TlsConfig, TlsProvider};

use self::events::{Event, Parser};

/// Maximum time until the server begins to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// Pause before the second attempt to connect. Each further failure doubles it.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Longest pause that a server can ask for.
const PAUSE_LIMIT: Duration = Duration::from_secs(60 * 60);
/// Maximum number of events that are stored together.
const GROUP_EVENTS: usize = 1000;

/// Receives the events of an HTTP stream: server-sent events, or JSON lines.
///
/// Each event is in the log before it counts. If the server gives its events ids, the source asks for those after the last
/// one when it reconnects (`Last-Event-ID`), and a crash neither loses nor repeats an event. Otherwise events are lost while
/// there is no connection, and the source reports from when to when.
///
/// Choose a decoder last. With [`raw`](HttpSource::raw), the key of a record is the event's id, and its topic the type of the
/// event.
///
/// ```
/// use millpond::receivers::HttpSource;
///
/// let edits = HttpSource::get("https://stream.wikimedia.org/v2/stream/recentchange").utf8();
/// ```
#[derive(Clone)]
pub struct HttpSource {
    url: String,
    headers: Vec<(String, String)>,
    idle_limit: Duration,
}

crate::decoders!(HttpSource, HttpReceiver);

impl HttpSource {
    /// Creates a source of the events at `url`. Does not connect.
    pub fn get(url: impl Into<String>) -> Self {
        HttpSource { url: url.into(), headers: Vec::new(), idle_limit: Duration::from_secs(90) }
    }

    /// Adds a header to the request, such as `authorization`.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millpond::receivers::HttpSource;
    ///
    /// let posts = HttpSource::get("https://api.example/stream")
    ///     .header("authorization", "Bearer secret")
    ///     .idle_limit(Duration::from_secs(30))
    ///     .json::<Vec<u64>>();
    /// ```
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Maximum time without a byte, after which the source connects again. Default: 90 seconds.
    ///
    /// Servers send empty lines or comments while there is no event, usually every 15 to 30 seconds.
    pub fn idle_limit(mut self, limit: Duration) -> Self {
        self.idle_limit = limit;
        self
    }

    fn source(self) -> ReceiverSource<HttpReceiver> {
        // What follows a question mark, and a login, may be a secret.
        let url = self.url.split('?').next().unwrap_or_default();
        // What looks like a port may be a password up to its question mark.
        let after_colon = url.split('/').nth(2).and_then(|place| place.rsplit(['@', ']']).next()?.split_once(':'));
        let is_cut = after_colon.is_some_and(|(_, port)| !port.bytes().all(|byte| byte.is_ascii_digit()));
        let url = if is_cut { "an invalid URL" } else { url };
        let identity = url.rsplit_once('@').map_or(url, |(_, address)| address).to_owned();
        let receiver = HttpReceiver { options: self, failures: Arc::default() };
        ReceiverSource::raw(receiver).of_kind("http").identity(identity)
    }
}

/// The receiver of an [`HttpSource`]. Reads on a thread of its own.
pub struct HttpReceiver {
    options: HttpSource,
    /// Number of connections in a row that gave no event.
    failures: Arc<AtomicU32>,
}

impl Receiver for HttpReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let (options, failures) = (self.options.clone(), Arc::clone(&self.failures));
        handle.spawn("http-stream", move |handle| {
            let last = match Position::decode(handle.last_position()) {
                Ok(last) => last,
                Err(error) => {
                    handle.fail(error);
                    return Ok(());
                }
            };
            let Ended { reason, pause } = receive(&options, last, &failures, handle);
            let failed = failures.fetch_add(1, Ordering::Relaxed);
            let own = FIRST_PAUSE.saturating_mul(1 << failed.min(16)).min(LONGEST_PAUSE);
            let pause = pause.map_or(own, |asked| asked.clamp(FIRST_PAUSE, PAUSE_LIMIT));
            handle.restart_after(reason, pause);
            Ok::<_, Infallible>(())
        });
    }

    /// The thread notices the stop with the next bytes, or when the server is silent for too long.
    fn on_stop(&mut self) {}
}

/// Why a connection has ended, and how long the server wants to be left alone.
struct Ended {
    reason: String,
    pause: Option<Duration>,
}

impl Ended {
    fn because(reason: impl Into<String>) -> Self {
        Ended { reason: reason.into(), pause: None }
    }
}

fn receive(options: &HttpSource, last: Position, failures: &AtomicU32, handle: &ReceiverHandle<OwnedRecord>) -> Ended {
    // The default roots are not compiled in, and using them panics.
    let tls = TlsConfig::builder().provider(TlsProvider::NativeTls).root_certs(RootCerts::PlatformVerifier).build();
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .timeout_connect(Some(ANSWER_LIMIT))
        .timeout_recv_response(Some(ANSWER_LIMIT))
        .timeout_per_read(Some(options.idle_limit))
        .tls_config(tls);
    let mut request = Agent::from(config.build()).get(&options.url).header("accept", "text/event-stream, */*");
    for (name, value) in &options.headers {
        request = request.header(name, value);
    }
    if let Position::Id(id) = &last {
        request = request.header("last-event-id", id);
    }
    let response = match request.call() {
        Ok(response) => response,
        Err(error) => return Ended::because(format!("cannot connect: {error}").replace(&options.url, "the URL")),
    };
    let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if response.status() != 200 {
        let pause = header("retry-after").parse().ok().map(Duration::from_secs);
        let pause = pause.or((response.status() == 429).then_some(LONGEST_PAUSE));
        return Ended { reason: format!("the server answers with status {}", response.status()), pause };
    }
    if let Position::Time(since_ms) = last {
        let (since, now) = (BatchTime::from_ms(since_ms), BatchTime::from_ms(now_ms()));
        handle.report_error(format_args!(
            "events from {since} to {now} may be missing: there was no connection, and this stream has no ids"
        ));
    }
    let last_id = if let Position::Id(id) = last { Some(id) } else { None };
    let mut parser = Parser::new(header("content-type").starts_with("text/event-stream"), last_id);
    let mut lines = BufReader::with_capacity(64 << 10, response.into_body().into_reader());
    let (mut line, mut is_rest) = (Vec::new(), false);
    let (mut group, mut group_bytes) = (Vec::new(), 0);
    loop {
        line.clear();
        let reason = match read_line(&mut lines, &mut line, handle) {
            Ok(true) => None,
            Ok(false) => Some("the server has closed the connection".to_owned()),
            Err(error) => Some(format!("the connection is lost: {error}")),
        };
        if handle.is_stopped() {
            return Ended::because("stopped");
        }
        let is_whole = line.ends_with(b"\n");
        if reason.is_none() && !is_rest {
            if line.len() + parser.bytes() > crate::RECORD_LIMIT_BYTES {
                handle.report_error("skipped an event that is larger than 3 MiB");
                parser.skip();
            } else {
                group_bytes += line.len();
                group.extend(parser.line(&line));
            }
        }
        // Of a line that is too long, the rest comes next.
        is_rest = !is_whole;
        // Together with what has arrived already.
        let waits = reason.is_some()
            || group.len() >= GROUP_EVENTS
            || group_bytes >= crate::GROUP_BYTES
            || !lines.buffer().contains(&b'\n');
        if waits && !group.is_empty() {
            failures.store(0, Ordering::Relaxed);
            group_bytes = 0;
            if let Err(error) = store(handle, std::mem::take(&mut group)) {
                return Ended::because(error.to_string());
            }
        }
        if let Some(reason) = reason {
            return Ended { reason, pause: parser.retry };
        }
    }
}

/// Appends the next line, with its end. Returns false at the end of the stream, and stops at a line that is too long.
fn read_line(lines: &mut impl BufRead, line: &mut Vec<u8>, handle: &ReceiverHandle<OwnedRecord>) -> io::Result<bool> {
    loop {
        let available = lines.fill_buf()?;
        let end = available.iter().position(|byte| *byte == b'\n').map_or(available.len(), |at| at + 1);
        line.extend_from_slice(&available[..end]);
        lines.consume(end);
        if end == 0 || handle.is_stopped() {
            return Ok(false);
        }
        if line.ends_with(b"\n") || line.len() > crate::RECORD_LIMIT_BYTES {
            return Ok(true);
        }
    }
}

fn store(handle: &ReceiverHandle<OwnedRecord>, events: Vec<Event>) -> Result<()> {
    let position = match events.last().and_then(|event| event.id.clone()) {
        Some(id) => Position::Id(id),
        None => Position::Time(now_ms()),
    };
    let record = |event: Event| OwnedRecord {
        topic: event.kind,
        key: event.id.map(String::into_bytes),
        value: Some(event.data),
        ..OwnedRecord::default()
    };
    let records: Vec<OwnedRecord> = events.into_iter().map(record).collect();
    handle.store_batch_with_position(&records, &position.encode())
}

fn now_ms() -> u64 {
    SystemClock::new().wall_ms()
}

/// How far the stream was read.
#[derive(Debug, PartialEq)]
enum Position {
    Nothing,
    /// The id of the last event.
    Id(String),
    /// When the last event arrived, if it had no id.
    Time(u64),
}

impl Position {
    fn encode(&self) -> Vec<u8> {
        match self {
            Position::Nothing => Vec::new(),
            Position::Id(id) => [b"i", id.as_bytes()].concat(),
            Position::Time(ms) => format!("t{ms}").into_bytes(),
        }
    }

    fn decode(bytes: Option<Vec<u8>>) -> millpond_connector::Result<Self> {
        let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else { return Ok(Position::Nothing) };
        let mut reader = Reader::new("the position of an HTTP source", &bytes);
        let (kind, text) = (reader.u8()?, String::from_utf8_lossy(&bytes[1..]));
        match kind {
            b'i' => Ok(Position::Id(text.into_owned())),
            b't' => text.parse().map(Position::Time).map_err(|_| reader.broken("its time is not a number")),
            _ => Err(reader.unknown("kind", kind)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_comes_back_as_stored() {
        for position in [Position::Nothing, Position::Id("7-ü".into()), Position::Id(String::new()), Position::Time(7)]
        {
            assert_eq!(Position::decode(Some(position.encode())).unwrap(), position);
        }
        assert_eq!(Position::decode(None).unwrap(), Position::Nothing);
    }

    #[test]
    fn a_later_kind_of_position_is_called_newer() {
        let Err(error) = Position::decode(Some(b"x7".to_vec())) else { panic!("it was accepted") };
        assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
    }

    #[test]
    fn the_identity_has_no_part_of_a_password() {
        let identity = |url| millpond_connector::source::Source::identity(&HttpSource::get(url).source());
        assert_eq!(identity("http://ada:sesame?1@host/events"), "an invalid URL");
        assert_eq!(identity("http://ada:sesame@host:80/events?key=sesame"), "host:80/events");
        assert_eq!(identity("http://[::1]/events"), "http://[::1]/events");
    }
}
