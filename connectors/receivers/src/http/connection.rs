//! One connection of an HTTP source: the request, whether its answer is the stream, and the pause before the next one.

use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine};
use millpond_connector::Backoff;
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::http::{self, Roots};
use millpond_connector::source::OwnedRecord;
use millpond_connector::{BatchTime, Result};
use ureq::http::{HeaderValue, Response, Uri};
use ureq::{Agent, Body};

use super::HttpSource;
use super::events::{Item, Parser};
use super::position::Position;
use crate::policy::{self, Access, GROUP_BYTES, Handle, RECORD_LIMIT_BYTES, retry};

/// Maximum time until the server begins to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
const REDIRECTS: u32 = 10;
/// Pause before the second attempt to connect. Each further failure doubles it.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Longest pause that a server can ask for.
const PAUSE_LIMIT: Duration = Duration::from_secs(60 * 60);
/// Maximum number of events that are stored together.
const GROUP_EVENTS: usize = 1000;
const EVENT_STREAM: &str = "text/event-stream";

/// Connects, and remembers what earlier connections have shown.
#[derive(Default)]
pub(super) struct Client {
    access: Access,
    /// Number of connections in a row that gave no event.
    failures: u32,
    /// The stream's `retry:`, which holds until the next one.
    retry: Option<Duration>,
    /// The pause that the last answer has asked for.
    asked: Option<Duration>,
    media_type: Option<String>,
}

