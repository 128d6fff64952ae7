//! Partitions that cannot be read although the cluster answers: corrupt records on the broker, or no leader.

use std::sync::atomic::Ordering;
use std::time::Instant;

use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::fetcher::Fetcher;
use super::queues::Key;
use crate::client::after;
use crate::position::partition_name;

/// Number of discovery intervals between attempts to read a corrupt partition. Each attempt restarts the client.
const DISCOVERIES: u32 = 3;

/// Whether a code means that records are corrupt: a wrong checksum, or failed decompression.
pub(super) fn is_damage(code: Code) -> bool {
    matches!(code, Code::BadMessage | Code::BadCompression | Code::InvalidMessage)
}

impl Fetcher {
    /// Pauses reading a partition with corrupt records. The broker may later have intact ones from another replica.
    pub(super) fn rest_damaged(&mut self, key: &Key, text: &str) -> Result<()> {
        let name = partition_name(&key.0, key.1);
        let what = format!(
            "source `{}`: {name} contains corrupt records ({text}). The source keeps retrying, and reads the other \
             partitions. Restore the partition from another replica, or delete its records up to that offset",
            self.task.name
        );
        self.report(&format!("damaged {name}"), Error::new(ErrorKind::Retry, what));
        let pause = self.task.options.discovery_interval.saturating_mul(DISCOVERIES);
        self.damaged.insert(key.clone(), after(pause));
        self.tell_unreadable();
        self.unassign(key)
    }

    /// Whether reading a corrupt partition is still paused.
    pub(super) fn rests(&self, key: &Key) -> bool {
        self.damaged.get(key).is_some_and(|until| Instant::now() < *until)
    }

    /// Marks a partition as readable again after something was received from it.
    pub(super) fn is_whole_again(&mut self, key: &Key) {
        if self.damaged.remove(key).is_some() {
            self.tell_unreadable();
        }
    }

    /// Updates the metrics, and reports a change in the number of unreadable partitions.
    pub(super) fn tell_unreadable(&mut self) {
        let damaged = self.damaged.len() as u64;
        self.task.metrics.damaged_partitions.store(damaged, Ordering::Relaxed);
        let unreadable = damaged + self.leaderless.len() as u64;
        if self.told_unreadable.replace(unreadable) != Some(unreadable) {
            self.task.events.unreadable(unreadable);
        }
    }
}
