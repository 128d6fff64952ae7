//! The process that is killed. It runs one of several pipelines, selected by its environment.

mod machines;
mod pipelines;
mod questions;
mod receivers;
mod spool;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millpond::objects::ObjectFiles;
use millpond::{Cluster, StateBackend, StreamingContext};
use millpond_connector::cluster::IntoClusterStorage;
use millpond_engine::testing::TestHooks;
use serde::{Deserialize, Serialize};

pub use self::questions::{Answer, Asker};
use crate::broken::BrokenLog;
use crate::recipe::Recipe;
use millpond::extend::OneTask;

/// Environment variable that turns a program into a victim. Contains a [`Setup`] as JSON.
pub const VICTIM: &str = "MILLPOND_VICTIM";

/// Settings of a victim.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setup {
    /// The pipeline.
    pub pipeline: Pipeline,
    /// The application's id. Also the transactional id, unless that is set separately.
    pub application: String,
    /// The application's directory.
    pub directory: PathBuf,
    /// The input: a directory of files, a spool file, or topics separated by spaces.
    pub input: String,
    /// The output: a directory or a topic.
    pub output: String,
    /// The output of the second sink, if there is one.
    pub second_output: String,
    /// Settings of the client for the output, if it needs some.
    pub client: Vec<(String, String)>,
    /// The broker's address, if the pipeline needs one.
    pub brokers: String,
    /// How long to wait for an unavailable broker.
    pub wait_for_broker_ms: u64,
    /// The batch interval.
    pub batch_ms: u64,
    /// Number of batches between two checkpoints.
    pub checkpoint_every: u64,
    /// The transactional id, if it differs from the application's id.
    pub transactional_id: Option<String>,
    /// Start at the end of partitions without a position, instead of their beginning.
    pub from_latest: bool,
    /// How often a Kafka source looks for new partitions. `None` for the default.
    pub discover_every_ms: Option<u64>,
    /// Size of the log's segments. A plan with hundreds of partitions needs larger ones.
    pub log_segment_bytes: u64,
    /// Whether a Kafka source continues if records are gone.
    pub skips_lost: bool,
    /// Password of the user `pond`, if the brokers require one.
    pub password: Option<String>,
    /// Maximum size of the input files in a batch.
    pub batch_limit_bytes: u64,
    /// Maximum number of records per Kafka partition in a batch. `None` for no limit.
    pub partition_limit_records: Option<u64>,
    /// Number of worker threads.
    pub threads: usize,
    /// Number of partitions of a shuffle.
    pub partitions: usize,
    /// What to do with the word `poison`.
    pub poison: Poison,
    /// Instead of running, create a savepoint of the application there.
    pub savepoint_to: Option<PathBuf>,
    /// What [`Pipeline::KafkaWindow`] and [`Pipeline::KafkaRandom`] do.
    pub recipe: Recipe,
    /// Time after which the broker aborts an abandoned transaction. `None` for the default of one minute.
    pub transaction_timeout_ms: Option<u64>,
    /// Number of tasks of [`Pipeline::KafkaTasks`].
    pub tasks: u32,
    /// Numbers of followers and of standbys of each task.
    pub copies: (usize, usize),
    /// Processes of different versions do not follow each other.
    pub program_version: u32,
    /// From 1 on, [`Pipeline::KafkaTasks`] has an operator with state that no other version has.
    pub graph_version: u32,
    /// Whether changes are saved between full checkpoints.
    pub saves_changes: bool,
    /// Whether committed batches are computed again, as in a cluster.
    pub replays: bool,
    /// Whether batches without input are planned too.
    pub needs_every_batch: bool,
    /// Memory of the context. `None` for the default.
    pub memory_bytes: Option<u64>,
    /// Current names of the parts `lines` and `counts`, if they were renamed.
    pub names: BTreeMap<String, String>,
    /// Old and new names to pass to the builder.
    pub renamed: Vec<(String, String)>,
    /// Unix socket at which [`Pipeline::KafkaCount`] answers questions about its counts. `None` if it does not.
    pub questions: Option<PathBuf>,
    /// Whether these answers come from memory, with `served`.
    pub serves_counts: bool,
}

/// What a program does with a word that it cannot process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Poison {
    /// Counts it like any other.
    None,
    /// Panics in the function.
    Panic,
    /// Aborts the process, like native code.
    Abort,
    /// Overflows the stack.
    StackOverflow,
}

