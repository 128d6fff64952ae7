//! The builder and its settings. [`Builder::open`] opens the directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millpond_state::StateBackend;

#[cfg(feature = "console")]
use super::console::ConsoleSettings;
use crate::compute::exec::Speculation;
use crate::context::testing::TestHooks;
use crate::observe::listen::StreamingListener;
use crate::protocol::missed::MissedSlides;
use crate::protocol::pacing::rate::Backpressure;
use crate::protocol::settings::Settings;
use crate::runtime::driver::resources::Resources;
use crate::threads::actor::{Runtime, Simulator};
use millpond_connector::clock::Clock;
use millpond_connector::guard::UserCode;
#[cfg(feature = "console")]
use millpond_console::{Request, Response};

/// Builder for a [`StreamingContext`](crate::StreamingContext).
///
/// ```
/// use millpond::{StreamingContext, seconds, sink::FileSink, source::FileSource};
/// # fn main() -> millpond::Result<()> {
/// # let place = tempfile::tempdir().unwrap();
/// # let (input, output, pond) = (place.path().join("in"), place.path().join("out"), place.path().join("words.pond"));
/// # std::fs::create_dir(&input).unwrap();
/// let context = StreamingContext::builder("words").directory(pond).batch_interval(seconds(1)).open(|graph| {
///     graph
///         .source("lines", FileSource::directory(&input))
///         .flat_map(|line: String| line.split_whitespace().map(String::from).collect::<Vec<_>>())
///         .map(|word| (word, 1_u64))
///         .fold_state("counts", 0, |total, one| total + one)
///         .sink("counts-out", FileSink::text(&output));
///     Ok(())
/// })?;
/// let running = context.start()?;
/// running.stop_gracefully()
/// # }
/// ```
///
/// With [`cluster`](Builder::cluster), it becomes a `Builder<InCluster>`, which has the same settings.
#[must_use = "a builder does nothing before `open`"]
pub struct Builder<C = ()> {
    pub(crate) settings: Settings,
    pub(crate) clock: Option<Arc<dyn Clock>>,
    pub(crate) hooks: TestHooks,
    /// Each with the name of its type.
    pub(crate) listeners: Vec<(&'static str, UserCode<Box<dyn StreamingListener>>)>,
    pub(crate) runtime: Runtime,
    pub(crate) resources: Resources,
    pub(crate) cluster: C,
    #[cfg(feature = "console")]
    pub(crate) console: ConsoleSettings,
}

impl<C> std::fmt::Debug for Builder<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

impl<C> Builder<C> {
    /// Directory for the log, checkpoints and state. It is created if missing. Only one context can use it at a time.
    pub fn directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.settings.directory = Some(directory.into());
        self
    }

    /// Interval between batches, in whole milliseconds. Default: 1 s. A shorter interval lowers latency but costs more
    /// work per record.
    ///
    /// Sinks commit after each batch, because a batch's output and its position belong to one transaction. There is no
    /// separate commit interval. Batches that are computed during a commit may share the next one.
    pub fn batch_interval(mut self, interval: Duration) -> Self {
        self.settings.batch_interval = interval;
        self
    }

    /// Maximum interval between full checkpoints, a multiple of the batch interval. Default: 10 s, rounded up to such a
    /// multiple.
    ///
    /// In between, the changes are saved whenever a restart would have many results to apply, so a
    /// shorter interval hardly speeds up a restart.
    pub fn checkpoint_interval(mut self, interval: Duration) -> Self {
        self.settings.checkpoint_interval = Some(interval);
        self
    }

    /// Number of compute threads. Default: one per core.
    pub fn threads(mut self, threads: usize) -> Self {
        self.settings.threads = Some(threads);
        self
    }

    /// Number of shuffle partitions, which is also the number of tasks of a stateful operator: 1 to 256. Default: 16.
    /// Fixed when the directory is created.
    pub fn partitions(mut self, partitions: usize) -> Self {
        self.settings.partitions = Some(partitions);
        self
    }

    /// Storage backend for keyed state. Default: RocksDB, or memory if Millpond was built without the feature
    /// `rocksdb`. Fixed when the directory is created.
    pub fn state_backend(mut self, backend: StateBackend) -> Self {
        self.settings.state_backend = backend;
        self
    }

    /// Maximum memory of the context, in bytes: for state, received records, output that waits, and the database. Default:
    /// half of what the machine or the container allows, which contexts without a limit share.
    ///
    /// State beyond its part stays on disk and is loaded on demand. Sources wait when the received records need more than
    /// theirs. With [`StateBackend::Memory`], all state must fit into a fifth of the limit; otherwise the context stops
    /// with an error.
    pub fn memory(mut self, bytes: u64) -> Self {
        self.settings.memory = Some(bytes);
        self
    }

