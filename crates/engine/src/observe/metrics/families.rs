//! The table of all metrics. `make reference` writes docs/reference/metrics.md from it.

/// What a metric is, in the terms of Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    /// Durations in fixed buckets, from which quantiles over several instances can be calculated.
    Histogram,
    /// Number and sum of durations, for metrics with many series.
    Summary,
}

/// A metric. Each of its series has the label `application`, and its own `labels`.
#[derive(Debug)]
pub(crate) struct Family {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) labels: &'static [&'static str],
    pub(crate) help: &'static str,
}

/// Separates the values of several labels. Only the last value may contain it.
pub(super) const AND: char = ' ';

impl Family {
    /// Returns the name and the value of each own label of a series.
    pub(super) fn pairs<'v>(&self, values: &'v str) -> impl Iterator<Item = (&'static str, &'v str)> {
        self.labels.iter().copied().zip(values.splitn(self.labels.len(), AND))
    }
}

macro_rules! families {
    ($($constant:ident: $kind:ident $name:literal $($label:literal)*, $help:literal;)*) => {
        $(
            #[doc = $help]
            pub(crate) static $constant: Family =
                Family { name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help };
        )*
        /// All metrics.
        pub(crate) static ALL: &[&Family] = &[$(&$constant),*];
    };
}

families! {
    BUILD: Gauge "millpond_build_info" "version", "Always 1. The label has the version of Millpond.";
    START: Gauge "millpond_start_time_seconds", "When the application was opened.";
    BATCHES: Counter "millpond_batches_total" "outcome",
        "Completed batches: committed, or failed for good. Batches that were planned together count once.";
    RECORDS: Counter "millpond_records_total" "source", "Input records of committed batches.";
    BATCH_DURATION: Histogram "millpond_batch_duration_seconds" "phase",
        "Duration of each phase of a batch: wait, compute, commit.";
    BATCH_INTERVAL: Gauge "millpond_batch_interval_seconds", "The batch interval.";
    OPERATOR_DURATION: Summary "millpond_operator_duration_seconds" "operator",
        "Time that the functions of an operator ran per batch, summed over all threads.";
    SINK_DURATION: Summary "millpond_sink_duration_seconds" "sink",
        "Time that a sink took per batch to write and commit the output.";
    OPERATOR_RECORDS: Counter "millpond_operator_records_total" "operator", "Records that an operator received.";
    OPERATOR_RESULTS: Counter "millpond_operator_results_total" "operator", "Records that a function passed on.";
    INCIDENTS: Counter "millpond_incidents_total" "kind" "place", "Records that an operator drops by definition, and troubles outside.";
    UNMATCHED_RECORDS: Counter "millpond_unmatched_records_total" "operator",
        "Records that an inner join dropped, because they had no partner.";
    SKIPPED_RECORDS: Counter "millpond_skipped_records_total" "source", "Records that an order or dead_letters has left out.";
    LATE_RECORDS: Counter "millpond_late_records_total" "operator", "Records that came too late for their windows.";
    LATE_BY_PACING: Counter "millpond_late_by_pacing_records_total" "operator",
        "Late records that would have counted if silence had not advanced the watermark.";
    WATERMARK: Gauge "millpond_watermark_timestamp_seconds" "operator", "How far event time has come.";
    AWAITED_PARTITIONS: Gauge "millpond_watermark_waits_for_partition" "partition",
        "Number of operators whose watermark waits for this partition.";
    SINK_RECORDS: Counter "millpond_sink_records_total" "sink", "Records that a sink received.";
    TRAILING_SECONDS: Gauge "millpond_trailing_seconds" "sink", "Age of the oldest output that a trailing sink lacks.";
    TRAILING_BYTES: Gauge "millpond_trailing_bytes" "sink", "Size of the output that a trailing sink lacks.";
    WAITING_BATCHES: Gauge "millpond_waiting_batches", "Batches that are planned and not committed.";
    MISSED_BATCHES: Gauge "millpond_missed_batches", "Batches that are due and not committed. More than three are a backlog.";
    CURSORS: Gauge "millpond_cursor_timestamp_seconds" "cursor",
        "Batch time of the newest checkpoint, commit and plan.";
    CHECKPOINT_DURATION: Histogram "millpond_checkpoint_duration_seconds",
        "Duration of writing a checkpoint, in parallel with the batches.";
    CHECKPOINT_INTERVAL: Gauge "millpond_checkpoint_interval_seconds", "The checkpoint interval.";
    CHECKPOINT_BYTES: Gauge "millpond_checkpoint_bytes", "Size of the newest checkpoint.";
    UPLOADED: Gauge "millpond_uploaded_checkpoint_timestamp_seconds",
        "Batch time of the newest checkpoint that another machine of the cluster can fetch.";
    UPLOAD_DURATION: Histogram "millpond_upload_duration_seconds",
        "Duration of uploading a checkpoint, in parallel with the batches.";
    ERASED: Gauge "millpond_erased_timestamp_seconds",
        "With erase_within, the batch time before which all removed keys have left the files.";
    RECOVERIES: Counter "millpond_recoveries_total", "Recoveries inside the process.";
    TASK_RETRIES: Counter "millpond_task_retries_total", "Tasks tried again after an error.";
    SPECULATIVE_TASKS: Counter "millpond_speculative_tasks_total", "Tasks started again while a slow first attempt ran.";
    SOURCE_ERRORS: Counter "millpond_source_errors_total" "source", "Errors from which a source recovered.";
    RATE_LIMIT: Gauge "millpond_rate_limit_records_per_second" "source",
        "Rate that backpressure allows a source; +Inf without a limit.";
    LAG_RECORDS: Gauge "millpond_lag_records" "source", "Records that are available and in no batch yet.";
    LAG_SECONDS: Gauge "millpond_lag_seconds" "source", "Estimated age of the oldest record that is in no batch yet.";
    MALFORMED_RECORDS: Counter "millpond_malformed_records_total" "source", "Malformed records that were skipped.";
    LOST_RECORDS: Counter "millpond_lost_records_total" "source", "Records that were gone before they were read.";
    PASSED_OVER_FILES: Gauge "millpond_passed_over_files" "source", "Files that are not read at present.";
    FILE_INCIDENTS: Counter "millpond_file_incidents_total" "source",
        "Files with which records may have been lost or doubled.";
    UNREADABLE_PARTITIONS: Gauge "millpond_unreadable_partitions" "source", "Partitions that cannot be read at present.";
    HELD_BACK_PARTITIONS: Gauge "millpond_held_back_partitions" "source",
        "Partitions with records behind an open transaction of another producer.";
    STATE_MEMORY: Gauge "millpond_state_memory_bytes", "State in memory.";
    STATE_MEMORY_LIMIT: Gauge "millpond_state_memory_limit_bytes", "Limit of the state in memory.";
    STATE_KEYS: Gauge "millpond_state_keys" "operator", "Keys with a value.";
    STATE_RESIDENT: Gauge "millpond_state_resident_bytes" "operator", "State of an operator in memory.";
    STATE_DISK: Gauge "millpond_state_disk_bytes" "operator", "Size of an operator's state on disk.";
    CRASH_COST: Gauge "millpond_crash_cost_seconds",
        "Estimated time from the start of a new process to the next result if this one were killed now.";
    OUTAGE: Gauge "millpond_outage_seconds", "How long a sink, a store or space on a disk has been away; 0 if none is.";
    CLOCK_LEAD: Gauge "millpond_clock_lead_seconds", "How far batch time is ahead of the real time.";
    OPEN_CALLS: Gauge "millpond_open_calls" "operator", "Calls that are due and have no result yet.";
    FAILED_ATTEMPTS: Counter "millpond_failed_call_attempts_total" "operator", "Attempts of calls that have failed or timed out.";
    OLDEST_CALL: Gauge "millpond_oldest_call_seconds", "Time since this process first tried the oldest call that has no result.";
    DISK_FREE: Gauge "millpond_disk_free_bytes", "Free space on the disk of the application's directory.";
}
