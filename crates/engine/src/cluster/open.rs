//! Opens an application in a cluster: each task is a context of its own.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::context::ClusterContext;
use super::listener::Shared;
use super::peers::Port;
use super::placement::Policy;
use super::shuffles;
use crate::context::builder::Builder;
use crate::context::{OpenContext, described};
use crate::graph::part_info::PartInfo;
use crate::protocol::role::RESTORING;
use crate::protocol::settings::Settings;
use crate::runtime::driver::resources::Resources;
use crate::runtime::task::join::Joining;
use crate::runtime::task::throttle::Throttle;
use crate::storage::directory;
use crate::storage::rescale::{Divided, NewSinks, Predecessor};
use crate::threads::actor::Runtime;

use crate::context::testing::TestHooks;
use crate::graph::fingerprint::Fingerprint;
use crate::graph::scope::Home;
use crate::graph::{Graph, Replace};
use crate::operators::shuffle::earlier::Earlier;
use crate::operators::state::Readable;
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::cluster::{ClusterStorage, IntoClusterStorage, MemberSettings, SHARDS, TaskStorage};
use millpond_connector::error::{Error, Result};
use millpond_connector::incidents::Incidents;

use millpond_connector::remedy::{CALL, setting};

/// Marks a [`Builder`] of an application in a cluster.
#[derive(Debug)]
pub struct InCluster {
    pub(super) storage: Result<ClusterStorage>,
    /// The id and the storage of the application to continue.
    predecessor: Option<(String, Result<ClusterStorage>)>,
    savepoint: Option<String>,
    pub(super) port: Option<Port>,
}

