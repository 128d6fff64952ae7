//! A thread pool that runs numbered tasks.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::thread::{JoinHandle, ThreadId};
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, unbounded};

use super::waits::Waits;
use millpond_connector::Process;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;

thread_local! {
    /// Whether this thread runs a pool's task. It must not wait for other tasks.
    static IN_TASK: Cell<bool> = const { Cell::new(false) };
    /// Whether this pool thread has been replaced.
    static LEAVES: Cell<bool> = const { Cell::new(false) };
}

/// Makes this replaced thread exit after its current task.
pub(crate) fn leave_pool() {
    LEAVES.set(true);
}

/// Runs a function on a thread outside the pool as if it were one of the pool's tasks.
pub(crate) fn as_task<R>(work: impl FnOnce() -> R) -> R {
    struct Ends;
    impl Drop for Ends {
        fn drop(&mut self) {
            IN_TASK.set(false);
        }
    }
    IN_TASK.set(true);
    let _ends = Ends;
    work()
}

/// The threads of one context. Dropping the pool waits for running tasks, except on replaced threads.
pub(crate) struct Pool {
    jobs: Option<Sender<Arc<Job>>>,
    queue: Receiver<Arc<Job>>,
    name: String,
    threads: Mutex<Vec<JoinHandle<()>>>,
    count: usize,
    /// The process in which the threads were started.
    started: OnceLock<Process>,
    /// Several contexts use the pool, so it measures their waits.
    is_shared: bool,
}

/// Tasks `0..count` of one call. Threads take the next number until none is left.
struct Job {
    /// Removed when the call returns, so that no thread keeps captured data alive, in particular keyed state.
    run: RwLock<Option<RunTask>>,
    count: usize,
    next: AtomicUsize,
    /// When the first task began.
    began: OnceLock<Instant>,
    /// `None` if they are not measured.
    waits: Option<Mutex<Waits>>,
    finished: Mutex<usize>,
    all_finished: Condvar,
    /// The first panic in a task.
    panic: Mutex<Option<Error>>,
}

type RunTask = Box<dyn Fn(usize) + Send + Sync>;

impl Pool {
    pub(crate) fn new(threads: usize, name: &str) -> Result<Self> {
        let pool = Pool::idle(threads, name);
        // With a single thread, tasks run on the caller's thread, which waits for them anyway.
        if threads > 1 {
            pool.start()?;
        }
        Ok(pool)
    }

    /// Like [`new`](Pool::new), for the tasks of a cluster.
    pub(crate) fn shared(threads: usize, name: &str) -> Result<Self> {
        let mut pool = Pool::new(threads, name)?;
        pool.is_shared = true;
        Ok(pool)
    }

    /// Like [`new`](Pool::new), but starts the threads with the first tasks.
    pub(crate) fn idle(threads: usize, name: &str) -> Self {
        let (jobs, queue) = unbounded::<Arc<Job>>();
        let (threads, count) = (Mutex::default(), threads);
        Pool {
            jobs: Some(jobs),
            queue,
            name: name.to_owned(),
            threads,
            count,
            started: OnceLock::new(),
            is_shared: false,
        }
    }

    fn start(&self) -> Result<()> {
        if let Some(process) = self.started.get() {
            return process.check();
        }
        let mut threads = self.lock();
        // Another caller may have started the threads.
        while self.started.get().is_none() && threads.len() < self.count {
            let thread = self.spawn(&format!("{}-task-{}", self.name, threads.len())).map_err(|error| {
                Error::new(ErrorKind::Retry, format!("cannot start {} threads for tasks", self.count))
                    .with_source(error)
            })?;
            threads.push(thread);
        }
        self.started.get_or_init(Process::this);
        Ok(())
    }

