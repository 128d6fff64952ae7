//! Lets the tasks of a process take turns while they have a backlog.
//!
//! A batch costs a plan, a transaction and a checkpoint, whatever its size. If all tasks worked off their backlogs in every
//! interval, each batch would be small, and these costs would take much of the processors. A task with a backlog therefore
//! lets its batch times pass until it is its turn, and then plans one large batch. Other tasks never wait.
//!
//! If fetching is slower than computing, turns come before there is a large batch. A task then gathers records before it asks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;

use crate::protocol::pacing::ramp::LEAST_RECORDS;
use crate::runtime::mailbox::Message;
use millpond_connector::time::BatchTime;

/// Time in which all tasks with a backlog should get a turn, unless the batch interval is longer.
const ROUND: Duration = Duration::from_secs(8);
/// Number of intervals in which a task may gather records, for each task with a backlog.
const GATHERED_INTERVALS: u32 = 2;
/// How many times as long a turn may take if its threads have to wait for processors. A crash costs more by as much.
const MOST_SLOWDOWN: f64 = 2.0;
/// Interval at which a waiting task looks whether a turn has lasted too long.
const LOOK: Duration = Duration::from_secs(1);

/// The line of the tasks of a process.
pub(crate) struct Turns {
    /// Number of turns at a time. A batch with a single partition keeps only one thread busy.
    at_once: usize,
    interval: Duration,
    line: Mutex<VecDeque<InLine>>,
    /// Number of tasks with a backlog, whether they are in line or not.
    behind: AtomicU32,
}

struct InLine {
    driver: Sender<Message>,
    /// When its turn began.
    since: Option<Instant>,
}

/// How long the batch of a turn may take.
#[derive(Clone, Copy)]
struct Allowed {
    /// If its threads have processors.
    usual: Duration,
    /// Its share of a round.
    longest: Duration,
}

impl Turns {
    pub(crate) fn new(threads: usize, interval: Duration) -> Self {
        Turns { at_once: threads, interval, line: Mutex::default(), behind: AtomicU32::new(0) }
    }

    fn round(&self) -> Duration {
        ROUND.max(self.interval)
    }

    fn line(&self) -> MutexGuard<'_, VecDeque<InLine>> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts a task in line, unless it is. If it is its turn, returns how long its batch may take.
    fn ask(&self, driver: &Sender<Message>, now: Instant) -> Option<Allowed> {
        let mut line = self.line();
        // A task that hangs must not stop the others.
        line.retain(|task| task.since.is_none_or(|since| now < since + self.round()));
        let place = line.iter().position(|task| task.driver.same_channel(driver)).unwrap_or_else(|| {
            line.push_back(InLine { driver: driver.clone(), since: None });
            line.len() - 1
        });
        self.call_next(&mut line, now);
        // Usually at most one interval of all threads, so that a crash costs no more than without turns.
        let of_all_threads = self.interval.min(self.round() / line.len() as u32);
        // Tasks that gather are not in line, but their fetching takes the other threads.
        let busy = line.len().max(self.behind.load(Ordering::Relaxed) as usize);
        let sharing = busy.min(self.at_once) as u32;
        (place < self.at_once)
            .then(|| Allowed { usual: of_all_threads * sharing, longest: self.round() / busy as u32 * sharing })
    }

    fn leave(&self, driver: &Sender<Message>, now: Instant) {
        let mut line = self.line();
        line.retain(|task| !task.driver.same_channel(driver));
        self.call_next(&mut line, now);
    }

    fn call_next(&self, line: &mut VecDeque<InLine>, now: Instant) {
        for task in line.iter_mut().take(self.at_once).filter(|task| task.since.is_none()) {
            task.since = Some(now);
            // A driver leaves the line before it closes its mailbox.
            let _ = task.driver.send(Message::Wake);
        }
    }
}

/// The part of one task. A context that runs alone never waits.
pub(crate) struct Turn {
    turns: Option<Arc<Turns>>,
    driver: Sender<Message>,
    /// When the newest plan was made, if it has left a backlog.
    backlog_since: Option<Instant>,
    /// A batch is due, and may not be planned yet.
    is_awaited: bool,
    /// During a turn: the time in ms up to which it plans, and how long it may take.
    current: Option<(u64, Allowed)>,
}