    /// Maximum number of attempts per task before its batch fails. Default: 4.
    pub fn task_attempts(mut self, attempts: u32) -> Self {
        self.settings.task_attempts = attempts;
        self
    }

    /// Starts a second attempt of a task that runs much longer than the others of its stage, and uses the first result.
    /// Default: off. This applies only to stages without keyed state in their lineage: tasks that change state never
    /// run twice at the same time.
    pub fn speculation(mut self, speculation: Speculation) -> Self {
        self.settings.speculation = Some(speculation);
        self
    }

    /// Maximum number of consecutive in-process recoveries without a commit before the context stops. Default: 3, and no
    /// limit while a server or space on a disk is away.
    pub fn recovery_attempts(mut self, attempts: u32) -> Self {
        self.settings.recovery_attempts = Some(attempts);
        self
    }

    /// Number of checkpoints to keep. Default: 2. If the newest one is corrupt, a restart uses an older one.
    pub fn retained_checkpoints(mut self, checkpoints: usize) -> Self {
        self.settings.retained_checkpoints = checkpoints;
        self
    }

    /// Size of a log segment in bytes. Default: 64 MiB; minimum: 64 KiB. Smaller segments free disk space sooner. A
    /// block or a plan can take up to half a segment, and at most 16 MiB.
    pub fn log_segment_bytes(mut self, bytes: u64) -> Self {
        self.settings.log_segment_bytes = bytes;
        self
    }

    /// Truncates a corrupted log at the first bad frame. Without this, a log whose synced bytes have changed is refused
    /// with an error that names the segment and offset. Received blocks after the corruption are lost. The start is
    /// still refused if a sink has committed a batch whose plan is lost.
    pub fn truncate_corrupt_log(mut self) -> Self {
        self.settings.truncate_corrupt_log = true;
        self
    }

    /// How to handle window slides missed during downtime. Default: compute all of them.
    pub fn missed_slides(mut self, missed: MissedSlides) -> Self {
        self.settings.missed_slides = missed;
        self
    }

