//! Simulates a slow broker: it is frozen most of the time, in intervals too short for its cluster to consider it dead.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::Signal;

use super::KafkaBroker;
use super::Result;

/// How long the broker runs between pauses.
const WORK: Duration = Duration::from_millis(30);

/// Slows a broker down until it is dropped. Returned by [`KafkaBroker::throttle`].
///
/// ```no_run
/// use std::time::Duration;
///
/// use millpond_chaos::broker::KafkaCluster;
///
/// let cluster = KafkaCluster::start()?;
/// let slow = cluster.broker(2).throttle(Duration::from_millis(150))?;
/// // ... the results of the pipeline may be late, but not wrong ...
/// println!("the broker was frozen {} times", slow.stops());
/// drop(slow);
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[must_use]
pub struct Throttled {
    is_over: Arc<AtomicBool>,
    stops: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl KafkaBroker {
    /// Makes the broker alternate between running for 30 ms and freezing for `pause`, like on an overloaded machine.
    /// `pause` must be below the session timeout of 2 seconds; otherwise the cluster considers the broker dead.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) if the broker is not running.
    pub fn throttle(&self, pause: Duration) -> Result<Throttled> {
        self.resume()?;
        let (is_over, stops) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (process, over, count) = (Arc::clone(&self.process), Arc::clone(&is_over), Arc::clone(&stops));
        let signal = move |signal| {
            let mut process = process.lock().unwrap_or_else(PoisonError::into_inner);
            process.as_mut().is_some_and(|process| process.signal(signal).is_ok())
        };
        let thread = thread::spawn(move || {
            // Ends if the broker was killed in the meantime.
            while !over.load(Ordering::Relaxed) && signal(Signal::STOP) {
                thread::sleep(pause);
                count.fetch_add(1, Ordering::Relaxed);
                if !signal(Signal::CONT) {
                    return;
                }
                thread::sleep(WORK);
            }
        });
        Ok(Throttled { is_over, stops, thread: Some(thread) })
    }
}

impl Throttled {
    /// Returns how often the broker has been frozen so far.
    pub fn stops(&self) -> u64 {
        self.stops.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Throttled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Throttled({} stops)", self.stops())
    }
}

impl Drop for Throttled {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread ends with the broker running.
            let _ = thread.join();
        }
    }
}
