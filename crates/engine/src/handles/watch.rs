//! What [`Running`] shows of an application.

use std::collections::BTreeMap;
#[cfg(feature = "console")]
use std::net::SocketAddr;
use std::sync::Arc;

use millpond_connector::clock::Clock;
use millpond_connector::error::Result;
#[cfg(feature = "console")]
use millpond_console::Console;

use super::{Either, LiveState, Running};
use crate::compute::rdd::{Key, Value};
use crate::context::running::RunningContext;
use crate::graph::part_info::PartInfo;
use crate::inspect::{SavedState, read_state};
use crate::observe::listen::{ProgressTracker, StreamingListener};
use crate::observe::status::Progress;

impl Running {
    fn slowest(&self) -> Option<RunningContext> {
        self.contexts().into_values().min_by_key(|task| task.status.read().progress.committed)
    }

    /// Returns the committed state of an operator, for reading. `name` is what the program calls the operator, `K` and `V`
    /// are the types of its keys and states. A window has the values that it last put out.
    ///
    /// In a cluster, each key is answered by its task. After `per_task` that is refused: ask each of the [`tasks`](Self::tasks).
    ///
    /// # Errors
    /// [`Configuration`](millpond_connector::ErrorKind::Configuration) if there is no such operator, or if it has other types.
    pub fn state<K: Key, V: Value>(&self, name: &str) -> Result<LiveState<K, V>> {
        Ok(LiveState(match &self.0 {
            Either::Alone(context) => Either::Alone(context.state(name)?),
            Either::Cluster(process) => Either::Cluster(process.state(name)?),
        }))
    }

    /// Returns the named parts of the pipeline, each after those that it reads from.
    pub fn graph(&self) -> &[PartInfo] {
        either!(&self.0, handle => handle.graph())
    }

    /// Returns all metrics of this context in the Prometheus text format, for a page of your own. docs/reference/metrics.md
    /// explains them. The console has the same page at `/metrics`.
    ///
    /// ```
    /// # use millpond::Running;
    /// # fn f(running: &Running) -> String {
    /// let page = running.prometheus();
    /// assert!(page.contains("millpond_batches_total{application=\"word-count\",outcome=\"committed\"}"));
    /// # page
    /// # }
    /// ```
    pub fn prometheus(&self) -> String {
        either!(&self.0, handle => handle.prometheus())
    }

    /// Returns the context's cursors and counters.
    ///
    /// In a cluster, it is for the task of this process that is furthest behind. [`tasks`](Self::tasks) has each one.
    pub fn progress(&self) -> Progress {
        self.slowest().map(|task| task.progress()).unwrap_or_default()
    }

    /// Returns the tracker of waiting, running and the newest 1,000 completed batches.
    ///
    /// In a cluster, it is for the task of this process that is furthest behind. [`tasks`](Self::tasks) has each one.
    pub fn batches(&self) -> ProgressTracker {
        self.slowest().map(|task| task.batches().clone()).unwrap_or_default()
    }

    /// Returns the accumulators' values after the newest committed batch, by name.
    ///
    /// In a cluster, it covers the tasks of this process.
    pub fn accumulators(&self) -> BTreeMap<String, i64> {
        let mut totals = BTreeMap::new();
        for (name, value) in self.contexts().values().flat_map(RunningContext::accumulators) {
            totals.entry(name).and_modify(|total: &mut i64| *total = total.wrapping_add(value)).or_insert(value);
        }
        totals
    }

    /// Adds a listener, which receives all events from now on. See also
    /// [`Builder::listener`](crate::Builder::listener).
    ///
    /// In a cluster, it hears all tasks of this process, also those that come later.
    ///
    /// # Errors
    /// [`Stopped`](millpond_connector::ErrorKind::Stopped) if the context has stopped.
    pub fn add_listener(&self, listener: impl StreamingListener) -> Result<()> {
        either!(&self.0, handle => handle.add_listener(listener))
    }

    /// Returns the number of events dropped because a listener was too slow.
    pub fn lost_listener_events(&self) -> u64 {
        self.contexts().values().map(RunningContext::lost_listener_events).sum()
    }

    /// Returns the compute durations of batches and the durations of checkpoints since the start, in µs, for
    /// benchmarks. At most 1,048,576 of each are kept.
    ///
    /// In a cluster, it is for the task of this process that is furthest behind. [`tasks`](Self::tasks) has each one.
    pub fn durations_us(&self) -> (Vec<u64>, Vec<u64>) {
        self.slowest().map(|task| task.durations_us()).unwrap_or_default()
    }

    /// Returns the context's clock.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        either!(&self.0, handle => handle.clock())
    }

    /// Returns the console without a server, for a service that has its own. Pass on the requests of a path, and send
    /// what [`Console::respond`] returns. It does no I/O.
    ///
    /// The rules of access are those of the builder: set a token if other machines can reach your server.
    ///
    /// ```
    /// use millpond::console::Request;
    /// # fn f(running: &millpond::Running) {
    /// let answer = running.console().respond(&Request::get("/status").with_header("Host", "localhost"));
    /// assert_eq!(answer.status, 200);
    /// # }
    /// ```
    ///
    /// # Panics
    /// In a simulation, which has no console.
    #[cfg(feature = "console")]
    pub fn console(&self) -> Console {
        either!(&self.0, handle => handle.console())
    }

    /// Returns the address of the console, if it has a server. It tells the port if the system has chosen it.
    #[cfg(feature = "console")]
    pub fn console_address(&self) -> Option<SocketAddr> {
        either!(&self.0, handle => handle.console_address())
    }
}

/// Methods of `Running` for extensions.
#[easy_ext::ext(RunningCheckpoints)]
impl Running {
    /// Returns the saved state of each task, for SQL. Only the first has the operators whose state is not divided.
    pub fn saved_states(&self) -> Result<Vec<SavedState>> {
        match &self.0 {
            Either::Alone(context) => Ok(vec![read_state(&context.live.directory)?]),
            Either::Cluster(process) => process.saved_states(),
        }
    }
}
