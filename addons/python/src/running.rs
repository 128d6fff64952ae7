//! A started application, alone or in a cluster.

use std::time::Duration;

use crate::futures::Commit;
use millpond::extend::RunningSupervision;
use millpond::{BatchTime, Error};
use pyo3::prelude::*;

use crate::function::detached;
use crate::gil::DroppedDetached;
use crate::state::State;

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Running {
    pub(crate) handle: DroppedDetached<millpond::Running>,
    pub(crate) is_cluster: bool,
}

impl Running {
    pub(crate) fn new(running: millpond::Running, is_cluster: bool) -> Self {
        Running { handle: DroppedDetached::new(running), is_cluster }
    }
}

#[pymethods]
impl Running {
    fn await_termination(&self, py: Python<'_>) -> PyResult<()> {
        detached(py, || self.handle.await_termination())
    }

    fn stop(&self, py: Python<'_>, gracefully: bool) -> PyResult<()> {
        detached(py, || if gracefully { self.handle.stop_gracefully() } else { self.handle.stop() })
    }

    fn has_stopped(&self, py: Python<'_>) -> bool {
        py.detach(|| self.handle.context_state() == millpond::ContextState::Stopped)
    }

    fn give_signs_of_life(&self) {
        self.handle.give_signs_of_life()
    }

    fn notify_systemd(&self, py: Python<'_>, message: &str) {
        py.detach(|| millpond::extend::notify_systemd(message));
    }

    fn await_ready(&self, py: Python<'_>, timeout_ms: u64) -> PyResult<()> {
        detached(py, || self.handle.await_ready(Duration::from_millis(timeout_ms)))
    }

    fn unpark(&self, py: Python<'_>, task: u32) -> PyResult<()> {
        detached(py, || {
            if !self.is_cluster {
                return Err(Error::configuration(
                    "only the tasks of a cluster are parked, and this application has none",
                ));
            }
            let count = self.handle.status().tasks.len();
            if task as usize >= count {
                return Err(Error::configuration(format!(
                    "there is no task {task}: the application has {count}, from 0"
                )));
            }
            self.handle.unpark(task);
            Ok(())
        })
    }

    fn await_committed(&self, py: Python<'_>, time_ms: u64, timeout_ms: u64) -> PyResult<()> {
        detached(py, || self.handle.await_committed(BatchTime::from_ms(time_ms), Duration::from_millis(timeout_ms)))
    }

    /// Without a time, waits for the batch of the pushes so far.
    fn commit(&self, py: Python<'_>, time_ms: Option<u64>, timeout_ms: u64) -> PyResult<Commit> {
        detached(py, || {
            let timeout = Duration::from_millis(timeout_ms);
            let pending = match time_ms {
                Some(time_ms) => self.handle.committed(BatchTime::from_ms(time_ms), timeout),
                None => self.handle.processed(timeout),
            };
            Ok(Commit(pending.into()))
        })
    }

    /// Returns the fields of `millpond.Progress` for each context.
    fn progress(&self, py: Python<'_>) -> Vec<[u64; 8]> {
        let fields = |of: millpond::Progress| {
            let [snapshot, committed, planned] = [of.snapshot, of.committed, of.planned].map(BatchTime::as_ms);
            [snapshot, committed, planned, of.records, of.batches, of.recoveries, of.state_bytes, of.crash_cost_ms]
        };
        py.detach(|| self.handle.tasks().values().map(millpond::Running::progress).map(fields).collect())
    }

    /// Returns the fields of `millpond.Batch` for the completed batches after a time, as far as they are still known.
    fn batches_after(&self, py: Python<'_>, time_ms: u64) -> PyResult<Vec<[u64; 3]>> {
        detached(py, || {
            let batches = self.handle.batches().completed().into_iter();
            let new = batches.filter(|batch| batch.time.as_ms() > time_ms && batch.failure.is_none());
            Ok(new.map(|batch| [batch.time.as_ms(), batch.records(), batch.total_delay_ms().unwrap_or(0)]).collect())
        })
    }

    fn tasks(&self, py: Python<'_>) -> Vec<u32> {
        py.detach(|| self.handle.tasks().into_keys().collect())
    }

    fn status(&self, py: Python<'_>) -> Option<String> {
        py.detach(|| serde_json::to_string(&self.is_cluster.then(|| self.handle.status())?).ok())
    }

    fn prometheus(&self, py: Python<'_>) -> String {
        py.detach(|| self.handle.prometheus())
    }

    fn state(&self, py: Python<'_>, name: &str, key_type: &str, is_count: bool) -> PyResult<State> {
        detached(py, || State::of(&self.handle, name, key_type, is_count))
    }
}
