//! Turns an opened context into its driver: creates the owners of its data one after the other, then recovers.

use std::sync::Arc;
use std::time::Duration;

use super::Driver;
use super::calls::CallDriver;
use super::pacing::Idleness;
use super::replay::Replay;
use super::resources::Resources;
use crate::observe::batches::Observer;
use crate::observe::listen::Bus;
use crate::observe::metrics::Metrics;
use crate::observe::reporting::Reporting;
use crate::observe::samples::Samples;
use crate::observe::stall_detector::StallDetector;
use crate::observe::status::Status;
use crate::operators::program::Program;
use crate::protocol::erasure::Erasure;
use crate::protocol::legacy::inherited::Traces;
use crate::protocol::machine::{Machine, Schedule};
use crate::protocol::manifest::Manifest;
use crate::protocol::memory::Memory;
use crate::protocol::role::Goal;
use crate::protocol::settings::Settings;
use crate::runtime::mailbox::Mailbox;
use crate::runtime::pacing::batch_clock::BatchClock;
use crate::runtime::pacing::fair_scheduling::Turn;
use crate::runtime::sinks::Outputs;
use crate::runtime::sources::Inputs;
use crate::runtime::sources::arrivals::ArrivalTimes;
use crate::runtime::sources::requests::Requests;
use crate::runtime::state::ProgramState;
use crate::runtime::state::questions::Questions;
use crate::runtime::state::workers::BatchRunner;
use crate::runtime::task::alone::Alone;
use crate::runtime::task::member::Member;
use crate::storage::directory::Directory;
use crate::storage::fit;
use crate::storage::in_store::log::StoreLog;
use crate::storage::journal::{Found, Journal};
use crate::threads::actor::Runtime;
use millpond_connector::clock::Clock;
use millpond_connector::error::Result;
use millpond_connector::log::BatchLog;

/// An opened context: the directory is locked, and its newest checkpoint S is known.
pub(crate) struct Opened {
    pub(crate) runtime: Runtime,
    pub(crate) settings: Settings,
    pub(crate) resources: Resources,
    pub(crate) memory: Memory,
    pub(crate) parts: Program,
    pub(crate) directory: Directory,
    pub(crate) manifest: Manifest,
    /// Of the task log, which goes further back than the log of a fetched directory.
    pub(crate) task_traces: Traces,
    pub(crate) log: Arc<dyn BatchLog>,
    /// The same, if it is in a store.
    pub(crate) store_log: Option<Arc<StoreLog>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) status: Arc<Status>,
    pub(crate) bus: Arc<Bus>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) observer: Observer,
}

impl Opened {
    /// Returns the driver of a recovered context. If recovery failed, returns `None` and sets the error in the status.
    pub(crate) fn recover(self, mailbox: Mailbox) -> Option<Driver> {
        let (status, listeners) = (self.status.clone(), self.bus.clone());
        self.into_driver(mailbox).unwrap_or_else(|error| {
            listeners.close();
            status.stopped(Some(error));
            None
        })
    }

