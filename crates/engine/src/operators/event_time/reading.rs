//! What a batch says about an input of an operator over event time.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};

use millpond_connector::controls;
use serde::{Deserialize, Serialize};

use super::neighbours::Times;
use super::time_unit::TimeUnit;
use crate::graph::source::InputPart;
use crate::graph::source::Surveyed;

/// How far an input has come. The default, for one that has never reported, holds the watermark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) watermark_ms: Option<u64>,
    pub(super) is_idle: bool,
    /// The time of the batch in which the sources were read.
    pub(super) as_of_ms: u64,
}

/// What a batch says about the input of a source.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    parts: Vec<InputPart>,
    times: Mutex<Vec<Times>>,
    /// `None`: nobody knows what the input had at the time of this batch.
    pub(super) interval_ms: Option<u64>,
    pub(super) surveyed: Surveyed,
    by_name: OnceLock<BTreeMap<String, Part>>,
    /// Instead of parts: the newest report of each writer in this batch.
    reports: Mutex<BTreeMap<usize, Report>>,
}

/// The sum of all parts with the same name.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// The input had further records when the batch was planned.
    pub(super) has_more: bool,
    pub(super) times: Times,
}

impl Part {
    /// Records that do not count, such as those from the future, must not hold the others back for ever.
    pub(super) fn is_silent(&self) -> bool {
        self.times.newest_ms.is_none() && (!self.has_more || controls::broken("break-idle-by-clock"))
    }
}

impl Reading {
    pub(crate) fn new(parts: Vec<InputPart>, interval_ms: Option<u64>, surveyed: Surveyed) -> Self {
        let times = Mutex::new(vec![Times::default(); parts.len()]);
        Reading { parts, times, interval_ms, surveyed, ..Reading::default() }
    }

    /// Returns whether the batch says nothing about the source.
    pub(super) fn is_unknown(&self) -> bool {
        self.interval_ms.is_none()
    }

    /// Returns whether the source has no partition in this batch.
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Notes the newest report of a writer.
    pub(super) fn report(&self, writer: usize, report: Report) {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner).insert(writer, report);
    }

    /// Replaces the reports of those of the `writers` that have a new one.
    pub(super) fn update(&self, reports: &mut Vec<Report>, writers: usize) {
        reports.resize(writers, Report::default());
        for (writer, report) in self.reports.lock().unwrap_or_else(PoisonError::into_inner).range(..writers) {
            reports[*writer] = *report;
        }
    }

    /// Notes the times in a partition. Another attempt of the task finds the same.
    pub(super) fn note(&self, part: usize, times: Times) {
        if let Some(noted) = self.times.lock().unwrap_or_else(PoisonError::into_inner).get_mut(part) {
            *noted = times;
        }
    }

    /// Returns what the times in the batch look like.
    pub(super) fn unit(&self) -> TimeUnit {
        let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        times.iter().map(|times| times.unit).max().unwrap_or_default()
    }

    /// Returns the oldest time in the batch, and the partition that has it.
    pub(super) fn oldest(&self) -> Option<(u64, &str)> {
        let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        let parts = self.parts.iter().zip(times.iter());
        parts.filter_map(|(part, times)| Some((times.oldest_ms?, &*part.name))).min()
    }

    /// Returns the parts by name, once all have noted their newest times.
    pub(super) fn by_name(&self) -> &BTreeMap<String, Part> {
        self.by_name.get_or_init(|| {
            let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
            let mut by_name: BTreeMap<String, Part> = BTreeMap::new();
            for (InputPart { name, is_caught_up }, times) in self.parts.iter().zip(times.iter()) {
                // Sources without partitions divide their input anew in each batch.
                let part = by_name.entry(name.clone()).or_default();
                part.has_more |= !is_caught_up;
                part.times.append(times);
            }
            if by_name.is_empty() {
                by_name.insert(String::new(), Part::default());
            }
            by_name
        })
    }
}
