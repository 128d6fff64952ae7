//! A follower: a context that computes the committed plans of another process, without output. It is a replay that does not end.
//!
//! To take over, it fences and starts its sources. Its state stays in memory, so the time does not depend on the size of the state.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, TryRecvError};

use super::control::Goal;
use super::handover::Handover;
use super::record::TaskRecord;
use crate::engine::actor::spawn;
use crate::engine::driver::{Driver, Flow};
use crate::engine::machine::{Event, Planned};
use crate::engine::mailbox::Message;
use crate::engine::recover::{fence_sinks, peek_sinks};
use millpond_connector::cluster::Tail;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

/// Maximum number of plans that a follower has left to compute when it counts as caught up.
const CAUGHT_UP_PLANS: usize = 1;
/// Time after which a follower gives up if it has not caught up once. An owner that works off a backlog is as fast as it is.
const BEHIND_LIMIT: Duration = Duration::from_secs(30);
/// Maximum time until the thread that reads the task log notices that it can end.
const TAIL_STEP: Duration = Duration::from_millis(200);

pub(crate) struct Follower {
    /// Dropping it ends the thread that reads the task log.
    _reading: Sender<()>,
    has_reached_end: bool,
    caught_up_at: Instant,
    /// The newest batch that all sinks are known to have.
    committed: BatchTime,
    /// The owner's digests of the batches that are not computed yet.
    digests: BTreeMap<BatchTime, u64>,
    handover: Handover,
}

impl Follower {
    /// Returns when the wait for a commit of the owner ends.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.handover.due()
    }
}

impl Driver {
    /// The second half of a follower's start. Disturbs no process.
    pub(crate) fn start_following(&mut self) -> Result<()> {
        let member = self.member.as_ref().filter(|_| !self.journal.is_changed(&self.settings));
        let tail = member.ok_or_else(|| Error::configuration("the owner runs another program"))?.storage.log.tail()?;
        let snapshot = self.journal.manifest.batch;
        // Connects the sinks, so that a takeover need not.
        let starts = self.outputs.starts(&self.settings.application, &self.journal, &self.state.directory);
        peek_sinks(&self.outputs, &self.journal, self.member.as_ref(), &self.settings, &starts)?;
        self.state.open(snapshot, &[])?;
        self.follower = Some(Follower {
            _reading: self.read_records(tail)?,
            has_reached_end: false,
            caught_up_at: self.clock.now(),
            committed: snapshot,
            digests: BTreeMap::new(),
            handover: Handover::default(),
        });
        self.start_sources(Vec::new())?;
        self.machine.follow();
        self.begin_replay();
        Ok(())
    }

    fn read_records(&self, mut tail: Box<dyn Tail>) -> Result<Sender<()>> {
        let (reading, is_wanted) = crossbeam_channel::bounded(0);
        let reporter = self.mailbox.reporter("reads the task log");
        spawn(format!("{}-plans", self.settings.application), move || {
            while is_wanted.try_recv() == Err(TryRecvError::Empty) {
                let had_reached_end = tail.has_reached_end();
                match tail.next(TAIL_STEP) {
                    Ok(Some(record)) => reporter.send(Message::Followed(TaskRecord::decode(&record.value).map(Some))),
                    Ok(None) => {}
                    Err(error) => return reporter.send(Message::Followed(Err(error))),
                }
                if tail.has_reached_end() && !had_reached_end {
                    reporter.send(Message::Followed(Ok(None)));
                }
            }
        })?;
        Ok(reading)
    }

    /// Logs a record of the owner.
    pub(crate) fn followed(&mut self, record: Result<Option<TaskRecord>>) -> Result<()> {
        let Some(follower) = &mut self.follower else { return Ok(()) };
        let Some(record) = record? else {
            follower.has_reached_end = true;
            return Ok(());
        };
        if record.deployment != self.journal.manifest.deployment {
            return Ok(());
        }
        self.journal.add_run(record.run)?;
        if let Some(plan) = &record.plan {
            self.journal.adopt(plan)?;
            let left_ms = (plan.last.as_ms() + self.settings.interval_ms()).saturating_sub(self.clock.now_ms());
            follower.handover.committed(self.clock.now(), Duration::from_millis(left_ms));
            follower.committed = follower.committed.max(record.committed);
            if record.digest != 0 && plan.last > self.machine.computed {
                follower.digests.insert(plan.last, record.digest);
            }
        }
        Ok(())
    }

