//! The life of one context: of an application without a cluster, or of one of its tasks.
//!
//! `builder` collects the settings. Opening describes the pipeline, locks the directory, and checks that the two fit. Starting hands
//! all that to the driver's thread, which recovers first. `running` and `live_state` then talk to the driver through its mailbox, and
//! read the status that it publishes.

pub(crate) mod builder;
pub(crate) mod check;
#[cfg(feature = "console")]
pub(crate) mod console;
pub(crate) mod exit;
mod futures;
pub(crate) mod live_state;
mod privacy;
pub(crate) mod running;
pub(crate) mod signals;
mod store;
pub(crate) mod supervisor;
pub mod testing;

use std::sync::Arc;
use std::time::Duration;

use crate::context::testing::TestHooks;
use crate::graph::fingerprint::of_view;
use crate::graph::{Graph, Replace};
use crate::observe::batches::Observer;
use crate::observe::listen::Bus;
use crate::observe::metrics::Metrics;
use crate::observe::status::{ContextState, Status};
use crate::operators::program::Program;
use crate::protocol::legacy::inherited::Traces;
use crate::protocol::memory::Memory;
use crate::protocol::settings::Settings;
use crate::runtime::driver::lifecycle::Lifecycle;
use crate::runtime::driver::resources::Resources;
use crate::runtime::driver::start::Opened;
use crate::runtime::mailbox::{Mailbox, Message};
use crate::storage::directory::{CACHE, Directory, path_of};
use crate::storage::in_store::open::{Opening, check_no_cache};
use crate::storage::refusals;
use crate::storage::rescale::mark::has_run_alone;
use crate::threads::actor::Runtime;
use builder::Builder;
#[cfg(feature = "console")]
use console::ConsoleSettings;
use live_state::{Links, Queue};
use millpond_connector::Process;
use millpond_connector::clock::SystemClock;
use millpond_connector::cluster::{Peers, Task, TaskStorage};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::Place;
use millpond_connector::incidents::Incidents;
use millpond_connector::log::BatchLog;
use millpond_connector::sink::{Guarantee, refuse_at_least_once};
use millpond_connector::source::{Replay, Use};
use millpond_connector::time::BatchTime;
use millpond_wal::LocalBatchLog;
use running::RunningContext;
use signals::StopSignals;

/// How long a context that does not wait through outages still waits for room in its log.
const FULL_DISK_WAIT: Duration = Duration::from_secs(300);

/// The user's function that adds the pipeline to a graph.
type DescribeOnce<'a> = Box<dyn FnOnce(&Graph<'_>) -> Result<()> + 'a>;

