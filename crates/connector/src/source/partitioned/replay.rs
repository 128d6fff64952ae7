//! Reads planned ranges again, after a crash or a failed batch.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::PartitionedLog;
use super::connection::{Connect, Connection, retry};
use super::ranges::PlannedRange;
use crate::error::{Error, ErrorKind, Result};
use crate::remedy::SKIP_LOSS;
use crate::source::{DataLoss, OwnedRecord};

/// Maximum wait for the first record of a fetch.
const FETCH_WAIT: Duration = Duration::from_millis(100);
/// How long a replay waits for records that the log claims to have. A server that has just started may not have loaded
/// them yet.
const PATIENCE: Duration = Duration::from_secs(10);

/// Replays planned ranges of one source. Tasks that read at the same time have a connection each.
pub(super) struct Replayer<L> {
    connect: Connect<L>,
    on_loss: DataLoss,
    /// Number of lost records that were skipped.
    lost: Arc<AtomicU64>,
    /// Maximum wait for an unavailable server.
    limit: Duration,
    idle: Mutex<Vec<Connection<L>>>,
}

impl<L: PartitionedLog> Replayer<L> {
    pub(super) fn new(connect: Connect<L>, on_loss: DataLoss, lost: Arc<AtomicU64>, limit: Duration) -> Self {
        Replayer { connect, on_loss, lost, limit, idle: Mutex::default() }
    }

    /// Closes the connections that no task uses.
    pub(super) fn close_idle(&self) {
        let idle = std::mem::take(&mut *self.idle.lock().unwrap_or_else(PoisonError::into_inner));
        drop(idle);
    }

    /// Passes all records of a range to `each`. The number of records must be the planned one.
    pub(super) fn read(
        &self,
        partition: &str,
        range: &PlannedRange,
        mut each: impl FnMut(&OwnedRecord) -> Result<()>,
    ) -> Result<()> {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let mut connection = idle.unwrap_or_else(|| Connection::new(self.connect.clone()));
        let (mut next, mut found, mut last_record) = (range.start, 0, Instant::now());
        while next < range.end {
            let left = range.records.saturating_sub(found).max(1);
            let records = self.retry(partition, || connection.fetch(partition, next, left, FETCH_WAIT))?;
            if let Some(last) = records.last() {
                (next, last_record) = (last.offset + 1, Instant::now());
            } else if self.retry(partition, || connection.ends(partition))?.end <= next
                || last_record.elapsed() > PATIENCE
            {
                break;
            }
            for record in records.iter().take_while(|record| record.offset < range.end) {
                each(record)?;
                found += 1;
            }
        }
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(connection);
        self.check(partition, range, found)
    }

    fn retry<R>(&self, partition: &str, attempt: impl FnMut() -> Result<R>) -> Result<R> {
        retry(self.limit, |error| tracing::warn!(partition, "replay: {error}"), attempt)
    }

    fn check(&self, partition: &str, range: &PlannedRange, found: u64) -> Result<()> {
        let PlannedRange { start, end, records, .. } = *range;
        if found == records {
            return Ok(());
        }
        let what = format!(
            "partition {partition} has {found} records between offsets {start} and {end}, but a batch was planned with {records}: some \
             were deleted, or it is another log"
        );
        match self.on_loss {
            DataLoss::Stop => Err(Error::new(
                ErrorKind::Restore,
                format!("{what}. To continue without them, set {SKIP_LOSS} and accept_changed_program()"),
            )),
            DataLoss::Skip => {
                self.lost.fetch_add(records.saturating_sub(found), Ordering::Relaxed);
                tracing::warn!("{what}");
                Ok(())
            }
        }
    }
}
