//! A handle to a running context: its progress, waiting and stopping.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Sender;

use super::live_state::{Links, TaskState};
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

/// The handle of one context: of an application without a cluster, or of a task.
#[derive(Clone)]
pub(crate) struct RunningContext {
    pub(crate) application: Arc<str>,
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

impl std::fmt::Debug for RunningContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Running({:?})", self.status.read().progress)
    }
}

impl RunningContext {
    pub(crate) fn context_state(&self) -> ContextState {
        self.status.read().state
    }

    pub(crate) fn state<K: Key, V: Value>(&self, name: &str) -> Result<TaskState<K, V>> {
        TaskState::find(name, self.live.clone())
    }

    pub(crate) fn graph(&self) -> &[PartInfo] {
        &self.graph
    }

    pub(crate) fn prometheus(&self) -> String {
        self.metrics.prometheus()
    }

    pub(crate) fn progress(&self) -> Progress {
        if self.process.is_this() {
            self.alarm.ask();
        }
        self.status.read().progress
    }

    pub(crate) fn batches(&self) -> &ProgressTracker {
        if self.process.is_this() {
            self.alarm.watch();
        }
        self.bus.progress()
    }

    pub(crate) fn accumulators(&self) -> BTreeMap<String, i64> {
        let value = |accumulator: &Accumulator| (accumulator.name().to_string(), accumulator.value());
        self.accumulators.iter().map(value).collect()
    }

    pub(crate) fn add_listener(&self, listener: impl StreamingListener) -> Result<()> {
        self.process.check()?;
        self.alarm.watch();
        self.listen(listener)
    }

    /// Adds a listener that needs no empty batches.
    pub(crate) fn listen(&self, listener: impl StreamingListener) -> Result<()> {
        let name = std::any::type_name_of_val(&listener);
        self.bus.add(name, UserCode::new(Box::new(listener)))
    }

    pub(crate) fn lost_listener_events(&self) -> u64 {
        self.bus.lost()
    }

    pub(crate) fn durations_us(&self) -> (Vec<u64>, Vec<u64>) {
        let shown = self.status.read();
        (shown.batch_us.clone(), shown.checkpoint_us.clone())
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    pub(crate) fn await_ready(&self, timeout: Duration) -> Result<()> {
        self.await_progress("to be ready", timeout, |shown| shown.ready)
    }

    pub(crate) fn await_committed(&self, time: BatchTime, timeout: Duration) -> Result<()> {
        self.await_progress(&format!("to commit batch {time}"), timeout, |shown| shown.progress.committed >= time)?;
        self.show_no_older_than(time);
        Ok(())
    }

    /// Served state follows a commit on another thread. Whoever has waited for a batch must not read the one before.
    pub(crate) fn show_no_older_than(&self, committed: BatchTime) {
        self.live.readable.iter().for_each(|state| state.show_no_older_than(committed));
    }

    pub(crate) fn await_checkpoint(&self, time: BatchTime, timeout: Duration) -> Result<()> {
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

    pub(crate) fn await_termination(&self) -> Result<()> {
        self.process.check()?;
        self.status
            .wait(None, |shown| (shown.state == ContextState::Stopped).then(|| shown.error().map_or(Ok(()), Err)))
            .unwrap_or(Ok(()))
    }

    pub(crate) fn await_termination_for(&self, timeout: Duration) -> Result<bool> {
        self.process.check()?;
        let outcome = self.status.wait(Some(timeout), |shown| {
            (shown.state == ContextState::Stopped).then(|| shown.error().map_or(Ok(()), Err))
        });
        outcome.map_or(Ok(false), |outcome| outcome.map(|()| true))
    }

    pub(crate) fn stop(&self) -> Result<()> {
        self.process.check()?;
        self.status.update(|shown| shown.waits_for = "the tasks under way".into());
        self.ask_to_stop_now();
        self.await_stop_or_abandon()
    }

    pub(crate) fn stop_gracefully(&self) -> Result<()> {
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