impl Builder {
    /// Takes a box, so that it is compiled once and not for each pipeline.
    pub(crate) fn open_boxed(self, describe: DescribeOnce<'_>) -> Result<OpenContext> {
        #[cfg(feature = "console")]
        let console = self.console;
        let Builder { mut settings, clock, mut hooks, listeners, runtime, mut resources, .. } = self;
        let incidents = resources.incidents.as_ref().map_or_else(|| settings.incidents(), Incidents::of_task);
        settings.validate()?;
        let replace_log = hooks.log.take();
        // The directory of a task is a cache, and another machine may have room for it.
        let has_limit = resources.storage.is_some() || !resources.waits(&settings);
        settings.full_disk_wait = hooks.full_disk_wait.or(has_limit.then_some(FULL_DISK_WAIT));
        settings.replays = hooks.replays;
        settings.unsaved_limit = hooks.unsaved_limit.unwrap_or(settings.unsaved_limit);
        let (storage, predecessor) = (resources.storage.as_ref(), resources.predecessor.as_deref());
        let mut parts = described(&mut settings, &incidents, storage, Replace::of(hooks), describe)?;
        let own = storage.map(|storage| (storage.task.application.as_str(), storage.task.count));
        parts.graph.shared_by_sinks.get::<Peers>().set(own.into_iter().chain(predecessor.map(|before| before.size())));
        if resources.store.is_some() {
            refusals::join_sinks(&Task::only(&settings.application), &mut parts)?;
        }
        let clock = clock.unwrap_or_else(|| Arc::new(SystemClock::new()));
        let zero = BatchTime::from_ms(clock.now_ms()).floor(settings.batch_interval);
        settings.check_directory(parts.state.operators.iter().map(|operator| operator.name()))?;
        let memory = Memory::new(settings.memory, resources.contexts.as_ref());
        settings.limits = memory.parts();
        let path = path_of(&settings)?;
        // A server such as gunicorn starts the new worker while the old one stops.
        let patience = if storage.is_none() { settings.graceful_stop_timeout() } else { Duration::ZERO };
        let lock = Directory::lock_within(&path, patience)?;
        let history =
            resources.joining(&settings, &runtime).map(|joining| joining.bring_up_to_date(&path)).transpose()?;
        let opening = |store| Opening::new(store, &path, &settings, &runtime);
        let fenced =
            resources.store.as_ref().map(|store| opening(store).take_over(&mut parts, clock.wall_ms())).transpose()?;
        let is_first = history.as_ref().is_some_and(|history| history.newest.is_none());
        // A plain directory moves in while the store is away.
        if let Some(storage) = storage.filter(|storage| is_first && storage.task.count == 1)
            && (path.join(CACHE).exists() || !path.join("log").exists())
            && has_run_alone(storage)?
        {
            opening(&storage.checkpoints).hand_over(&parts)?;
            resources.is_inherited = true;
        }
        if fenced.is_none() {
            check_no_cache(&path)?;
        }
        let (mut directory, manifest) = Directory::open(lock, &settings, &parts, &runtime, zero, storage, predecessor)?;
        let task_traces = history.as_ref().map(|history| Traces::of_plans(&history.plans)).unwrap_or_default();
        directory.uploaded = history.map(|history| history.checkpoints_before(manifest.batch)).unwrap_or_default();
        tracing::info!(directory = %directory.name(), state_backend = %settings.state_backend, "directory opened");
        let store_log = fenced.map(|fenced| fenced.into_log(&manifest).map(Arc::new)).transpose()?;
        let of_task = resources.joining(&settings, &runtime).map(|joining| joining.lease());
        resources.lease = of_task.or_else(|| store_log.as_ref().map(|log| log.lease()));
        let log: Arc<dyn BatchLog> = match &store_log {
            Some(log) => log.clone(),
            None => Arc::new(LocalBatchLog::new(&directory.log_path(), settings.log_options())),
        };
        let log = match replace_log {
            Some(replace) => replace(log),
            None => log,
        };
        let status = Arc::new(Status::new());
        // Slightly longer than the driver's own limit, because the driver's error says more.
        status.update(|shown| {
            shown.stop_limit = settings.graceful_stop_timeout().saturating_add(Duration::from_millis(500));
            (shown.signals, shown.overdue) = (parts.calls.outside.signals.clone(), settings.overdue());
        });
        let bus = Arc::new(Bus::default());
        parts.graph.batch_needs.sees_empty |= !listeners.is_empty();
        parts.graph.batch_needs.is_regular |= !listeners.is_empty();
        listeners.into_iter().try_for_each(|(name, listener)| bus.add(name, listener))?;
        let metrics = Arc::new(Metrics::new(&settings.application, incidents));
        metrics.describe(
            &parts.graph.named,
            clock.now_ms(),
            settings.batch_interval,
            settings.checkpoint_interval_ms(),
            settings.limits.state,
        );
        parts.state.operators.iter().for_each(|operator| metrics.stateful(operator.name()));
        let observer = Observer::new(bus.clone(), metrics.clone(), &status, &parts.graph.sources, &settings)?;
        let opened = Opened {
            runtime,
            settings,
            resources,
            memory,
            parts,
            directory,
            manifest,
            task_traces,
            log,
            store_log,
            clock,
            status,
            bus,
            metrics,
            observer,
        };
        Ok(OpenContext {
            opened,
            process: Process::this(),
            #[cfg(feature = "console")]
            console,
        })
    }
}

/// Has a program describe its pipeline, and checks it.
pub(crate) fn described(
    settings: &mut Settings,
    incidents: &Incidents,
    storage: Option<&TaskStorage>,
    replace: Replace,
    describe: DescribeOnce<'_>,
) -> Result<Program> {
    let graph = Graph::new(Box::<Program>::default(), replace, settings.batch_interval, storage);
    if settings.accept_changed_program {
        graph.accept_change();
    }
    let mut parts = incidents.run(|| describe(&graph).and_then(|()| Program::of(graph)))?;
    parts.graph.incidents = incidents.clone();
    parts.finish_shuffles(settings.drains);
    if parts.graph.accepts_change() {
        parts.graph.sources.iter_mut().for_each(|source| source.expect_use(Use::AcceptedChange));
    }
    check_guarantees(&parts)?;
    if let Some(storage) = storage {
        refusals::prepare(storage, &mut parts)?;
    }
    let of_views = parts.graph.fingerprint.0.keys().filter_map(|name| of_view(name));
    for (name, ending) in parts.state.companions.iter().map(|(name, ending)| (&**name, &**ending)).chain(of_views) {
        let former = settings.former_names(name).into_iter();
        settings.renamed.extend(former.map(|old| (old + ending, format!("{name}{ending}"))));
    }
    parts.calls.dropped.iter().for_each(|answers| answers.look_in(&settings.removed));
    let asked_ms = parts.graph.checkpoint_interval.map(|interval| interval.as_millis() as u64);
    if asked_ms.is_some_and(|asked_ms| asked_ms < settings.checkpoint_interval_ms()) {
        settings.checkpoint_interval = parts.graph.checkpoint_interval;
    }
    Ok(parts)
}