    /// Maximum lead of a source over the slowest one, by the timestamps of their records. Default: unlimited.
    ///
    /// A join keeps the records of the faster stream until the slower one has caught up. After an outage, that can be hours of
    /// records. This setting limits it to about `limit`.
    ///
    /// Applies to Kafka and other logs with partitions, and also between the partitions of one source. Records without timestamps never
    /// wait. A partition that cannot be read holds back all others. A graceful stop ignores the limit.
    pub fn align_sources(mut self, limit: Duration) -> Self {
        self.settings.align_ms = Some(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
        self
    }

    /// Maximum duration of a graceful stop. Default: 10 batch intervals, at least 10 s.
    pub fn graceful_stop_timeout(mut self, timeout: Duration) -> Self {
        self.settings.graceful_stop_timeout = Some(timeout);
        self
    }

    /// Whether to verify all checksums of the checkpoint in the background after a start. Default: yes.
    pub fn verify_in_background(mut self, verify: bool) -> Self {
        self.settings.verify_in_background = verify;
        self
    }

    /// Accepts a change of the program that the start would refuse. A changed function does not
    /// need it. It also lets the start compute committed batches again if their results are
    /// unusable, which needs their input and deterministic functions. Committed output stays
    /// unchanged.
    pub fn accept_changed_program(mut self) -> Self {
        self.settings.accept_changed_program = true;
        self
    }

    /// Confirms that you removed the source, sink or stateful operator with this name from the program. Its state is
    /// dropped, as are acknowledged records of the source that are not part of a batch yet. You need this only if
    /// something would be lost: a source or sink that is missing for a while keeps its position and resumes from it.
    ///
    /// Keep the call in the program until its next graceful stop. Until then the log may contain batches and records
    /// with that name.
    pub fn removed(mut self, name: impl Into<String>) -> Self {
        self.settings.removed.push(name.into());
        self
    }

    /// Moves the positions of a source or a shuffle, or the state of an operator, to a new name. To rename a sink, stop the
    /// application gracefully and change the name; no call is needed. Keep the call in the program until its next
    /// graceful stop, as with [`removed`](Self::removed).
    pub fn renamed(mut self, old: impl Into<String>, new: impl Into<String>) -> Self {
        self.settings.renamed.push((old.into(), new.into()));
        self
    }

    /// Starts a new directory from a savepoint (`millpond savepoint`), with its state and source positions. An existing
    /// directory ignores this and resumes from its own contents.
    ///
    /// The new directory is a new deployment, even with the same application id, so its sinks must not have a cursor of
    /// this application yet. Use another id or other outputs, or name the sinks with
    /// [`take_over_sink`](Builder::take_over_sink). Records that a receiver logged after the savepoint's batch are not
    /// included.
    pub fn from_savepoint(mut self, savepoint: impl Into<PathBuf>) -> Self {
        self.settings.savepoint = Some(savepoint.into());
        self
    }

    /// Lets a sink return to the savepoint's batch although another deployment has committed to it. Output that the
    /// other deployment wrote after the savepoint is written again, and that deployment can never commit to the sink
    /// again.
    pub fn take_over_sink(mut self, name: impl Into<String>) -> Self {
        self.settings.taken_over.push(name.into());
        self
    }

    /// Limits the intake rate of each source to what the pipeline can compute and commit. Default: off; only the
    /// sources' own limits apply.
    pub fn backpressure(mut self, control: Backpressure) -> Self {
        self.settings.backpressure = Some(control);
        self
    }

    /// Adds a listener, which receives all events from the start. See also [`Running::add_listener`](crate::Running::add_listener).
    pub fn listener(mut self, listener: impl StreamingListener) -> Self {
        let name = std::any::type_name_of_val(&listener);
        self.listeners.push((name, UserCode::new(Box::new(listener))));
        self
    }

    /// Clock of the context, for tests. Default: the system clock.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::time::Duration;
    ///
    /// use millpond::StreamingContext;
    /// use millpond_connector::clock::Clock;
    ///
    /// /// Always shows the same time.
    /// struct Stopped;
    ///
    /// impl Clock for Stopped {
    ///     fn now_ms(&self) -> u64 {
    ///         0
    ///     }
    ///     fn until(&self, _time_ms: u64) -> Option<Duration> {
    ///         None
    ///     }
    /// }
    ///
    /// let builder = StreamingContext::builder("word-count").clock(Arc::new(Stopped));
    /// ```
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Serves a page that shows what the pipeline does, whether it keeps up, and if not, why. With port 0 the system
    /// chooses a port; see [`Running::console_address`](crate::Running::console_address).
    ///
    /// Without this call, the environment variable `MILLPOND_CONSOLE` sets the address. Any address but that of this
    /// machine needs a [token](Builder::console_token).
    #[cfg(feature = "console")]
    pub fn console(mut self, address: &str) -> Self {
        self.console.address = Some(address.to_owned());
        self
    }

    /// Requires a token to read the console: as `Authorization: Bearer TOKEN`, or once as `?token=TOKEN` in the address. The
    /// environment variable `MILLPOND_CONSOLE_TOKEN` overrides it, unless it is empty. An empty token is refused.
    #[cfg(feature = "console")]
    pub fn console_token(mut self, token: &str) -> Self {
        self.console.token = Some(token.to_owned());
        self
    }

    /// Adds a page or an answer to the console, at `path` and below it. The handler receives requests of any method that
    /// have passed the console's rules: host, token and size.
    ///
    /// ```
    /// # use millpond::{StreamingContext, console::Response};
    /// let builder = StreamingContext::builder("word-count")
    ///     .console("127.0.0.1:4040")
    ///     .console_mount("/version", |_| Response::text(200, env!("CARGO_PKG_VERSION")));
    /// ```
    ///
    /// # Panics
    /// If `path` does not begin with a slash.
    #[cfg(feature = "console")]
    pub fn console_mount(mut self, path: &str, handler: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        assert!(path.starts_with('/'), "the path `{path}` does not begin with a slash");
        self.console.mounts.push((path.to_owned(), Arc::new(handler)));
        self
    }

    /// Lets the console answer under another name than `localhost`. IP addresses are always allowed.
    #[cfg(feature = "console")]
    pub fn console_host(mut self, name: &str) -> Self {
        self.console.access = self.console.access.host(name);
        self
    }

    /// Replaces sources and sinks in a test; see the testkit.
    pub fn test_hooks(mut self, hooks: TestHooks) -> Self {
        self.hooks = hooks;
        self
    }

    /// Runs the context in a simulation; see [`crate::simulation`].
    pub(crate) fn simulated(mut self, simulator: Arc<dyn Simulator>) -> Self {
        self.runtime = Runtime::simulated(simulator);
        self.settings.verify_in_background = false;
        self.threads(1)
    }
}
