//! Accumulators: counters that the functions of a pipeline add to, counted exactly once per committed batch.
//!
//! Additions of a task are staged on its thread and applied when the task has succeeded, like its
//! other effects (H9). Additions of a batch are applied when the whole batch is computed. The
//! driver keeps the totals and stores them in checkpoints. The seal of each result has them too.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use millpond_connector::error::{Error, Result};

/// A named counter for the functions of a pipeline, which counts exactly once per committed batch: task retries,
/// replays and killed processes do not count twice. Created by [`Graph::accumulator`](crate::Graph::accumulator).
/// Clones refer to the same counter.
///
/// If a function of `transform` or `for_each_rdd` computes an `Rdd` twice, the `Rdd`'s
/// functions add only once.
#[derive(Clone)]
pub struct Accumulator {
    shared: Arc<Shared>,
}

struct Shared {
    name: Arc<str>,
    /// Added by the tasks of the current batch.
    pending: AtomicI64,
    /// Value after the newest committed batch.
    value: AtomicI64,
    /// Something was added outside of a batch. `add` cannot fail, so the next batch does.
    has_strays: AtomicBool,
}

/// Additions of one attempt.
#[derive(Default)]
pub(crate) struct Staged(Vec<(Accumulator, i64)>);

/// What happens to additions on this thread.
enum Taker {
    /// No task is running.
    None,
    Attempt(Staged),
    /// Additions are ignored, because this computation has already been counted.
    Muted,
}

thread_local! {
    static TAKER: RefCell<Taker> = const { RefCell::new(Taker::None) };
}

impl Accumulator {
    pub(crate) fn new(name: Arc<str>) -> Self {
        let (pending, value, has_strays) = Default::default();
        Accumulator { shared: Arc::new(Shared { name, pending, value, has_strays }) }
    }

    /// Returns the name.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(graph: &Graph) {
    /// assert_eq!(&**graph.accumulator("blank-lines").name(), "blank-lines");
    /// # }
    /// ```
    pub fn name(&self) -> &Arc<str> {
        &self.shared.name
    }

    /// Adds `n`, wrapping on overflow. Call this from functions of operators and outputs. An addition from anywhere else belongs to
    /// no batch, and stops the pipeline.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) -> DStream<'_, String> {
    /// let blank = lines.graph().accumulator("blank-lines");
    /// lines.inspect(move |line| blank.add(i64::from(line.is_empty())))
    /// # }
    /// ```
    pub fn add(&self, n: i64) {
        TAKER.with_borrow_mut(|taker| match taker {
            Taker::Attempt(Staged(adds)) => {
                let is_this = |add: &&mut (Accumulator, i64)| Arc::ptr_eq(&add.0.shared, &self.shared);
                match adds.iter_mut().find(is_this) {
                    Some((_, sum)) => *sum = sum.wrapping_add(n),
                    None => adds.push((self.clone(), n)),
                }
            }
            Taker::Muted => {}
            Taker::None => self.shared.has_strays.store(true, Ordering::Relaxed),
        });
    }

    /// Stops the pipeline if something was added outside of a batch.
    pub(crate) fn check_strays(&self) -> Result<()> {
        if !self.shared.has_strays.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "the accumulator `{}` has got an addition that belongs to no batch. Add only in a function of the pipeline, on its own thread",
            self.name()
        )))
    }

    /// Returns the value after the newest batch that every sink has committed.
    pub fn value(&self) -> i64 {
        self.shared.value.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self, value: i64) {
        self.shared.value.store(value, Ordering::Release);
    }

    /// Resets the pending additions before a batch.
    pub(crate) fn begin_batch(&self) {
        self.shared.pending.store(0, Ordering::Relaxed);
    }

    /// Returns the additions of the batch, after all its tasks have ended.
    pub(crate) fn added(&self) -> i64 {
        self.shared.pending.load(Ordering::Acquire)
    }
}

impl fmt::Debug for Accumulator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Accumulator({}: {})", self.shared.name, self.value())
    }
}

impl Staged {
    /// Adds these amounts times `factor` to the attempt of this thread.
    pub(crate) fn add_again(&self, factor: i64) {
        self.0.iter().for_each(|(accumulator, sum)| accumulator.add(sum.wrapping_mul(factor)));
    }

    /// Applies the additions of a successful attempt.
    pub(crate) fn keep(self) {
        for (accumulator, sum) in self.0 {
            accumulator.shared.pending.fetch_add(sum, Ordering::AcqRel);
        }
    }
}

/// Runs one attempt and returns its additions, which do not count before [`Staged::keep`].
pub(crate) fn stage<R>(work: impl FnOnce() -> R) -> (R, Staged) {
    let (result, taker) = with_taker(Taker::Attempt(Staged::default()), work);
    match taker {
        Taker::Attempt(staged) => (result, staged),
        Taker::None | Taker::Muted => (result, Staged::default()),
    }
}

/// Runs a computation that has already been counted, and ignores its additions.
pub(crate) fn muted<R>(work: impl FnOnce() -> R) -> R {
    with_taker(Taker::Muted, work).0
}

/// Attempts can be nested: a task may run on the thread of the output that waits for it.
fn with_taker<R>(taker: Taker, work: impl FnOnce() -> R) -> (R, Taker) {
    struct Restore(Option<Taker>);
    impl Drop for Restore {
        fn drop(&mut self) {
            if let Some(before) = self.0.take() {
                TAKER.set(before);
            }
        }
    }
    let mut restore = Restore(Some(TAKER.replace(taker)));
    let result = work();
    let before = restore.0.take().unwrap_or(Taker::None);
    (result, TAKER.replace(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(accumulator: &Accumulator, work: impl FnOnce()) -> i64 {
        accumulator.begin_batch();
        work();
        accumulator.added()
    }

    #[test]
    fn only_what_an_attempt_adds_and_keeps_counts() {
        let sum = Accumulator::new("sum".into());
        assert_eq!(added(&sum, || sum.add(1)), 0);
        assert_eq!(added(&sum, || drop(stage(|| sum.add(1)))), 0);
        assert_eq!(added(&sum, || stage(|| (sum.add(1), sum.add(2))).1.keep()), 3);
        assert_eq!(added(&sum, || stage(|| muted(|| sum.add(1))).1.keep()), 0);
    }

    #[test]
    fn an_attempt_within_another_is_apart_and_a_panic_leaves_the_outer_one() {
        let sum = Accumulator::new("sum".into());
        let outer = || {
            sum.add(1);
            let outcome = millpond_connector::guard::caught(|| {
                stage(|| {
                    sum.add(10);
                    panic!("once");
                })
            });
            assert!(outcome.is_err());
            stage(|| sum.add(100)).1.keep();
            sum.add(1);
        };
        assert_eq!(added(&sum, || stage(outer).1.keep()), 102);
    }
}
