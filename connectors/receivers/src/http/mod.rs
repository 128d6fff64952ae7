//! [`HttpSource`]: an HTTP response that never ends, as Mastodon, Wikipedia and X serve their streams.

mod connection;
mod events;
mod position;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::source::{Receiver, ReceiverHandle, ReceiverSource};

use self::connection::Client;
use crate::policy;
use millpond_connector::extend::ReceiverSourceHints;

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
    root_certificate: Option<PathBuf>,
    on_large: DataLoss,
}

crate::decoders!(HttpSource, HttpReceiver);

impl HttpSource {
    /// Creates a source of the events at `url`. Does not connect.
    pub fn get(url: impl Into<String>) -> Self {
        HttpSource {
            url: url.into(),
            headers: Vec::new(),
            idle_limit: Duration::from_secs(90),
            on_large: DataLoss::Stop,
            root_certificate: None,
        }
    }

    /// Adds a header to the request, such as `authorization`.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millpond::receivers::HttpSource;
    ///
    /// let posts = HttpSource::get("https://api.example/stream")
    ///     .header("authorization", "Bearer secret")
    ///     .root_certificate("/etc/shop/ca.pem")
    ///     .idle_limit(Duration::from_secs(30))
    ///     .json::<Vec<u64>>();
    /// ```
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Trusts the certificates in this PEM file, in place of those of the system.
    pub fn root_certificate(mut self, path: impl Into<PathBuf>) -> Self {
        self.root_certificate = Some(path.into());
        self
    }

    /// Maximum time without a byte, after which the source connects again. Default: 90 seconds.
    ///
    /// Servers send empty lines or comments while there is no event, usually every 15 to 30 seconds.
    pub fn idle_limit(mut self, limit: Duration) -> Self {
        self.idle_limit = limit;
        self
    }

    /// Sets what happens to an event over 3 MiB.
    /// Default: [`DataLoss::Stop`].
    pub fn on_large_record(mut self, policy: DataLoss) -> Self {
        self.on_large = policy;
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
        let receiver = HttpReceiver { options: self, client: Arc::default() };
        ReceiverSource::raw(receiver).of_kind("http").identity(identity)
    }
}

/// The receiver of an [`HttpSource`]. Reads on a thread of its own.
pub struct HttpReceiver {
    options: HttpSource,
    client: Arc<Mutex<Client>>,
}

impl Receiver for HttpReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let (options, client) = (self.options.clone(), Arc::clone(&self.client));
        policy::spawn(&handle, "http-stream", move |handle| {
            client.lock().unwrap_or_else(PoisonError::into_inner).run(&options, handle)
        });
    }

    /// The thread notices the stop with the next bytes, or when the server is silent for too long.
    fn on_stop(&mut self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_identity_has_no_part_of_a_password() {
        let identity = |url| millpond_connector::source::Source::identity(&HttpSource::get(url).source());
        assert_eq!(identity("http://ada:sesame?1@host/events"), "an invalid URL");
        assert_eq!(identity("http://ada:sesame@host:80/events?key=sesame"), "host:80/events");
        assert_eq!(identity("http://[::1]/events"), "http://[::1]/events");
    }
}