impl Turn {
    pub(crate) fn new(turns: Option<Arc<Turns>>, driver: Sender<Message>) -> Self {
        Turn { turns, driver, backlog_since: None, is_awaited: false, current: None }
    }

    /// Notes whether a plan has left more records than it has taken.
    pub(crate) fn planned(&mut self, records: u64, left: impl FnOnce() -> u64, now: Instant) {
        let has_backlog = self.turns.is_some() && left() > records.max(LEAST_RECORDS);
        self.set_backlog(has_backlog.then_some(now));
    }

    fn set_backlog(&mut self, since: Option<Instant>) {
        let Some(turns) = &self.turns else { return };
        match (std::mem::replace(&mut self.backlog_since, since), since) {
            (None, Some(_)) => turns.behind.fetch_add(1, Ordering::Relaxed),
            (Some(_), None) => turns.behind.fetch_sub(1, Ordering::Relaxed),
            _ => 0,
        };
    }

    /// Returns whether the task should wait for more records before it asks for a turn.
    pub(crate) fn gathers(&self, is_fetching: impl FnOnce() -> bool, now: Instant) -> bool {
        self.gathers_until(now).is_some() && is_fetching()
    }

    /// Returns until when the task may gather, if it still may. The more tasks share the processors, the fewer records
    /// each of them fetches in an interval.
    fn gathers_until(&self, now: Instant) -> Option<Instant> {
        let turns = self.turns.as_ref()?;
        let behind = Some(turns.behind.load(Ordering::Relaxed)).filter(|behind| *behind > 1)?;
        Some(self.backlog_since? + turns.round().min(turns.interval * GATHERED_INTERVALS * behind))
            .filter(|until| now < *until)
    }

    /// Returns whether the machine may learn the time. `due_ms` is that time if a batch is due. `is_ready` says that the batch
    /// could be computed at once.
    pub(crate) fn admits(&mut self, due_ms: Option<u64>, is_ready: bool, now: Instant) -> bool {
        let Some(turns) = &self.turns else { return true };
        let due_ms = due_ms.filter(|_| self.backlog_since.is_some());
        let was_awaited = std::mem::replace(&mut self.is_awaited, due_ms.is_some());
        match due_ms {
            Some(due_ms) if is_ready => {
                self.current = turns.ask(&self.driver, now).map(|allowed| (due_ms, allowed));
                self.is_awaited = self.current.is_none();
            }
            _ if was_awaited && self.current.is_none() => turns.leave(&self.driver, now),
            _ => {}
        }
        !self.is_awaited
    }

