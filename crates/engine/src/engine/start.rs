//! Turns an opened context into its driver: creates the owners of its data one after the other, then recovers.

use std::sync::Arc;
use std::time::Duration;

use super::actor::Runtime;
use super::batch_clock::BatchClock;
use super::cluster::{Goal, Member};
use super::directory::Directory;
use super::driver::Driver;
use super::inputs::Inputs;
use super::journal::{Found, Journal};
use super::machine::{Machine, Schedule};
use super::mailbox::Mailbox;
use super::manifest::Manifest;
use super::memory::Memory;
use super::observe::Observer;
use super::outputs::Outputs;
use super::program_state::ProgramState;
use super::questions::Questions;
use super::replay::Replay;
use super::reporting::Reporting;
use super::samples::Samples;
use super::settings::Settings;
use super::status::Status;
use super::turns::Turn;
use super::workers::BatchRunner;
use crate::listen::Bus;
use crate::metrics::Metrics;
use crate::stream::GraphParts;
use millpond_connector::clock::Clock;
use millpond_connector::error::Result;
use millpond_connector::log::BatchLog;

/// An opened context: the directory is locked, and its newest checkpoint S is known.
pub(crate) struct Opened {
    pub(super) runtime: Runtime,
    pub(super) settings: Settings,
    pub(super) memory: Memory,
    pub(super) parts: GraphParts,
    pub(super) directory: Directory,
    pub(super) manifest: Manifest,
    pub(super) log: Arc<dyn BatchLog>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) status: Arc<Status>,
    pub(super) bus: Arc<Bus>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) observer: Observer,
}

impl Opened {
    /// Returns the driver of a recovered context. If recovery failed, returns `None` and sets the error in the status.
    pub(super) fn recover(self, mailbox: Mailbox) -> Option<Driver> {
        let (status, listeners) = (self.status.clone(), self.bus.clone());
        self.into_driver(mailbox).unwrap_or_else(|error| {
            listeners.close();
            status.stopped(Some(error));
            None
        })
    }

    /// Recovers the context. Returns `None` if that failed and the status has the error.
    fn into_driver(self, mailbox: Mailbox) -> Result<Option<Driver>> {
        let Opened { runtime, settings, memory, mut parts, directory, manifest, log, .. } = self;
        let Opened { clock, status, bus, metrics, observer, .. } = self;
        let since = runtime.now();
        fail::fail_point!("recovery-checkpoint-found");
        let (mut journal, found) = Journal::read(log, manifest, &parts, &settings, directory.name(), &runtime)?;
        let Found { introduced, unplanned, saved_records } = found;
        let manifest = &journal.manifest;
        if settings.max_missed_batches.is_some() && parts.needs_every_batch {
            let planned = journal.plans.iter().last().map_or(manifest.batch, |plan| plan.last);
            settings.check_missed_batches(planned, clock.now_ms())?;
        }

        let reporter = mailbox.reporter("commits");
        let at_work = status.read().sink_at_work.clone();
        let outputs = Outputs::start(&mut parts, manifest, &introduced, &runtime, &settings, reporter, &at_work)?;
        let (zero, listeners) = (manifest.zero, bus.clone());
        let runner =
            BatchRunner::new(&mut parts, &settings, &directory, zero, clock.clone(), listeners, metrics.clone())?;
        let member = |storage| {
            let reporter = mailbox.reporter("uploads checkpoints");
            Member::start(storage, &settings, &directory, &journal, &parts, &runtime, reporter)
        };
        let member = settings.cluster.as_ref().map(member).transpose()?;
        let state = ProgramState::start(&mut parts, runner, directory, manifest, &runtime, &mailbox)?;
        let inputs = Inputs::new(&mut parts, &settings, &journal.plans, manifest, saved_records);
        let schedule = Schedule {
            zero: manifest.zero,
            interval_ms: settings.interval_ms(),
            checkpoint_interval_ms: settings.checkpoint_interval_ms(),
            checkpoint_lead_ms: settings.checkpoint_lead_ms(),
            unsaved_limit_ms: u64::try_from(settings.unsaved_limit.as_millis()).unwrap_or(u64::MAX),
            max_attempts: settings.task_attempts,
            max_recoveries: settings.recovery_attempts,
            shares_commits: outputs.shares_commits,
        };
        journal.is_cache = member.as_ref().is_some_and(Member::can_do_without_log);
        let mut driver = Driver {
            machine: Machine::new(schedule, manifest.batch, manifest.batch, journal.plans.planned()),
            turn: Turn::new(settings.resources.turns.clone(), mailbox.sender()),
            settings,
            clock: BatchClock::new(runtime, clock),
            mailbox,
            inputs,
            outputs,
            state,
            journal,
            member,
            follower: None,
            reporting: Reporting::new(status, observer, bus),
            samples: Samples::default(),
            memory,
            questions: Questions::default(),
            start_took: Duration::ZERO,
            is_freezing_next: false,
            replay: Replay::default(),
        };
        let (is_new, began_ms) = (driver.journal.runs.is_empty(), driver.clock.now_ms());
        let outcome = match driver.settings.resources.control.goal() {
            Goal::Follow => driver.start_following(),
            _ => driver.recover_from_outside(schedule, unplanned),
        };
        driver.started(is_new, began_ms, driver.clock.now() - since);
        match outcome {
            Ok(()) => Ok(Some(driver)),
            Err(error) => {
                // Close everything. Nothing is lost, and the next start recovers.
                let error = driver.blame(error);
                driver.finish(Some(error));
                Ok(None)
            }
        }
    }
}
