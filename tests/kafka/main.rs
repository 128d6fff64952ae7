//! Tests the Kafka source and sink against real brokers, both through their traits and in complete pipelines.

mod admin;
mod backlog;
mod batch_ranges;
mod changed_pipelines;
mod cluster_pipelines;
mod event_time;
mod hosted;
mod input;
mod java;
mod missed_batches;
mod model;
mod offsets;
mod output;
mod passwords;
mod secrets;
mod several_brokers;
mod sink_brokers;
mod sink_cursor;
mod sink_failpoints;
mod sink_fencing;
mod sink_offsets;
mod sink_records;
mod source_brokers;
mod source_changes;
mod source_content;
mod source_damaged;
mod source_in_cluster;
mod source_lost;
mod source_ranges;
mod source_records;
mod source_retention;
mod source_starts;
mod table_copy;
mod tables;
mod threads;
mod tombstones;
mod topic_settings;
mod whole_records;

/// Not a test: the program of the processes that the tests start and kill.
#[test]
#[ignore = "the program of a process that other tests start"]
fn victim() {
    millpond_fault_injection::victim::run_if_asked();
}
