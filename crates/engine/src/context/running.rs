//! A handle to a running context: its progress, waiting and stopping.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Sender;

use super::live_state::{Links, LiveState};
use crate::compute::exec::Accumulator;
use crate::compute::rdd::{Key, Value};
use crate::graph::part_info::PartInfo;
use crate::observe::listen::{Bus, ProgressTracker, StreamingListener, is_listener_thread};
use crate::observe::metrics::Metrics;
use crate::observe::status::{ContextState, Progress, Status, StatusSnapshot};
use crate::runtime::mailbox::Message;
use crate::runtime::pacing::alarm::Alarm;
use millpond_connector::Process;
use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::UserCode;
use millpond_connector::time::BatchTime;

/// A handle to a running context. Clones refer to the same context, and dropping them does not stop it.
///
/// When the process returns from `main` or calls `exit`, running contexts are stopped as by [`stop`](Running::stop),
/// within 2 s. In a forked child process, the methods that return a `Result` fail. The others return what they
/// would have at the fork, or initial values if those were being changed.
#[derive(Clone)]
pub struct Running {
    pub(crate) status: Arc<Status>,
    pub(crate) outbox: Sender<Message>,
    pub(crate) alarm: Arc<Alarm>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) bus: Arc<Bus>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) accumulators: Arc<[Accumulator]>,
    pub(crate) graph: Arc<[PartInfo]>,
    pub(crate) live: Links,
    pub(crate) process: Process,
    /// Set before anyone else has this handle. Not part of the status, because the console holds the status.
    #[cfg(feature = "console")]
    pub(crate) console: Arc<std::sync::OnceLock<millpond_console::Console>>,
}

impl std::fmt::Debug for Running {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Running({:?})", self.status.read().progress)
    }
}

