//! Looks about once per second at what no event reports: how far the sources are behind, and the free space on the disk.

use std::collections::HashMap;
use std::sync::Arc;

use super::driver::Driver;
use super::lag::Lag;
use crate::metrics::Metrics;
use millpond_connector::source::{PassedOver, SourceStatus};

const INTERVAL_MS: u64 = 1000;
/// Maximum number of files that are named for each source.
const EXAMPLES: usize = 20;

/// Records of a partition that are in no batch yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Behind {
    pub(crate) source: Arc<str>,
    pub(crate) partition: String,
    pub(crate) records: u64,
    /// Estimated age of the oldest one.
    pub(crate) age_ms: u64,
}

/// What earlier samples have found.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    next_ms: u64,
    lags: HashMap<(Arc<str>, String), Lag>,
    /// Lost records of each source.
    lost: HashMap<Arc<str>, u64>,
    /// Incidents with files of each source.
    incidents: HashMap<Arc<str>, u64>,
}

impl Samples {
    /// Returns whether a sample is due, and if so, when the next one is.
    fn is_due(&mut self, now_ms: u64) -> bool {
        let is_due = now_ms >= self.next_ms;
        if is_due {
            self.next_ms = now_ms + INTERVAL_MS;
        }
        is_due
    }

    /// Returns how far the partitions of a source are behind. `planned_ms` is the time of the newest plan.
    fn source(
        &mut self,
        source: &Arc<str>,
        status: SourceStatus,
        planned_ms: u64,
        now_ms: u64,
        metrics: &Metrics,
    ) -> Vec<Behind> {
        let partitions = status.partitions.into_iter().map(|status| {
            let lag = self.lags.entry((source.clone(), status.partition.clone()));
            let lag = lag.or_insert_with(|| Lag::new(status.next, planned_ms));
            Behind {
                source: source.clone(),
                partition: status.partition,
                records: status.end.saturating_sub(status.next),
                age_ms: lag.age_ms(status.next, status.end, now_ms),
            }
        });
        let mut partitions: Vec<Behind> = partitions.collect();
        if status.waiting_records > 0 || status.waiting_ms > 0 {
            let (records, age_ms) = (status.waiting_records, status.waiting_ms);
            partitions.push(Behind { source: source.clone(), partition: String::new(), records, age_ms });
        }
        let lost = self.lost.insert(source.clone(), status.lost_records).unwrap_or(0);
        metrics.input(
            source,
            partitions.iter().map(|behind| behind.records).sum(),
            partitions.iter().map(|behind| behind.age_ms).max().unwrap_or(0),
            status.lost_records.saturating_sub(lost),
            status.held_back_partitions,
        );
        partitions
    }

    /// Counts the files that a source passes over. Returns them if there is something to show.
    fn files(&mut self, source: &Arc<str>, mut files: PassedOver, metrics: &Metrics) -> Option<(Arc<str>, PassedOver)> {
        let before = self.incidents.insert(source.clone(), files.incidents).unwrap_or(0);
        metrics.files(source, files.count, files.incidents.saturating_sub(before));
        files.examples.truncate(EXAMPLES);
        (files != PassedOver::default()).then(|| (source.clone(), files))
    }
}

impl Driver {
    /// Applies new limits if other contexts of the process have been opened or closed.
    fn share_memory(&mut self) {
        let limits = self.memory.parts();
        if std::mem::replace(&mut self.settings.limits, limits) != limits {
            self.inputs.set_limit(limits.input);
            self.state.set_limit(limits.state);
        }
    }

    /// Takes a sample if one is due.
    pub(super) fn sample(&mut self) {
        let now_ms = self.clock.now_ms();
        if !self.samples.is_due(now_ms) {
            return;
        }
        self.share_memory();
        let (metrics, planned_ms) = (self.reporting.observer.metrics(), self.machine.planned.as_ms());
        let sources = self.inputs.sources.iter();
        let behind: Vec<Behind> = sources
            .flat_map(|source| self.samples.source(source.name(), source.status(), planned_ms, now_ms, metrics))
            .collect();
        let sources = self.inputs.sources.iter();
        let files =
            sources.filter_map(|source| self.samples.files(source.name(), source.passed_over()?, metrics)).collect();
        self.reporting.status.update(|shown| (shown.behind, shown.passed_over) = (behind, files));
        // A simulation's directory is not on this disk.
        if self.clock.runtime.has_threads()
            && let Ok(disk) = rustix::fs::statvfs(self.state.directory.path())
        {
            metrics.disk_free(disk.f_bavail * disk.f_frsize);
        }
    }
}
