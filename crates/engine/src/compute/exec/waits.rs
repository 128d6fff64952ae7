//! Measures how long tasks wait for threads, and threads for processors.

use std::ops::AddAssign;
use std::time::{Duration, Instant};

/// The waits of one or more stages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Waits {
    /// How long the stages waited for threads, which other tasks of a cluster may occupy.
    pub(crate) queued: Duration,
    /// How long the threads were at work, summed over them.
    worked: Duration,
    /// For how much of that the kernel ran other threads instead.
    preempted: Duration,
}

impl Waits {
    /// Measures `work` on this thread.
    pub(super) fn during(work: impl FnOnce()) -> Waits {
        let (since, before) = (Instant::now(), preempted());
        work();
        let preempted = preempted().zip(before).map(|(after, before)| after.saturating_sub(before));
        Waits { queued: Duration::ZERO, worked: since.elapsed(), preempted: preempted.unwrap_or_default() }
    }

    /// Returns how many times as long the work took as it would have with a processor for each thread.
    pub(crate) fn slowdown(&self) -> f64 {
        let needed = self.worked.saturating_sub(self.preempted);
        if needed.is_zero() { 1.0 } else { self.worked.div_duration_f64(needed) }
    }
}

impl AddAssign for Waits {
    fn add_assign(&mut self, more: Waits) {
        self.queued += more.queued;
        self.worked += more.worked;
        self.preempted += more.preempted;
    }
}

/// Returns how long this thread has been ready to run without running, if the kernel counts that.
fn preempted() -> Option<Duration> {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    const WORK: Duration = Duration::from_millis(200);

    #[test]
    fn threads_that_outnumber_the_processors_are_slowed_down() {
        let threads = 4 * std::thread::available_parallelism().expect("a number").get();
        let (start, mut all) = (Barrier::new(threads), Waits::default());
        let spin = || {
            start.wait();
            let since = Instant::now();
            Waits::during(|| while since.elapsed() < WORK {})
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..threads).map(|_| scope.spawn(spin)).collect();
            threads.into_iter().for_each(|thread| all += thread.join().expect("no panic"));
        });
        assert!(all.slowdown() > 2.0, "{all:?}");
    }

    #[test]
    fn a_thread_that_blocks_is_not_slowed_down() {
        let waits = Waits::during(|| std::thread::sleep(5 * WORK));
        assert!(waits.slowdown() < 2.0, "{waits:?}");
    }
}
