//! Runs the asynchronous clients for callers that wait, with a limit for every wait.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use millpond_connector::source::server_waits::for_server;
use millpond_connector::{Error, ErrorKind, Result};
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// Maximum time of a request, with all its attempts. An object of 64 MiB takes that long at 2 Mbit/s.
pub(crate) const LIMIT: Duration = Duration::from_secs(5 * 60);

/// Amazon advises repeating a small request after two seconds, on another connection.
const PATIENCE: Duration = Duration::from_secs(3);
/// A request gets a second more for this many bytes.
const BYTES_PER_SECOND: usize = 256 << 10;

/// How often a request looks whether it is cancelled.
const STEP: Duration = Duration::from_millis(200);

/// A private runtime with one thread.
pub(crate) struct Requests {
    runtime: Option<Runtime>,
    is_cancelled: AtomicBool,
}

impl Requests {
    pub(crate) fn start() -> Result<Self> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("millpond-objects").enable_all().build();
        let cannot = |error| Error::new(ErrorKind::Retry, "cannot start a thread for requests").with_source(error);
        Ok(Requests { runtime: Some(runtime.map_err(cannot)?), is_cancelled: AtomicBool::new(false) })
    }

    /// Waits for a request.
    pub(crate) fn run<T>(&self, what: &str, request: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        let cancelled = || Error::new(ErrorKind::Stopped, format!("{what}: the pipeline stops"));
        let runtime = self.runtime.as_ref().ok_or_else(cancelled)?;
        let wait = async {
            let (mut request, began) = (pin!(request), Instant::now());
            loop {
                if let Ok(outcome) = timeout(STEP, &mut request).await {
                    return outcome.map_err(|error| failed(what, error));
                }
                if self.is_cancelled.load(Ordering::Relaxed) {
                    return Err(cancelled());
                }
                if began.elapsed() > LIMIT {
                    return Err(Error::new(ErrorKind::Retry, format!("{what}: no answer for {LIMIT:?}")));
                }
            }
        };
        for_server(|| runtime.block_on(wait))
    }

    /// Ends the requests under way, and all later ones, with an error.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    #[cfg(feature = "tables")]
    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// The runtime, for clients that need one when they are built.
    pub(crate) fn enter(&self) -> Option<tokio::runtime::EnterGuard<'_>> {
        self.runtime.as_ref().map(Runtime::enter)
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        // Dropping a runtime waits for its thread, which is not allowed on a thread of another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Makes a request again whenever it has had no answer for too long, each time with twice the patience. The first answer counts.
pub(crate) async fn repeated<F: Future>(bytes: usize, request: impl Fn() -> F) -> F::Output {
    let mut patience = PATIENCE + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64);
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(request());
        if let Ok(Some(answer)) = timeout(patience, attempts.next()).await {
            return answer;
        }
        patience *= 2;
    }
}

/// Codes of S3, and an exception of HDFS, for which another attempt does not help.
const PERMANENT: [&str; 5] =
    ["NoSuchBucket", "AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch", "AccessControlException"];

/// Converts an error of a client. `what` says what was attempted, and with which object.
pub(crate) fn failed(what: &str, error: object_store::Error) -> Error {
    use object_store::Error as E;
    let kind = match &error {
        E::PermissionDenied { .. }
        | E::Unauthenticated { .. }
        | E::NotFound { .. }
        | E::InvalidPath { .. }
        | E::NotSupported { .. }
        | E::NotImplemented { .. }
        | E::UnknownConfigurationKey { .. } => ErrorKind::Configuration,
        // Listings do not tell these apart.
        error if PERMANENT.iter().any(|code| error.to_string().contains(code)) => ErrorKind::Configuration,
        _ => ErrorKind::Retry,
    };
    Error::new(kind, what).with_source(error)
}