    /// Recovers the context. Returns `None` if that failed and the status has the error.
    fn into_driver(self, mailbox: Mailbox) -> Result<Option<Driver>> {
        let Opened { runtime, settings, resources, memory, mut parts, directory, manifest, log, .. } = self;
        let Opened { clock, status, bus, metrics, observer, task_traces, .. } = self;
        let since = runtime.now();
        millpond_connector::failpoints::reach("recovery-checkpoint-found");
        let (mut journal, found) = parts
            .graph
            .incidents
            .run(|| Journal::read(log, manifest, &parts, &settings, &directory, task_traces, &runtime))?;
        journal.run = resources.control.with_version(parts.graph.run.unwrap_or(journal.run));
        let Found { introduced, unplanned, saved_records } = found;
        let manifest = &journal.manifest;
        fit::inherit(manifest, &parts.graph.shared_by_sinks);

        // A test with a manual clock expects each batch.
        let is_regular = clock.until(clock.now_ms()).is_none();
        let idleness = Idleness::of(&parts, resources.storage.is_some());
        let idleness = if is_regular { idleness.regular() } else { idleness };
        let goes_by_time = parts.graph.needs_every_batch || parts.graph.batch_needs.follows_time;
        let reporter = mailbox.reporter("commits");
        let at_work = status.read().sink_at_work.clone();
        let outputs = Outputs::start(&mut parts, manifest, &introduced, &runtime, &settings, reporter, &at_work)?;
        let (zero, watchers, pool) = (manifest.zero, (bus.clone(), metrics.clone()), resources.pool.clone());
        let runner = BatchRunner::new(&mut parts, &settings, &directory, zero, clock.clone(), watchers, pool)?;
        let member = |joining| {
            Member::start(
                joining,
                &directory,
                &journal,
                &parts,
                resources.throttle.clone(),
                mailbox.reporter("uploads checkpoints"),
            )
        };
        let member = resources.joining(&settings, &runtime).map(member).transpose()?;
        let alone = |place| {
            Alone::start(place, &runtime, &directory, &journal, &parts, mailbox.reporter("uploads checkpoints"))
        };
        let questions = Questions::new(resources.lease.clone());
        let alone = resources.store.clone().zip(self.store_log).map(alone).transpose()?;
        let state = ProgramState::start(&mut parts, runner, directory, manifest, &runtime, &mailbox)?;
        let mut inputs = Inputs::new(&mut parts, &settings, &journal.plans, manifest, saved_records);
        let stall_detector = runtime
            .has_threads()
            .then(|| StallDetector::start(settings.application.clone(), status.clone()))
            .transpose()?;
        let planned = journal.planned();
        let arrivals = ArrivalTimes::new(clock.clone(), settings.interval_ms(), &mut journal.plans, planned);
        let clock = BatchClock::new(runtime, clock);
        inputs.requests = Requests::of(&parts, &mailbox).filter(|_| !is_regular);
        inputs.capacity.take_if(|_| clock.is_manual);
        inputs.arrivals = ((goes_by_time || inputs.notes_spans) && !clock.is_manual).then(|| Arc::new(arrivals));
        inputs.at_work = status.read().source_at_work.clone();
        let schedule = Schedule {
            zero: manifest.zero,
            interval_ms: settings.interval_ms(),
            checkpoint_interval_ms: settings.checkpoint_interval_ms(),
            checkpoint_lead_ms: resources
                .storage
                .as_ref()
                .map_or(0, |storage| settings.checkpoint_lead_ms(&storage.task)),
            unsaved_limit_ms: u64::try_from(settings.unsaved_limit.as_millis()).unwrap_or(u64::MAX),
            max_attempts: settings.task_attempts,
            max_recoveries: settings.recovery_attempts.unwrap_or(3),
            waits: resources.waits(&settings),
            pays_per_plan: alone.is_some(),
            shares_commits: outputs.shares_commits,
        };
        let mut driver = Driver {
            calls: CallDriver::new(&mut parts, &mailbox),
            admin: Default::default(),
            barriers: Default::default(),
            machine: Machine::new(schedule, manifest.batch, manifest.batch, journal.plans.planned()),
            erasure: Erasure::new(&settings, manifest.zero, manifest.batch, manifest.erased),
            turn: Turn::new(resources.turns.clone().filter(|_| !idleness.may_hurry), mailbox.sender()),
            settings,
            clock,
            stall_detector,
            begun: journal.planned(),
            has_committed_state: None,
            mailbox,
            inputs,
            outputs,
            state,
            journal,
            member,
            alone,
            resources,
            reporting: Reporting::new(status, observer, bus),
            samples: Samples::default(),
            memory,
            questions,
            start_took: Duration::ZERO,
            rest_ends: None,
            replay: Replay::default(),
            following: Default::default(),
            results: Default::default(),
            idleness,
        };
        let (is_new, began_ms) = (driver.journal.runs.is_empty(), driver.clock.now_ms());
        let goal = driver.resources.control.goal();
        let outcome = driver.choose_parser(goal, &parts).and_then(|()| match goal {
            Goal::Follow => driver.start_following(),
            _ => driver.recover_from_outside(unplanned),
        });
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