impl Client {
    /// Receives over one connection, and then restarts or stops the receiver. Returns only fatal errors.
    pub(super) fn run(&mut self, options: &HttpSource, handle: &Handle) -> Result<()> {
        match self.receive(options, handle) {
            Err(error) if !policy::is_fatal(&error) => {
                handle.restart_after(error, self.next_pause());
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn next_pause(&mut self) -> Duration {
        let own = Backoff(FIRST_PAUSE, LONGEST_PAUSE).next(&mut self.failures);
        self.asked.take().unwrap_or(own.max(self.retry.unwrap_or_default())).clamp(FIRST_PAUSE, PAUSE_LIMIT)
    }

    fn receive(&mut self, options: &HttpSource, handle: &Handle) -> Result<()> {
        let last = Position::decode(handle.last_position())?;
        let response =
            log_in(options, &Roots::of_file(options.root_certificate.as_deref())?, &last).map_err(|error| {
                let what = format!("cannot connect: {error}").replace(&options.url, "the URL");
                match error {
                    ureq::Error::Http(_) | ureq::Error::BadUri(_) => {
                        self.access.refused(format_args!("{what}. Check the URL and the headers"), Instant::now())
                    }
                    _ => retry(what),
                }
            })?;
        let what = format!("the server answers with status {}", response.status());
        match response.status().as_u16() {
            200 => self.read(options, response, last, handle),
            204 => {
                handle.stop(format_args!("{what}, which ends the stream"));
                Ok(())
            }
            status => {
                self.asked = retry_after(header(&response, "retry-after"), now_ms());
                // Some servers limit the rate with 403 and a pause.
                if matches!(status, 401 | 403) && self.asked.is_none() {
                    return Err(self.access.refused(format_args!("{what}. Check the credentials"), Instant::now()));
                }
                self.asked = self.asked.or((status == 429).then_some(LONGEST_PAUSE));
                Err(retry(what))
            }
        }
    }

    /// Returns the media type of an answer, unless its headers show that it is not the stream.
    fn check_type(&self, response: &Response<Body>, last: &Position) -> Result<String> {
        let encoding = header(response, "content-encoding").to_ascii_lowercase();
        if ["gzip", "deflate", "br", "zstd"].contains(&encoding.as_str()) {
            return Err(retry(format_args!(
                "the answer is compressed with {encoding}. Set the header accept-encoding to identity"
            )));
        }
        let found =
            header(response, "content-type").split([';', ',']).next().unwrap_or_default().trim().to_ascii_lowercase();
        let known = if matches!(last, Position::Id(_)) { Some(EVENT_STREAM) } else { self.media_type.as_deref() };
        let lacks_json = known.is_some_and(|known| known.contains("json")) && !found.contains("json");
        let is_page = lacks_json || found.contains("html") || response.body().content_length().is_some();
        match known.filter(|known| found != *known && found != EVENT_STREAM) {
            Some(known) if known == EVENT_STREAM || is_page => Err(retry(format_args!(
                "the server answers with {found:?} instead of {known:?}. If the stream has changed for good, rename the source"
            ))),
            _ => Ok(found),
        }
    }

    fn read(&mut self, options: &HttpSource, response: Response<Body>, last: Position, handle: &Handle) -> Result<()> {
        let media_type = self.check_type(&response, &last)?;
        let (has_fields, has_length) = (media_type == EVENT_STREAM, response.body().content_length().is_some());
        let marks_end = has_length || header(&response, "transfer-encoding").eq_ignore_ascii_case("chunked");
        self.access.granted();
        if let Position::Time(since_ms) = last {
            let (since, now) = (BatchTime::from_ms(since_ms), BatchTime::from_ms(now_ms()));
            policy::unknown_position(
                handle,
                format_args!(
                    "events from {since} to {now} may be missing: there was no connection, and this stream has no ids"
                ),
            );
        }
        let mut parser =
            Parser::new(has_fields, if let Position::Id(id) = last { Some(id) } else { None }, RECORD_LIMIT_BYTES);
        let mut body = BufReader::with_capacity(64 << 10, response.into_body().into_reader());
        let (mut group, mut has_begun) =
            (Group { options, handle, records: Vec::new(), bytes: 0, position: None }, false);
        loop {
            let mut input = body.fill_buf().map_err(|error| retry(format_args!("the connection is lost: {error}")))?;
            if handle.is_stopped() {
                return Ok(());
            }
            let length = input.len();
            while let Some(item) = if length == 0 { parser.rest() } else { parser.next(&mut input) } {
                if let Item::Event { data, .. } = &item {
                    // Many frameworks call every answer HTML, also a stream of lines.
                    if !has_begun && media_type.contains("html") {
                        match data.trim_ascii_start().first() {
                            Some(b'<') => {
                                return Err(retry("the server answers with an HTML page instead of a stream"));
                            }
                            None => continue,
                            Some(_) => {}
                        }
                    }
                    if length == 0 && !marks_end && !is_whole_json(data) {
                        return Err(retry("the server has closed the connection within a line, which is dropped"));
                    }
                }
                if !std::mem::replace(&mut has_begun, true) && (has_fields || !has_length) {
                    self.media_type = Some(media_type.clone());
                }
                self.failures = 0;
                group.add(item, &parser.id)?;
            }
            self.retry = parser.retry.or(self.retry);
            self.asked = self.retry;
            group.store()?;
            if length == 0 {
                return Err(retry("the server has closed the connection"));
            }
            body.consume(length);
        }
    }
}

/// Events that have arrived together.
struct Group<'a> {
    options: &'a HttpSource,
    handle: &'a Handle,
    records: Vec<OwnedRecord>,
    bytes: usize,
    /// `None` if there is nothing to store.
    position: Option<Position>,
}

impl Group<'_> {
    fn add(&mut self, item: Item, id: &Option<String>) -> Result<()> {
        match item {
            Item::Event { kind, data } => {
                let key = id.clone().map(String::into_bytes);
                let record = OwnedRecord { topic: kind, key, value: Some(data), ..OwnedRecord::default() };
                self.bytes += policy::size(&record);
                self.records.push(record);
            }
            Item::Id => {}
            Item::TooLarge => policy::too_large(self.handle, self.options.on_large, "an event is larger than 3 MiB")?,
            Item::UnusableId => policy::unknown_position(
                self.handle,
                "an id has a control character or more than 8 KiB, and is ignored: its event may come twice",
            ),
        }
        self.position = Some(id.clone().map_or_else(|| Position::Time(now_ms()), Position::Id));
        if self.records.len() >= GROUP_EVENTS || self.bytes >= GROUP_BYTES { self.store() } else { Ok(()) }
    }

    fn store(&mut self) -> Result<()> {
        let Some(position) = self.position.take() else { return Ok(()) };
        self.bytes = 0;
        self.handle.store_batch_with_position(&std::mem::take(&mut self.records), &position.encode())
    }
}

/// Sends the URL's login percent-decoded, or else literally, because a password may contain a `%`.
fn log_in(options: &HttpSource, roots: &Roots, last: &Position) -> Result<Response<Body>, ureq::Error> {
    let has_header = options.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization"));
    let response = request(options, roots, last)?;
    let is_refused = matches!(response.status().as_u16(), 401 | 403) && !response.headers().contains_key("retry-after");
    match literal_login(&options.url).filter(|_| is_refused && !has_header) {
        Some(login) => request(&options.clone().header("authorization", login), roots, last),
        None => Ok(response),
    }
}

/// Returns the header for a login with escapes, which `ureq` would decode.
fn literal_login(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let (login, _) = uri.authority()?.as_str().rsplit_once('@').filter(|(login, _)| login.contains('%'))?;
    Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{login}{}", if login.contains(':') { "" } else { ":" }))))
}

fn request(options: &HttpSource, roots: &Roots, last: &Position) -> Result<Response<Body>, ureq::Error> {
    let config = http::client(roots)
        .max_redirects(REDIRECTS)
        .accept("text/event-stream, */*")
        .timeout_connect(Some(ANSWER_LIMIT))
        .timeout_recv_response(Some(ANSWER_LIMIT))
        .timeout_per_read(Some(options.idle_limit));
    let mut request = Agent::from(config.build()).get(&options.url).header("cache-control", "no-cache");
    // An id of the program only says where to begin.
    let own = options
        .headers
        .iter()
        .filter(|(name, _)| *last == Position::Nothing || !name.eq_ignore_ascii_case("last-event-id"));
    let id = if let Position::Id(id) = last { Some(("last-event-id", id)) } else { None };
    for (name, value) in own.map(|(name, value)| (name.as_str(), value)).chain(id) {
        // As text, a value could only be ASCII.
        request = request.header(name, HeaderValue::from_bytes(value.as_bytes()).map_err(ureq::http::Error::from)?);
    }
    request.call()
}

fn header<'a>(response: &'a Response<Body>, name: &str) -> &'a str {
    response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Parses a number of seconds or a date.
fn retry_after(value: &str, now_ms: u64) -> Option<Duration> {
    let now = UNIX_EPOCH + Duration::from_millis(now_ms);
    value
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(|| Some(httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default()))
}

/// Returns whether a line is JSON that cannot be the beginning of a longer value.
fn is_whole_json(line: &[u8]) -> bool {
    !line.last().is_some_and(u8::is_ascii_digit) && serde_json::from_slice::<serde::de::IgnoredAny>(line).is_ok()
}

fn now_ms() -> u64 {
    SystemClock::new().wall_ms()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_as_long_as_the_server_asks_and_grows_with_failures() {
        let asked = retry_after("Thu, 01 Jan 1970 00:00:09 GMT", 2000);
        assert_eq!(asked, retry_after("7", 2000));
        let mut client = Client { asked, retry: Some(Duration::from_secs(1)), ..Client::default() };
        assert_eq!([(); 10].map(|()| client.next_pause().as_secs()), [7, 1, 1, 2, 4, 8, 16, 32, 60, 60]);
    }
}