    /// Compares the output of a computed batch with that of the owner.
    pub(crate) fn check_followed(&mut self, batch: BatchTime) -> Result<()> {
        let (Some(follower), Some(member)) = (&mut self.follower, &self.member) else { return Ok(()) };
        // Its state could differ from the owner's without showing in the output yet.
        if let Some(change) = self.outputs.sinks.iter().find_map(|sink| sink.not_kept) {
            let what = format!("it can follow only from a checkpoint after the batches of an older release: {change}");
            return Err(Error::new(ErrorKind::Retry, what));
        }
        if follower.digests.remove(&batch).is_none_or(|digest| digest == member.digest(self.outputs.digest())) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Program,
            format!(
                "the output up to batch {batch} differs from that of the task's owner. Either the pipeline is not deterministic, or the \
                 two processes run different programs under the same program_version"
            ),
        ))
    }

    /// Passes the owner's progress to the machine after each step, and takes over if the process wants that.
    pub(crate) fn follow(&mut self) -> Flow {
        let Some(&Follower { committed, .. }) = self.follower.as_ref() else { return Flow::Continue(()) };
        self.new_plans().into_iter().try_for_each(|plan| self.handle(Event::Planned { plan, waiting: false }))?;
        if committed > self.machine.committed {
            self.state.totals.committed(committed);
            self.handle(Event::Committed { batch: committed })?;
        }
        if self.settings.resources.control.goal() != Goal::Own || self.awaits_commit() {
            return stop_on(self.report_distance());
        }
        let committed = stop_on(self.take_over().map_err(|error| self.blame(error)))?;
        self.state.totals.committed(committed);
        self.handle(Event::TookOver { committed, plans: self.new_plans() })?;
        self.go_live();
        self.first_tick()
    }

    /// Returns whether the takeover waits for a commit of a living owner.
    fn awaits_commit(&mut self) -> bool {
        let Some(follower) = &mut self.follower else { return false };
        self.settings.resources.control.has_other_owner()
            && follower.handover.waits(self.clock.now(), self.settings.batch_interval)
    }

    /// Returns the logged plans that the machine does not know.
    fn new_plans(&self) -> Vec<Planned> {
        self.journal.plans.planned().into_iter().filter(|plan| plan.last > self.machine.planned).collect()
    }

    fn report_distance(&mut self) -> Result<()> {
        let Some(follower) = &mut self.follower else { return Ok(()) };
        let (behind, now) = (self.machine.uncomputed_plans(), self.clock.now());
        let is_caught_up = follower.has_reached_end && behind <= CAUGHT_UP_PLANS;
        self.settings.resources.control.report(if is_caught_up { Goal::Follow } else { Goal::StandBy });
        if is_caught_up {
            follower.caught_up_at = now;
        } else if now - follower.caught_up_at > BEHIND_LIMIT {
            let what =
                format!("it has not caught up with the owner for {BEHIND_LIMIT:?}, and is {behind} batches behind");
            return Err(Error::new(ErrorKind::Stopped, what));
        }
        Ok(())
    }

    /// Does what is left of a start, and returns C.
    fn take_over(&mut self) -> Result<BatchTime> {
        let since = self.clock.now();
        self.follower = None;
        let starts = self.outputs.starts(&self.settings.application, &self.journal, &self.state.directory);
        let Driver { outputs, journal, member, settings, clock, .. } = self;
        let committed = fence_sinks(outputs, journal, member.as_mut(), settings, &starts, clock.clock.wall_ms())?;
        let fenced = self.clock.now() - since;
        if let Some(new) = self.outputs.sinks.iter().find(|sink| sink.keeps_cursors() && sink.cursor.is_none()) {
            // Its first cursor belongs to the checkpoint, which the state has left behind.
            return Err(Error::new(
                ErrorKind::Retry,
                format!("the last owner has never committed to sink `{}`", new.name),
            ));
        }
        self.outputs.check_digests(self.machine.computed, &self.journal.checkpoint(), false, true)?;
        let snapshot = self.journal.manifest.batch;
        self.continue_records(snapshot);
        self.introduce_sinks(snapshot)?;
        self.create_note(committed);
        if self.machine.uncomputed_plans() <= CAUGHT_UP_PLANS {
            // What is left of the replay is not worth an empty first batch.
            self.replayed();
        }
        self.start_sources(Vec::new())?;
        tracing::info!(task = self.settings.application, %committed, ?fenced, took = ?(self.clock.now() - since), "a follower has taken over");
        Ok(committed)
    }
}

/// Stops the context if there is an error.
fn stop_on<T>(outcome: Result<T>) -> ControlFlow<Option<Error>, T> {
    match outcome {
        Ok(value) => ControlFlow::Continue(value),
        Err(error) => ControlFlow::Break(Some(error)),
    }
}