/// Checks that sources and sinks can provide the requested guarantees.
fn check_guarantees(parts: &Program) -> Result<()> {
    for entry in parts.graph.all_sinks() {
        let guarantee = entry.sink.ask(Place::SinkDescribe, |sink| sink.guarantee());
        let guarantee = guarantee.map_err(|error| error.context(format!("sink `{}`", entry.name)))?;
        if guarantee == Guarantee::AtLeastOnce && !entry.at_least_once {
            return Err(refuse_at_least_once(&entry.name));
        }
    }
    let exact = parts.graph.all_sinks().find(|entry| !entry.at_least_once);
    let forgetful = parts.graph.sources.iter().find(|source| source.replay() == Replay::None);
    match (exact, forgetful) {
        (Some(sink), Some(source)) => Err(Error::configuration(format!(
            "source `{}` cannot hand its records out again after a crash, so sink `{}` cannot have them exactly once. Use a source that \
             can, or accept losses by name: at_least_once(sink)",
            source.name(),
            sink.name
        ))),
        _ => Ok(()),
    }
}

/// One context that is opened, and not started yet.
pub(crate) struct OpenContext {
    pub(crate) opened: Opened,
    /// The process that locked the directory.
    process: Process,
    #[cfg(feature = "console")]
    console: ConsoleSettings,
}

impl std::fmt::Debug for OpenContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StreamingContext({}, {})", self.opened.settings.application, self.opened.directory.name())
    }
}

impl Builder {
    pub(crate) fn new(application: &str) -> Self {
        Builder {
            settings: Settings::new(application),
            clock: None,
            hooks: TestHooks::default(),
            listeners: Vec::new(),
            runtime: Runtime::default(),
            resources: Resources::default(),
            cluster: (),
            #[cfg(feature = "console")]
            console: ConsoleSettings::default(),
        }
    }
}

impl OpenContext {
    pub(crate) fn start(self) -> Result<RunningContext> {
        let running = self.spawn()?;
        let state = |shown: &crate::observe::status::StatusSnapshot| match shown.state {
            ContextState::Initialized => None,
            ContextState::Active => Some(Ok(())),
            ContextState::Stopped => Some(shown.error().map_or(Ok(()), Err)),
        };
        running.status.wait(None, state).unwrap_or(Ok(()))?;
        exit::stop_at_exit(&running);
        Ok(running)
    }

    /// Like [`start`](StreamingContext::start), but does not wait for the recovery.
    pub(crate) fn spawn(self) -> Result<RunningContext> {
        self.process.check()?;
        #[cfg(feature = "console")]
        let console = self.console;
        let OpenContext { opened, process, .. } = self;
        let mailbox = Mailbox::new();
        let running = RunningContext {
            application: opened.settings.application.as_str().into(),
            status: opened.status.clone(),
            outbox: mailbox.sender(),
            clock: opened.clock.clone(),
            alarm: mailbox.alarm.clone(),
            bus: opened.bus.clone(),
            metrics: opened.metrics.clone(),
            accumulators: opened.parts.graph.accumulators.clone().into(),
            graph: opened.parts.graph.named.as_slice().into(),
            live: Links {
                outbox: mailbox.sender(),
                queue: Queue::default(),
                status: opened.status.clone(),
                process,
                directory: opened.directory.path().into(),
                readable: opened.parts.state.readable.as_slice().into(),
                lease: opened.resources.lease.clone(),
            },
            process,
            #[cfg(feature = "console")]
            console: Arc::default(),
        };
        #[cfg(feature = "console")]
        if opened.runtime.has_threads() {
            console.serve(&running, &opened.parts.graph, &opened.settings)?;
        }
        let wake = mailbox.sender();
        opened.clock.on_change(Box::new(move || drop(wake.send(Message::Wake))));
        let (runtime, name) = (opened.runtime.clone(), format!("{}-driver", opened.settings.application));
        let status = opened.status.clone();
        // A bug in the engine must not leave callers waiting forever.
        let panicked = move |panic| {
            let text = format!(
                "the engine panicked: {panic}. This is a mistake in Millpond: the directory is as after a crash, start again, and report it"
            );
            status.stopped(Some(Error::new(ErrorKind::Restart, text)));
        };
        runtime.run(name, Lifecycle::Opened(Box::new(opened), mailbox), panicked)?;
        Ok(running)
    }

    pub(crate) fn run_until_signal_with(self, ready: impl FnOnce(&RunningContext)) -> Result<()> {
        // The driver can commit at once, so the signals are handled before it exists.
        let (sender, spawned) = std::sync::mpsc::channel::<RunningContext>();
        let signals = StopSignals::new(move || {
            supervisor::notify_systemd("STOPPING=1");
            if let Ok(running) = spawned.recv() {
                running.ask_to_stop();
            }
        })?;
        let running = self.spawn()?;
        let _ = sender.send(running.clone());
        running.give_signs_of_life();
        let is_ready = running.status.wait(None, |shown| match shown.state {
            ContextState::Stopped => Some(false),
            _ => (shown.ready && shown.state == ContextState::Active || shown.stopping).then_some(shown.ready),
        });
        exit::stop_at_exit(&running);
        if is_ready == Some(true) {
            supervisor::notify_systemd("READY=1");
            ready(&running);
        }
        let outcome = running.await_stop_or_abandon();
        drop(signals);
        outcome
    }
}