impl Running {
    /// Returns the lifecycle state.
    ///
    /// ```
    /// # use millpond::{ContextState, Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// if running.context_state() == ContextState::Stopped {
    ///     println!("the pipeline has stopped");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn context_state(&self) -> ContextState {
        self.status.read().state
    }

    /// Returns the committed state of an operator, for reading. `name` is what the program calls the operator, `K` and `V`
    /// are the types of its keys and states. A window has the values that it last put out.
    ///
    /// ```
    /// # use millpond::Running;
    /// # fn f(running: &Running) -> millpond::Result<()> {
    /// let counts = running.state::<String, u64>("counts")?;
    /// println!("{} apples", counts.get("apple")?.unwrap_or(0));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration) if there is no such operator, or if it has other types.
    pub fn state<K: Key, V: Value>(&self, name: &str) -> Result<LiveState<K, V>> {
        LiveState::find(name, self.live.clone())
    }

    /// Returns the named parts of the pipeline, each after those that it reads from.
    ///
    /// ```
    /// # use millpond::Running;
    /// # fn f(running: &Running) {
    /// for part in running.graph() {
    ///     println!("{} ({}) reads from {:?}", part.name, part.kind, part.upstream);
    /// }
    /// # }
    /// ```
    pub fn graph(&self) -> &[PartInfo] {
        &self.graph
    }

    /// Returns all metrics of this context in the Prometheus text format, for a page of your own. docs/metrics.md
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
        self.metrics.prometheus()
    }

    /// Returns the context's cursors and counters.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// let progress = running.progress();
    /// println!("committed up to {}, {} recoveries", progress.committed, progress.recoveries);
    /// # Ok(())
    /// # }
    /// ```
    pub fn progress(&self) -> Progress {
        if self.process.is_this() {
            self.alarm.ask();
        }
        self.status.read().progress
    }

    /// Returns the tracker of waiting, running and the newest 1,000 completed batches.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// for batch in running.batches().completed() {
    ///     println!("{}: {} records in {:?} ms", batch.time, batch.records(), batch.processing_delay_ms());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn batches(&self) -> &ProgressTracker {
        if self.process.is_this() {
            self.alarm.watch();
        }
        self.bus.progress()
    }

    /// Returns the accumulators' values after the newest committed batch, by name.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// println!("{} blank lines", running.accumulators()["blank-lines"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn accumulators(&self) -> BTreeMap<String, i64> {
        let value = |accumulator: &Accumulator| (accumulator.name().to_string(), accumulator.value());
        self.accumulators.iter().map(value).collect()
    }

    /// Adds a listener, which receives all events from now on. See also
    /// [`Builder::listener`](crate::Builder::listener).
    ///
    /// ```
    /// # use millpond::{Result, Running, listen::ProgressTracker};
    /// # fn f(running: &Running) -> Result<()> {
    /// let newest = ProgressTracker::with_limit(10);
    /// running.add_listener(newest.clone())?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Stopped`](ErrorKind::Stopped) if the context has stopped.
    pub fn add_listener(&self, listener: impl StreamingListener) -> Result<()> {
        self.process.check()?;
        self.alarm.watch();
        self.listen(listener)
    }

    /// Adds a listener that needs no empty batches.
    pub(crate) fn listen(&self, listener: impl StreamingListener) -> Result<()> {
        let name = std::any::type_name_of_val(&listener);
        self.bus.add(name, UserCode::new(Box::new(listener)))
    }

    /// Returns the number of events dropped because a listener was too slow.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// if running.lost_listener_events() > 0 {
    ///     eprintln!("a listener is too slow");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn lost_listener_events(&self) -> u64 {
        self.bus.lost()
    }

    /// Returns the compute durations of batches and the durations of checkpoints since the start, in µs, for
    /// benchmarks. At most 1,048,576 of each are kept.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// let (mut batches, _checkpoints) = running.durations_us();
    /// batches.sort();
    /// println!("median: {:?} µs", batches.get(batches.len() / 2));
    /// # Ok(())
    /// # }
    /// ```
    pub fn durations_us(&self) -> (Vec<u64>, Vec<u64>) {
        let shown = self.status.read();
        (shown.batch_us.clone(), shown.checkpoint_us.clone())
    }

    /// Returns the context's clock.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// println!("the context's time is {} ms", running.clock().now_ms());
    /// # Ok(())
    /// # }
    /// ```
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Blocks until the positions of all inputs are durable. Records produced after that cannot be missed.
    ///
    /// ```
    /// # use millpond::{Result, Running, seconds};
    /// # fn f(running: &Running) -> Result<()> {
    /// running.await_ready(seconds(30))?;
    /// println!("records produced from now on are received");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, or [`Retry`](ErrorKind::Retry) after `timeout`.
    pub fn await_ready(&self, timeout: Duration) -> Result<()> {
        self.await_progress("to be ready", timeout, |shown| shown.ready)
    }

    /// Blocks until every sink has committed the batch at `time` or a later one.
    ///
    /// ```
    /// # use millpond::{Result, Running, seconds};
    /// # fn f(running: &Running) -> Result<()> {
    /// let planned = running.progress().planned;
    /// running.await_committed(planned, seconds(30))?; // readers now see the output of all batches planned so far
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, or [`Retry`](ErrorKind::Retry) after `timeout`.
    pub fn await_committed(&self, time: BatchTime, timeout: Duration) -> Result<()> {
        self.await_progress(&format!("to commit batch {time}"), timeout, |shown| shown.progress.committed >= time)
    }

    /// Blocks until a checkpoint at `time` or later is published.
    ///
    /// ```
    /// # use millpond::{Result, Running, seconds};
    /// # fn f(running: &Running) -> Result<()> {
    /// let committed = running.progress().committed;
    /// running.await_checkpoint(committed, seconds(30))?; // a restart loads this state
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, or [`Retry`](ErrorKind::Retry) after `timeout`.
    pub fn await_checkpoint(&self, time: BatchTime, timeout: Duration) -> Result<()> {
        self.await_progress(&format!("to checkpoint batch {time}"), timeout, |shown| shown.progress.snapshot >= time)
    }

    fn await_progress(
        &self,
        what: &str,
        timeout: Duration,
        mut done: impl FnMut(&StatusSnapshot) -> bool,
    ) -> Result<()> {
        self.process.check()?;
        self.alarm.watch();
        let outcome = self.status.wait(Some(timeout), |shown| {
            if done(shown) {
                return Some(Ok(()));
            }
            let stopped = || Error::new(ErrorKind::Stopped, "the context has stopped");
            (shown.state == ContextState::Stopped).then(|| Err(shown.error().unwrap_or_else(stopped)))
        });
        self.alarm.unwatch();
        outcome
            .unwrap_or_else(|| Err(Error::new(ErrorKind::Retry, format!("waited {timeout:?} for the context {what}"))))
    }

    /// Blocks until the context has stopped.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// if let Err(error) = running.await_termination() {
    ///     eprintln!("the pipeline has stopped: {error}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, if any.
    pub fn await_termination(&self) -> Result<()> {
        self.process.check()?;
        self.status
            .wait(None, |shown| (shown.state == ContextState::Stopped).then(|| shown.error().map_or(Ok(()), Err)))
            .unwrap_or(Ok(()))
    }

    /// Like [`await_termination`](Running::await_termination), with a timeout. Returns `false` if the context is still
    /// running.
    ///
    /// ```
    /// # use millpond::{Result, Running, seconds};
    /// # fn f(running: &Running) -> Result<()> {
    /// while !running.await_termination_for(seconds(10))? {
    ///     println!("still running: {:?}", running.progress());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, if any.
    pub fn await_termination_for(&self, timeout: Duration) -> Result<bool> {
        self.process.check()?;
        let outcome = self.status.wait(Some(timeout), |shown| {
            (shown.state == ContextState::Stopped).then(|| shown.error().map_or(Ok(()), Err))
        });
        outcome.map_or(Ok(false), |outcome| outcome.map(|()| true))
    }

    /// Stops without processing pending records: waits only for running tasks, up to the graceful stop timeout. The
    /// next start recovers received records that are not committed. Calling this again is harmless. On a listener's
    /// thread it returns immediately.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// running.stop()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if an earlier error had stopped the context, or if a task does not end in time.
    pub fn stop(&self) -> Result<()> {
        self.process.check()?;
        self.status.update(|shown| shown.waits_for = "the tasks under way".into());
        self.ask_to_stop_now();
        self.await_stop_or_abandon()
    }

    /// Stops after all received records are processed and committed and a final checkpoint is written. Calling this
    /// again is harmless. On a listener's thread it returns immediately.
    ///
    /// An overloaded application commits what it can in two thirds of the timeout. It leaves the rest to the next start. The
    /// program can be changed or rescaled after such a stop too.
    ///
    /// ```
    /// # use millpond::{Result, Running};
    /// # fn f(running: &Running) -> Result<()> {
    /// running.stop_gracefully()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, if any. Returns [`Stopped`](ErrorKind::Stopped) if the stop exceeds
    /// its timeout, with the pending work in the message. Nothing is lost: the next start recovers.
    pub fn stop_gracefully(&self) -> Result<()> {
        self.process.check()?;
        self.ask_to_stop();
        self.await_stop_or_abandon()
    }

    pub(crate) fn ask_to_stop(&self) {
        self.status.update(|shown| shown.stopping = true);
        let _ = self.outbox.send(Message::StopGracefully);
    }

    pub(crate) fn ask_to_stop_now(&self) {
        self.status.update(|shown| shown.stopping = true);
        let _ = self.outbox.send(Message::StopNow);
    }

    /// Blocks until the context has stopped. After a stop request, the wait is limited, because a source may ignore the
    /// request.
    pub(crate) fn await_stop_or_abandon(&self) -> Result<()> {
        if is_listener_thread() {
            // The context waits for its listeners before it ends, so a listener must not wait for the context.
            return Ok(());
        }
        self.status.wait(None, |shown| (shown.stopping || shown.state == ContextState::Stopped).then_some(()));
        let limit = {
            let shown = self.status.read();
            if shown.state == ContextState::Initialized {
                // Still recovering, possibly waiting for a broker. There is nothing to finish, and the next start
                // recovers again.
                return Ok(());
            }
            shown.stop_limit
        };
        match self.await_termination_for(limit)? {
            true => Ok(()),
            false => {
                let shown = self.status.read();
                let waits_for = shown.waits_for.clone() + &shown.holdup();
                Err(Error::new(
                    ErrorKind::Stopped,
                    format!(
                        "stopping took longer than {limit:?}, waiting for {waits_for}. Nothing is lost: the next start recovers"
                    ),
                ))
            }
        }
    }
}