    fn spawn(&self, name: &str) -> std::io::Result<JoinHandle<()>> {
        let queue = self.queue.clone();
        let work = move || {
            IN_TASK.set(true);
            while !LEAVES.get()
                && let Ok(job) = queue.recv()
            {
                job.work();
            }
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(work)
    }

    pub(crate) fn threads(&self) -> usize {
        self.count
    }

    /// Replaces a thread whose task no longer counts and may never end.
    pub(crate) fn replace(&self, thread: ThreadId) {
        self.lock().retain(|handle| handle.thread().id() != thread);
        match self.spawn(&format!("{}-task-again", self.name)) {
            Ok(thread) => self.lock().push(thread),
            Err(error) => tracing::warn!(%error, "no thread in place of one that hangs: the tasks have one less"),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `run(0)` to `run(count - 1)` on the pool without waiting for them.
    ///
    /// # Errors
    /// Fails like [`for_each`](Pool::for_each).
    pub(crate) fn submit(&self, count: usize, run: impl Fn(usize) + Send + Sync + 'static) -> Result<()> {
        refuse_in_task()?;
        self.start()?;
        self.send(&Job::new(count, run, false));
        Ok(())
    }

    fn send(&self, job: &Arc<Job>) {
        if let Some(jobs) = &self.jobs {
            for _ in 0..self.count.min(job.count) {
                // Cannot fail: the pool holds a receiver.
                let _ = jobs.send(job.clone());
            }
        }
    }

    /// Runs `run(0)` to `run(count - 1)` and waits for all of them. Returns their waits, if the pool is shared.
    ///
    /// # Errors
    /// Fails if `run` panics, after all others have ended, or if called from a task, which might then wait for its own
    /// thread forever.
    pub(crate) fn for_each(&self, count: usize, run: impl Fn(usize) + Send + Sync + 'static) -> Result<Waits> {
        if count == 0 {
            return Ok(Waits::default());
        }
        refuse_in_task()?;
        let job = Job::new(count, run, self.is_shared);
        if count == 1 || self.count == 1 {
            // Not worth waking other threads.
            as_task(|| job.work());
            return job.outcome().map(|()| job.waits(None));
        }
        self.start()?;
        let sent = Instant::now();
        self.send(&job);
        let finished = job.finished.lock().unwrap_or_else(PoisonError::into_inner);
        drop(job.all_finished.wait_while(finished, |finished| *finished < count));
        // Waits for threads that are about to find that no task is left.
        let run = job.run.write().unwrap_or_else(PoisonError::into_inner).take();
        drop(run);
        job.outcome().map(|()| job.waits(Some(sent)))
    }
}

/// Fails on a task's thread, because a task might wait for its own thread forever.
pub(super) fn refuse_in_task() -> Result<()> {
    if !IN_TASK.get() {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Program,
        "an Rdd cannot be computed inside of a function that is computed with another: collect it before, and use what came out",
    ))
}

impl Job {
    fn new(count: usize, run: impl Fn(usize) + Send + Sync + 'static, is_measured: bool) -> Arc<Self> {
        Arc::new(Job {
            run: RwLock::new(Some(Box::new(run))),
            count,
            next: AtomicUsize::new(0),
            began: OnceLock::new(),
            waits: is_measured.then(Mutex::default),
            finished: Mutex::new(0),
            all_finished: Condvar::new(),
            panic: Mutex::new(None),
        })
    }

    fn outcome(&self) -> Result<()> {
        self.panic.lock().unwrap_or_else(PoisonError::into_inner).take().map_or(Ok(()), Err)
    }

    /// `sent` is when the job was passed to other threads.
    fn waits(&self, sent: Option<Instant>) -> Waits {
        let Some(waits) = &self.waits else { return Waits::default() };
        let mut waits = *waits.lock().unwrap_or_else(PoisonError::into_inner);
        waits.queued = self.began.get().zip(sent).map(|(began, sent)| *began - sent).unwrap_or_default();
        waits
    }

    fn work(&self) {
        let run = self.run.read().unwrap_or_else(PoisonError::into_inner);
        let Some(run) = &*run else { return };
        self.began.get_or_init(Instant::now);
        let Some(waits) = &self.waits else { return self.take_tasks(run) };
        let more = Waits::during(|| self.take_tasks(run));
        *waits.lock().unwrap_or_else(PoisonError::into_inner) += more;
    }

    fn take_tasks(&self, run: &RunTask) {
        while !LEAVES.get() {
            let index = self.next.fetch_add(1, Ordering::Relaxed);
            if index >= self.count {
                return;
            }
            // If the thread exited here, the caller would wait forever.
            if let Err(text) = guard::caught(|| run(index)) {
                let error = Error::new(ErrorKind::Restart, format!("a task could not be ended: {text}"));
                self.panic.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
            }
            let mut finished = self.finished.lock().unwrap_or_else(PoisonError::into_inner);
            *finished += 1;
            if *finished == self.count {
                self.all_finished.notify_all();
            }
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.jobs = None;
        let this = std::thread::current().id();
        for thread in std::mem::take(&mut *self.lock()) {
            // A replaced thread may hold the last reference to the pool.
            if thread.thread().id() != this {
                let _ = thread.join();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_call_holds_is_let_go_when_it_returns() {
        let pool = Pool::new(3, "test").expect("threads");
        for _ in 0..2000 {
            let held = Arc::new(());
            let inside = held.clone();
            pool.for_each(4, move |_| drop(inside.clone())).expect("not in a task");
            assert_eq!(Arc::strong_count(&held), 1);
        }
    }

    #[test]
    fn a_panic_in_a_task_is_an_error_and_every_other_task_runs() {
        for threads in [1, 3] {
            let pool = Pool::new(threads, "test").expect("threads");
            let ran = Arc::new(AtomicUsize::new(0));
            let count = ran.clone();
            let outcome = pool.for_each(10, move |index| {
                assert!(index != 4, "no 4, please");
                count.fetch_add(1, Ordering::Relaxed);
            });
            let error = outcome.expect_err("one panicked").to_string();
            assert!(error.contains("no 4, please"), "{error}");
            assert_eq!(ran.load(Ordering::Relaxed), 9);
            pool.for_each(10, |_| ()).expect("the threads are still there");
        }
    }

    #[test]
    fn every_number_runs_once() {
        let pool = Pool::new(3, "test").expect("threads");
        for count in [0, 1, 2, 100] {
            let seen = Arc::new(Mutex::new(Vec::new()));
            let sink = seen.clone();
            pool.for_each(count, move |index| sink.lock().expect("no panic").push(index)).expect("not in a task");
            let mut seen = seen.lock().expect("no panic").clone();
            seen.sort_unstable();
            assert_eq!(seen, (0..count).collect::<Vec<_>>());
        }
    }
}
