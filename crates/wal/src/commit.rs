//! Group commit: appends that arrive during a sync share the next one.
//!
//! No writer thread delays an append. A thread that finds the log idle writes and syncs by itself. Otherwise it joins
//! the last cohort of the queue and sleeps. The first thread of a cohort leads it: when its turn comes, it wakes up,
//! writes, syncs and wakes the others. Submitted frames have no waiting thread, so a background thread leads for them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{Error, ErrorKind, Result};
use crate::options::LogOptions;
use crate::position::Position;
use crate::queue::{Cohort, Done, Leader, OwnedFrame, Queue, Ticket, closed, panicked};
use crate::writer::{PendingFrame, WriteFailure, Writer};

/// How long a leader waits for the threads of the last sync to append again. Less than the duration of a sync.
const GATHER: Duration = Duration::from_micros(80);

pub(crate) struct Committer {
    queue: Mutex<Queue>,
    /// Notified when a leader has finished, because there may be room in the queue.
    changed: Condvar,
    /// Notified when the background thread may be next.
    work: Condvar,
    /// Number of threads waiting in the queue, readable without its lock.
    waiting: AtomicUsize,
    /// Number of threads in the last group, including its leader. The same number is likely to append again.
    companions: AtomicUsize,
    writer: Mutex<Writer>,
    options: LogOptions,
}