/// Describes the pipeline, once for each task and start.
type Describe = dyn Fn(&Graph<'_>) -> Result<()> + Send + Sync;

impl Builder {
    /// Shares the application with other processes, on any machine. Plans of batches go to Kafka, in the transaction of their output,
    /// and checkpoints to an object store. The [directory](Builder::directory) may be lost then; it only makes a start faster.
    ///
    /// An application that has run without this call keeps its state: the first start takes it from the directory.
    ///
    /// Every source must be able to read its records again, and every sink must write to a server. Otherwise `open` fails and
    /// names the source or sink.
    ///
    /// ```
    /// use millpond::{StreamingContext, source::{Queue, QueueSource}};
    /// use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
    /// use millpond_connector::files::MemoryFiles;
    ///
    /// # fn main() -> millpond::Result<()> {
    /// # let place = tempfile::tempdir().unwrap();
    /// # let words = Queue::<String>::new();
    /// // For a test. A service passes a `millpond::Cluster`.
    /// let storage = ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new());
    /// let context = StreamingContext::builder("words").directory(place.path()).cluster(storage).open(move |graph| {
    ///     graph.source("words", QueueSource::one_at_a_time(&words).replayable()).print();
    ///     Ok(())
    /// })?;
    /// context.start()?.stop_gracefully()
    /// # }
    /// ```
    pub fn cluster(self, cluster: impl IntoClusterStorage) -> Builder<InCluster> {
        let cluster = InCluster { storage: cluster.into_storage(), predecessor: None, savepoint: None, port: None };
        let Builder { settings, clock, hooks, listeners, runtime, resources, .. } = self;
        #[cfg(feature = "console")]
        let console = self.console;
        Builder {
            settings,
            clock,
            hooks,
            listeners,
            runtime,
            resources,
            cluster,
            #[cfg(feature = "console")]
            console,
        }
    }
}

/// Methods of `Builder` for extensions.
#[easy_ext::ext(OneTask)]
impl Builder {
    /// Runs one task of a cluster at once, without asking the group. For tests.
    pub fn one_task(mut self, storage: TaskStorage) -> Self {
        self.settings.application = storage.task.id();
        self.resources.storage = Some(storage);
        self
    }
}

impl Builder<InCluster> {
    /// Continues an application that has another number of tasks, with its state, its positions and the records in its shuffles.
    /// `cluster` is what that application had. This one needs a new id and a new directory. A single task has no shuffles, so it
    /// continues several only with the same program, and after [`draining`](Self::draining).
    ///
    /// Stop all processes of the old application gracefully. The first start of this one then ends it for good, and divides its
    /// state. Keep the call in all processes until every task has started. Readers of the output see every result once.
    ///
    /// A task fails, before anything is changed, if the old application still runs, or has a source or state that cannot be
    /// divided, or if a sink refuses the program. The error says what to do. An `ObjectSink` needs a new prefix.
    ///
    /// ```
    /// # use millpond::{Builder, InCluster, StreamingContext};
    /// # use millpond_connector::cluster::ClusterStorage;
    /// # fn f(eight_tasks: ClusterStorage, sixteen_tasks: ClusterStorage) -> Builder<InCluster> {
    /// StreamingContext::builder("word-count-16")
    ///     .directory("/var/cache/word-count-16")
    ///     .cluster(sixteen_tasks)
    ///     .rescale_from("word-count", eight_tasks)
    /// # }
    /// ```
    pub fn rescale_from(mut self, application: impl Into<String>, cluster: impl IntoClusterStorage) -> Self {
        self.cluster.predecessor = Some((application.into(), cluster.into_storage()));
        self
    }

    /// Lets [`rescale_from`](Self::rescale_from) continue a savepoint of that application, in place of its last state. The input
    /// since then is processed again, and **sinks get its output a second time**. The old application is ended even if it runs, and
    /// so are those that have continued it. A savepoint can be used any number of times.
    pub fn repeat_output_since(mut self, savepoint: impl Into<String>) -> Self {
        self.cluster.savepoint = Some(savepoint.into());
        self
    }

    /// Lets the tasks of this process take no new input, and only finish the records in their shuffles. Deploy it before a program with
    /// other steps around a shuffle.
    pub fn draining(mut self) -> Self {
        self.settings.drains = true;
        self
    }

    /// Limits the uploads of checkpoints, of all tasks of this process together. An upload that a task waits for, such as the last one
    /// of a graceful stop, is not limited. Default: 64 MiB per second.
    pub fn upload_bytes_per_second(mut self, bytes: u64) -> Self {
        self.resources.throttle = Arc::new(Throttle::new(bytes));
        self
    }

    pub(crate) fn open_process(
        self,
        describe: impl Fn(&Graph<'_>) -> Result<()> + Send + Sync + 'static,
    ) -> Result<ClusterContext> {
        let Builder {
            settings,
            clock,
            hooks,
            listeners,
            runtime,
            cluster: InCluster { storage, predecessor, savepoint, port },
            ..
        } = self;
        let storage = storage?;
        let incidents = settings.incidents();
        settings.validate()?;
        directory::path_of(&settings)?;
        let (count, shards) = (storage.count, u32::from(SHARDS));
        if !(1..=shards).contains(&count) {
            return Err(Error::configuration(format!("the cluster has {count} tasks, it must have 1 to {shards}")));
        }
        if let Some(only) = storage.only.as_ref().filter(|only| only.is_empty() || only.end > count) {
            return Err(Error::configuration(format!(
                "`only` is {only:?}, but the application has the tasks 0 to {}",
                count - 1
            )));
        }
        if count > 1 && settings.directory.as_ref().is_some_and(|directory| directory.join("checkpoints").is_dir()) {
            return Err(Error::configuration(format!(
                "the directory has the state of an application with one task, and this one has {count}. {CALL} {tasks} on the cluster, or \
                 choose another directory and application id",
                tasks = setting("tasks", "1")
            )));
        }
        if count > 1 && settings.savepoint.is_some() {
            return Err(Error::configuration(
                "from_savepoint: a savepoint has the state of one task, and this application has several. Use Cluster's savepoint, and repeat_output_since",
            ));
        }
        if self.resources.store.is_some() {
            return Err(Error::configuration(
                "a cluster has no `store`. To move in, give it that place for its checkpoints instead",
            ));
        }
        if savepoint.is_some() && predecessor.is_none() {
            return Err(Error::configuration(
                "repeat_output_since needs rescale_from, which names the application that has the savepoint",
            ));
        }
        let mut resources = Resources { throttle: self.resources.throttle, ..Resources::shared(&settings)? };
        resources.throttle.check()?;
        resources.incidents = Some(incidents.clone());
        resources.handover_timeout = storage.member.handover_timeout;
        resources.has_copies = storage.member.followers > 0 || storage.member.standbys > 0;
        let predecessor = predecessor.map(|(id, before)| before.map(|before| (id, before))).transpose()?;
        if let Some((application, before)) = &predecessor
            && (*application == settings.application || !(1..=shards).contains(&before.count))
        {
            return Err(Error::configuration(format!(
                "rescale_from(\"{application}\", ..): this application needs another id than that one, which has 1 to {shards} tasks"
            )));
        }
        let mut tasks = Tasks {
            process: millpond_connector::Process::this(),
            runtime,
            policy: Policy::default(),
            readable: Vec::new(),
            after_commit: Vec::new(),
            homes: BTreeMap::new(),
            replicated: Vec::new(),
            fingerprint: Fingerprint::default(),
            named: Vec::new(),
            hops: 0,
            port,
            resources,
            clock: clock.unwrap_or_else(|| Arc::new(SystemClock::new())),
            listeners: listeners
                .into_iter()
                .map(|(name, listener)| (name, Shared(Arc::new(Mutex::new(listener)))))
                .collect(),
            unsaved_limit: hooks.unsaved_limit,
            storage,
            settings,
            #[cfg(feature = "console")]
            console: self.console,
            describe: Arc::new(describe),
        };
        let former_count =
            predecessor.as_ref().map(|(_, before)| before.count).filter(|before| count == 1 && *before > 1);
        let divided = former_count.map(|count| tasks.describe_for(count));
        // All processes ask the sinks of the first task, which also has those that only it runs.
        let sinks = predecessor.is_some().then(|| tasks.describe_for(count)(&Earlier::default()));
        // Reports what is wrong with the pipeline here, and not on a thread of its first task.
        let (mut settings, storage) = tasks.settings_of(tasks.storage.only.as_ref().map_or(0, |only| only.start));
        let parts =
            described(&mut settings, &incidents, Some(&storage), Replace::default(), Box::new(&*tasks.describe))?;
        let MemberSettings { followers, standbys, directory_retention, .. } = tasks.storage.member;
        if tasks.heartbeat_timeout() < Duration::from_millis(100) {
            return Err(Error::configuration("heartbeat_timeout must be at least 100 ms"));
        }
        // Nothing erases a directory that is not in use.
        let directory_retention =
            directory_retention.min(settings.erase_within.map_or(Duration::MAX, |within| within / 2));
        let retention_ms =
            u64::try_from(directory_retention.as_millis()).ok().filter(|_| tasks.is_alone_in_directory());
        let session_ms = tasks.storage.only.is_none().then(|| tasks.storage.tasks.session_timeout().as_millis() as u64);
        tasks.policy = Policy { followers, standbys, session_ms, retention_ms };
        if !parts.calls.requests.is_empty() && tasks.port.is_none() {
            return Err(Error::configuration(format!(
                "in a cluster, an answer may arise in another process than its request. {}",
                Port::ADVICE
            )));
        }
        if let Some(((application, before), sinks)) = predecessor.zip(sinks) {
            let sinks = NewSinks::take(&tasks.settings_of(0).1.task, &mut sinks?);
            let old = Predecessor::new(&application, before, savepoint, divided, sinks);
            // The program can add a file before any task has begun, and numbers it after those that exist.
            old.copy_shared_files(&storage, &parts)?;
            tasks.resources.predecessor = Some(Arc::new(old));
        }
        (tasks.fingerprint, tasks.hops, tasks.replicated) =
            (parts.graph.fingerprint, parts.shuffles.hops, parts.state.replicated);
        (tasks.readable, tasks.homes, tasks.after_commit) =
            (parts.state.readable, parts.graph.homes, parts.calls.after_commit);
        tasks.named = parts.graph.named;
        Ok(ClusterContext { tasks: Arc::new(tasks) })
    }
}

/// What the tasks of this process are made from.
pub(super) struct Tasks {
    pub(super) process: millpond_connector::Process,
    pub(super) runtime: Runtime,
    pub(super) settings: Settings,
    pub(super) storage: ClusterStorage,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) policy: Policy,
    /// The operators whose state can be read, for their names and types.
    pub(super) readable: Vec<Readable>,
    /// Feeds end with the process, not with one of its tasks.
    pub(super) after_commit: Vec<Arc<dyn crate::operators::calls::AfterCommit>>,
    /// Which task has a key, by operator.
    pub(super) homes: BTreeMap<String, Home>,
    /// The parts that are the same in every task.
    pub(super) replicated: Vec<Arc<str>>,
    pub(super) fingerprint: Fingerprint,
    pub(super) named: Vec<PartInfo>,
    /// The largest number of shuffles on the way of a record.
    pub(super) hops: usize,
    pub(super) port: Option<Port>,
    pub(super) resources: Resources,
    listeners: Vec<(&'static str, Shared)>,
    unsaved_limit: Option<Duration>,
    #[cfg(feature = "console")]
    pub(super) console: crate::context::console::ConsoleSettings,
    pub(super) describe: Arc<Describe>,
}

impl Tasks {
    pub(super) fn directory(&self, number: u32) -> PathBuf {
        // `open` has refused a program without one.
        let directory = self.settings.directory.clone().unwrap_or_default();
        if self.storage.count == 1 { directory } else { directory.join(format!("task-{number}")) }
    }

    /// Returns the name that the directory of a task has while it is deleted.
    pub(super) fn deleted_directory(&self, number: u32) -> PathBuf {
        self.directory(number).with_extension("deleted")
    }

    /// Returns whether this process locks a directory above those of its tasks. Each task locks its own. But the group could give a task to
    /// a second process here, and either would then fail.
    pub(super) fn is_alone_in_directory(&self) -> bool {
        self.storage.count > 1 && self.storage.only.is_none()
    }

    /// Returns whether a task has had an owner in the directory of this process.
    pub(super) fn has_run_here(&self, number: u32) -> bool {
        let directory = self.directory(number);
        directory.join("checkpoints").is_dir() && !directory.join(RESTORING).exists()
    }

    pub(super) fn heartbeat_timeout(&self) -> Duration {
        let default_ms = if self.resources.has_copies { 500 } else { 3_000 };
        self.storage.member.heartbeat_timeout.unwrap_or(Duration::from_millis(default_ms))
    }

    /// Describes the program for the first of so many tasks. It never runs like that.
    fn describe_for(&self, count: u32) -> Divided {
        let (cluster, settings) = (ClusterStorage { count, ..self.storage.clone() }, self.settings.clone());
        let describe = self.describe.clone();
        Box::new(move |earlier| {
            let describe = Box::new(|graph: &Graph<'_>| {
                graph.set_earlier(earlier);
                describe(graph)
            });
            let storage = cluster.of_task(&settings.application, 0);
            described(&mut settings.clone(), &Incidents::default(), Some(&storage), Replace::default(), describe)
        })
    }

    pub(super) fn settings_of(&self, number: u32) -> (Settings, TaskStorage) {
        let storage = self.storage.of_task(&self.settings.application, number);
        let settings = Settings {
            application: storage.task.id(),
            directory: Some(self.directory(number)),
            ..self.settings.clone()
        };
        (settings, storage)
    }

    /// Opens a task. May have to fetch its state.
    pub(super) fn open(&self, Joining { storage, settings, control, runtime }: Joining<'_>) -> Result<OpenContext> {
        let builder = || Builder {
            settings: settings.clone(),
            resources: Resources { control: control.clone(), storage: Some(storage.clone()), ..self.resources.clone() },
            clock: Some(self.clock.clone()),
            hooks: TestHooks { unsaved_limit: self.unsaved_limit, ..TestHooks::default() },
            listeners: self.listeners.iter().map(|(name, one)| (*name, one.boxed())).collect(),
            runtime: runtime.clone(),
            cluster: (),
            #[cfg(feature = "console")]
            console: self.console.of_task(),
        };
        let predecessor = self.resources.predecessor.as_ref().filter(|_| self.fingerprint.has_views());
        let inherited = predecessor.map(|before| before.earlier(storage, settings)).transpose()?;
        shuffles::open_task(&self.storage, &self.settings.application, inherited.unwrap_or_default(), |earlier| {
            builder().open_boxed(Box::new(|graph| {
                graph.set_earlier(earlier);
                (self.describe)(graph)
            }))
        })
    }
}
