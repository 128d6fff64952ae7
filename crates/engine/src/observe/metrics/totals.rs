//! The counters that the console shows.

use super::Metrics;
use super::families::*;

impl Metrics {
    /// Returns how many records a source has read, or an operator or a sink has received. Not every operator counts them.
    pub(crate) fn records(&self, step: &str) -> (Option<u64>, Option<u64>) {
        let of_operator = || self.count(&OPERATOR_RECORDS, step).filter(|records| *records > 0);
        let read = self.count(&RECORDS, step);
        (read, self.count(&SINK_RECORDS, step).or_else(of_operator).filter(|_| read.is_none()))
    }

    pub(crate) fn results(&self, function: &str) -> Option<u64> {
        self.count(&OPERATOR_RESULTS, function)
    }

    pub(crate) fn late_records(&self, operator: &str) -> u64 {
        self.count(&LATE_RECORDS, operator).unwrap_or_default()
    }

    /// Returns the sources that have left out records, each with a reason and their number.
    pub(crate) fn left_out(&self) -> Vec<(String, &'static str, u64)> {
        let reasons = [
            (&MALFORMED_RECORDS, "malformed"),
            (&SKIPPED_RECORDS, "failed"),
            (&LOST_RECORDS, "gone before it was read"),
        ];
        let of_family = |(family, reason)| {
            let counted =
                move |source: std::sync::Arc<str>| Some((source.to_string(), reason, self.count(family, &source)?));
            self.labels(family).into_iter().filter_map(counted)
        };
        reasons.into_iter().flat_map(of_family).filter(|(.., records)| *records > 0).collect()
    }
}