impl Committer {
    pub(crate) fn new(writer: Writer, options: LogOptions) -> Self {
        Self {
            queue: Mutex::default(),
            changed: Condvar::new(),
            work: Condvar::new(),
            waiting: AtomicUsize::new(0),
            companions: AtomicUsize::new(0),
            writer: Mutex::new(writer),
            options,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the maximum size of a cohort in bytes. A single request may be larger, but always fits into a segment.
    fn cohort_limit(&self) -> u64 {
        self.options.group_bytes.min(self.options.capacity())
    }

    /// Makes frames durable, and returns the position of the first one.
    pub(crate) fn append(&self, frames: &[PendingFrame<'_>]) -> Result<Position> {
        if self.companions.load(Ordering::Relaxed) <= 1 {
            let queue = self.lock();
            if queue.leader.is_none() && queue.cohorts.is_empty() {
                queue.check_open()?;
                return self.lead_alone(queue, frames);
            }
        }
        let owned = frames.iter().map(OwnedFrame::copy_of).collect();
        let mut queue = self.lock();
        queue.check_may_wait()?;
        queue.check_open()?;
        let Ticket { latch, offset, leads } = queue.push(owned, self.cohort_limit());
        self.waiting.fetch_add(1, Ordering::Relaxed);
        if leads {
            while latch.get().is_none() {
                if queue.is_next(&latch) {
                    self.lead(queue);
                } else {
                    drop(queue);
                    thread::park();
                }
                queue = self.lock();
            }
        }
        drop(queue);
        latch.wait().clone().map(|first| first + offset)
    }

    /// Queues a frame and returns. `done` is called with its position or an error. Fails without calling `done` if the
    /// queue stays full.
    pub(crate) fn submit(&self, kind: u8, payload: Vec<u8>, done: Done) -> Result<()> {
        let frame = OwnedFrame::new(kind, payload);
        let limit = self.options.queue_bytes;
        let deadline = Instant::now() + self.options.wait_limit;
        let mut queue = self.lock();
        queue.check_open()?;
        while !queue.cohorts.is_empty() && queue.bytes + frame.bytes() > limit {
            queue.check_may_wait()?;
            let (woken, late) = self.wait_until(queue, deadline);
            queue = woken;
            queue.check_open()?;
            if late {
                let message = format!("the log's queue of {limit} bytes stayed full for {:?}", self.options.wait_limit);
                return Err(Error::new(ErrorKind::Busy, message));
            }
        }
        queue.submit(frame, done, self.cohort_limit());
        if queue.server_is_next() {
            self.work.notify_one();
        }
        Ok(())
    }

    /// Runs the background thread, which leads cohorts started by `submit`.
    pub(crate) fn serve(&self) {
        let mut queue = self.lock();
        while !queue.closed {
            queue = match queue.server_is_next() {
                true => {
                    self.lead(queue);
                    self.lock()
                }
                false => self.work.wait(queue).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }

    /// Writes the first cohort of the queue and notifies its waiters.
    fn lead(&self, mut queue: MutexGuard<'_, Queue>) {
        let leadership = Leadership::take(self, &mut queue);
        drop(queue);
        self.gather();
        // `close` may have emptied the queue.
        let Some(mut cohort) = self.lock().pop() else { return leadership.end(0) };
        self.waiting.fetch_sub(cohort.waiters, Ordering::Relaxed);
        let frames: Vec<PendingFrame<'_>> = cohort.frames.iter().map(OwnedFrame::as_pending).collect();
        let result = self.write(&frames);
        drop(frames);
        cohort.call(&result);
        // Give up the lead before waking the others. Otherwise the first one to append again finds a leader and goes
        // back to sleep.
        leadership.end(cohort.waiters);
        cohort.wake(result);
    }

    /// Writes frames directly from the calling thread's memory, when no other thread is waiting.
    fn lead_alone(&self, mut queue: MutexGuard<'_, Queue>, frames: &[PendingFrame<'_>]) -> Result<Position> {
        let leadership = Leadership::take(self, &mut queue);
        drop(queue);
        let result = self.write(frames);
        leadership.end(1);
        result
    }

    /// Briefly waits for the threads of the last sync to append again, so that they share this sync instead of every
    /// second one.
    fn gather(&self) {
        let companions = self.companions.load(Ordering::Relaxed);
        let start = Instant::now();
        while self.waiting.load(Ordering::Relaxed) < companions && start.elapsed() < GATHER {
            thread::yield_now();
        }
    }

    fn write(&self, frames: &[PendingFrame<'_>]) -> Result<Position> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.write_group(frames).map_err(|failure| match failure {
            WriteFailure::Clean(error) => error,
            WriteFailure::InDoubt(error) => {
                self.poison(error.clone());
                error
            }
        })
    }

    /// Waits for the current write, and makes the next one begin a new segment.
    pub(crate) fn end_segment(&self) {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner).end_segment();
    }

    /// Makes all queued and later appends fail.
    pub(crate) fn poison(&self, error: Error) {
        let mut queue = self.lock();
        let cause = queue.poison.get_or_insert(error).clone();
        self.fail_queue(queue, &WriteFailure::poison(&cause));
    }

    /// Rejects new appends, fails queued ones, and waits for the current write.
    pub(crate) fn close(&self) -> Result<()> {
        let mut queue = self.lock();
        queue.closed = true;
        self.work.notify_all();
        self.fail_queue(queue, &closed());
        let deadline = Instant::now() + self.options.wait_limit;
        let mut queue = self.lock();
        while queue.leader.is_some() && !queue.is_led_by_this_thread() {
            let (woken, late) = self.wait_until(queue, deadline);
            queue = woken;
            if late {
                let message = format!("a write to the log has not ended for {:?}", self.options.wait_limit);
                return Err(Error::new(ErrorKind::Busy, message));
            }
        }
        Ok(())
    }

    fn fail_queue(&self, mut queue: MutexGuard<'_, Queue>, error: &Error) {
        let cohorts: Vec<Cohort> = std::iter::from_fn(|| queue.pop()).collect();
        drop(queue);
        for mut cohort in cohorts {
            self.waiting.fetch_sub(cohort.waiters, Ordering::Relaxed);
            cohort.call(&Err(error.clone()));
            cohort.wake(Err(error.clone()));
        }
        self.changed.notify_all();
    }

    /// Waits for a change. Also returns whether the deadline had already passed before the call.
    fn wait_until<'q>(&self, queue: MutexGuard<'q, Queue>, deadline: Instant) -> (MutexGuard<'q, Queue>, bool) {
        let left = deadline.saturating_duration_since(Instant::now());
        let (queue, _) = self.changed.wait_timeout(queue, left).unwrap_or_else(PoisonError::into_inner);
        (queue, left == Duration::ZERO)
    }
}

/// Held while a thread leads. On drop, even after a panic, it releases the threads that wait for the leader.
struct Leadership<'c> {
    committer: &'c Committer,
    /// Number of threads that waited for the written group; `None` while it is being written.
    waiters: Option<usize>,
}

impl<'c> Leadership<'c> {
    fn take(committer: &'c Committer, queue: &mut Queue) -> Self {
        queue.leader = Some(thread::current().id());
        Self { committer, waiters: None }
    }

    fn end(mut self, waiters: usize) {
        self.waiters = Some(waiters);
    }
}

impl Drop for Leadership<'_> {
    fn drop(&mut self) {
        let committer = self.committer;
        if self.waiters.is_none() {
            committer.poison(panicked());
        }
        let mut queue = committer.lock();
        queue.leader = None;
        let companions = self.waiters.unwrap_or(0) + committer.waiting.load(Ordering::Relaxed);
        committer.companions.store(companions, Ordering::Relaxed);
        match queue.cohorts.front().map(|cohort| &cohort.leader) {
            Some(Leader::Waiting(thread)) => thread.unpark(),
            Some(Leader::Server) => committer.work.notify_one(),
            None => {}
        }
        drop(queue);
        committer.changed.notify_all();
    }
}
