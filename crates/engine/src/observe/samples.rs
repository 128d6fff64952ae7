//! Looks about once per second at what no event reports: how far the sources are behind, and the free space on the disk.

use std::collections::HashMap;
use std::sync::Arc;

use super::lag::Lag;
use super::metrics::Metrics;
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
    pub(crate) fn is_due(&mut self, now_ms: u64) -> bool {
        let is_due = now_ms >= self.next_ms;
        if is_due {
            self.next_ms = now_ms + INTERVAL_MS;
        }
        is_due
    }

    /// Returns how far the partitions of a source are behind. `planned_ms` is the time of the newest plan.
    pub(crate) fn behind(
        &mut self,
        source: &Arc<str>,
        status: &SourceStatus,
        planned_ms: u64,
        now_ms: u64,
    ) -> Vec<Behind> {
        let partitions = status.partitions.iter().map(|status| {
            let lag = self.lags.entry((source.clone(), status.partition.clone()));
            let lag = lag.or_insert_with(|| Lag::new(status.next, planned_ms));
            Behind {
                source: source.clone(),
                partition: status.partition.clone(),
                records: status.end.saturating_sub(status.next),
                age_ms: lag.age_ms(status.next, status.end, now_ms),
            }
        });
        let mut partitions: Vec<Behind> = partitions.collect();
        if status.waiting_records > 0 || status.waiting_ms > 0 {
            let (records, age_ms) = (status.waiting_records, status.waiting_ms);
            partitions.push(Behind { source: source.clone(), partition: String::new(), records, age_ms });
        }
        partitions
    }

    /// Like [`behind`](Self::behind), and sets the metrics of the source.
    pub(crate) fn source(
        &mut self,
        source: &Arc<str>,
        status: SourceStatus,
        planned_ms: u64,
        now_ms: u64,
        metrics: &Metrics,
    ) -> Vec<Behind> {
        let partitions = self.behind(source, &status, planned_ms, now_ms);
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
    pub(crate) fn files(
        &mut self,
        source: &Arc<str>,
        mut files: PassedOver,
        metrics: &Metrics,
    ) -> Option<(Arc<str>, PassedOver)> {
        let before = self.incidents.insert(source.clone(), files.incidents).unwrap_or(0);
        metrics.files(source, files.count, files.incidents.saturating_sub(before));
        files.examples.truncate(EXAMPLES);
        (files != PassedOver::default()).then(|| (source.clone(), files))
    }
}