/// The pipelines of the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pipeline {
    /// Word count from files to files, with a replayable source and without a broker.
    Files,
    /// Word count from a reliable receiver to files, with blocks logged in full.
    Spool,
    /// Like [`Files`](Pipeline::Files), with state in memory instead of RocksDB.
    FilesInMemory,
    /// Like [`Files`](Pipeline::Files), with the counts of each batch persisted on disk.
    PersistedFiles,
    /// Word count from files to two file sinks.
    TwoFileSinks,
    /// Word count from Kafka to Kafka.
    KafkaCount,
    /// Copy from Kafka to Kafka that numbers the records of each key.
    KafkaCopy,
    /// Word count from Kafka to Kafka, with records logged in full.
    KafkaContent,
    /// Word count from Kafka to Kafka in a cluster. Each start is on a machine that lacks the newest directory.
    KafkaCluster,
    /// Word count from Kafka to Kafka, divided into [`Setup::tasks`] that several processes share.
    KafkaTasks,
    /// Word count from Kafka to Kafka and to files.
    KafkaAndFiles,
    /// Sum over a window with an inverse function, from Kafka to Kafka. Also outputs each line with its batch.
    KafkaWindow,
    /// A pipeline generated from a seed, from Kafka to Kafka. Also outputs each line with its batch.
    KafkaRandom,
    /// Counts of events per key and window of event time, from Kafka to Kafka.
    KafkaEvents,
    /// Word count from files to two Postgres tables: one with each change, one with the newest counts.
    Postgres,
    /// Word count to files, of lines received as server-sent events.
    Http,
    /// Copy to files, of messages received from an MQTT broker.
    Mqtt,
    /// Copy to files, of events received from a Flume agent.
    Flume,
    /// Copy to files, of records received from Kinesis.
    Kinesis,
    /// Word count from files to objects on S3.
    S3,
    /// Word count from files to HDFS.
    Hdfs,
    /// Word count to files, of lines received over TCP by a reliable receiver and of lines pushed into a channel.
    Receivers,
    /// Accounts with decimals, hash maps and tagged enums, from a channel to files.
    Ledger,
}

impl Setup {
    /// Returns the objects at a URL, with the settings of [`client`](Setup::client).
    fn object_files(&self, url: &str) -> ObjectFiles {
        self.client.iter().fold(ObjectFiles::at(url), |files, (key, value)| files.setting(key, value))
    }

    /// Creates settings with short batches, a checkpoint at every third one, and defaults for everything else.
    pub fn new(pipeline: Pipeline, application: impl Into<String>, directory: impl Into<PathBuf>) -> Self {
        Setup {
            pipeline,
            application: application.into(),
            directory: directory.into(),
            input: String::new(),
            output: String::new(),
            second_output: String::new(),
            client: Vec::new(),
            brokers: String::new(),
            wait_for_broker_ms: 60_000,
            batch_ms: 20,
            checkpoint_every: 3,
            transactional_id: None,
            from_latest: false,
            discover_every_ms: None,
            log_segment_bytes: 64 << 10,
            skips_lost: false,
            password: None,
            batch_limit_bytes: 400,
            partition_limit_records: None,
            threads: 2,
            partitions: 2,
            poison: Poison::None,
            savepoint_to: None,
            recipe: Recipe::window(),
            transaction_timeout_ms: None,
            tasks: 4,
            copies: (0, 0),
            program_version: 0,
            graph_version: 0,
            saves_changes: true,
            replays: false,
            needs_every_batch: false,
            memory_bytes: None,
            names: BTreeMap::new(),
            renamed: Vec::new(),
            questions: None,
            serves_counts: false,
        }
    }

    /// Returns the current name of a part.
    pub(crate) fn called<'s>(&'s self, part: &'s str) -> &'s str {
        self.names.get(part).map_or(part, String::as_str)
    }

    /// Returns the address of the lines for the channel. If a pipeline has two inputs, `input` contains both addresses.
    pub(crate) fn second_input(&self) -> &str {
        self.input.split_once(' ').map_or("", |(_, second)| second)
    }

    /// Formats the settings for the environment variable.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("names and numbers")
    }
}