    /// Ends the turn if all its batches are computed.
    pub(crate) fn computed(&mut self, batch: BatchTime, now: Instant) {
        let Some(turns) = &self.turns else { return };
        let next_ms = batch.as_ms() + turns.interval.as_millis() as u64;
        if self.current.take_if(|(until_ms, _)| *until_ms < next_ms).is_some() {
            turns.leave(&self.driver, now);
        }
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns when to ask again without being called.
    pub(crate) fn due(&self, now: Instant) -> Option<Instant> {
        let turns = self.turns.as_ref().filter(|_| self.is_awaited)?;
        // No message says that enough records have been fetched.
        Some(self.gathers_until(now).map_or(now + LOOK, |until| until.min(now + turns.interval)))
    }

    /// Returns whether the current turn will be followed by that of another task.
    pub(crate) fn has_break(&self) -> bool {
        self.current.is_some() && self.turns.as_ref().is_some_and(|turns| turns.line().len() > turns.at_once)
    }

    pub(crate) fn is_current(&self) -> bool {
        self.current.is_some()
    }

    /// Returns how long the batch of the current turn may take, if other threads have made it take `slowdown` times as long. Smaller
    /// batches would need even more of the processors, which are short already.
    pub(crate) fn time(&self, slowdown: f64) -> Option<Duration> {
        let (_, Allowed { usual, longest }) = self.current?;
        Some(usual.mul_f64(slowdown.min(MOST_SLOWDOWN)).min(longest).max(usual))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.set_backlog(None);
        self.turns.iter().for_each(|turns| turns.leave(&self.driver, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::{Receiver, unbounded};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns tasks with a backlog that share two threads, each with its mailbox.
    fn tasks(count: usize) -> Vec<(Turn, Receiver<Message>)> {
        let turns = Arc::new(Turns::new(2, SECOND));
        let task = |_| {
            let (driver, mailbox) = unbounded();
            let mut turn = Turn::new(Some(turns.clone()), driver);
            turn.planned(25_000, || 1_000_000, Instant::now());
            (turn, mailbox)
        };
        (0..count).map(task).collect()
    }

    fn admitted(tasks: &mut [(Turn, Receiver<Message>)], now: Instant) -> Vec<bool> {
        tasks.iter_mut().map(|(turn, _)| turn.admits(Some(5500), true, now)).collect()
    }

    #[test]
    fn tasks_are_called_in_the_order_in_which_they_asked() {
        let (mut tasks, now) = (tasks(4), Instant::now());
        assert_eq!(admitted(&mut tasks, now), [true, true, false, false]);
        tasks[0].0.computed(BatchTime::from_ms(4000), now);
        assert!(tasks[2].1.is_empty(), "the turn has planned one more batch");
        tasks[0].0.computed(BatchTime::from_ms(5000), now);
        assert_eq!((tasks[2].1.len(), tasks[3].1.len()), (1, 0));
        assert_eq!(admitted(&mut tasks, now), [false, true, true, false]);
    }

    #[test]
    fn a_task_without_a_backlog_does_not_wait() {
        let (mut tasks, now) = (tasks(4), Instant::now());
        tasks[2].0.planned(25_000, || 20_000, now);
        tasks[3].0.planned(0, || 500, now);
        assert_eq!(admitted(&mut tasks, now), [true; 4]);
    }

    #[test]
    fn turns_are_shorter_the_more_tasks_wait() {
        for (count, time) in [(1, SECOND), (2, 2 * SECOND), (4, 2 * SECOND), (32, SECOND / 2)] {
            let (mut tasks, now) = (tasks(count), Instant::now());
            admitted(&mut tasks, now);
            assert!(tasks[0].0.admits(Some(5500), true, now));
            assert_eq!(tasks[0].0.time(1.0), Some(time), "{count} tasks");
        }
    }

    #[test]
    fn waiting_for_processors_makes_a_turn_longer_but_not_the_round() {
        for (count, slowdown, time_ms) in [(4, 1.5, 3000), (4, 8.0, 4000), (1, 8.0, 2000), (32, 8.0, 500)] {
            let (mut tasks, now) = (tasks(count), Instant::now());
            admitted(&mut tasks, now);
            assert!(tasks[0].0.admits(Some(5500), true, now));
            assert_eq!(tasks[0].0.time(slowdown), Some(Duration::from_millis(time_ms)), "{count} tasks");
        }
    }

    #[test]
    fn a_task_gathers_records_for_longer_the_more_tasks_have_a_backlog() {
        for (count, time) in [(32, ROUND), (3, 6 * SECOND), (1, Duration::ZERO)] {
            let (mut tasks, now) = (tasks(count + 2), Instant::now());
            tasks.pop();
            tasks[count].0.planned(25_000, || 0, now);
            let turn = &mut tasks[0].0;
            turn.planned(25_000, || 1_000_000, now);
            let tenths = (0..).take_while(|tenths| turn.gathers(|| true, now + SECOND * *tenths / 10)).count();
            assert_eq!(SECOND * tenths as u32 / 10, time, "{count} tasks");
            assert!(!turn.gathers(|| false, now), "the batch is full");
        }
    }

    #[test]
    fn a_task_that_hangs_stops_or_ends_gives_way() {
        let (mut tasks, now) = (tasks(6), Instant::now());
        admitted(&mut tasks, now);
        assert!(tasks[2].0.admits(None, true, now), "no batch is due any more");
        drop(tasks.remove(0));
        assert_eq!(admitted(&mut tasks[2..], now + SECOND), [true, false, false]);
        assert_eq!(admitted(&mut tasks[3..], now + SECOND + ROUND), [true, true]);
    }
}
