//! Messages to the committer, and their queue. The amount of waiting output is limited, so that a slow sink slows down
//! the tasks instead of filling the memory.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crossbeam_channel::Sender;

use millpond_connector::error::Result;
use millpond_connector::sink::{Cursor, Records, SinkStart, SourcePositions};
use millpond_connector::time::BatchTime;

/// Messages to the committer, processed in order.
pub(crate) enum Order {
    /// The output of one finished task.
    Write {
        incarnation: u64,
        /// The batch to commit.
        batch: BatchTime,
        /// The batch that produced the output: `batch` itself, or an earlier one that is committed with it.
        of: BatchTime,
        sink: usize,
        records: Records,
        positions: Arc<[SourcePositions]>,
        room: Room,
    },
    /// Commit the batch to these sinks. All its output has been sent.
    Commit {
        incarnation: u64,
        batch: BatchTime,
        cursors: Vec<(usize, Cursor)>,
        positions: Arc<[SourcePositions]>,
        /// The records for other machines.
        before: Option<Feed>,
        /// The output for the sinks without transactions.
        after: Option<Feed>,
    },
    /// Commit records to one sink, outside of any batch. No batch is open.
    Append {
        sink: usize,
        records: Records,
        cursor: Cursor,
        answer: Sender<Result<()>>,
    },
    /// Write logged output during a recovery.
    WriteNow {
        batch: BatchTime,
        of: BatchTime,
        sink: usize,
        records: Records,
        positions: Arc<[SourcePositions]>,
        answer: Sender<Result<()>>,
    },
    /// Commit that output.
    CommitNow {
        batch: BatchTime,
        cursors: Vec<(usize, Cursor)>,
        positions: Arc<[SourcePositions]>,
        answer: Sender<Result<()>>,
    },
    /// Write and prepare a batch, and abort it, to see whether the sinks take it. No batch is open.
    Rehearse {
        cursors: Vec<(usize, Cursor)>,
        /// Each after its sink and its batch time.
        output: Vec<(usize, BatchTime, Records)>,
        positions: Vec<SourcePositions>,
        answer: Sender<Result<()>>,
    },
    /// Abort open batches. After a failure, all orders before this one are ignored.
    Abort {
        done: Sender<()>,
    },
    /// Read the cursors of these sinks. With `fence`, first fence off earlier processes and epochs.
    Cursors {
        fence: bool,
        starts: Vec<(usize, SinkStart)>,
        answer: Sender<Result<Vec<Option<Cursor>>>>,
    },
    /// Let all sinks complete their committed output.
    Finish {
        answer: Sender<Result<()>>,
    },
    Close {
        done: Sender<()>,
    },
}

/// Passes output that waits in the log to a function, each part with its sink and the batch that has produced it.
pub(crate) type Feed = Box<dyn FnOnce(&mut dyn FnMut(usize, BatchTime, Records) -> Result<()>) -> Result<()> + Send>;

/// Sends output to the committer. Can be cloned and used from any thread.
#[derive(Clone)]
pub(crate) struct OrderQueue {
    orders: Sender<Order>,
    /// `None` in a simulation, where tasks and committer share one thread.
    waiting: Option<Arc<Waiting>>,
}

/// The amount of output waiting for the sinks of a context.
pub(crate) struct Waiting {
    /// Maximum number of bytes. A single larger output is only accepted when nothing else is waiting.
    limit_bytes: usize,
    bytes: Mutex<usize>,
    freed: Condvar,
}

