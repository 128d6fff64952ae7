//! Calls of other services: the settings and results of [`map_async`](crate::DStream::map_async) and
//! [`call_after_commit`](crate::DStream::call_after_commit).

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::codec::{self, Codec, Shaped};
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) use super::caller::{Caller, Figures, Job, Signals};
pub(crate) use super::sender::{Request, Sender, excusable};

/// Maximum of [`Calls::in_flight`].
const MOST_IN_FLIGHT: usize = 100_000;
/// Maximum of [`Calls::timeout`].
const LONGEST_TIMEOUT: Duration = Duration::from_secs(86_400);

/// One attempt of a call, for a runtime to run.
pub type Attempt = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Where the calls of an operator run, and their limits. In a cluster, the limits apply to each task.
///
/// An attempt fails if it returns an error, panics or times out. The call is then tried again after a pause, which doubles from
/// 100 ms to 5 s. Return what is final, such as "not found" or "declined", as an answer.
#[derive(Clone)]
#[must_use]
pub struct Calls {
    pub(crate) spawn: Arc<dyn Fn(Attempt) + Send + Sync>,
    pub(crate) in_flight: usize,
    pub(crate) timeout: Duration,
    pub(crate) retry_for: Duration,
    pub(crate) max_open: usize,
}

impl Calls {
    /// Runs the calls on a tokio runtime, which must outlive the context.
    #[cfg(feature = "tokio")]
    pub fn on(runtime: tokio::runtime::Handle) -> Self {
        Calls::with_spawner(move |attempt| drop(runtime.spawn(attempt)))
    }

    /// Runs the calls on any runtime. `spawn` must start the future without waiting for it.
    ///
    /// ```
    /// # fn block_on(_: millpond::calls::Attempt) {}
    /// let calls = millpond::calls::Calls::with_spawner(|attempt| drop(std::thread::spawn(|| block_on(attempt))));
    /// ```
    pub fn with_spawner(spawn: impl Fn(Attempt) + Send + Sync + 'static) -> Self {
        let (timeout, retry_for) = (Duration::from_secs(10), Duration::MAX);
        Calls { spawn: Arc::new(spawn), in_flight: 64, timeout, retry_for, max_open: 10_000 }
    }

    /// Sets the maximum number of calls at a time, from 1 to 100,000. Default: 64.
    ///
    /// A call that waits for its next attempt counts, except for an effect without [`retry_for`](Self::retry_for). Further attempts of
    /// those get half of the places, so that they cannot hold up other keys.
    pub fn in_flight(self, in_flight: usize) -> Self {
        Calls { in_flight, ..self }
    }

    /// Sets the time after which an attempt is cancelled, from 1 ms to a day. Default: 10 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Calls { timeout, ..self }
    }

    /// Gives a call up if an attempt fails this long after the first one began. Its result is then [`CallFailed`]. With zero, there is
    /// one attempt. By default, the pipeline waits until the service is back.
    pub fn retry_for(self, retry_for: Duration) -> Self {
        Calls { retry_for, ..self }
    }

    /// Sets the number of requests of `call_after_commit` without an outcome at which the sources are held back. Default: 10,000.
    ///
    /// Requests of up to 32 MiB in all do not count: calls that fail while the service answers others, the requests behind them, and those
    /// that were open at the last start or recovery.
    pub fn max_open(self, max_open: usize) -> Self {
        Calls { max_open, ..self }
    }

    /// Returns what is wrong with the limits.
    pub(crate) fn problem(&self, operator: &str) -> Option<String> {
        let wrong = if !(1..=MOST_IN_FLIGHT).contains(&self.in_flight) {
            format!("in_flight must be from 1 to {MOST_IN_FLIGHT}, but it is {}", self.in_flight)
        } else if !(Duration::from_millis(1)..=LONGEST_TIMEOUT).contains(&self.timeout) {
            format!("timeout must be from 1 ms to a day, but it is {:?}", self.timeout)
        } else {
            (self.max_open == 0).then(|| "max_open must be at least 1".to_owned())?
        };
        Some(format!("the calls of `{operator}`: {wrong}"))
    }
}

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Calls({} in flight, timeout {:?})", self.in_flight, self.timeout)
    }
}

/// The result of a call that was given up after [`Calls::retry_for`]. The other side may still have received it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CallFailed {
    /// Number of attempts since the last start.
    pub attempts: u32,
    /// Why the last one failed, in up to 1,000 characters.
    pub error: String,
}

impl fmt::Display for CallFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a call was given up at attempt {}: {}", self.attempts, self.error)
    }
}

impl std::error::Error for CallFailed {}

/// A request of [`call_after_commit`](crate::DStream::call_after_commit).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Call<K, R> {
    /// A UUID that stays the same in all attempts, also after a crash or a takeover. Send it as the idempotency key.
    pub id: String,
    /// The key of the record.
    pub key: K,
    /// The value of the record.
    pub request: R,
}

/// The first byte of a stored result. An encoded answer, [`CallFailed`] or the text of an error follows.
const ANSWERED: u8 = 0;
const FAILED: u8 = 1;
const UNSTORABLE: u8 = 2;

pub(crate) fn encode_failure(attempts: u32, error: String) -> Result<Vec<u8>> {
    let mut result = vec![FAILED];
    codec::encode(&CallFailed { attempts, error }, &mut result).map(|()| result)
}

/// Fills `out`. An answer that cannot be stored fails only when it is used, so that a search can find its record.
pub(crate) fn encode_answer<A: Serialize + DeserializeOwned>(codec: &Codec<A>, answer: &A, out: &mut Vec<u8>) {
    out.clear();
    out.push(ANSWERED);
    if let Err(error) = codec.encode_stable(answer, out) {
        *out = [&[UNSTORABLE], error.to_string().as_bytes()].concat();
    }
}

/// Decodes a result whose answer was written with `shape`.
pub(crate) fn decode_result<A: Serialize + DeserializeOwned>(
    codec: &Codec<A>,
    shape: &str,
    result: &[u8],
) -> Result<Result<A, CallFailed>> {
    match result {
        [ANSWERED, answer @ ..] => Shaped::new(shape, answer).read(codec).map(Ok).map_err(changed_type),
        [FAILED, failure @ ..] => codec::decode(failure).map(Err),
        [UNSTORABLE, why @ ..] => Err(Error::configuration("an answer cannot be stored")
            .with_source(String::from_utf8_lossy(why))
            .of_record()),
        _ => Err(Error::new(ErrorKind::Restore, "a recorded answer is damaged")),
    }
}

pub(crate) fn changed_type(error: Error) -> Error {
    Error::configuration(format!(
        "a recorded call cannot be read: {error}. Go back to the former type, stop gracefully, and change it then"
    ))
}

/// Returns a function that makes the job for a request. The user's function runs on the runtime, where it can start timers and tasks.
pub(crate) fn jobs<R, A, E, F>(
    call: impl Fn(R) -> F + Send + Sync + 'static,
) -> impl Fn(R) -> Job + Send + Sync + 'static
where
    R: Clone + Send + 'static,
    A: Serialize + DeserializeOwned + 'static,
    E: Into<BoxError>,
    F: Future<Output = Result<A, E>> + Send + 'static,
{
    let (call, codec) = (Arc::new(call), Codec::<A>::new());
    move |request: R| {
        let call = call.clone();
        Box::new(move || {
            let (call, request) = (call.clone(), request.clone());
            Box::pin(async move {
                let (answer, mut encoded) = (call(request).await.map_err(Into::into)?, Vec::new());
                encode_answer(&codec, &answer, &mut encoded);
                Ok(encoded)
            })
        })
    }
}
