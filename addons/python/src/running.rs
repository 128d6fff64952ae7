//! A started application, alone or in a cluster.

use std::time::Duration;

use crate::futures::Commit;
use millpond::{BatchTime, Error, Result, RunningCluster};
use pyo3::prelude::*;

use crate::function::detached;
use crate::gil::DroppedDetached;
use crate::state::State;

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Running(DroppedDetached<Kind>);

pub(crate) enum Kind {
    One(millpond::Running),
    Cluster(RunningCluster),
}

impl Running {
    pub(crate) fn of_one(running: millpond::Running) -> Self {
        Running(DroppedDetached::new(Kind::One(running)))
    }

    pub(crate) fn of_cluster(running: RunningCluster) -> Self {
        Running(DroppedDetached::new(Kind::Cluster(running)))
    }

    /// Returns the context, or the tasks of this process.
    fn contexts(&self) -> Vec<millpond::Running> {
        match &*self.0 {
            Kind::One(running) => vec![running.clone()],
            Kind::Cluster(cluster) => cluster.tasks().into_values().collect(),
        }
    }

    #[cfg(feature = "sql")]
    pub(crate) fn kind(&self) -> &Kind {
        &self.0
    }

    pub(crate) fn one(&self) -> Result<&millpond::Running> {
        match &*self.0 {
            Kind::One(running) => Ok(running),
            Kind::Cluster(_) => {
                Err(Error::configuration("in a cluster each task has batches of its own: see the console"))
            }
        }
    }
}

#[pymethods]
impl Running {
    fn await_termination(&self, py: Python<'_>) -> PyResult<()> {
        detached(py, || match &*self.0 {
            Kind::One(running) => running.await_termination(),
            Kind::Cluster(cluster) => cluster.await_termination(),
        })
    }

    fn stop(&self, py: Python<'_>, gracefully: bool) -> PyResult<()> {
        detached(py, || match (&*self.0, gracefully) {
            (Kind::One(running), true) => running.stop_gracefully(),
            (Kind::One(running), false) => running.stop(),
            (Kind::Cluster(cluster), true) => cluster.stop_gracefully(),
            (Kind::Cluster(cluster), false) => cluster.stop(),
        })
    }

    fn give_signs_of_life(&self) {
        match &*self.0 {
            Kind::One(running) => running.give_signs_of_life(),
            Kind::Cluster(cluster) => cluster.give_signs_of_life(),
        }
    }

    fn notify_systemd(&self, py: Python<'_>, message: &str) {
        py.detach(|| millpond_engine::notify_systemd(message));
    }

    fn await_ready(&self, py: Python<'_>, timeout_ms: u64) -> PyResult<()> {
        detached(py, || match &*self.0 {
            Kind::One(running) => running.await_ready(Duration::from_millis(timeout_ms)),
            Kind::Cluster(cluster) => cluster.await_ready(Duration::from_millis(timeout_ms)),
        })
    }

    fn unpark(&self, py: Python<'_>, task: u32) -> PyResult<()> {
        detached(py, || {
            let Kind::Cluster(cluster) = &*self.0 else {
                return Err(Error::configuration(
                    "only the tasks of a cluster are parked, and this application has none",
                ));
            };
            let count = cluster.status().tasks.len();
            if task as usize >= count {
                return Err(Error::configuration(format!(
                    "there is no task {task}: the application has {count}, from 0"
                )));
            }
            cluster.unpark(task);
            Ok(())
        })
    }

    fn await_committed(&self, py: Python<'_>, time_ms: u64, timeout_ms: u64) -> PyResult<()> {
        detached(py, || self.one()?.await_committed(BatchTime::from_ms(time_ms), Duration::from_millis(timeout_ms)))
    }

    /// Without a time, waits for the batch of the pushes so far.
    fn commit(&self, py: Python<'_>, time_ms: Option<u64>, timeout_ms: u64) -> PyResult<Commit> {
        detached(py, || {
            let timeout = Duration::from_millis(timeout_ms);
            let pending = match time_ms {
                Some(time_ms) => self.one()?.committed(BatchTime::from_ms(time_ms), timeout),
                None => match &*self.0 {
                    Kind::One(running) => running.processed(timeout),
                    Kind::Cluster(cluster) => cluster.processed(timeout),
                },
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
        py.detach(|| self.contexts().iter().map(millpond::Running::progress).map(fields).collect())
    }

    /// Returns the fields of `millpond.Batch` for the completed batches after a time, as far as they are still known.
    fn batches_after(&self, py: Python<'_>, time_ms: u64) -> PyResult<Vec<[u64; 3]>> {
        detached(py, || {
            let batches = self.one()?.batches().completed().into_iter();
            let new = batches.filter(|batch| batch.time.as_ms() > time_ms && batch.failure.is_none());
            Ok(new.map(|batch| [batch.time.as_ms(), batch.records(), batch.total_delay_ms().unwrap_or(0)]).collect())
        })
    }

    fn tasks(&self, py: Python<'_>) -> Vec<u32> {
        py.detach(|| match &*self.0 {
            Kind::One(_) => vec![0],
            Kind::Cluster(cluster) => cluster.tasks().into_keys().collect(),
        })
    }

    fn status(&self, py: Python<'_>) -> Option<String> {
        py.detach(|| match &*self.0 {
            Kind::One(_) => None,
            Kind::Cluster(cluster) => serde_json::to_string(&cluster.status()).ok(),
        })
    }

    fn prometheus(&self, py: Python<'_>) -> String {
        py.detach(|| match &*self.0 {
            Kind::One(running) => running.prometheus(),
            Kind::Cluster(cluster) => cluster.prometheus(),
        })
    }

    fn state(&self, py: Python<'_>, name: &str, key_type: &str, is_count: bool) -> PyResult<State> {
        detached(py, || State::of(&self.0, name, key_type, is_count))
    }
}
