//! Hands the output of a batch to a sink in order, and computes its digest.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_connector::sink::{Digest, Records};
use millpond_connector::time::BatchTime;

/// Where the output of one batch to one sink goes.
pub(crate) struct OutputTarget {
    order: Mutex<Order>,
    /// Takes the output of a finished task of a batch; `None` where the sink has committed the batch: only the digest is computed.
    send: Option<HandRecords>,
}

type HandRecords = Box<dyn Fn(BatchTime, Records) + Send + Sync>;

/// Outputs go to the sink in the order of the partitions: what ends early waits for those before it.
#[derive(Default)]
struct Order {
    digest: Digest,
    largest_bytes: usize,
    next: usize,
    early: BTreeMap<usize, Records>,
}

impl Order {
    fn next_in_order(&mut self) -> Option<Records> {
        self.early.remove(&self.next)
    }
}

impl OutputTarget {
    pub(crate) fn new(send: Option<HandRecords>) -> Arc<Self> {
        Arc::new(OutputTarget { order: Mutex::default(), send })
    }

    pub(super) fn is_written(&self) -> bool {
        self.send.is_some()
    }

    pub(crate) fn digest(&self) -> Digest {
        self.lock().digest
    }

    /// Returns the size of the largest output of a task, which is in memory as a whole.
    pub(crate) fn largest_bytes(&self) -> u64 {
        self.lock().largest_bytes as u64
    }

    /// The tasks of the next batch of a stretch begin.
    pub(super) fn begin(&self) {
        let mut order = self.lock();
        (order.next, order.early) = (0, BTreeMap::new());
    }

    pub(super) fn take(&self, batch: BatchTime, partition: usize, records: Records) {
        let mut order = self.lock();
        order.digest.merge(records.digest());
        order.largest_bytes = order.largest_bytes.max(records.bytes());
        order.early.insert(partition, records);
        while let Some(records) = order.next_in_order() {
            order.next += 1;
            // Under the lock, which keeps the order; it only queues.
            if let Some(send) = self.send.as_ref().filter(|_| !records.is_empty()) {
                send(batch, records);
            }
        }
    }

    /// Passes over a task without output, if it is the next one.
    pub(super) fn skip(&self, partition: usize) -> bool {
        let mut order = self.lock();
        let is_next = order.next == partition && order.early.is_empty();
        order.next += usize::from(is_next);
        is_next
    }

    /// Hands records to the sink without adding them to the digest.
    pub(super) fn pass(&self, batch: BatchTime, records: Records) {
        if let Some(send) = &self.send {
            send(batch, records);
        }
    }

    /// Adds to the digest.
    pub(super) fn count(&self, digest: Digest) {
        self.lock().digest.merge(digest);
    }

    fn lock(&self) -> MutexGuard<'_, Order> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