impl Waiting {
    pub(crate) fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(Waiting { limit_bytes, bytes: Mutex::default(), freed: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, usize> {
        self.bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reserved bytes for one output. Dropping it releases them, even if the output is never written.
pub(crate) struct Room {
    waiting: Option<Arc<Waiting>>,
    bytes: usize,
}

impl Drop for Room {
    fn drop(&mut self) {
        if let Some(waiting) = &self.waiting {
            *waiting.lock() -= self.bytes;
            waiting.freed.notify_all();
        }
    }
}

impl OrderQueue {
    pub(crate) fn new(orders: Sender<Order>, waiting: Option<Arc<Waiting>>) -> Self {
        OrderQueue { orders, waiting }
    }

    /// Sends output of the batch `of`, to be committed with `batch`. Blocks while too much output is waiting.
    pub(crate) fn write(
        &self,
        incarnation: u64,
        batch: BatchTime,
        of: BatchTime,
        sink: usize,
        records: Records,
        positions: Arc<[SourcePositions]>,
    ) {
        let room = self.room(records.bytes());
        // The receiver only closes when the context has stopped.
        let _ = self.orders.send(Order::Write { incarnation, batch, of, sink, records, positions, room });
    }

    fn room(&self, bytes: usize) -> Room {
        if let Some(waiting) = &self.waiting {
            let mut taken = waiting.lock();
            while *taken > 0 && *taken + bytes > waiting.limit_bytes {
                taken = waiting.freed.wait(taken).unwrap_or_else(PoisonError::into_inner);
            }
            *taken += bytes;
        }
        Room { waiting: self.waiting.clone(), bytes }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crossbeam_channel::{Receiver, unbounded};

    use super::*;
    use crate::observe::at_work::AtWork;
    use crate::protocol::settings::Settings;
    use crate::runtime::sinks::committer::{Committer, NamedSink};
    use crate::threads::actor::Runtime;
    use millpond_connector::guard::UserCode;
    use millpond_connector::sink::{Guarantee, Sink};

    /// A sink that accepts one output per signal from the test.
    struct Slow(Receiver<()>);

    impl Sink for Slow {
        fn guarantee(&self) -> Guarantee {
            Guarantee::Transactional
        }
        fn describe(&self) -> String {
            "slow".into()
        }
        fn read_cursor(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
            Ok(None)
        }
        fn fence(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
            Ok(None)
        }
        fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
            Ok(())
        }
        fn write(&mut self, _: BatchTime, _: Records) -> Result<()> {
            // An error means that the test has ended.
            let _ = self.0.recv();
            Ok(())
        }
        fn prepare(&mut self, _: &Cursor) -> Result<()> {
            Ok(())
        }
        fn commit(&mut self) -> Result<()> {
            Ok(())
        }
        fn abort(&mut self) -> Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_limit_is_one_for_the_output_of_all_batches() {
        let (let_pass, passes) = unbounded();
        let sink = NamedSink {
            name: "out".into(),
            is_transactional: true,
            sink: UserCode::new(Box::new(Slow(passes))),
            shares: false,
            begun: None,
            busy: std::time::Duration::ZERO,
            at_work: AtWork::default(),
            incidents: Default::default(),
        };
        let settings = Settings::new("test");
        let limit_bytes = settings.limits.output as usize;
        let committer = Committer::start(&Runtime::default(), vec![sink], &settings, |_| ()).expect("it starts");
        let write = |batch: u64, bytes: usize| {
            let queue = committer.queue().expect("it runs");
            let mut records = Records::new();
            records.push(None, Some(&vec![0; bytes]));
            let batch = BatchTime::from_ms(batch);
            move || queue.write(0, batch, batch, 0, records, Arc::new([]))
        };
        write(1, limit_bytes)();
        let next = write(2, 10);
        let (written, is_written) = unbounded::<()>();
        let task = std::thread::spawn(move || {
            next();
            drop(written);
        });
        let waits = is_written.recv_timeout(Duration::from_millis(50));
        let_pass.send(()).expect("the sink waits");
        task.join().expect("the second is let through");
        drop(let_pass);
        committer.close();
        assert!(waits.is_err_and(|error| error.is_timeout()), "the second did not wait for the first");
    }

    #[test]
    fn output_waits_for_room_and_a_large_one_goes_alone() {
        let (orders, committer) = crossbeam_channel::unbounded();
        let queue = OrderQueue::new(orders, Some(Waiting::new(1000)));
        let write = move |bytes: usize| {
            let mut records = Records::new();
            records.push(None, Some(&vec![0; bytes]));
            queue.write(0, BatchTime::from_ms(1), BatchTime::from_ms(1), 0, records, Arc::new([]));
        };
        // An output larger than the limit, then a small one.
        let tasks = std::thread::spawn(move || [1001, 10].into_iter().for_each(write));
        let large = committer.recv().expect("the large one is let through");
        assert!(committer.recv_timeout(Duration::from_millis(50)).is_err(), "the small one waits for it");
        drop(large);
        assert!(committer.recv().is_ok());
        tasks.join().expect("the tasks have ended");
    }
}