/// Runs the victim and exits, if this process was started as one; otherwise does nothing. Must be called first.
///
/// The victim prints `ready` on stderr when it is live, and stops gracefully with status 0 on SIGTERM. After an error,
/// it prints the error and exits with status 1.
pub fn run_if_asked() {
    let Ok(setup) = std::env::var(VICTIM) else { return };
    // For debugging. The output goes to the process's stderr file.
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    let outcome = serde_json::from_str(&setup)
        .map_err(|error| millpond::Error::new(millpond::ErrorKind::Configuration, format!("{VICTIM}: {error}")))
        .and_then(|setup| run(&setup));
    match outcome {
        Ok(()) => std::process::exit(0),
        Err(error) => {
            eprintln!("Error: {error}");
            std::process::exit(1);
        }
    }
}

/// Returns the name of the operator that only this [`Setup::graph_version`] has.
pub(crate) fn operator_of_version(version: u32) -> String {
    format!("newest-{version}")
}

fn run(setup: &Setup) -> millpond::Result<()> {
    millpond::failpoints::arm_from_env()?;
    if let Some(target) = &setup.savepoint_to {
        return millpond::inspect::savepoint(&setup.directory, target).map(|_| ());
    }
    let mut builder = StreamingContext::builder(&setup.application)
        .directory(&setup.directory)
        .batch_interval(Duration::from_millis(setup.batch_ms))
        .checkpoint_interval(Duration::from_millis(setup.batch_ms * setup.checkpoint_every))
        .threads(setup.threads)
        .partitions(setup.partitions)
        .retained_checkpoints(2)
        .log_segment_bytes(setup.log_segment_bytes)
        .test_hooks(TestHooks {
            log: Some(Box::new(|log| Arc::new(BrokenLog::new(log)))),
            // Victims have little to do, so their changes are saved more often than those of a service.
            unsaved_limit: Some(if setup.saves_changes { Duration::from_millis(20) } else { Duration::MAX }),
            replays: setup.replays,
            ..TestHooks::default()
        });
    if setup.pipeline == Pipeline::FilesInMemory {
        builder = builder.state_backend(StateBackend::Memory);
    }
    if setup.needs_every_batch {
        builder = builder.listener(millpond::listen::ProgressTracker::default());
    }
    if let Some(bytes) = setup.memory_bytes {
        builder = builder.memory(bytes);
    }
    if setup.pipeline == Pipeline::KafkaTasks {
        let cluster = Cluster::on(&setup.brokers).tasks(setup.tasks);
        let cluster = match setup.client.is_empty() {
            true => cluster.checkpoints(&setup.second_output),
            false => cluster.checkpoints_in(setup.object_files(&setup.second_output)),
        };
        let cluster = cluster
            .followers(setup.copies.0)
            .standbys(setup.copies.1)
            .program_version(setup.program_version.to_string());
        let cluster = cluster.member_address(setup.directory.file_name().unwrap_or_default().to_string_lossy());
        // All processes of the old version can be dead at once, and leave batches to compute again.
        builder = if setup.graph_version > 0 { builder.accept_changed_program() } else { builder };
        builder = (1..setup.graph_version).fold(builder, |builder, old| builder.removed(operator_of_version(old)));
        let described = setup.clone();
        let context = builder.cluster(cluster).open(move |graph| pipelines::describe(&described, graph).map(drop))?;
        return context.run_until_signal_with(|_| eprintln!("ready"));
    }
    if setup.pipeline == Pipeline::KafkaCluster {
        machines::change(&setup.directory).map_err(|error| {
            millpond::Error::new(millpond::ErrorKind::Retry, "cannot change the machine").with_source(error)
        })?;
        let cluster = Cluster::on(&setup.brokers).broker_timeout(Duration::from_millis(setup.wait_for_broker_ms));
        let storage = cluster.checkpoints(&setup.second_output).into_storage()?;
        builder = builder.one_task(storage.of_task(&setup.application, 0));
    }
    for (old, new) in &setup.renamed {
        builder = builder.renamed(old, new);
    }
    let (context, push) = builder.open_with(|graph| pipelines::describe(setup, graph))?;
    context.run_until_signal_with(|running| {
        if let Some(socket) = &setup.questions {
            questions::answer(setup, socket, running).expect("the directory of the socket exists");
        }
        eprintln!("ready");
        if let Some(push) = push {
            push();
        }
    })
}
