//! Hands the output of a batch to a sink in order, and counts it.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_connector::error::Result;
use millpond_connector::sink::Records;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::failed;
use tempfile::TempPath;

use crate::compute::exec::Effect;
use crate::compute::rdd::Storage;
use crate::graph::run::BatchRun;

/// Larger output goes to its sink while the batch runs, so the batch cannot be undone.
const HELD_BYTES: usize = 1 << 20;

/// Where the output of one batch to one sink goes.
pub(crate) struct OutputTarget {
    order: Mutex<Order>,
    /// Takes the output of a finished task of a batch; `None` if the output is dropped.
    send: Option<HandRecords>,
    /// While it is set, it has all output of the batch.
    held: Mutex<Option<Held>>,
    /// Number of records that it has taken.
    sent: AtomicU64,
    /// A task keeps about this much of its output in memory, and the rest on disk.
    pub(crate) piece_bytes: usize,
    /// The sink has committed the batch, so records are not even encoded.
    pub(crate) is_unused: bool,
}

/// The output of a task, which is handed over if the task succeeds (hard case H9).
pub(crate) struct HandOver {
    pub(crate) batch: BatchTime,
    pub(crate) partition: usize,
    pub(crate) spilled: Vec<Spilled>,
    /// Those after the spilled ones.
    pub(crate) records: Records,
    pub(crate) target: Arc<OutputTarget>,
}

impl Effect for HandOver {
    fn keep(self: Box<Self>) -> Result<()> {
        millpond_connector::failpoints::reach("task-done");
        self.target.take(self.batch, self.partition, self.spilled, self.records)
    }

    fn undo(self: Box<Self>) {}
}

/// Records whose bytes are in a file.
pub(crate) struct Spilled {
    records: Records,
    bytes: usize,
    file: TempPath,
}

impl Spilled {
    pub(crate) fn new(mut records: Records, storage: &Storage) -> Result<Self> {
        let (bytes, path) = (records.swap_bytes(Vec::new()), storage.new_path()?);
        let file = TempPath::try_from_path(&path).map_err(|error| failed("write", &path, error))?;
        std::fs::write(&file, &bytes).map_err(|error| failed("write", &file, error))?;
        Ok(Spilled { records, bytes: bytes.len(), file })
    }

    fn read(self) -> Result<Records> {
        let Spilled { mut records, bytes, file } = self;
        let mut content = vec![0; bytes];
        let read = std::fs::File::open(&file).and_then(|mut file| file.read_exact(&mut content));
        read.map_err(|error| failed("read", &file, error))?;
        records.swap_bytes(content);
        Ok(records)
    }
}

/// Pieces of output, and their size.
type Held = (Vec<(BatchTime, Records)>, usize);
type HandRecords = Box<dyn Fn(BatchTime, Records) + Send + Sync>;

/// Outputs go to the sink in the order of the partitions: what ends early waits for those before it.
#[derive(Default)]
struct Order {
    largest_bytes: usize,
    next: usize,
    early: BTreeMap<usize, (Vec<Spilled>, Records)>,
}

impl Order {
    fn next_in_order(&mut self) -> Option<(Vec<Spilled>, Records)> {
        self.early.remove(&self.next)
    }
}

impl OutputTarget {
    pub(crate) fn new(send: Option<HandRecords>) -> Arc<Self> {
        Self::in_pieces(send, usize::MAX)
    }

    pub(crate) fn in_pieces(send: Option<HandRecords>, piece_bytes: usize) -> Arc<Self> {
        Arc::new(OutputTarget {
            order: Mutex::default(),
            held: Mutex::default(),
            sent: AtomicU64::new(0),
            send,
            piece_bytes,
            is_unused: false,
        })
    }

    pub(crate) fn unused() -> Arc<Self> {
        Arc::new(OutputTarget {
            order: Mutex::default(),
            held: Mutex::default(),
            sent: AtomicU64::new(0),
            send: None,
            piece_bytes: usize::MAX,
            is_unused: true,
        })
    }

    pub(crate) fn is_written(&self) -> bool {
        self.send.is_some()
    }

    /// Returns the number of records that were handed to the sink.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Returns the size of the largest output of a task.
    pub(crate) fn largest_bytes(&self) -> u64 {
        self.lock().largest_bytes as u64
    }

    /// The tasks of the next batch of a stretch begin.
    pub(crate) fn begin(&self) {
        let mut order = self.lock();
        (order.next, order.early) = (0, BTreeMap::new());
    }

    fn take(&self, batch: BatchTime, partition: usize, spilled: Vec<Spilled>, records: Records) -> Result<()> {
        let mut order = self.lock();
        let bytes = records.bytes() + spilled.iter().map(|piece| piece.bytes).sum::<usize>();
        order.largest_bytes = order.largest_bytes.max(bytes);
        order.early.insert(partition, (spilled, records));
        while let Some((spilled, records)) = order.next_in_order() {
            order.next += 1;
            // Under the lock, which keeps the order; it only queues.
            for piece in spilled.into_iter().map(Spilled::read).chain((!records.is_empty()).then_some(Ok(records))) {
                self.pass(batch, piece?);
            }
        }
        Ok(())
    }

    /// Passes over a task without output, if it is the next one.
    pub(crate) fn skip(&self, partition: usize) -> bool {
        let mut order = self.lock();
        let is_next = order.next == partition && order.early.is_empty();
        order.next += usize::from(is_next);
        is_next
    }

    /// Hands records to the sink, whatever tasks are open.
    pub(crate) fn pass(&self, batch: BatchTime, records: Records) {
        let Some(send) = &self.send else { return };
        self.sent.fetch_add(records.len() as u64, Ordering::Relaxed);
        let mut held = self.held();
        let Some((pieces, bytes)) = &mut *held else {
            drop(held);
            return send(batch, records);
        };
        *bytes += records.bytes();
        pieces.push((batch, records));
        if *bytes > HELD_BYTES {
            self.send_all(held.take());
        }
    }

    /// Keeps small output from the sink until [`release`](Self::release).
    pub(crate) fn hold(&self) {
        *self.held() = Some(Default::default());
    }

    /// Drops the output so far. Returns false if the sink has some.
    pub(crate) fn undo(&self) -> bool {
        *self.lock() = Order::default();
        self.sent.store(0, Ordering::Relaxed);
        self.held().as_mut().map(std::mem::take).is_some()
    }

    pub(crate) fn release(&self) {
        self.send_all(self.held().take());
    }

    fn send_all(&self, held: Option<Held>) {
        if let Some((send, (pieces, _))) = self.send.as_ref().zip(held) {
            pieces.into_iter().for_each(|(batch, records)| send(batch, records));
        }
    }

    fn held(&self) -> MutexGuard<'_, Option<Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, Order> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An output operation, run once a batch, in the order of registration.
pub(crate) trait Output: Send {
    /// Its name for messages: the sink's, or the stream's label.
    fn name(&self) -> &str;
    /// Computes the batch as far as this output needs it and hands the output over.
    fn run(&self, run: &Arc<BatchRun>, outputs: &BatchOutputs) -> Result<()>;
}

/// Where the outputs of one batch go, by sink.
pub(crate) struct BatchOutputs {
    pub(crate) targets: Vec<Arc<OutputTarget>>,
}
